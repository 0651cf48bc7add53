//! Batches of purges: the signed, numbered unit in which purges travel.
//!
//! The signature covers a hash of the purges, so a batch can still be verified after its purges
//! were dropped. Invariant: a node can sign only for logs whose id is derived from its own key. It
//! therefore cannot suppress other issuers' purges with a forged batch number.

use std::sync::Arc;

use super::purge::{LogId, Purge, PurgePositions, PurgeScope};
use crate::ids::ClusterId;
use crate::ledger::key::{Domain, PrivateKey, PublicKey, Signature};
use crate::ledger::overrides::AuthorCertificate;
use crate::ledger::record::hash_bytes;
use crate::ledger::trust::Trust;
use crate::moment::WallTime;
use crate::rule::HostPattern;

/// The cluster id of nodes that have never reached an orchestrator.
pub const NO_CLUSTER: ClusterId = ClusterId([0; 32]);
/// Maximum purges in one batch, and in one request.
pub const MAX_PURGES: usize = 1_000;
/// Maximum total `Purge::size` of one batch.
pub const MAX_BATCH_BYTES: usize = 512 << 10;
/// Maximum purge logs that a process remembers. Their positions have to fit into a URL.
pub const MAX_LOGS: usize = 512;
/// Maximum batches in one message. Verifying this many signatures takes about 15 ms.
pub const MAX_PAGE_BATCHES: usize = 256;

/// A signed, numbered entry in an issuer's purge log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PurgeBatch {
    /// The fleet, or `NO_CLUSTER`.
    pub cluster: ClusterId,
    /// The log to which the batch belongs.
    pub log: LogId,
    /// The random number from which the issuer derived the id of the log.
    pub salt: u64,
    /// The batch's sequence number in its log, starting at 1.
    pub number: u64,
    /// When the batch was issued, by the issuer's clock.
    pub time: WallTime,
    /// Whether a caller waits for the batch to be applied. If so, nodes report their positions
    /// immediately.
    pub is_awaited: bool,
    /// The purges, or an empty list if they are no longer kept.
    pub purges: Vec<Purge>,
    /// The hash of the purges.
    pub content: [u8; 32],
    /// The key that signed the batch: a cluster key, or the key of a node.
    pub key: PublicKey,
    /// The certificate of the signing node. `None` if a cluster key signed, or with `NO_CLUSTER`.
    pub certificate: Option<AuthorCertificate>,
    /// The signature over all fields except `purges` and `certificate`.
    pub signature: Signature,
}

/// The message with which two processes synchronise their purge logs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PurgeUpdate {
    /// The batches that the receiver lacks, in order within each log.
    pub batches: Vec<Arc<PurgeBatch>>,
    /// The last batch that the sender has applied in each log. On the stream between a node and its
    /// orchestrator, this requests all later batches.
    pub positions: Option<PurgePositions>,
}

impl PurgeBatch {
    /// Signs the batch, filling in `key` and `signature`.
    #[must_use]
    pub fn sign(self, key: &PrivateKey) -> PurgeBatch {
        let unsigned = PurgeBatch { key: key.public(), ..self };
        PurgeBatch { signature: key.sign(Domain::Purge, &unsigned.statement()), ..unsigned }
    }

    /// Whether the batch is intact, and signed by a trusted cluster key or by a node that such a
    /// key has certified. The caller must check `cluster`.
    pub fn is_trusted(&self, trust: &Trust) -> bool {
        let may_sign = match &self.certificate {
            None => trust.knows(&self.key),
            Some(certificate) => {
                certificate.key == self.key
                    && self.log == LogId::derive(&self.key, self.salt)
                    && trust.accepts_certificate(certificate, self.cluster)
            }
        };

        may_sign && self.is_intact()
    }

    /// Whether the batch is intact, comes from a fleet without an orchestrator, and is signed by
    /// the node that owns its log.
    pub fn is_self_signed(&self) -> bool {
        self.cluster == NO_CLUSTER
            && self.log == LogId::derive(&self.key, self.salt)
            && self.is_intact()
    }

    /// Copies the batch without its purges. The signature stays valid.
    #[must_use]
    pub fn without_purges(&self) -> PurgeBatch {
        PurgeBatch { purges: Vec::new(), certificate: self.certificate.clone(), ..*self }
    }

    /// The approximate size of the batch in memory, in bytes. Its encoding is smaller.
    pub fn size(&self) -> usize {
        BATCH_OVERHEAD_BYTES + self.purges.iter().map(Purge::size).sum::<usize>()
    }

    fn is_intact(&self) -> bool {
        (self.purges.is_empty() || content_hash(&self.purges) == self.content)
            && self.key.verifies(Domain::Purge, &self.statement(), &self.signature)
    }

    fn statement(&self) -> Vec<u8> {
        let mut bytes = self.cluster.0.to_vec();
        for number in [self.log.0, self.salt, self.number, self.time.0] {
            bytes.extend_from_slice(&number.to_be_bytes());
        }
        bytes.push(u8::from(self.is_awaited));
        bytes.extend_from_slice(&self.content);
        bytes.extend_from_slice(&self.key.0);
        bytes
    }
}

impl LogId {
    /// Derives the id of a log from its issuer's key and a random salt.
    pub fn derive(key: &PublicKey, salt: u64) -> LogId {
        let material = [&key.0[..], &salt.to_be_bytes()[..]].concat();
        let mut first = [0; 8];
        first.copy_from_slice(&blake3::derive_key("tradewind purge log v1", &material)[..8]);
        LogId(u64::from_be_bytes(first))
    }
}

impl Purge {
    /// The approximate size of the purge in memory, in bytes.
    pub fn size(&self) -> usize {
        let (_, first, second) = scope_parts(&self.scope);
        let texts = self.hosts.iter().map(|host| host_parts(host).1);
        let texts = texts.chain(self.rule_prefixes.iter().map(String::as_str));
        let texts = texts.chain([first, second, self.author.as_str()]);
        texts.map(|text| TEXT_OVERHEAD_BYTES + text.len()).sum()
    }
}

/// The value of `PurgeBatch::content` for these purges.
pub fn content_hash(purges: &[Purge]) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new();
    for purge in purges {
        let (kind, first, second) = scope_parts(&purge.scope);
        hasher.update(&[kind, u8::from(purge.soft)]);
        for text in [first, second, purge.author.as_str()] {
            hash_bytes(&mut hasher, text.as_bytes());
        }

        hasher.update(&(purge.hosts.len() as u64).to_le_bytes());
        for (kind, name) in purge.hosts.iter().map(host_parts) {
            hasher.update(&[kind]);
            hash_bytes(&mut hasher, name.as_bytes());
        }

        hasher.update(&(purge.rule_prefixes.len() as u64).to_le_bytes());
        for prefix in &purge.rule_prefixes {
            hash_bytes(&mut hasher, prefix.as_bytes());
        }
    }

    *hasher.finalize().as_bytes()
}

/// Splits a scope into a numeric tag and up to two strings.
fn scope_parts(scope: &PurgeScope) -> (u8, &str, &str) {
    match scope {
        PurgeScope::All => (0, "", ""),
        PurgeScope::Url { path, query: None } => (1, path, ""),
        PurgeScope::Url { path, query: Some(query) } => (2, path, query),
        PurgeScope::Prefix(prefix) => (3, prefix, ""),
        PurgeScope::Tag(tag) => (4, tag, ""),
    }
}

fn host_parts(host: &HostPattern) -> (u8, &str) {
    match host {
        HostPattern::Exact(name) => (0, name),
        HostPattern::Suffix(suffix) => (1, suffix),
    }
}

/// The memory that a batch needs apart from its purges: keys, signatures, the certificate and log
/// entries.
const BATCH_OVERHEAD_BYTES: usize = 600;
/// The memory that a string needs apart from its characters, including its share of the `Purge`
/// struct.
const TEXT_OVERHEAD_BYTES: usize = 40;
