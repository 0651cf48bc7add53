//! Decides which errors are urgent enough to page an operator. An error is urgent unless this file
//! exempts it.

use std::collections::BTreeMap;
use std::time::Duration;

use tradewind_model::moment::Moment;

use crate::detector::harm::{Harm, MIN_DURATION, MISSED_GAPS};
use crate::fleet::node_state::Severity;
use crate::fleet::problem::{Finding, Urgency};
use crate::fleet::problem_kind::ProblemKind;
use crate::problems::lost_clients::ended_nodes::{ClientsFate, fate};
use crate::traffic::fleet_traffic::FleetTraffic;
use crate::traffic::overview::Rules;

/// The minimum number of bad requests of an urgent problem.
const MIN_REQUESTS: f64 = 7.0;
/// An urgent problem needs bad requests in this many seconds, so that two page loads are not
/// enough.
const MIN_ACTIVE_SECONDS: u32 = 4;
/// Harm has ended after a pause in the bad requests of this time plus `MISSED_GAPS` average gaps.
const MIN_PAUSE: Duration = Duration::from_secs(5);

pub(super) fn decide(found: &mut [Finding], traffic: &FleetTraffic, rules: &Rules, now: Moment) {
    let is_dead = |it: &Finding| matches!(it.kind, ProblemKind::NodeGone | ProblemKind::NodeSilent);
    let is_of_dead_target = |it: &Finding| {
        matches!(it.kind, ProblemKind::TargetUnreachable | ProblemKind::TargetNameGone)
    };
    let drains = found.iter().filter(|it| it.kind == ProblemKind::RegionDrained);
    let drained = Vec::from_iter(drains.filter_map(|it| it.region.clone()));
    let is_drained = |region: &str| drained.iter().any(|it| it.eq_ignore_ascii_case(region));

    for finding in found.iter_mut() {
        // Decide whether the finding is an error that harms clients.
        let is_urgent = match (finding.harm, &finding.node, finding.since) {
            _ if finding.has_deadline => finding.urgency == Urgency::High,
            _ if finding.severity != Severity::Error => false,
            (Some(harm), ..) => {
                finding.has_lasted = true;
                is_harmful(harm, now) && (!is_of_dead_target(finding) || finding.is_of_last_target)
            }
            (None, Some(node), Some(since)) if is_dead(finding) => {
                // Treat even a short silence as urgent, so that the problem journal can add up the
                // repeated silences of an overloaded node.
                finding.has_lasted = now.since(since) >= MIN_DURATION;
                (finding.has_lasted || finding.kind == ProblemKind::NodeSilent)
                    && fate(traffic, node, since, now) != ClientsFate::Safe
            }
            // A dead target is only urgent if it is the rule's last. Any requests that it costs are
            // reported in the rule's own problem.
            _ if is_of_dead_target(finding) => finding.is_of_last_target,
            // An operator may stop the relays of a drained region. Requests that fail as a result
            // are part of this problem, and make it urgent.
            _ if finding.is_of_stopped_relays => !finding.region.as_deref().is_some_and(is_drained),
            // An unsafe rule has been so since it was written, so it can wait for working hours.
            _ if finding.kind == ProblemKind::RuleUnsafe => false,
            // These are urgent only through the failed requests that belong to them.
            _ => !matches!(finding.kind, ProblemKind::NodeFails | ProblemKind::InternalRuleMissing),
        };

        finding.has_lasted &= is_urgent;
        finding.urgency = if is_muted(finding, rules) {
            Urgency::Muted
        } else if is_urgent {
            Urgency::High
        } else {
            Urgency::Low
        };
    }

    pass_to_wholes(found);
}

/// Whether more than a handful of requests have gone wrong, for a while, and still do.
fn is_harmful(harm: Harm, now: Moment) -> bool {
    !harm.is_of_strays
        && harm.requests >= MIN_REQUESTS
        && harm.active_seconds >= MIN_ACTIVE_SECONDS
        && harm.duration >= MIN_DURATION
        && now.since(harm.last) <= MIN_PAUSE + harm.duration / harm.active_seconds * MISSED_GAPS
}

fn is_muted(finding: &Finding, rules: &Rules) -> bool {
    let is_marked = |id| rules.get(id).is_some_and(|(_, rule)| rule.is_muted);
    finding.kind.is_failure_of_rules()
        && finding.rule.is_some()
        && finding.rules().into_iter().all(is_marked)
}

/// Makes an error urgent if it includes an urgent finding, because included findings send no
/// notifications of their own. An urgent finding that is included in a warning is detached instead.
fn pass_to_wholes(found: &mut [Finding]) {
    let errors = (0..found.len()).filter(|at| {
        found[*at].severity == Severity::Error && found[*at].urgency != Urgency::Muted
    });
    let errors: BTreeMap<String, usize> = errors.map(|at| (found[at].id(), at)).collect();

    for part in 0..found.len() {
        let Some(whole) = &found[part].part_of else { continue };
        if found[part].urgency != Urgency::High {
            continue;
        }

        match errors.get(whole) {
            // On a quiet rule, a crawler's errors alone can make all targets look dead.
            Some(&whole) if found[whole].harm.is_some_and(|it| it.is_of_strays) => {}
            Some(&whole) => {
                found[whole].urgency = Urgency::High;
                found[whole].has_lasted |= found[part].has_lasted;
            }
            None => found[part].part_of = None,
        }
    }
}
