//! Decides whether a node that has ended has left clients behind.
//!
//! The clients' addresses decide where they can. Otherwise the fleet's request rate does, but only if
//! the node was large enough to stand out from its noise.

use tradewind_model::ids::NodeId;
use tradewind_model::moment::Moment;
use tradewind_model::text::suggested_command::SuggestedCommand;

use super::{COMPARED_STEPS, MISSING_SHARE, rate_change};
use crate::detector::harm::{MIN_DURATION, MISSED_GAPS};
use crate::detector::{SIGNIFICANT_DEVIATIONS, second};
use crate::fleet::followers::Follower;
use crate::fleet::node_state::Severity;
use crate::fleet::problem::{ClauseRole, Finding, NextStep};
use crate::fleet::problem_kind::ProblemKind;
use crate::traffic::fleet_traffic::FleetTraffic;
use crate::traffic::node_clients::{MOVED_SECONDS, PRESENT_SECONDS};
use crate::traffic::timelines::{ChartOutcome, TimelineSubject};
use crate::traffic::window::STEP;

/// The number of `STEP` intervals from which the request rate of a quiet node is estimated.
const VISITED_STEPS: u32 = 90;

/// What has become of the clients of a node that has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientsFate {
    /// The node had no clients any more, or they have moved to other nodes.
    Safe,
    Unknown,
    Stranded,
}

/// Reports a node that has shut down in an orderly way without being drained, if its clients have
/// not reached another node. A node that has crashed has a problem of its own.
pub fn stopped_node_problem(
    traffic: &FleetTraffic,
    node: &Follower,
    now: Moment,
) -> Option<Finding> {
    let ended = node.lost.filter(|_| node.shut_down && node.stream.is_none())?;

    // Every shutdown begins with a short drain, which gives clients no time to move.
    let drained_for = node.since.draining.map(|since| ended.since(since).as_secs());
    if drained_for > Some(PRESENT_SECONDS) {
        return None;
    }
    stranded_by_shutdown(traffic, &node.hello.node, ended, now)
}

/// Reports the clients of a node that shut down at `ended`, if they have not reached another node.
pub fn stranded_by_shutdown(
    traffic: &FleetTraffic,
    node: &NodeId,
    ended: Moment,
    now: Moment,
) -> Option<Finding> {
    if now.since(ended) < MIN_DURATION || fate(traffic, node, ended, now) != ClientsFate::Stranded {
        return None;
    }

    let text = format!("{node}: the node was shut down while it still had clients");
    let next = NextStep::advise(
        "start the node again, or remove it from DNS and the load balancer and then run",
        SuggestedCommand::new("forget").operand(node),
    );
    let found = Finding::new(Severity::Error, ProblemKind::ClientsLost, text, next)
        .with(ClauseRole::Evidence, ["they have not appeared at other nodes"]);
    Some(Finding { has_lasted: true, ..found.with_node(node.clone()).with_since(ended) })
}

pub(crate) fn fate(
    traffic: &FleetTraffic,
    node: &NodeId,
    ended: Moment,
    now: Moment,
) -> ClientsFate {
    let ended = second(ended);
    let subject = TimelineSubject::Node(node.clone());
    let rate_in = |steps| {
        let interval = traffic.series(&subject, (ended / STEP.as_secs()) as u32 + 1, steps, 1)[0]?;
        Some(f64::from(interval.rate(ChartOutcome::Served) + interval.rate(ChartOutcome::Failed)))
    };
    let Some(lately) = rate_in(VISITED_STEPS) else { return ClientsFate::Unknown };

    // A node has no clients any more if several requests were due since its last client.
    let clients = traffic.clients.of(node);
    let was_unused = clients.map_or(lately == 0.0, |it| {
        let idle = ended.saturating_sub(it.last_client);
        idle > PRESENT_SECONDS && (lately == 0.0 || idle as f64 * lately > f64::from(MISSED_GAPS))
    });
    if was_unused || second(now) > ended + MOVED_SECONDS {
        return ClientsFate::Safe;
    }

    let by_rate = || {
        let rate = rate_in(COMPARED_STEPS as u32).unwrap_or(lately);
        let change = rate_change(traffic, ended, now)?;
        let missing = change.before - change.after;
        let margin = change.noise * SIGNIFICANT_DEVIATIONS;

        // A large gain has another cause, such as a crawler, and may hide the loss.
        let is_telling = rate > margin && missing > -rate;
        is_telling.then_some(missing < rate * MISSING_SHARE)
    };
    match clients.and_then(|it| it.have_moved()).or_else(by_rate) {
        Some(true) => ClientsFate::Safe,
        Some(false) => ClientsFate::Stranded,
        None => ClientsFate::Unknown,
    }
}
