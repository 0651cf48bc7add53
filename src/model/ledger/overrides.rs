//! Overrides: rule versions written at a node while no orchestrator could be reached.
//!
//! Each is self-contained: signed by its author, with the author's certificate. The set of them
//! is a join semilattice per rule, so nodes agree whatever arrives in whatever order. Overlays,
//! which never leave a node, live in `rule_set`.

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
    /// The fleet; zeros in open mode, where there is none yet.
    pub cluster: ClusterId,
    /// Which rule.
    pub id: RuleId,
    /// One above what was in force at the author, or what the writer named.
    pub version: Version,
    /// The version of the ledger that the author stood on; 0 when the ledger lacked the rule.
    pub base: u64,
    /// What the version says.
    pub body: Body,
    /// The author.
    pub node: NodeId,
    /// The author's wall clock.
    pub written: WallTime,
    /// The author's key.
    pub key: PublicKey,
    /// By the author's key over all of the above.
    pub signature: Signature,
    /// Why the author may write; none in open mode.
    pub certificate: Option<AuthorCertificate>,
    /// The person or the program that wrote it; none where the node wrote it in its own name.
    pub writer: Option<WriterSignature>,
    /// Overrides that must be in force before this one, such as the site that protects its hosts. The
    /// list is not signed, because earlier releases pass an override on without it.
    pub requires: Vec<OverrideMark>,
}

/// The orchestrator's word that a node with this key may write overrides.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthorCertificate {
    /// The fleet.
    pub cluster: ClusterId,
    /// The node.
    pub node: NodeId,
    /// The node's own key.
    pub key: PublicKey,
    /// The cluster key that signed.
    pub issuer: PublicKey,
    /// By the issuer.
    pub signature: Signature,
}

/// The name of one override: enough to see who lacks what.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OverrideMark {
    /// Which rule.
    pub id: RuleId,
    /// Its version.
    pub version: Version,
    /// Its author.
    pub node: NodeId,
}

/// Equal summaries mean equal sets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OverrideSummary {
    /// How many there are.
    pub count: u64,
    /// Exclusive or of their hashes.
    pub hash: [u8; 32],
}

/// The winning override of each rule.
#[derive(Clone, Debug, Default)]
pub struct OverrideSet {
    held: OrdMap<RuleId, Arc<Override>>,
    // Invariant: of exactly what is held.
    summary: OverrideSummary,
}

/// What became of an override that was merged in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Merged {
    /// It is in force now; the one that it beat, if any.
    Won(Option<Arc<Override>>),
    /// It was held already.
    Known,
    /// The one held beats it.
    Lost,
    /// The set is full.
    Full,
}

/// Why an override counts for nothing beside a ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Void {
    /// The ledger's version is at least its own.
    Overtaken,
    /// It is further above the ledger than any honest author goes.
    TooFar,
}

impl Override {
    /// Signs what is in the fields; `signature` is filled in.
    pub fn sign(self, key: &PrivateKey) -> Override {
        let unsigned = Override { key: key.public(), ..self };
        let signature = key.sign(Domain::Override, &unsigned.hash());
        Override { signature, ..unsigned }
    }

    /// Whether its key really signed it, and the certificate, if any, is for this author.
    ///
    /// Whether the certificate's issuer counts is `trust`'s business.
    pub fn holds(&self) -> bool {
        let named = self.certificate.as_ref().is_none_or(|certificate| {
            certificate.node == self.node
                && certificate.key == self.key
                && certificate.cluster == self.cluster
        });
        named && self.key.verifies(Domain::Override, &self.hash(), &self.signature)
    }

    /// What is signed: a hash over every field but the signatures, the certificates and `requires`.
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

    /// Its name.
    pub fn mark(&self) -> OverrideMark {
        OverrideMark { id: self.id.clone(), version: self.version, node: self.node.clone() }
    }

    /// Whether it is the override with this name, or one of the same rule that beats it.
    pub fn is_at_least(&self, mark: &OverrideMark) -> bool {
        self.id == mark.id
            && (self.version, Reverse(&self.node)) >= (mark.version, Reverse(&mark.node))
    }

    /// Why it counts for nothing beside this ledger, if so.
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

    /// The greater one is in force: version, then the lesser node id, then the lesser hash.
    fn rank(&self) -> (Version, Reverse<&NodeId>, Reverse<[u8; 32]>) {
        (self.version, Reverse(&self.node), Reverse(self.hash()))
    }
}

impl OverrideMark {
    /// Whether the ledger has its rule at this version or a later one.
    pub fn is_void_beside(&self, ledger: &Ledger) -> bool {
        self.version.get() <= ledger.last_version(&self.id)
    }

    /// The most bytes that it takes in a message.
    pub fn size(&self) -> usize {
        20 + self.id.as_str().len() + self.node.as_str().len()
    }
}

impl AuthorCertificate {
    /// Signs that `node` with `key` may write overrides in this fleet.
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

    /// Whether its issuer really signed it.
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
    /// Takes an override in if it beats what is held. The caller has verified it.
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

    /// Takes out the override of a rule.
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

    /// All of them, by rule id.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Override>> {
        self.held.values()
    }

    /// What to compare with a peer's.
    pub fn summary(&self) -> OverrideSummary {
        self.summary
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.held.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.held.is_empty()
    }
}

impl OverrideSummary {
    fn mix(&mut self, one: &Override) {
        for (byte, other) in self.hash.iter_mut().zip(one.hash()) {
            *byte ^= other;
        }
    }
}

/// An override further above the ledger's version is refused, so that no author can use up the
/// versions of a rule. As many edits of one rule, one each second, take twelve days without an
/// orchestrator.
pub const OVERRIDE_JUMP: u64 = 1 << 20;

#[cfg(test)]
mod tests;
