//! The rollouts under way, as the ledger has them.
//!
//! Beside what the ledger has there is only since when this process knows a stage: the time limit of
//! a stage begins anew with another orchestrator.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tradewind_control::wire::fleet::document::changes::RolloutEntry;
use tradewind_model::ids::{RuleId, Version};
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::record::Record;
use tradewind_model::lock::Locked;
use tradewind_model::moment::{Moment, WallTime};
use tradewind_model::rule::NodeSelector;
use tradewind_model::rule::rollout::Rollout;
use tradewind_rules::wire::document::decode_rule_data;
use tradewind_rules::wire::rollout_proto::{StagedData, decode};

use super::ledger_index::LedgerIndex;
use super::rollout_settings::RolloutSetting;

/// The rollouts of an orchestrator.
#[derive(Debug, Default)]
pub(crate) struct Rollouts {
    /// Which rules are rolled out without being asked for.
    pub(crate) settings: Vec<RolloutSetting>,
    staged: Mutex<LedgerIndex<Arc<Staged>>>,
    /// The rollouts for the dashboard, as of their last evaluation.
    documents: Mutex<Vec<RolloutEntry>>,
}

/// A rule in a rollout.
#[derive(Debug)]
pub(crate) struct Staged {
    pub(crate) id: RuleId,
    pub(crate) version: Version,
    pub(crate) data: StagedData,
    /// When this stage was written.
    pub(crate) changed: WallTime,
    /// When this orchestrator first saw it.
    pub(crate) since: Moment,
    /// The nodes that either version is for.
    pub(crate) nodes: Vec<NodeSelector>,
}

/// Rules that are rolled out together. Invariant: there is at least one.
#[derive(Clone, Debug)]
pub(crate) struct Group(pub(crate) Vec<Arc<Staged>>);

impl Rollouts {
    pub(crate) fn new(settings: Vec<RolloutSetting>) -> Rollouts {
        Rollouts { settings, ..Rollouts::default() }
    }

    /// For the document of the dashboard.
    pub(crate) fn documents(&self) -> Vec<RolloutEntry> {
        self.documents.locked().clone()
    }

    /// The controller has looked.
    pub(crate) fn set_documents(&self, documents: Vec<RolloutEntry>) {
        *self.documents.locked() = documents;
    }

    /// All rollouts in this ledger.
    pub(crate) fn groups(&self, ledger: &Ledger, now: Moment) -> Vec<Group> {
        let mut staged = self.staged.locked();
        staged.follow(ledger, |record| Staged::of(record, now).map(Arc::new));
        let mut groups: BTreeMap<&str, Vec<Arc<Staged>>> = BTreeMap::new();
        for staged in staged.rules.values() {
            groups.entry(&staged.data.rollout.id).or_default().push(staged.clone());
        }
        groups.into_values().map(Group).collect()
    }

    /// The rollout with this name, or the one of the rule with this id.
    pub(crate) fn find(&self, ledger: &Ledger, name: &str, now: Moment) -> Option<Group> {
        let is_meant = |group: &Group| {
            group.rollout().id == name || group.0.iter().any(|one| one.id.as_str() == name)
        };
        self.groups(ledger, now).into_iter().find(is_meant)
    }
}

impl Group {
    /// What all of its rules share.
    pub(crate) fn rollout(&self) -> &Rollout {
        &self.0[0].data.rollout
    }
}

impl Staged {
    /// None where the rule has one version, or a rollout of a later release.
    pub(crate) fn of(record: &Record, now: Moment) -> Option<Staged> {
        let data = decode(record.body.data()?).ok()??;
        let both = data.old.iter().chain([&data.rollout.next]);
        let nodes = both.filter_map(|data| Some(decode_rule_data(data).ok()?.nodes)).collect();
        let (id, version, changed) = (record.id.clone(), record.version, record.changed);
        Some(Staged { id, version, data, changed, since: now, nodes })
    }
}
