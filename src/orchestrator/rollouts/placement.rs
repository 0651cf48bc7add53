//! Where each rule of a write takes effect: everywhere, in its running rollout, or in a new one.
//!
//! Invariant: if a change depends on a change in a rollout (`replication/protection/order.rs`), it is in
//! the same rollout, so every node has both or neither. A rule joins a rollout for this reason even
//! if its prefix is not rolled out in stages.
//!
//! Three kinds of rules are never rolled out in stages. `ready` rules and drains have no traffic by
//! which a stage could be judged, and serve nothing that needs protection. The targets of pools
//! must reach all nodes at once.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tradewind_control::messages::rules::readiness::{drain, ready_rule};
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::record::Body;
use tradewind_model::rule::outline::RuleChange;
use tradewind_model::rule::rollout::Rollout;
use tradewind_replication::commits::write::Intent;
use tradewind_replication::protection::order::prerequisites;
use tradewind_rules::documents::rollout_proto::decode;
use tradewind_rules::documents::version::RuleVersion;

use crate::indexes::staged_rules::RolloutRules;

/// Where a new version takes effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RolloutPlacement {
    /// At all nodes at once.
    Everywhere,
    /// In the running rollout with this name.
    Running(String),
    /// In the rollout that the write begins.
    New,
}

/// A rule of a write, or of a rollout that the write touches.
pub(super) struct Placed {
    pub(super) intent: Intent,
    /// The version that was active before the write. If the rule is in a rollout, this is its old
    /// version.
    pub(super) old: Option<Bytes>,
    /// The rollout that the rule is in now.
    running: Option<Rollout>,
    pub(super) placement: RolloutPlacement,
}

/// Why the rules of a write cannot be placed. Nothing was written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unplaceable {
    /// A deletion depends on a staged change, but deletions cannot be rolled out in stages.
    #[error(
        "deleting {deleted} would remove its access restrictions on all nodes while the change to \
         {staged} for the same hosts is still being rolled out; delete it after the rollout, or \
         apply both with --now"
    )]
    Deletion { deleted: RuleId, staged: RuleId },
    /// Too many pairs of rules would have to be compared.
    #[error(
        "the rollout contains too many rules that restrict access to the same hosts; apply them in \
         smaller batches or with --now"
    )]
    TooManyPrerequisites,
}

/// Decides the placement of each intent of a write, keeping their order. Rules that must move from
/// a running rollout to the new one are appended.
pub(super) fn place_rules(
    ledger: &Ledger,
    running: &[RolloutRules],
    intents: &[Intent],
    is_chosen: impl Fn(&RuleId) -> bool,
) -> Result<Vec<Placed>, Unplaceable> {
    let asked = intents.iter().map(|one| Placed::new(ledger, one.clone(), is_chosen(&one.id)));
    let mut rules: Vec<Placed> = asked.collect();

    // Add the other rules of each rollout that this write touches, because they may have to move to
    // the new rollout too.
    let written: BTreeSet<&RuleId> = intents.iter().map(|intent| &intent.id).collect();
    let is_touched = |group: &&RolloutRules| group.0.iter().any(|one| written.contains(&one.id));
    let members = running.iter().filter(is_touched).flat_map(|group| &group.0);
    for staged in members.filter(|one| !written.contains(&one.id)) {
        let intent = Intent {
            id: staged.id.clone(),
            body: Body::Live(staged.data.rollout.next.clone()),
            expected: Some(staged.version.get()),
            version: None,
        };
        rules.push(Placed::new(ledger, intent, true));
    }

    if rules.iter().any(|rule| rule.placement != RolloutPlacement::Everywhere) {
        keep_together(&mut rules)?;
    }
    rules.retain(|rule| {
        written.contains(&rule.intent.id) || rule.placement == RolloutPlacement::New
    });
    Ok(rules)
}

/// Moves rules into rollouts until each rule is in the same rollout as the changes that it depends
/// on. The loop terminates because no rule moves back.
fn keep_together(rules: &mut [Placed]) -> Result<(), Unplaceable> {
    let changed = rules.iter().enumerate().filter(|(_, rule)| rule.is_changed());
    let (positions, changed): (Vec<usize>, Vec<&Placed>) = changed.unzip();
    if !changed.iter().any(|rule| rule.protects()) {
        return Ok(());
    }

    let changes: Vec<RuleChange> = changed.iter().map(|rule| rule.change()).collect();
    let first = prerequisites(&changes, &[]).ok_or(Unplaceable::TooManyPrerequisites)?;
    let position: BTreeMap<&RuleId, usize> =
        changes.iter().map(|change| &change.id).zip(positions.iter().copied()).collect();

    let mut has_moved = true;
    while has_moved {
        has_moved = false;
        for (at, first) in positions.iter().zip(&first) {
            for id in first {
                has_moved |= join(rules, *at, position[id])?;
            }
        }
    }
    Ok(())
}

/// Puts the rule `at` into the same rollout as the rule `required`. Returns whether a rule was
/// moved.
fn join(rules: &mut [Placed], at: usize, required: usize) -> Result<bool, Unplaceable> {
    let rule = &rules[at];
    let placement = rules[required].placement.clone();
    if placement == RolloutPlacement::Everywhere
        || placement == rule.placement
        || rule.never_has_stages()
    {
        return Ok(false);
    }

    if rule.intent.body.is_retired() {
        let deleted = rule.intent.id.clone();
        let staged = rules[required].intent.id.clone();
        return Err(Unplaceable::Deletion { deleted, staged });
    }

    if rule.placement == RolloutPlacement::Everywhere
        && rule.unchanged_rollout().as_ref() == Some(&placement)
    {
        rules[at].placement = placement;
    } else {
        rules[at].placement = RolloutPlacement::New;
        rules[required].placement = RolloutPlacement::New;
    }
    Ok(true)
}

/// Whether this version of a rule is a `ready` rule, a drain or a pool.
fn is_unstaged(id: &RuleId, data: &Bytes) -> bool {
    let version = RuleVersion::newest(data);
    drain(id, &version).is_some() || ready_rule(id, &version).is_some() || version.is_pool
}

impl Placed {
    /// Places a rule as its writer and the settings ask, without regard to other rules.
    fn new(ledger: &Ledger, intent: Intent, is_chosen: bool) -> Placed {
        let held = ledger.record(&intent.id).and_then(|record| record.body.data());
        let (old, running) = match held.and_then(|data| decode(data).ok().flatten()) {
            Some(staged) => (staged.old, Some(staged.rollout)),
            None => (held.cloned(), None),
        };

        let mut rule = Placed { intent, old, running, placement: RolloutPlacement::Everywhere };
        let has_stages = |data: &Bytes| !is_unstaged(&rule.intent.id, data);
        if is_chosen && rule.is_changed() && rule.intent.body.data().is_some_and(has_stages) {
            rule.placement = rule.unchanged_rollout().unwrap_or(RolloutPlacement::New);
        }
        rule
    }

    /// Returns the rule's running rollout, if that already rolls out the version being written.
    fn unchanged_rollout(&self) -> Option<RolloutPlacement> {
        let running = self.running.as_ref()?;
        (self.intent.body.data() == Some(&running.next))
            .then(|| RolloutPlacement::Running(running.id.clone()))
    }

    fn is_changed(&self) -> bool {
        let is_deleted = self.intent.body.is_retired() && self.running.is_some();
        is_deleted || self.old.as_ref() != self.intent.body.data()
    }

    /// Whether the rule is a `ready` rule, a drain or a pool, both before and after the write.
    fn never_has_stages(&self) -> bool {
        let mut versions = self.before().into_iter().chain(self.intent.body.data());
        versions.all(|data| is_unstaged(&self.intent.id, data))
    }

    fn protects(&self) -> bool {
        let mut versions = self.before().into_iter().chain(self.intent.body.data());
        versions.any(|data| RuleVersion::oldest(data).protects)
    }

    /// The version that the write replaces. If the write deletes a rule that exists only in a
    /// rollout, this is the rollout's version.
    fn before(&self) -> Option<&Bytes> {
        match (&self.old, &self.running) {
            (Some(old), _) => Some(old),
            (None, Some(rollout)) if self.intent.body.is_retired() => Some(&rollout.next),
            (None, _) => None,
        }
    }

    fn change(&self) -> RuleChange {
        let outline = |data: Option<&Bytes>| RuleVersion::oldest(data?).outline();
        let before = outline(self.before());
        let after = outline(self.intent.body.data());
        RuleChange { id: self.intent.id.clone(), before, after }
    }
}
