//! A ledger's entry for one rule: its newest version, data and timestamps.

use bytes::Bytes;

use crate::ids::{Revision, RuleId, Version};
use crate::moment::WallTime;
use crate::record_kind::RecordKind;

/// The newest version of one rule, live or retired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The id of the rule.
    pub id: RuleId,
    /// The rule's newest version.
    pub version: Version,
    /// The commit that made this version.
    pub revision: Revision,
    /// When the rule was created.
    pub created: WallTime,
    /// When this version was written.
    pub changed: WallTime,
    /// The rule's data, or `Retired` if the rule was deleted.
    pub body: Body,
}

/// The content of one version of a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// The rule's encoded data, exactly as signed. The ledger does not interpret it.
    Live(Bytes),
    /// A tombstone: the rule was deleted.
    Retired,
}

impl Body {
    /// The data of a live rule.
    pub fn data(&self) -> Option<&Bytes> {
        match self {
            Body::Live(data) => Some(data),
            Body::Retired => None,
        }
    }

    /// Whether the rule was deleted.
    pub fn is_retired(&self) -> bool {
        matches!(self, Body::Retired)
    }

    /// Feeds kind and data, length-prefixed, into a hash.
    pub fn hash_into(&self, hasher: &mut blake3::Hasher) {
        match self {
            Body::Live(data) => {
                hasher.update(&[1]);
                hash_bytes(hasher, data);
            }
            Body::Retired => {
                hasher.update(&[2]);
            }
        }
    }
}

impl Record {
    /// Whether this record is a rule that has not been deleted.
    pub fn is_live_rule(&self) -> bool {
        !self.body.is_retired() && self.id.kind() == RecordKind::Rule
    }

    /// Hashes the record, as its contribution to the ledger's fingerprint (see `Lattice`).
    pub fn element(&self) -> blake3::Hasher {
        let mut hasher = blake3::Hasher::new();
        hash_bytes(&mut hasher, b"rule");
        hash_bytes(&mut hasher, self.id.as_str().as_bytes());
        for number in [self.version.get(), self.revision.0, self.created.0, self.changed.0] {
            hasher.update(&number.to_le_bytes());
        }
        self.body.hash_into(&mut hasher);
        hasher
    }

    /// The approximate size of the record in bytes. It is precise enough for limits, but not for
    /// accounting.
    pub fn size(&self) -> usize {
        96 + self.id.as_str().len() + self.body.data().map_or(0, Bytes::len)
    }
}

/// Feeds a length-prefixed field into a hash.
pub(crate) fn hash_bytes(hasher: &mut blake3::Hasher, bytes: &[u8]) {
    hasher.update(&(bytes.len() as u64).to_le_bytes());
    hasher.update(bytes);
}
