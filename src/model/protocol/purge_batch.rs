//! Batches of purges: the signed, numbered unit in which purges travel.
//!
//! The signature covers a hash of the purges, so a batch whose purges were dropped still proves its
//! number. Invariant: a node can sign only for logs whose id is derived from its own key. It therefore
//! cannot suppress the purges of others with a forged number.

use std::sync::Arc;

use super::purge::{LogId, Purge, PurgePositions, PurgeScope};
use crate::ids::ClusterId;
use crate::ledger::key::{Domain, PrivateKey, PublicKey, Signature};
use crate::ledger::overrides::AuthorCertificate;
use crate::ledger::record::hash_bytes;
use crate::ledger::trust::Trust;
use crate::moment::WallTime;
use crate::rule::HostPattern;

/// The cluster of nodes that have never seen an orchestrator.
pub const NO_CLUSTER: ClusterId = ClusterId([0; 32]);
/// Purges in one batch, and in one request.
pub const MAX_PURGES: usize = 1_000;
/// Bytes of the purges of one batch, as `Purge::size` counts them.
pub const MAX_BATCH_BYTES: usize = 512 << 10;
/// Logs that are remembered. Their positions fit into the URL of a request.
pub const MAX_LOGS: usize = 512;
/// Batches in one message: their signatures take about 15 ms to verify.
pub const MAX_PAGE_BATCHES: usize = 256;

/// Purges of one issuer, with their place in its log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PurgeBatch {
    /// The fleet, or `NO_CLUSTER`.
    pub cluster: ClusterId,
    /// The log.
    pub log: LogId,
    /// The random number from which the issuer derived the id of the log.
    pub salt: u64,
    /// The number in the log, from 1.
    pub number: u64,
    /// The issuer's wall clock.
    pub time: WallTime,
    /// Whether somebody waits for it, so that nodes report their positions at once.
    pub is_awaited: bool,
    /// Empty if they are no longer kept.
    pub purges: Vec<Purge>,
    /// The hash of the purges.
    pub content: [u8; 32],
    /// The key that signed: a cluster key, or the key of a node.
    pub key: PublicKey,
    /// The certificate of the node that signed; none for a cluster key and without a cluster.
    pub certificate: Option<AuthorCertificate>,
    /// Covers all fields but `purges` and `certificate`.
    pub signature: Signature,
}

/// What one process sends another about purges.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PurgeUpdate {
    /// Batches that the receiver lacks; those of one log in their order.
    pub batches: Vec<Arc<PurgeBatch>>,
    /// The sender's positions. On the follow stream they ask for the batches beyond them.
    pub positions: Option<PurgePositions>,
}

impl PurgeBatch {
    /// Signs what is in the fields; `key` and `signature` are filled in.
    #[must_use]
    pub fn sign(self, key: &PrivateKey) -> PurgeBatch {
        let unsigned = PurgeBatch { key: key.public(), ..self };
        PurgeBatch { signature: key.sign(Domain::Purge, &unsigned.statement()), ..unsigned }
    }

    /// Whether it is unchanged, and signed by a trusted cluster key or by a node that such a key has
    /// certified. The caller compares `cluster` with its own.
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

    /// Whether it is unchanged, and signed by the node that owns its log in a fleet without an
    /// orchestrator.
    pub fn is_self_signed(&self) -> bool {
        self.cluster == NO_CLUSTER
            && self.log == LogId::derive(&self.key, self.salt)
            && self.is_intact()
    }

    /// The same batch without its purges.
    #[must_use]
    pub fn without_purges(&self) -> PurgeBatch {
        PurgeBatch { purges: Vec::new(), certificate: self.certificate.clone(), ..*self }
    }

    /// About how many bytes it takes in memory; a message takes fewer.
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
    /// The id of the log that the holder of this key opens with this random number.
    pub fn derive(key: &PublicKey, salt: u64) -> LogId {
        let material = [&key.0[..], &salt.to_be_bytes()[..]].concat();
        let mut first = [0; 8];
        first.copy_from_slice(&blake3::derive_key("tradewind purge log v1", &material)[..8]);
        LogId(u64::from_be_bytes(first))
    }
}

impl Purge {
    /// About how many bytes it takes in memory.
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

/// A number for the kind of scope, and its texts.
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

/// A batch without its purges: keys, signatures, the certificate, and its entries in the logs.
const BATCH_OVERHEAD_BYTES: usize = 600;
/// A string without its characters, with its share of the purge that holds it.
const TEXT_OVERHEAD_BYTES: usize = 40;
