//! The text of `/metrics`. Gauges are read from the orchestrator's state at each scrape.

use std::sync::atomic::Ordering::Relaxed;

use tradewind_control::messages::fleet::document::nodes::ShownState;
use tradewind_model::ledger::head::Position;
use tradewind_model::lock::Locked;
use tradewind_model::reports::expiry::Expiry;
use tradewind_model::words::Words;
use tradewind_monitor::fleet::node_state::{NodeState, node_state};
use tradewind_monitor::problems::groups::groups;
use tradewind_replication::commits::fence::Fence;
use tradewind_telemetry::histogram;
use tradewind_telemetry::metric_text::{own_expiry, samples, usage_dropped, value};

use crate::inventory;
use crate::metrics::Metrics;
use crate::shared::OrchestratorContext;

pub(super) fn text(shared: &OrchestratorContext) -> String {
    let mut text = String::new();
    let metrics = &shared.metrics;
    let view = shared.records.view();
    let is_fenced = u8::from(view.fence.is_some() || shared.records.store_error().is_some());

    let followers = write_node_states(shared, view.ledger.position(), &mut text);

    for (name, help, reading) in [
        ("tradewind_followers", "Nodes with an open update stream.", followers as u64),
        ("tradewind_ledger_revision", "The ledger's revision.", view.ledger.head().revision.0),
        ("tradewind_live_rules", "Live rules in the ledger.", view.ledger.live_count() as u64),
        (
            "tradewind_fenced",
            "1 if the orchestrator is fenced and not accepting writes.",
            is_fenced.into(),
        ),
    ] {
        value(name, "gauge", help, reading, &mut text);
    }

    write_surroundings(shared, &mut text);
    inventory::write_metrics(shared, &mut text);
    shared.on_call.write_metrics(shared.clock.wall().0, &mut text);

    // Write the counters.
    let Metrics { propagation, commits, frame_bytes, refused_writes, adopted, conflicts } = metrics;
    let bytes = "Total size of rule deltas in bytes, counted once per delta, not per node.";
    let conflicting =
        "Rule overrides from nodes that conflicted with a newer version in the ledger.";
    for (name, help, count) in [
        ("tradewind_commits_total", "Commits since the process started.", commits),
        ("tradewind_frame_bytes_total", bytes, frame_bytes),
        ("tradewind_refused_writes_total", "Rule writes refused.", refused_writes),
        ("tradewind_overrides_adopted_total", "Overrides adopted.", adopted),
        ("tradewind_override_conflicts_total", conflicting, conflicts),
    ] {
        value(name, "counter", help, count.get(), &mut text);
    }

    let help = "Node traffic summaries dropped because the queue was full.";
    value(
        "tradewind_summaries_dropped_total",
        "counter",
        help,
        shared.fleet.intake.dropped(),
        &mut text,
    );
    usage_dropped(shared.fleet.shared_limits.dropped.load(Relaxed), &mut text);

    let help = "Time from a commit until a node reports it as active.";
    let propagation = propagation.locked();
    histogram::write("tradewind_propagation_seconds", help, &[(&[], &propagation)], &mut text);
    text
}

/// Writes the number of nodes in each state, and returns how many are connected to this
/// orchestrator.
fn write_node_states(shared: &OrchestratorContext, head: Position, text: &mut String) -> usize {
    let (states, connected) = {
        let followers = shared.fleet.followers();
        let seen = shared.fleet.observe(&followers, head);
        let states = followers.iter().filter_map(|node| {
            let state = node_state(node, &seen).state;
            let is_fed = seen.fed(node, state).is_some_and(|fed| !fed.is_stuck());
            let shown = if is_fed { ShownState::Fed } else { ShownState::Assessed(state) };
            (!seen.has_lost(node, state)).then_some(shown)
        });
        let states: Vec<ShownState> = states.collect();
        (states, followers.connected_here())
    };

    let all = NodeState::ALL.map(ShownState::Assessed).into_iter().chain([ShownState::Fed]);
    let nodes = all.map(|state| {
        let count = states.iter().filter(|one| **one == state).count();
        ([("state", state.as_str())], count)
    });
    samples("tradewind_nodes", "gauge", "Number of nodes by state.", nodes, text);
    connected
}

/// Writes the metrics about the disk, etcd, other orchestrators, clocks and expiring credentials.
fn write_surroundings(shared: &OrchestratorContext, text: &mut String) {
    let now = shared.clock.now();

    // Report on the disk.
    let has_failed = matches!(shared.records.view().fence, Some(Fence::StoreFailed(_)));
    let is_failing = u8::from(has_failed || shared.dependencies.full_disk().is_some());
    let help = "1 if writes to the disk are failing or the disk is nearly full.";
    value("tradewind_disk_failing", "gauge", help, is_failing, text);
    if let Some(free) = shared.dependencies.free_bytes() {
        value(
            "tradewind_disk_free_bytes",
            "gauge",
            "Free disk space in the data directory.",
            free,
            text,
        );
    }

    // Report on etcd.
    let is_failing = u8::from(shared.records.store_error().is_some());
    let help = "1 if etcd is not accepting writes.";
    value("tradewind_store_failing", "gauge", help, is_failing, text);

    let members = shared.dependencies.members().into_iter();
    let members = members.map(|(member, answers)| ([("member", member)], u8::from(answers)));
    let help = "1 if the etcd member is accepting connections.";
    samples("tradewind_etcd_member_up", "gauge", help, members, text);

    // Report on the other orchestrators and on clocks.
    let silent = shared.others.peer_orchestrators().silent(now);
    let help = "Number of peer orchestrators that are not responding.";
    value("tradewind_orchestrators_silent", "gauge", help, silent, text);

    let difference = shared.fleet.clocks().largest(now).as_secs_f64();
    let help = "Largest clock skew relative to any node or peer orchestrator.";
    value("tradewind_clock_difference_seconds", "gauge", help, difference, text);

    // Report when credentials expire.
    let own = shared.cluster.tls.as_ref().and_then(|tls| tls.validity());
    own_expiry(own.map(|(_, expires)| expires), text);

    let tokens = shared.cluster.token.ending().into_iter().chain(write_groups(shared, text));
    let tokens = tokens.map(|(holder, at)| ([("holder", holder)], at.0 / 1_000));
    let help = "Expiry time of each active token due for renewal, as a Unix timestamp.";
    samples("tradewind_token_expiry_timestamp_seconds", "gauge", help, tokens, text);
}

/// Writes the number of nodes in each group. Returns the group tokens that expire soon.
fn write_groups(shared: &OrchestratorContext, text: &mut String) -> Vec<Expiry> {
    let head = shared.records.view().ledger.position();
    let now = shared.clock.wall();
    let followers = shared.fleet.followers();

    let mut nodes = Vec::new();
    let mut ending = Vec::new();
    for group in groups(&followers, &shared.fleet.observe(&followers, head)) {
        for (state, count) in [("running", group.running.len()), ("lost", group.lost.len())] {
            nodes.push(([("group", group.name.to_string()), ("state", state.to_owned())], count));
        }

        let token = group.first_expiring_token().filter(|token| token.is_token_ending(now));
        ending.extend(token.map(|token| (format!("group {}", group.name), token.token_expires)));
    }

    let help = "Nodes in each group that are running, or were lost without a clean shutdown.";
    samples("tradewind_group_nodes", "gauge", help, nodes, text);
    ending
}
