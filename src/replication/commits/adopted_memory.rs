//! Remembers the overrides that were settled recently: adopted, or recorded as losing a conflict.
//!
//! An override that is handed in a second time is then neither adopted again nor reported as a
//! conflict.

use imbl::{OrdMap, OrdSet, Vector};
use tradewind_model::ids::{NodeId, RuleId, Version};
use tradewind_model::ledger::overrides::Override;
use tradewind_model::ledger::record::Body;
use tradewind_model::limits;
use tradewind_model::moment::WallTime;

use super::history_entry::RuleHistoryEntry;

/// The hashes of recently settled overrides, and the origins of the adopted ones.
#[derive(Clone, Debug, Default)]
pub(super) struct AdoptedMemory {
    hashes: OrdSet<[u8; 32]>,
    // Invariant: contains exactly the elements of `hashes`, oldest first.
    order: Vector<[u8; 32]>,
    /// For each recently adopted rule: the adopted version, and the override's base version, node
    /// and time of writing.
    bases: OrdMap<RuleId, (Version, u64, NodeId, WallTime)>,
}

impl AdoptedMemory {
    pub(super) fn knows(&self, offered: &Override) -> bool {
        self.hashes.contains(&hash_of(offered))
    }

    pub(super) fn insert(&mut self, offered: &Override) {
        self.insert_hash(hash_of(offered));
    }

    /// Whether `known`, the ledger's version of the rule, was adopted from an override with the
    /// same node and base as `offered`.
    pub(super) fn has_same_author_and_base(&self, offered: &Override, known: u64) -> bool {
        self.bases.get(&offered.id).is_some_and(|(version, base, node, _)| {
            version.get() == known && *base == offered.base && *node == offered.node
        })
    }

    /// Whether `offered` and the ledger's version `known` were both written at nodes on the same
    /// base, and the later write has the higher version.
    ///
    /// The result is then the same as if an orchestrator had handled both writes.
    pub(super) fn is_in_sequence(&self, offered: &Override, known: u64) -> bool {
        self.bases.get(&offered.id).is_some_and(|(version, base, _, written)| {
            let order = offered.version.cmp(version);
            version.get() == known
                && *base == offered.base
                && order.is_ne()
                && order == offered.written.cmp(written)
        })
    }

    /// The node that wrote `known`, the ledger's version of a rule, if that version was adopted.
    pub(super) fn node_of(&self, id: &RuleId, known: u64) -> Option<NodeId> {
        let (version, _, node, _) = self.bases.get(id)?;
        (version.get() == known).then(|| node.clone())
    }

    pub(super) fn note_base(
        &mut self,
        RuleHistoryEntry { record, node, note, .. }: &RuleHistoryEntry,
    ) {
        let (Some(node), Some(origin)) = (node, note.origin()) else { return };
        if self.bases.len() >= limits::OVERRIDES {
            self.bases.clear();
        }

        let adopted = (record.version, origin.base, node.clone(), origin.written);
        self.bases.insert(record.id.clone(), adopted);
    }

    pub(super) fn insert_hash(&mut self, hash: [u8; 32]) {
        if self.hashes.insert(hash).is_some() {
            return;
        }

        self.order.push_back(hash);
        if self.order.len() > limits::WRITE_IDS
            && let Some(oldest) = self.order.pop_front()
        {
            self.hashes.remove(&oldest);
        }
    }
}

fn hash_of(offered: &Override) -> [u8; 32] {
    settled_hash(&offered.id, offered.version, offered.node.as_str(), &offered.body)
}

/// Returns the hash by which a settled override is remembered.
///
/// The hash covers the body, because two copies of one machine may write different bodies with the
/// same version.
pub(super) fn settled_hash(id: &RuleId, version: Version, node: &str, body: &Body) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(id.as_str().as_bytes());
    hasher.update(&[0]);
    hasher.update(&version.get().to_le_bytes());
    body.hash_into(&mut hasher);
    hasher.update(node.as_bytes());
    *hasher.finalize().as_bytes()
}
