//! Overrides: rule versions written at a node while no orchestrator could be reached.
//!
//! An override can be verified on its own: it carries the signature and the certificate of its
//! *author*, the node that accepted the write. Merging overrides is a join semilattice for each
//! rule, so nodes converge regardless of the order of arrival. Overlays, which never leave a node,
//! are in `rule_set`.

use std::cmp::Reverse;
use std::sync::Arc;

use imbl::OrdMap;

use super::Ledger;
use super::key::{Domain, PrivateKey, PublicKey, Signature};
use super::record::{Body, hash_bytes};
use super::writer::WriterSignature;
use crate::ids::{ClusterId, NodeId, RuleId, Version};
use crate::limits;
use crate::moment::WallTime;

/// A rule version written at a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Override {
    /// The fleet's id. All zeros in open mode, in which a node knows no fleet yet.
    pub cluster: ClusterId,
    /// The rule that is overridden.
    pub id: RuleId,
    /// The rule's new version: one above its effective version at the node, unless the writer chose
    /// a version.
    pub version: Version,
    /// The rule's version in the node's ledger at the time of the write, or 0 if the ledger lacked
    /// the rule.
    pub base: u64,
    /// The rule's new data, or `Retired` for a deletion.
    pub body: Body,
    /// The author: the node that accepted the write.
    pub node: NodeId,
    /// When the override was written, by the node's clock.
    pub written: WallTime,
    /// The node's public key.
    pub key: PublicKey,
    /// The node's signature over `Override::hash`.
    pub signature: Signature,
    /// The certificate that permits the node to write overrides. `None` in open mode, in which the
    /// node knows no fleet yet.
    pub certificate: Option<AuthorCertificate>,
    /// The signature of the person or program that requested the write. `None` if the node wrote in
    /// its own name.
    pub writer: Option<WriterSignature>,
    /// Overrides that must be active before this one, such as the site that protects its hosts. The
    /// list is not part of the signed bytes.
    pub requires: Vec<OverrideMark>,
}

/// A certificate from the orchestrator that permits a node to write overrides.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthorCertificate {
    /// The fleet in which the certificate is valid.
    pub cluster: ClusterId,
    /// The node that may write overrides.
    pub node: NodeId,
    /// The node's own key.
    pub key: PublicKey,
    /// The cluster key that signed the certificate.
    pub issuer: PublicKey,
    /// The issuer's signature over `cluster`, `key` and `node`.
    pub signature: Signature,
}

/// Identifies an override without its data. Peers exchange marks to find the overrides that they
/// lack.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OverrideMark {
    /// The rule that is overridden.
    pub id: RuleId,
    /// The version of the override.
    pub version: Version,
    /// The node that wrote the override.
    pub node: NodeId,
}

/// A checksum of an `OverrideSet`. Two sets with equal summaries are equal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OverrideSummary {
    /// The number of overrides.
    pub count: u64,
    /// The XOR of the hashes of all overrides.
    pub hash: [u8; 32],
}

/// The winning override of each rule.
#[derive(Clone, Debug, Default)]
pub struct OverrideSet {
    held: OrdMap<RuleId, Arc<Override>>,
    // Invariant: summarises exactly the overrides in `held`.
    summary: OverrideSummary,
}

/// The result of `OverrideSet::merge`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Merged {
    /// The override was inserted. Contains the override that it replaced, if any.
    Won(Option<Arc<Override>>),
    /// The set already contains the override.
    Known,
    /// The set has an override of the same rule that takes precedence.
    Lost,
    /// The set is full.
    Full,
}

/// Why a ledger makes an override invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Void {
    /// The ledger has the rule at the same or a higher version.
    Overtaken,
    /// The override's version is more than `OVERRIDE_JUMP` ahead of the ledger.
    TooFar,
}

impl Override {
    /// Signs the override, filling in `key` and `signature`.
    pub fn sign(self, key: &PrivateKey) -> Override {
        let unsigned = Override { key: key.public(), ..self };
        let signature = key.sign(Domain::Override, &unsigned.hash());
        Override { signature, ..unsigned }
    }

    /// Whether the signature is valid, and any certificate names the same node, key and fleet.
    ///
    /// `Trust::accepts_certificate` verifies the certificate itself.
    pub fn holds(&self) -> bool {
        let named = self.certificate.as_ref().is_none_or(|certificate| {
            certificate.node == self.node
                && certificate.key == self.key
                && certificate.cluster == self.cluster
        });
        named && self.key.verifies(Domain::Override, &self.hash(), &self.signature)
    }

    /// The hash that is signed. It covers every field except the signatures, the certificates and
    /// `requires`.
    pub fn hash(&self) -> [u8; 32] {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&self.cluster.0);
        hash_bytes(&mut hasher, self.id.as_str().as_bytes());
        for number in [self.version.get(), self.base, self.written.0] {
            hasher.update(&number.to_le_bytes());
        }
        self.body.hash_into(&mut hasher);
        hash_bytes(&mut hasher, self.node.as_str().as_bytes());
        hasher.update(&self.key.0);
        *hasher.finalize().as_bytes()
    }

    /// Identifies this override by its rule id, version and node.
    pub fn mark(&self) -> OverrideMark {
        OverrideMark { id: self.id.clone(), version: self.version, node: self.node.clone() }
    }

    /// Whether this override is the one that `mark` identifies, or takes precedence over it.
    pub fn is_at_least(&self, mark: &OverrideMark) -> bool {
        self.id == mark.id
            && (self.version, Reverse(&self.node)) >= (mark.version, Reverse(&mark.node))
    }

    /// Returns why `ledger` makes this override invalid, or `None` if it does not.
    pub fn void_beside(&self, ledger: Option<&Ledger>) -> Option<Void> {
        let ledger = ledger?;
        let known = ledger.last_version(&self.id);
        let version = self.version.get();

        if version <= known {
            Some(Void::Overtaken)
        } else if version > known.max(ledger.head().top) + OVERRIDE_JUMP {
            Some(Void::TooFar)
        } else {
            None
        }
    }

    /// The precedence among overrides of one rule. The higher version wins, then the lower node id,
    /// and then the lower hash.
    fn rank(&self) -> (Version, Reverse<&NodeId>, Reverse<[u8; 32]>) {
        (self.version, Reverse(&self.node), Reverse(self.hash()))
    }
}

impl OverrideMark {
    /// Whether the ledger has the rule at the mark's version or a higher one.
    pub fn is_void_beside(&self, ledger: &Ledger) -> bool {
        self.version.get() <= ledger.last_version(&self.id)
    }

    /// An upper bound on the encoded size of the mark, in bytes.
    pub fn size(&self) -> usize {
        20 + self.id.as_str().len() + self.node.as_str().len()
    }
}

impl AuthorCertificate {
    /// Issues a certificate that permits `node` to sign overrides with `key`.
    pub fn sign(
        cluster: ClusterId,
        node: NodeId,
        key: PublicKey,
        issuer: &PrivateKey,
    ) -> AuthorCertificate {
        let signature = Signature([0; 64]);
        let unsigned = AuthorCertificate { cluster, node, key, issuer: issuer.public(), signature };
        let signature = issuer.sign(Domain::Author, &unsigned.statement());
        AuthorCertificate { signature, ..unsigned }
    }

    /// Whether the signature is valid. This does not check that `issuer` is trusted.
    pub fn holds(&self) -> bool {
        self.issuer.verifies(Domain::Author, &self.statement(), &self.signature)
    }

    fn statement(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(128);
        bytes.extend_from_slice(&self.cluster.0);
        bytes.extend_from_slice(&self.key.0);
        bytes.extend_from_slice(self.node.as_str().as_bytes());
        bytes
    }
}

impl OverrideSet {
    /// Inserts an override, unless the rule's current override takes precedence. The caller must
    /// have verified `offered`.
    pub fn merge(&mut self, offered: Arc<Override>) -> Merged {
        match self.held.get(&offered.id) {
            Some(held) if held.hash() == offered.hash() => return Merged::Known,
            Some(held) if held.rank() > offered.rank() => return Merged::Lost,
            None if self.held.len() >= limits::OVERRIDES => return Merged::Full,
            _ => {}
        }

        self.summary.mix(&offered);
        self.summary.count += 1;
        let beaten = self.held.insert(offered.id.clone(), offered);
        if let Some(beaten) = &beaten {
            self.summary.mix(beaten);
            self.summary.count -= 1;
        }

        Merged::Won(beaten)
    }

    /// Removes and returns the override of a rule.
    pub fn remove(&mut self, id: &RuleId) -> Option<Arc<Override>> {
        let removed = self.held.remove(id)?;
        self.summary.mix(&removed);
        self.summary.count -= 1;
        Some(removed)
    }

    /// The override of a rule.
    pub fn of(&self, id: &RuleId) -> Option<&Arc<Override>> {
        self.held.get(id)
    }

    /// All overrides, in the order of their rule ids.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Override>> {
        self.held.values()
    }

    /// The checksum of the set, for comparison with a peer.
    pub fn summary(&self) -> OverrideSummary {
        self.summary
    }

    /// The number of overrides.
    pub fn len(&self) -> usize {
        self.held.len()
    }

    /// Whether the set has no overrides.
    pub fn is_empty(&self) -> bool {
        self.held.is_empty()
    }
}

impl OverrideSummary {
    /// Adds an override to the hash, or removes it: XOR is its own inverse.
    fn mix(&mut self, one: &Override) {
        for (byte, other) in self.hash.iter_mut().zip(one.hash()) {
            *byte ^= other;
        }
    }
}

/// How far an override's version may be ahead of the ledger's.
///
/// The limit keeps a node from using up the versions of a rule. At one edit per second, reaching it
/// takes twelve days without an orchestrator.
pub const OVERRIDE_JUMP: u64 = 1 << 20;

#[cfg(test)]
mod tests;
