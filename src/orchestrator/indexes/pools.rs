//! An index of pools, of the rules that use them, and of rules with `home`.
//!
//! The index follows the changes of the ledger. Finding the problems costs O(rules that use pools).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tradewind_matching::pools::Pools;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::head::Position;
use tradewind_model::ledger::record::Record;
use tradewind_model::limits::TARGETS_PER_RULE;
use tradewind_model::lock::Locked;
use tradewind_model::moment::{WallTime, millis};
use tradewind_model::record_kind::RecordKind;
use tradewind_model::rule::pool::PoolName;
use tradewind_monitor::fleet::node_state::Severity;
use tradewind_monitor::fleet::problem::{Finding, NextStep, named};
use tradewind_monitor::fleet::problem_kind::ProblemKind;
use tradewind_monitor::protection_warnings::Warning;
use tradewind_replication::commits::write::Intent;
use tradewind_rules::documents::pools::{HomeRule, PoolUse};
use tradewind_rules::documents::version::{RuleVersion, RuleVersions};

/// How long the rules of different `home` regions may differ before a warning. They differ for a
/// while whenever a change is deployed to one cluster after another.
const MAX_DIFFERENCE_AGE: Duration = Duration::from_hours(1);
/// The maximum number of problems about differing `home` rules.
const MAX_LISTED: usize = 20;

#[derive(Default)]
pub(crate) struct PoolIndex(Mutex<State>);

#[derive(Default)]
struct State {
    seen: Option<Position>,
    pools: Pools,
    /// The rules that use pools, with one entry for each version of the rule.
    users: BTreeMap<RuleId, Vec<PoolUse>>,
    /// The rules with `home`, and when each was last changed.
    homes: BTreeMap<RuleId, (HomeRule, WallTime)>,
}

/// What is wrong with the pools of a rule. Rules with the same fault are one problem.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum PoolFault<'a> {
    /// The rule has no targets. The list names its pools, and is empty for a service without
    /// endpoints.
    NoTargets(Vec<&'a PoolName>),
    /// A rule that only receives mirrored requests has no targets, which affects no client.
    EmptyMirror,
    /// No rule adds targets to this pool. The rule that uses it still has other targets.
    Unknown(&'a PoolName),
    /// The rule has too many targets. Holds its pools and the total, including the rule's own
    /// targets.
    TooLarge(Vec<&'a PoolName>, usize),
}

impl PoolIndex {
    /// Returns the pools of `ledger`, or of a newer ledger if one is already indexed.
    pub(crate) fn of(&self, ledger: &Ledger) -> Pools {
        self.follow(ledger).pools.clone()
    }

    /// Reports rules with no targets or too many, and `home` rules that have long differed between
    /// regions.
    pub(crate) fn problems(&self, ledger: &Ledger, now: WallTime) -> Vec<Finding> {
        let state = self.follow(ledger);
        let mut faults: BTreeMap<PoolFault<'_>, Vec<&RuleId>> = BTreeMap::new();
        for (id, uses) in &state.users {
            let own: BTreeSet<_> =
                uses.iter().flat_map(|it| PoolFault::of(it, &state.pools)).collect();
            for fault in own {
                faults.entry(fault).or_default().push(id);
            }
        }

        let mut problems = Vec::new();
        for (fault, ids) in &faults {
            problems.extend(Finding::each(ids, |some| fault.problem(some, &state.pools)));
        }
        problems.extend(state.differing_homes(now));
        problems
    }

    /// Returns a warning for each changed rule that uses a pool which no rule defines, even after
    /// this write.
    pub(crate) fn warnings(&self, ledger: &Ledger, intents: &[Intent]) -> Vec<Warning> {
        let mut used = BTreeSet::new();
        for intent in intents.iter().filter(|intent| changes_rule(ledger, intent)) {
            let uses = intent.body.data().map(|data| pool_uses(&RuleVersions::of(data)));
            let names = uses.into_iter().flatten().flat_map(|it| it.pools);
            used.extend(names.filter(|(_, has_weight)| *has_weight).map(|it| (&intent.id, it.0)));
        }
        if used.is_empty() {
            return Vec::new();
        }

        let mut pools = self.of(ledger);
        for intent in intents.iter().filter(|intent| changes_rule(ledger, intent)) {
            pools.set(
                &intent.id,
                intent.body.data().and_then(|data| RuleVersion::oldest(data).pool()).as_ref(),
            );
        }
        used.retain(|(_, name)| pools.sources(name).next().is_none());

        let warning = |(id, name): (&RuleId, PoolName)| {
            let text = format!(
                "pool {name} is empty because no rule adds targets to it; check the pool name in \
                 `tradewind rule list`"
            );
            (id.clone(), text)
        };
        used.into_iter().map(warning).collect()
    }

    fn follow(&self, ledger: &Ledger) -> MutexGuard<'_, State> {
        let mut state = self.0.locked();
        let position = ledger.position();
        // Never go backwards. The caller's ledger may be older than the one that is already
        // indexed.
        if state.seen >= Some(position) {
            return state;
        }

        match ledger.changes_for_index(state.seen) {
            Some(changed) => {
                for record in &changed {
                    state.index_record(record);
                }
            }
            None => {
                *state = State::default();
                for record in ledger.records() {
                    state.index_record(record);
                }
            }
        }
        state.seen = Some(position);
        state
    }
}

fn pool_uses(rule: &RuleVersions) -> Vec<PoolUse> {
    rule.iter().filter_map(RuleVersion::pool_use).collect()
}

fn changes_rule(ledger: &Ledger, intent: &Intent) -> bool {
    let held = ledger.record(&intent.id).map(|record| &record.body);
    intent.id.kind() == RecordKind::Rule && held != Some(&intent.body)
}

impl State {
    fn index_record(&mut self, record: &Record) {
        let id = &record.id;
        let rule = record.body.data().filter(|_| record.is_live_rule()).map(RuleVersions::of);
        let rule = rule.as_ref();
        self.pools.set(id, rule.and_then(|rule| rule.oldest().pool()).as_ref());

        match rule.map(pool_uses).filter(|uses| !uses.is_empty()) {
            Some(used) => self.users.insert(id.clone(), used),
            None => self.users.remove(id),
        };

        match rule.and_then(|rule| rule.newest().home_rule()) {
            Some(rule) => self.homes.insert(id.clone(), (rule, record.changed)),
            None => self.homes.remove(id),
        };
    }

    /// Reports rules of different regions that match the same requests, but whose settings have
    /// differed for `MAX_DIFFERENCE_AGE`.
    fn differing_homes(&self, now: WallTime) -> Vec<Finding> {
        let mut first: BTreeMap<[u8; 32], (&RuleId, &HomeRule)> = BTreeMap::new();
        let mut reported = BTreeSet::new();
        let mut problems = Vec::new();
        let is_settled = |changed: &WallTime| now.0 >= changed.0 + millis(MAX_DIFFERENCE_AGE);

        for (id, (rule, _)) in self.homes.iter().filter(|(_, (_, changed))| is_settled(changed)) {
            // Compare each rule with the first one that matches the same requests.
            let (other_id, other) = *first.entry(rule.requests).or_insert((id, rule));
            let differs = other.region != rule.region && other.settings != rule.settings;
            if !differs {
                continue;
            }

            // Report each set of requests only once.
            let is_new = reported.insert(rule.requests);
            if !is_new || problems.len() >= MAX_LISTED {
                continue;
            }

            let text = format!(
                "rules {other_id} (home {}) and {id} (home {}) match the same requests, but their \
                 other settings have differed for more than an hour",
                other.region, rule.region
            );
            let next = format!(
                "align the definitions of the two rules; compare `tradewind rule get {other_id}` \
                 with `tradewind rule get {id}`"
            );
            let problem = Finding::new(Severity::Warning, ProblemKind::HomesDiffer, text, next);
            problems.push(problem.with_rule(id.clone()));
        }
        problems
    }
}

impl<'a> PoolFault<'a> {
    fn of(used: &'a PoolUse, pools: &Pools) -> Vec<PoolFault<'a>> {
        let weighted =
            used.pools.iter().filter(|(_, has_weight)| *has_weight).map(|(name, _)| name);
        let targets = |name: &'a PoolName| pools.sources(name).flat_map(|(_, targets)| targets);

        if !used.has_own_weight && !weighted.clone().flat_map(targets).any(|it| it.weight > 0) {
            let empty: Vec<&PoolName> = weighted.collect();
            // A rule whose pools all have weight 0 is meant to get no requests.
            let is_meant = empty.is_empty() && !used.pools.is_empty();
            let is_asleep = used.waits_for_target
                && empty.iter().all(|name| pools.sources(name).next().is_some());
            let fault =
                if used.is_mirror { PoolFault::EmptyMirror } else { PoolFault::NoTargets(empty) };
            return if is_meant || is_asleep { Vec::new() } else { vec![fault] };
        }

        let unknown = weighted.filter(|name| pools.sources(name).next().is_none());
        let mut faults: Vec<PoolFault<'a>> = unknown.map(PoolFault::Unknown).collect();

        let all = used.pools.iter().map(|(name, _)| name);
        if used.own + all.clone().flat_map(targets).count() > TARGETS_PER_RULE {
            let distinct: BTreeSet<_> =
                all.clone().flat_map(targets).map(|it| &it.address).collect();
            let count = used.own + distinct.len();
            if count > TARGETS_PER_RULE {
                faults.push(PoolFault::TooLarge(all.collect(), count));
            }
        }
        faults
    }

    fn problem(&self, ids: &[&RuleId], pools: &Pools) -> Finding {
        let rules = named(&ids.iter().map(|id| id.as_str()).collect::<Vec<_>>(), "rules");
        let listed = |names: &[&PoolName]| {
            named(&names.iter().map(|name| name.as_str()).collect::<Vec<_>>(), "pools")
        };
        let compare = || {
            NextStep::run("tradewind rule list")
                .within("check the name against the pools in `", "`")
        };

        let problem = match self {
            PoolFault::NoTargets(names) if names.is_empty() => {
                let text = format!("{rules}: the service has no endpoints, so requests get a 503");
                let next = "check why the service has no ready pod or container".to_owned();
                Finding::new(Severity::Error, ProblemKind::NoTargets, text, next)
            }
            PoolFault::NoTargets(names) => {
                let text =
                    format!("{rules}: no targets in pool {}, so requests get a 503", listed(names));
                let source = names.iter().find_map(|name| pools.sources(name).next());
                let next = source.map_or_else(compare, |(id, _)| {
                    NextStep::advise(
                        "check that the service has ready servers",
                        format!("tradewind rule history {id}"),
                    )
                });
                Finding::new(Severity::Error, ProblemKind::NoTargets, text, next)
            }
            PoolFault::EmptyMirror => {
                let text = format!(
                    "{rules}: the mirror has no endpoints, so mirrored requests are dropped"
                );
                let next = "start the mirror's service or remove the mirror".to_owned();
                Finding::new(Severity::Warning, ProblemKind::MirrorEmpty, text, next)
            }
            PoolFault::Unknown(name) => {
                let text = format!(
                    "{rules}: no rule adds targets to pool {name}, so the pool's traffic is sent \
                     to other targets"
                );
                Finding::new(Severity::Warning, ProblemKind::PoolUnknown, text, compare())
            }
            PoolFault::TooLarge(names, count) => {
                let text = format!(
                    "{rules}: {count} targets (including pool {}), but each node uses at most \
                     {TARGETS_PER_RULE}, preferring those in its own region",
                    listed(names)
                );
                let next = "put a load balancer in front of some targets, or split the pool";
                Finding::new(Severity::Warning, ProblemKind::PoolTooLarge, text, next.to_owned())
            }
        };

        problem.with_rule(ids.first().map(|id| (*id).clone())).with_rules(ids.iter().copied())
    }
}
