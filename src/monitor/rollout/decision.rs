//! Decides whether a rollout waits, advances, completes or is reverted.
//!
//! Rules that were written together share one decision. Invariant: a new version that is worse is
//! reverted, even while the rollout is paused.

use std::time::Duration;

use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::reports::outcome_counts::Symptom;
use tradewind_model::rule::rollout::{Rollout, Unclear};

use super::comparison::{Verdict, VersionComparison};
use super::stages::{Member, Step, included, next, replacement, with_node};
use super::stats::{FEW, Group, Groups, NodeStats};

/// The inputs for a decision on a rollout.
#[derive(Clone, Debug, Default)]
pub struct Situation {
    /// The time since the current stage began.
    pub elapsed: Duration,
    /// The time since the rollout began.
    pub age: Duration,
    /// The stats of each rule in this stage.
    pub rules: Vec<(RuleId, Groups)>,
    /// The connected nodes that the rules select and that support rollouts.
    pub members: Vec<Member>,
    /// New versions that a node could not activate, and why.
    pub rejected: Vec<(NodeId, RuleId, String)>,
}

/// The next action for a rollout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Wait, for this reason.
    Wait(String),
    /// Wait although the stage's time is over, because too little is known. The text gives the
    /// reason.
    Unclear(String),
    /// Extend the new version to more nodes.
    Advance(Step),
    /// Switch all nodes to the new version.
    Complete,
    /// Return all nodes to the old version, for this reason.
    Revert(String),
}

/// Returns a description if the new version refuses nearly all requests at these nodes. If that
/// version changes the rule's protection, a person should decide, because a revert could remove
/// intended protection.
pub fn lockout(nodes: &[NodeStats]) -> Option<String> {
    VersionComparison::of(nodes).locks_out()
}

/// Decides on one rollout. `nodes` has the stats of each node, for each rule of the situation.
pub fn decide(rollout: &Rollout, situation: &Situation, nodes: &[Vec<NodeStats>]) -> Decision {
    let Situation { elapsed, rules, members, rejected, .. } = situation;

    // Revert a version that is rejected, is worse, or no longer matches its requests.
    if let Some((node, rule, why)) = rejected.first() {
        return Decision::Revert(format!("{rule} cannot be activated at {node}: {why}"));
    }

    let doubt = match judge_all(rollout, situation, nodes) {
        Verdict::Worse(why) => return Decision::Revert(why),
        Verdict::Unclear(why) => Some(why),
        Verdict::Fine => None,
    };
    if let Some(why) = misses_requests(rollout, situation, nodes) {
        return Decision::Revert(why);
    }

    if rollout.paused {
        return Decision::Wait("paused".to_owned());
    }
    if members.is_empty() {
        return Decision::Wait("no connected node participates in rollouts".to_owned());
    }

    // Begin the first stage, or replace the nodes of a stage that has lost all of them.
    let goes_on = || next(rollout, members).map_or(Decision::Complete, Decision::Advance);
    if rollout.begun == 0 {
        return goes_on();
    }
    if included(&rollout.id, &rollout.scope, members) == 0 {
        // Wait first, because the stage's nodes may only have lost their streams for a moment.
        let step = if *elapsed >= ABSENCE { replacement(rollout, members) } else { None };
        let waits = || Decision::Wait("the stage's nodes are not connected".to_owned());
        return step.map_or_else(waits, Decision::Advance);
    }

    // Advance if the stage is finished. If it stays unclear, apply the rollout's `unclear` setting.
    match unfinished(rollout, rules, nodes, *elapsed, doubt) {
        None => goes_on(),
        Some(Decision::Unclear(why)) => match rollout.unclear {
            Unclear::Continue(after) if *elapsed >= after => goes_on(),
            Unclear::Revert(after) if *elapsed >= after => Decision::Revert(why),
            _ => Decision::Unclear(why),
        },
        Some(unfinished) => unfinished,
    }
}

/// Returns the worst verdict among the rollout's rules.
fn judge_all(
    rollout: &Rollout,
    Situation { elapsed, rules, age, .. }: &Situation,
    nodes: &[Vec<NodeStats>],
) -> Verdict {
    let is_late = *elapsed >= rollout.stage_time;
    let verdicts = rules.iter().zip(nodes).map(|((rule, groups), nodes)| {
        let comparison = VersionComparison::of(nodes);
        // Compare latencies only if some nodes use the old version or the baseline is recent.
        // Otherwise a general slowdown would be blamed on the new version.
        let is_timed = groups.old.nodes > 0 || *age < LATENCY_BASELINE_LIFETIME;
        let found = match comparison.endings(groups, rules.len(), is_late) {
            worse @ Verdict::Worse(_) => worse,
            other if is_timed => comparison.slower().map_or(other, Verdict::Worse),
            other => other,
        };

        match found {
            Verdict::Fine => Verdict::Fine,
            Verdict::Unclear(why) => Verdict::Unclear(format!("{rule}: {why}")),
            Verdict::Worse(why) => Verdict::Worse(format!("{rule}: {why}")),
        }
    });
    verdicts.max().unwrap_or(Verdict::Fine)
}

/// Returns a description if the new version no longer matches the requests of the old one. The
/// expected number of requests is the nodes' baseline, scaled by the change in traffic at the other
/// nodes.
#[allow(clippy::cast_precision_loss, reason = "counts far below 2^53")]
fn misses_requests(
    rollout: &Rollout,
    situation: &Situation,
    nodes: &[Vec<NodeStats>],
) -> Option<String> {
    let members = situation.members.iter();
    let mut included = members.filter(|one| rollout.includes(&one.node, &one.region));
    // Wait until the stage's nodes have traffic. A node without any requests may have been taken
    // out of service.
    if situation.elapsed < LEAST_TIME || !included.any(|one| one.requests > 0) {
        return None;
    }

    situation.rules.iter().zip(nodes).find_map(|((rule, Groups { new, old, .. }), nodes)| {
        // Estimate how many requests should have come. Skip nodes whose total traffic has dropped,
        // because requests that the rule no longer matches would still arrive there.
        let visited = nodes.iter().filter(|node| node.uses_new && !node.is_deserted);
        let before: f64 = visited.map(|node| node.before.stats.requests.answered as f64).sum();
        let [others_before, others, came] =
            [&old.before, &old.comparable(), &new.now].map(|of| of.requests.answered as f64);
        let expected = others * before / others_before.max(1.0);

        // Require that the rate has also fallen at these nodes, because traffic may have risen only
        // at the others.
        let at_previous_rate = before * situation.elapsed.div_duration_f64(BASELINE_PERIOD);
        let has_fallen =
            at_previous_rate >= FEW as f64 && came < at_previous_rate * MIN_ARRIVED_SHARE;
        let misses =
            has_fallen && expected >= MIN_EXPECTED_REQUESTS && came < expected * MIN_ARRIVED_SHARE;

        // Also check the requests that now match no rule and get a 404. They are counted exactly,
        // so a few are enough.
        let unmatched: f64 =
            nodes.iter().filter(|it| it.uses_new).map(|it| it.unmatched as f64).sum();
        let is_unmatched = unmatched >= FEW as f64 && came < unmatched * MIN_ARRIVED_SHARE;

        let expected = if misses { expected } else { unmatched };
        (misses || is_unmatched)
            .then(|| format!("{rule}: received {came} requests, but expected about {expected:.0}"))
    })
}

/// Returns the decision for a stage that cannot end yet, or `None` if the stage is finished.
fn unfinished(
    rollout: &Rollout,
    rules: &[(RuleId, Groups)],
    nodes: &[Vec<NodeStats>],
    elapsed: Duration,
    doubt: Option<String>,
) -> Option<Decision> {
    let answered = |groups: &Groups| groups.new.now.requests.answered;
    // Find the rule with the fewest requests. Ignore rules without any traffic, so that they do not
    // delay the others.
    let used = rules.iter().filter(|(_, groups)| is_used(groups));
    let slowest = used.min_by_key(|(_, groups)| answered(groups)).or(rules.first());
    let (rule, groups) = slowest?;
    let came = answered(groups);

    // Wait for enough requests, or for the stage's time. If several nodes have the new version, the
    // requests of the busiest alone are not enough.
    let busiest = groups.busiest.as_ref().map_or(0, |one| one.now.requests.answered);
    let is_enough = came >= ENOUGH && (busiest == 0 || came - busiest >= ENOUGH / 10);
    if elapsed < LEAST_TIME || !is_enough && elapsed < rollout.stage_time {
        let what = if came < ENOUGH || is_enough {
            format!("{came} of {ENOUGH} requests for {rule}")
        } else {
            format!("{} of {} requests for {rule} at other nodes", came - busiest, ENOUGH / 10)
        };
        return Some(Decision::Wait(what));
    }

    if rules.iter().all(|(_, groups)| groups.new.nodes + groups.old.nodes == 0) {
        return Some(Decision::Wait("no node has reported on this stage".to_owned()));
    }

    // Do not finish while requests hang or the verdict is unclear.
    let mut by_rule = rules.iter().zip(nodes);
    let hanging = by_rule.find_map(|((rule, groups), nodes)| hangs(rule, groups, nodes, elapsed));
    if hanging.is_some() {
        return hanging;
    }
    if let Some(doubt) = doubt {
        return Some(Decision::Unclear(format!(
            "more requests are needed to evaluate the stage: {doubt}"
        )));
    }

    (came < FEW).then(|| {
        // Too few requests came, so add a node that receives some. A rule's requests may arrive
        // only at certain nodes.
        let asked = groups.asked.as_ref().and_then(|node| with_node(rollout, node));
        let waits = || {
            Decision::Unclear(format!(
                "too few requests to evaluate the stage: {came} of {FEW} for {rule}"
            ))
        };
        asked.map_or_else(waits, Decision::Advance)
    })
}

/// Whether there were any requests of a rule, with one version or the other.
fn is_used(Groups { new, old, .. }: &Groups) -> bool {
    [new.now, new.before, old.now, old.before].iter().any(|of| of.requests.answered > 0)
}

/// Delays or reverts a stage in which unanswered requests pile up. Such requests appear in no other
/// measurement until they time out or their clients give up.
fn hangs(
    rule: &RuleId,
    Groups { new, old, .. }: &Groups,
    nodes: &[NodeStats],
    elapsed: Duration,
) -> Option<Decision> {
    let per_response = |of: &Group| of.waiting as f64 / of.now.requests.answered.max(1) as f64;
    let own = per_response(new);
    let control = per_response(old);
    if new.waiting < MIN_WAITING_REQUESTS || own < control + WAITING_RATIO_MARGIN {
        return None;
    }

    let text = format!(
        "{rule}: {} requests awaiting a response, {} answered",
        new.waiting, new.now.requests.answered
    );

    let had_long_polls =
        |node: &NodeStats| node.before.outcomes[Symptom::AbandonedLate] >= MIN_WAITING_REQUESTS;
    let has_long_polls = nodes.iter().any(had_long_polls);
    if own > 1.0 && (control <= 1.0 || old.waiting < MIN_WAITING_REQUESTS) && !has_long_polls {
        return Some(Decision::Revert(text));
    }
    (elapsed < HANG_TIMEOUT).then_some(Decision::Wait(text))
}

/// The number of requests with the new version that ends a stage. It is enough to detect a failure
/// share that is three percent higher.
pub(crate) const ENOUGH: u64 = 1_000;
/// The minimum duration of a stage, because some failures take a moment to appear.
pub(crate) const LEAST_TIME: Duration = Duration::from_secs(5);
/// How long a stage waits for its nodes to reconnect before another node replaces them.
pub(crate) const ABSENCE: Duration = Duration::from_secs(10);
/// How long the latencies from before a rollout remain a valid baseline.
const LATENCY_BASELINE_LIFETIME: Duration = Duration::from_mins(10);
/// The period that the stats from before a rollout are assumed to cover. Nodes report one to two
/// minutes, or less if the node or the rule is new.
const BASELINE_PERIOD: Duration = Duration::from_mins(1);
/// The minimum number of expected requests for their absence to be significant.
const MIN_EXPECTED_REQUESTS: f64 = 200.0;
/// The share of the expected requests that must arrive.
const MIN_ARRIVED_SHARE: f64 = 0.1;
/// The minimum number of unanswered requests that can indicate a hang.
const MIN_WAITING_REQUESTS: u64 = 10;
/// The rise in unanswered requests per response, compared with the old version, at which a stage
/// waits.
const WAITING_RATIO_MARGIN: f64 = 0.05;
/// How long a stage waits for unanswered requests, a little longer than the default timeout.
const HANG_TIMEOUT: Duration = Duration::from_secs(90);
