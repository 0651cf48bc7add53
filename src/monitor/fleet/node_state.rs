//! Derives a node's state from what its orchestrator knows, with a description and the next step.
//!
//! The functions are pure. A node may have several conditions at once, and its state is the worst
//! of them. Invariant: the last report of a silent or gone node is ignored, because it may be
//! outdated.

use std::time::Duration;

use tradewind_model::ledger::head::Position;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::follow::RejectedRule;
use tradewind_model::protocol::group::LOST_RETENTION;
use tradewind_model::rule::RULE_FORMAT;
use tradewind_model::text::suggested_command::SuggestedCommand;
use tradewind_model::words;
use tradewind_replication::times::TIMES;

use super::followers::{Fed, Follower, Followers};
use super::next_step::NextStep;

/// The state of the orchestrator against which nodes are assessed.
#[derive(Clone, Copy, Debug)]
pub struct Observation {
    /// The position of the orchestrator's ledger.
    pub head: Position,
    /// The time between two beacons.
    pub beacon_interval: Duration,
    /// The number of nodes with an open stream. A single node needs no neighbours.
    pub connected: usize,
    /// The time of the assessment.
    pub now: Moment,
}

words! {
    /// The state of a node, the worst first.
    pub enum NodeState {
        /// The node's stream ended, although the node had not announced a shutdown.
        Gone = "gone",
        /// The node's stream is open, but no message has arrived for several beacon intervals.
        Silent = "silent",
        /// The node reports something that needs an operator.
        Alarm = "alarm",
        /// The node rejects the newest version of a rule.
        Rejecting = "rejecting",
        /// The node has not activated the newest revision for some time.
        Behind = "behind",
        /// The node gossips with no other node, so it would receive no rules without the
        /// orchestrator.
        NoNeighbours = "no_neighbours",
        /// An operator has taken the node out of service.
        Draining = "draining",
        /// The node has shut down normally.
        ShutDown = "shut_down",
        /// All is well.
        Live = "live",
    }

    /// How much a condition matters.
    pub enum Severity {
        /// Something does not work.
        Error = "error",
        /// Something will not work if another part fails, or is probably a mistake.
        Warning = "warning",
        /// Worth knowing.
        Notice = "notice",
    }
}

/// A state that a node is in now, with a description and advice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    /// The state that applies.
    pub state: NodeState,
    /// A human-readable description, which is empty for a healthy node.
    pub detail: String,
    /// Advice for the operator, which may be empty.
    pub next: String,
    /// When the condition began, if that is known.
    pub since: Option<Moment>,
}

impl NodeState {
    /// Returns the state's severity, or `None` if the state is healthy or intended by an operator.
    pub fn severity(self) -> Option<Severity> {
        match self {
            NodeState::Gone
            | NodeState::Silent
            | NodeState::Alarm
            | NodeState::Rejecting
            | NodeState::Behind => Some(Severity::Error),
            NodeState::NoNeighbours => Some(Severity::Warning),
            NodeState::Draining | NodeState::ShutDown | NodeState::Live => None,
        }
    }
}

impl Observation {
    /// Captures the orchestrator's state at `now`.
    pub fn of(
        followers: &Followers,
        head: Position,
        beacon_interval: Duration,
        now: Moment,
    ) -> Observation {
        Observation { head, beacon_interval, connected: followers.connected(), now }
    }

    /// Whether a member of a node group is silent or gone, and no neighbour reports having seen it
    /// either.
    pub fn has_lost(&self, node: &Follower, state: NodeState) -> bool {
        is_lost(node, state) && node.fed(self.now).is_none()
    }

    /// Returns what a neighbour reports about a node whose own stream shows it as gone, silent or
    /// behind.
    pub fn fed<'a>(&self, node: &'a Follower, state: NodeState) -> Option<&'a Fed> {
        match state {
            NodeState::Gone | NodeState::Silent | NodeState::Behind => node.fed(self.now),
            _ => None,
        }
    }

    fn longest_silence(&self) -> Duration {
        longest_silence(self.beacon_interval)
    }
}

/// Returns the time without a message after which a connected node is considered silent.
pub fn longest_silence(beacon_interval: Duration) -> Duration {
    beacon_interval.max(TIMES.pace.report) * SILENT_INTERVALS
}

/// Whether a node belongs to a group and is silent or gone. Such a node needs no operator, and
/// nothing waits for it.
pub fn is_lost(node: &Follower, state: NodeState) -> bool {
    matches!(state, NodeState::Gone | NodeState::Silent) && node.hello.group().is_some()
}

/// The state of a node: the worst of its conditions.
pub fn node_state(follower: &Follower, seen: &Observation) -> Condition {
    conditions(follower, seen).swap_remove(0)
}

/// Returns all conditions of a node, the worst first. The list is never empty.
pub fn conditions(follower: &Follower, seen: &Observation) -> Vec<Condition> {
    let mut found = by_own_stream(follower, seen);
    for condition in &mut found {
        if let Some(fed) = seen.fed(follower, condition.state) {
            condition.explain_feeding(fed, seen);
        }
    }

    // Neighbours can still report the alarm and the rejected rules of an absent node.
    let is_absent = matches!(found[0].state, NodeState::Gone | NodeState::Silent);
    if let Some(fed) = follower.fed(seen.now).filter(|fed| is_absent && fed.is_confirmed()) {
        found.extend(fed.indirect_report.has_alarm.then(|| {
            Condition::new(
                NodeState::Alarm,
                "neighbours report that the node has raised an alarm".to_owned(),
                None,
            )
        }));
        found.extend(rejecting(follower));
    }

    for condition in &mut found {
        condition.next = next_step(follower, condition.state, seen).text;
    }
    found
}

/// What to do about a node in this state.
pub(super) fn next_step(follower: &Follower, state: NodeState, seen: &Observation) -> NextStep {
    let hello = &follower.hello;
    let command = |words: &str| SuggestedCommand::new(words).operand(&hello.node);

    match state {
        _ if seen.fed(follower, state).is_some() => {
            "check the node's log and its connectivity to the orchestrator".into()
        }
        NodeState::Gone if hello.group().is_some() => {
            format!("group members are removed automatically after {}", span(LOST_RETENTION)).into()
        }
        NodeState::Gone => NextStep::advise(
            "check the node's process, log and network, or remove it",
            command("forget"),
        ),
        NodeState::ShutDown => NextStep::advise("if it does not come back", command("forget")),
        NodeState::Silent => {
            "check the node's network, and whether its process is suspended or overloaded".into()
        }
        NodeState::Alarm if follower.is_contested(seen.now) => {
            "use a different --id for one of the two nodes".into()
        }
        NodeState::Alarm if follower.fed(seen.now).is_none() => NextStep::default(),
        NodeState::Alarm | NodeState::Behind => {
            NextStep::run(SuggestedCommand::new("status").option("--node", &hello.node))
        }
        NodeState::Rejecting => {
            follower.rejected().first().map(|it| correct(it, hello.rule_format)).unwrap_or_default()
        }
        NodeState::NoNeighbours => NextStep::from(
            "check that this node and the other nodes can reach each other's peer ports \
             (--peer-advertise, firewalls)",
        ),
        NodeState::Draining => NextStep::run(command("undrain")),
        NodeState::Live => NextStep::default(),
    }
}

fn by_own_stream(follower: &Follower, seen: &Observation) -> Vec<Condition> {
    // A node without a current report has only one condition.
    if follower.stream.is_none() {
        return vec![disconnected(follower, seen.now)];
    }
    if follower.is_new(seen.now) {
        return vec![Condition::live()];
    }

    let silence = follower.last_seen.map_or(Duration::ZERO, |at| seen.now.since(at));
    if silence >= seen.longest_silence() {
        return vec![Condition::new(
            NodeState::Silent,
            format!("the node is connected, but has sent nothing for {}", span(silence)),
            follower.last_seen,
        )];
    }

    // Collect the conditions from the node's report, the worst first.
    let mut found = Vec::new();
    found.extend(alarm(follower, seen.now));
    found.extend(rejecting(follower));
    found.extend(behind(follower, seen));
    found.extend(alone(follower, seen));

    if follower.report.as_ref().is_some_and(|report| report.draining) {
        found.push(Condition::new(
            NodeState::Draining,
            match follower.keeps_drain() {
                Some(true) => {
                    "the node is out of service, and will remain so after a restart".to_owned()
                }
                _ => "the node is out of service".to_owned(),
            },
            follower.since.draining,
        ));
    }

    if found.is_empty() {
        found.push(Condition::live());
    }
    found
}

impl Condition {
    /// Creates a condition without its next step, which `conditions` adds later.
    fn new(state: NodeState, detail: String, since: Option<Moment>) -> Condition {
        Condition { state, detail, next: String::new(), since }
    }

    fn explain_feeding(&mut self, fed: &Fed, seen: &Observation) {
        let by = &fed.by;
        let revision = fed.indirect_report.position.revision;
        let doubt = match (fed.is_stuck(), fed.is_confirmed()) {
            (true, _) => format!(", but it is not receiving revision {}", seen.head.revision),
            (false, false) => " (unconfirmed: the node does not report rejected rules)".to_owned(),
            (false, true) => String::new(),
        };
        let stream = if self.state == NodeState::Behind {
            "its orchestrator stream is lagging"
        } else {
            &self.detail
        };

        self.detail = format!(
            "updated by a neighbour: {by} reports it at revision {revision}{doubt}; {stream}"
        );
    }

    fn live() -> Condition {
        Condition::new(NodeState::Live, String::new(), None)
    }
}

fn disconnected(follower: &Follower, now: Moment) -> Condition {
    let ago = follower.lost.map(|at| format!("{} ago", span(now.since(at))));
    if follower.shut_down && follower.fed(now).is_none() {
        let when = ago.unwrap_or_else(|| "before this orchestrator started".to_owned());
        return Condition::new(
            NodeState::ShutDown,
            format!("the node shut down cleanly {when}"),
            follower.lost,
        );
    }

    let started = now.since(Moment::START);
    let detail = match ago {
        Some(ago) => format!("it disconnected {ago}"),
        None => {
            format!(
                "the node has not connected since this orchestrator started {} ago",
                span(started)
            )
        }
    };
    Condition::new(NodeState::Gone, detail, follower.lost)
}

fn alarm(follower: &Follower, now: Moment) -> Option<Condition> {
    let own = follower.report.as_ref().map_or("", |report| &report.alarm);
    let contested = follower.is_contested(now);
    let detail = match (contested, own) {
        (false, "") => return None,
        (false, own) => own.to_owned(),
        (true, "") => SAME_NAME.to_owned(),
        (true, own) => format!("{SAME_NAME}; {own}"),
    };

    let since = follower.since.alarm.or(follower.contested);
    Some(Condition::new(NodeState::Alarm, detail, since))
}

/// Returns the reason why a node with the rule format `format` rejects a rule.
///
/// The parse error of a node with a lower format is replaced by `TOO_NEW`. An orchestrator has
/// validated the rule, so the error only means that the rule is too new for the node.
pub(crate) fn reason(rejected: &RejectedRule, format: u32) -> &str {
    if is_too_new(rejected, format) { TOO_NEW } else { &rejected.why }
}

/// The text that replaces a node's error about an unknown field.
const TOO_NEW: &str = "it requires a newer release";

fn is_too_new(rejected: &RejectedRule, format: u32) -> bool {
    let is_misunderstood = format < RULE_FORMAT && rejected.why.starts_with("/data");
    is_misunderstood || rejected.why.contains("belongs to a later release")
}

/// What to do about a rule that is rejected.
pub fn correct(rejected: &RejectedRule, format: u32) -> NextStep {
    if is_too_new(rejected, format) {
        return "upgrade the node; until then it uses an earlier version of the rule, if available"
            .into();
    }

    let id = &rejected.id;
    let way = if rejected.version.get() > 1 { "rollback" } else { "delete" };
    NextStep::advise("fix the rule, or run", format!("tradewind rule {way} {id}"))
}

fn rejecting(follower: &Follower) -> Option<Condition> {
    let rejected = follower.rejected();
    let first = rejected.first()?;
    let more = match rejected.len() {
        1 => String::new(),
        all => format!("; and {} more", all - 1),
    };

    Some(Condition::new(
        NodeState::Rejecting,
        format!(
            "rule {} v{} is rejected: {}{more}",
            first.id,
            first.version.get(),
            reason(first, follower.hello.rule_format)
        ),
        follower.since.rejecting,
    ))
}

fn behind(follower: &Follower, seen: &Observation) -> Option<Condition> {
    let behind = follower.behind(seen.head, seen.now);

    // For a member of a node group, consider only the lag up to its last message. The node may be
    // starting, or may have been switched off too recently to be reported as silent.
    if behind > TIMES.catching_up && follower.hello.group().is_some() {
        let silence = follower.last_seen.map_or(Duration::ZERO, |at| seen.now.since(at));
        if behind.saturating_sub(silence) <= seen.longest_silence() {
            return None;
        }
    }

    let active = follower.report.as_ref().and_then(|report| report.active);
    let at =
        active.map_or("no revision".to_owned(), |active| format!("revision {}", active.revision));
    (behind > TIMES.catching_up).then(|| {
        Condition::new(
            NodeState::Behind,
            format!(
                "behind for {}: {at} is active on the node, but the latest revision is {}",
                span(behind),
                seen.head.revision
            ),
            Some(seen.now - behind),
        )
    })
}

fn alone(follower: &Follower, seen: &Observation) -> Option<Condition> {
    let since = follower.since.alone?;
    (seen.connected > 1 && seen.now.since(since) >= TIMES.first_neighbour).then(|| {
        Condition::new(
            NodeState::NoNeighbours,
            "the node cannot reach any peers and depends on the orchestrator for rule updates"
                .to_owned(),
            Some(since),
        )
    })
}

/// Formats a duration, such as `850 ms`, `41 s`, `12 min`, `3 h` or `9 days`.
pub fn span(time: Duration) -> String {
    match time.as_secs() {
        0 => format!("{} ms", time.as_millis()),
        seconds if seconds < 120 => format!("{seconds} s"),
        seconds if seconds < 7_200 => format!("{} min", seconds / 60),
        seconds if seconds < 172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

/// The alarm text for two nodes with the same name.
pub const SAME_NAME: &str = "another node goes by the same name";
/// The number of missed reports after which a node is silent. One or two reports may be delayed by
/// a large ledger.
const SILENT_INTERVALS: u32 = 5;

#[cfg(test)]
#[path = "../tests/node_state.rs"]
mod tests;
