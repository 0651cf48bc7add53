//! An index of the rollouts in progress.
//!
//! All state comes from the ledger, except for the time at which this process first saw a stage. A
//! stage's time limit therefore restarts when another orchestrator takes over.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tradewind_control::messages::fleet::document::changes::RolloutEntry;
use tradewind_model::ids::{RuleId, Version};
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::record::Record;
use tradewind_model::lock::Locked;
use tradewind_model::moment::{Moment, WallTime};
use tradewind_model::rule::NodeSelector;
use tradewind_model::rule::rollout::Rollout;
use tradewind_rules::documents::document::decode_rule_data;
use tradewind_rules::documents::rollout_proto::{StagedData, decode};

use super::ledger_index::LedgerIndex;
use super::rollout_settings::RolloutSetting;

#[derive(Debug, Default)]
pub(crate) struct RolloutIndex {
    /// The settings that select which rules are rolled out by default.
    pub(crate) settings: Vec<RolloutSetting>,
    staged: Mutex<LedgerIndex<Arc<RuleInRollout>>>,
    /// The rollouts for the dashboard, as of their last evaluation.
    documents: Mutex<Vec<RolloutEntry>>,
}

/// A rule in a rollout.
#[derive(Debug)]
pub(crate) struct RuleInRollout {
    pub(crate) id: RuleId,
    pub(crate) version: Version,
    pub(crate) data: StagedData,
    /// When this stage was written.
    pub(crate) changed: WallTime,
    /// When this orchestrator first saw this stage.
    pub(crate) since: Moment,
    /// The node selectors of the old and the new version.
    pub(crate) nodes: Vec<NodeSelector>,
}

/// Rules that are rolled out together. Invariant: the list is not empty.
#[derive(Clone, Debug)]
pub(crate) struct RolloutRules(pub(crate) Vec<Arc<RuleInRollout>>);

impl RolloutIndex {
    pub(crate) fn new(settings: Vec<RolloutSetting>) -> RolloutIndex {
        RolloutIndex { settings, ..RolloutIndex::default() }
    }

    pub(crate) fn documents(&self) -> Vec<RolloutEntry> {
        self.documents.locked().clone()
    }

    /// Stores the result of the rollout controller's latest evaluation, for the dashboard.
    pub(crate) fn set_documents(&self, documents: Vec<RolloutEntry>) {
        *self.documents.locked() = documents;
    }

    /// All rollouts in this ledger.
    pub(crate) fn groups(&self, ledger: &Ledger, now: Moment) -> Vec<RolloutRules> {
        let mut staged = self.staged.locked();
        staged.follow(ledger, |record| RuleInRollout::of(record, now).map(Arc::new));

        let mut groups: BTreeMap<&str, Vec<Arc<RuleInRollout>>> = BTreeMap::new();
        for staged in staged.rules.values() {
            groups.entry(&staged.data.rollout.id).or_default().push(staged.clone());
        }
        groups.into_values().map(RolloutRules).collect()
    }

    /// Finds a rollout by its own id or by the id of one of its rules.
    pub(crate) fn find(&self, ledger: &Ledger, name: &str, now: Moment) -> Option<RolloutRules> {
        let is_meant = |group: &RolloutRules| {
            group.rollout().id == name || group.0.iter().any(|one| one.id.as_str() == name)
        };
        self.groups(ledger, now).into_iter().find(is_meant)
    }
}

impl RolloutRules {
    /// Returns the rollout that all rules of the group share.
    pub(crate) fn rollout(&self) -> &Rollout {
        &self.0[0].data.rollout
    }
}

impl RuleInRollout {
    /// Reads a rule in a rollout. Returns `None` if the rule is in no rollout, or if the rollout
    /// has the format of a later release.
    pub(crate) fn of(record: &Record, now: Moment) -> Option<RuleInRollout> {
        let data = decode(record.body.data()?).ok()??;
        let both = data.old.iter().chain([&data.rollout.next]);
        let nodes = both.filter_map(|data| Some(decode_rule_data(data).ok()?.nodes)).collect();

        Some(RuleInRollout {
            id: record.id.clone(),
            version: record.version,
            data,
            changed: record.changed,
            since: now,
            nodes,
        })
    }
}
