//! Spreads the entry of each rule over the lists of a message, and joins them again.
//!
//! Each list has its own room and is cut from its end, so each has its own order. Receivers ignore
//! lists that they do not know, and refuse a message above 2 KiB besides its `outcomes`.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tradewind_model::ids::RuleId;
use tradewind_model::reports::outcome_counts::{MAX_LISTED, MAX_LISTED_TARGETS, Outcomes};
use tradewind_model::reports::summary::{RuleSummary, TrafficSummary};
use tradewind_model::reports::traffic::RuleTraffic;
use tradewind_proto::codecs::{Fitting, SendFirst};
use tradewind_proto::convert::{Codec, Field};
use tradewind_proto::error::WireError;
use tradewind_proto::v1 as proto;

const OUTCOMES_BYTES: usize = 48 << 10;
const AUTH_FAILURES_BYTES: usize = 256;
const COOKIES_BYTES: usize = 256;

/// Converts a summary to a message. Only the lists in `outcomes` are cut to their size, and the lists
/// `more_rules` and `more_refusals` stay empty.
pub(super) fn split(summary: &TrafficSummary) -> proto::TrafficSummary {
    let mut message: proto::TrafficSummary = summary.to_wire();
    message.rules = traffic_entries(summary).to_wire();

    if let Some(refusals) = &mut message.refusals {
        let mut rules = list(summary, |rule| &rule.refusals);
        rules.sort_by_key(|(_, it)| Reverse(it.refused()));
        refusals.rules = rules.to_wire();

        let mut sites = list(summary, |rule| &rule.site);
        sites.sort_by_key(|(_, it)| Reverse(it.answered));
        refusals.sites = sites.to_wire();
    }

    if let Some(cache) = &mut message.cache {
        let mut rules = list(summary, |rule| &rule.cache);
        rules.sort_by_key(|(_, it)| Reverse(it.importance()));
        cache.rules = rules.to_wire();
    }

    if let Some(outcomes) = &mut message.outcomes {
        outcomes.rules = Fitting(OUTCOMES_BYTES).write(&list(summary, |rule| &rule.outcomes));
        outcomes.places = SendFirst(MAX_LISTED).write(&list(summary, |rule| &rule.fault_locations));
        outcomes.auth_failures =
            Fitting(AUTH_FAILURES_BYTES).write(&list(summary, |rule| &rule.auth_failure));

        let mut cookies = list(summary, |rule| &rule.cookies);
        cookies.sort_by_key(|(_, it)| Reverse(it.importance()));
        outcomes.cookies = Fitting(COOKIES_BYTES).write(&cookies);

        let rollouts = summary.rollouts.iter().take(MAX_LISTED);
        let counts = rollouts.map(|it| (it.rule.clone(), [it.now.outcomes, it.before.outcomes]));
        outcomes.rollouts = counts.map(|it| it.to_wire()).collect();
    }
    message
}

/// One part of all rules that have it.
fn list<T: Clone>(
    summary: &TrafficSummary,
    part: impl Fn(&RuleSummary) -> &Option<T>,
) -> Vec<(RuleId, T)> {
    summary
        .rules
        .iter()
        .filter_map(|rule| part(rule).clone().map(|it| (rule.id.clone(), it)))
        .collect()
}

/// The traffic of each rule with its first targets, followed by entries that hold only further targets.
fn traffic_entries(summary: &TrafficSummary) -> Vec<(RuleId, RuleTraffic)> {
    let mut entries = list(summary, |rule| &rule.traffic);
    let mut further = Vec::new();
    for (id, traffic) in &mut entries {
        for targets in traffic.targets.chunks(MAX_LISTED_TARGETS).skip(1) {
            let (version, targets) = (traffic.version, targets.to_vec());
            further.push((id.clone(), RuleTraffic { version, targets, ..RuleTraffic::default() }));
        }
        traffic.targets.truncate(MAX_LISTED_TARGETS);
    }

    entries.append(&mut further);
    entries
}

/// Validates a message, and converts it to a summary.
pub(super) fn join(message: &proto::TrafficSummary) -> Result<TrafficSummary, WireError> {
    let mut summary = TrafficSummary::from_wire(message, "traffic")?;
    let mut rules = JoinedRules::default();

    rules.add(&message.rules, add_traffic)?;
    if let Some(outcomes) = &message.outcomes {
        rules.add(&outcomes.more_rules, add_traffic)?;
        rules.add(&outcomes.rules, |rule, it| rule.outcomes = Some(it))?;
        rules.add(&outcomes.more_refusals, |rule, it| rule.refusals = Some(it))?;
        rules.add(&outcomes.places, |rule, it| rule.fault_locations = Some(it))?;
        rules.add(&outcomes.auth_failures, |rule, it| rule.auth_failure = Some(it))?;
        rules.add(&outcomes.cookies, |rule, it| rule.cookies = Some(it))?;

        let counts: Vec<(RuleId, [Outcomes; 2])> = Vec::from_wire(&outcomes.rollouts, "rollouts")?;
        let counts = BTreeMap::from_iter(counts);
        for stats in &mut summary.rollouts {
            [stats.now.outcomes, stats.before.outcomes] =
                counts.get(&stats.rule).copied().unwrap_or_default();
        }
    }
    if let Some(refusals) = &message.refusals {
        rules.add(&refusals.rules, |rule, it| rule.refusals = Some(it))?;
        rules.add(&refusals.sites, |rule, it| rule.site = Some(it))?;
    }
    if let Some(cache) = &message.cache {
        rules.add(&cache.rules, |rule, it| rule.cache = Some(it))?;
    }

    summary.rules = rules.entries;
    Ok(summary)
}

fn add_traffic(rule: &mut RuleSummary, more: RuleTraffic) {
    match &mut rule.traffic {
        Some(traffic) => traffic.targets.extend(more.targets),
        None => rule.traffic = Some(more),
    }
}

/// The entries of rules, in the order in which they first appear.
#[derive(Default)]
struct JoinedRules {
    entries: Vec<RuleSummary>,
    indexes: BTreeMap<RuleId, usize>,
}

impl JoinedRules {
    fn add<W, T>(&mut self, list: &[W], set: impl Fn(&mut RuleSummary, T)) -> Result<(), WireError>
    where
        (RuleId, T): Field<W>,
    {
        for message in list {
            let (id, part) = <(RuleId, T)>::from_wire(message, "rules")?;
            let index = *self.indexes.entry(id).or_insert_with_key(|id| {
                self.entries.push(RuleSummary::new(id.clone()));
                self.entries.len() - 1
            });
            set(&mut self.entries[index], part);
        }
        Ok(())
    }
}
