//! The rules that a node uses: the ledger, overrides, overlays and the rules file together.
//!
//! All maps are persistent, so a snapshot for readers copies only a few pointers. This module does
//! not check whether the node can *activate* a rule.

use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;

use super::Ledger;
use super::overrides::{Override, OverrideMark, OverrideSet};
use super::record::{Body, Record};
use crate::ids::{NodeId, RuleId, Version};
use crate::moment::{Moment, WallTime};
use crate::record_kind::RecordKind;

/// A node's rules from all sources.
#[derive(Clone, Debug, Default)]
pub struct RuleSet {
    /// The fleet's rules. `None` until the node has received a valid head.
    pub ledger: Option<Ledger>,
    /// The ledger of the fleet that the node followed before, which stays in use until the new
    /// fleet has rules. Invariant: `None` once `ledger` has a commit.
    pub previous_ledger: Option<Ledger>,
    /// The rule versions that nodes wrote without an orchestrator. Invariant: each is newer than
    /// its rule in `ledger`, and not too far ahead (`Override::void_beside`).
    pub overrides: OverrideSet,
    /// Temporary rules for this node only, which have the highest precedence.
    pub overlays: OrdMap<RuleId, Overlay>,
    /// The rules from the rules file, which have the lowest precedence.
    pub file: OrdMap<RuleId, FileRule>,
    /// The number of changes to `overlays` and `file`. No hash covers these two, so `tag` relies on
    /// this counter to notice a change.
    pub local_changes: u64,
}

/// A rule for one node only.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Overlay {
    /// The rule's data.
    pub data: Bytes,
    /// When the overlay expires.
    pub until: Moment,
}

/// A rule from the rules file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileRule {
    /// A version that starts at 1 in each process, and increases whenever the rule changes in the
    /// file.
    pub version: Version,
    /// The rule's data.
    pub data: Bytes,
    /// When this process first read the rule.
    pub created: WallTime,
}

/// The active version of a rule, ignoring the node's temporary overlays.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Effective {
    /// The id of the rule.
    pub id: RuleId,
    /// The active version.
    pub version: Version,
    /// The source of this version.
    pub origin: Origin,
    /// The rule's data, or `Retired` if the rule was deleted.
    pub body: Body,
    /// When the rule was created.
    pub created: WallTime,
    /// When this version was written.
    pub changed: WallTime,
}

/// Where an effective version comes from.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    /// The orchestrator's ledger.
    Ledger,
    /// An override that the given node wrote.
    Override(NodeId),
    /// The rules file.
    File,
}

impl RuleSet {
    /// Whether the node has a ledger, of either its current or its previous fleet.
    pub fn has_ledger(&self) -> bool {
        self.serving_ledger().is_some()
    }

    fn serving_ledger(&self) -> Option<&Ledger> {
        self.previous_ledger.as_ref().or(self.ledger.as_ref())
    }

    /// Returns the active version of a rule, ignoring overlays. The version may be retired.
    pub fn effective(&self, id: &RuleId) -> Option<Effective> {
        let record = self.serving_ledger().and_then(|ledger| ledger.record(id));
        let is_newer =
            |held: &&Arc<Override>| record.is_none_or(|record| held.version > record.version);
        let newer_override = self.overrides.of(id).filter(is_newer);

        match (record, newer_override) {
            (record, Some(held)) => Some(Effective {
                id: id.clone(),
                version: held.version,
                origin: Origin::Override(held.node.clone()),
                body: held.body.clone(),
                created: record
                    .filter(|record| !record.body.is_retired())
                    .map_or(held.written, |record| record.created),
                changed: held.written,
            }),
            (Some(record), None) => Some(from_record(record)),
            (None, None) => self.file.get(id).map(|rule| Effective {
                id: id.clone(),
                version: rule.version,
                origin: Origin::File,
                body: Body::Live(rule.data.clone()),
                created: rule.created,
                changed: rule.created,
            }),
        }
    }

    /// Whether the set has the override that `mark` identifies, or a version that supersedes it.
    pub fn has(&self, mark: &OverrideMark) -> bool {
        self.ledger.as_ref().is_some_and(|ledger| mark.is_void_beside(ledger))
            || self.overrides.of(&mark.id).is_some_and(|held| held.is_at_least(mark))
    }

    /// Returns the data with which a rule serves requests: its overlay, or else its effective
    /// version unless that is retired.
    pub fn serving(&self, id: &RuleId) -> Option<Serving> {
        if id.kind() == RecordKind::Certificate {
            return None;
        }

        let effective = self.effective(id);
        let version = effective.as_ref().map(|effective| effective.version);
        let created = effective.as_ref().map_or(WallTime(0), |effective| effective.created);

        if let Some(overlay) = self.overlays.get(id) {
            let data = overlay.data.clone();
            return Some(Serving { id: id.clone(), version, data, created, overlay: true });
        }

        let data = effective?.body.data()?.clone();
        Some(Serving { id: id.clone(), version, data, created, overlay: false })
    }

    /// The sorted ids of the rules from all sources, including retired rules.
    pub fn ids(&self) -> Vec<RuleId> {
        let ledger = self.serving_ledger().into_iter().flat_map(Ledger::records);
        let mut ids: Vec<RuleId> = ledger
            .map(|record| record.id.clone())
            .chain(self.overrides.iter().map(|held| held.id.clone()))
            .chain(self.overlays.keys().cloned())
            .chain(self.file.keys().cloned())
            .filter(|id| id.kind() != RecordKind::Certificate)
            .collect();

        ids.sort_unstable();
        ids.dedup();
        ids
    }

    /// A short hash that changes whenever the active rules change.
    pub fn tag(&self) -> String {
        let mut hasher = blake3::Hasher::new();
        if let Some(ledger) = self.serving_ledger() {
            hasher.update(&ledger.head().fingerprint.0);
            hasher.update(&ledger.head().epoch.0.to_le_bytes());
        }
        hasher.update(&self.overrides.summary().hash);
        hasher.update(&self.local_changes.to_le_bytes());
        hasher.finalize().to_hex()[..24].to_string()
    }
}

/// A rule as it serves requests, with any overlay applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Serving {
    /// The id of the rule.
    pub id: RuleId,
    /// The effective version, or `None` if the rule exists only as an overlay.
    pub version: Option<Version>,
    /// The rule's data.
    pub data: Bytes,
    /// When the rule was created.
    pub created: WallTime,
    /// Whether `data` comes from an overlay.
    pub overlay: bool,
}

fn from_record(record: &Arc<Record>) -> Effective {
    Effective {
        id: record.id.clone(),
        version: record.version,
        origin: Origin::Ledger,
        body: record.body.clone(),
        created: record.created,
        changed: record.changed,
    }
}

#[cfg(test)]
mod tests;
