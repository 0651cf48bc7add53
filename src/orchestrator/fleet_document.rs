//! Builds the fleet document on demand: once for each command, and at most twice a second for all
//! dashboards together.

use bytes::Bytes;
use serde_json::json;
use tradewind_control::messages::fleet::document::changes::{Change, Commit, VersionChange};
use tradewind_control::messages::fleet::document::nodes::{
    Addresses, Arrival, FeedSource, NodeEntry, ShownState,
};
use tradewind_control::messages::fleet::document::{FleetDocument, Source};
use tradewind_control::messages::fleet::facts::FleetFacts;
use tradewind_control::messages::fleet::outline::{FleetOutline, Hashes, OutlinedNode};
use tradewind_control::messages::fleet::readiness::add_readiness;
use tradewind_control::messages::fleet::selection::{FleetSelection, MAX_LISTED};
use tradewind_control::messages::fleet::writer::fleet_document;
use tradewind_control::messages::groups_proto::{GroupRow, group_rows};
use tradewind_control::messages::purges::response::{DASHBOARD_PURGES, list_json};
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::head::Position;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::follow::{FeedState, Path};
use tradewind_monitor::fleet::followers::{Follower, Followers};
use tradewind_monitor::fleet::node_state::{NodeState, Observation, node_state};
use tradewind_monitor::problems::groups::groups;
use tradewind_monitor::problems::relay_regions::relay_address;
use tradewind_monitor::traffic::fleet_traffic::FleetTraffic;
use tradewind_monitor::traffic::overview::{Overview, Rules};
use tradewind_telemetry::clock::Clock;

use super::fleet::document_cache::DocumentReader;
use super::inventory;
use super::problems::{listed, problems_of};
use super::shared::OrchestratorContext;
use super::store::recent_changes::RecentChange;

/// The document or one of its lists, as JSON text.
pub(crate) fn text(
    shared: &OrchestratorContext,
    reader: DocumentReader,
    selection: &FleetSelection,
) -> Bytes {
    let respond = |now| selection.response(make(shared, selection, now));
    shared.fleet.document.text(shared.clock, reader, selection, respond)
}

/// Returns the parts of the fleet outline that a node lacks, as JSON text. `known` has the hashes
/// of the parts that the node already holds.
pub(crate) fn outline(shared: &OrchestratorContext, known: Hashes) -> Bytes {
    let outline = shared.fleet.document.outline(shared.clock, |now| {
        let view = shared.records.view();
        let followers = shared.fleet.followers();
        let seen = shared.fleet.observe(&followers, view.ledger.position());

        let nodes = node_rows(&followers, &seen, &shared.clock).into_iter().take(MAX_LISTED);
        let outlined = |NodeEntry { name, region, state, relay_address, .. }| OutlinedNode {
            name,
            region,
            state,
            relay_address,
        };
        FleetOutline::new(
            json!(changes(shared, &followers, &view.ledger, now)),
            nodes.map(outlined).collect(),
        )
    });

    json!(outline.beyond(known)).to_string().into()
}

/// Returns the decoded rules for a selection, and the total number of rules that it matches.
fn selected_rules(
    shared: &OrchestratorContext,
    traffic: &FleetTraffic,
    ledger: &Ledger,
    selection: &FleetSelection,
    now: Moment,
) -> (Rules, usize) {
    let pools = shared.records.pools.of(ledger);
    if selection.is_of_rules() {
        let found = shared.records.search.find(ledger, selection);
        let chosen = selection.candidates(&found, &traffic.rules(now));
        (shared.fleet.chosen_rules(chosen, ledger, &pools), found.len())
    } else if !selection.rule.is_empty() {
        let id = RuleId::parse(&selection.rule);
        (shared.fleet.chosen_rules(id.iter().collect(), ledger, &pools), 0)
    } else {
        (shared.fleet.listed_rules(traffic, ledger, &pools, now), ledger.live_count())
    }
}

/// Returns the traffic overview and the decoded rules for a selection, and the total number of
/// rules that it matches.
fn selected_traffic(
    shared: &OrchestratorContext,
    traffic: &FleetTraffic,
    ledger: &Ledger,
    selection: &FleetSelection,
    now: Moment,
) -> (Overview, Rules, usize) {
    if !selection.is_whole() && !selection.is_of_rules() && !selection.is_of_targets() {
        return Default::default();
    }

    let (rules, total) = selected_rules(shared, traffic, ledger, selection, now);
    let mut overview = Overview::of_rules(traffic, &rules, now);
    if selection.is_of_targets() && selection.rule.is_empty() {
        shared.records.targets.complete(
            &mut overview,
            &rules,
            ledger,
            &shared.records.pools.of(ledger),
        );
    }
    (overview, rules, total)
}

pub(crate) fn make(
    shared: &OrchestratorContext,
    selection: &FleetSelection,
    now: Moment,
) -> FleetDocument {
    // Gather the traffic, the rules and the problems for the selection.
    let view = shared.records.view();
    let traffic = shared.fleet.traffic();
    let (overview, rules, rules_total) =
        selected_traffic(shared, &traffic, &view.ledger, selection, now);
    let problems =
        if selection.is_whole() { problems_of(shared, &traffic, &rules, now) } else { Vec::new() };

    // Read everything about the nodes under one lock.
    let (nodes, groups, changes) = {
        let followers = shared.fleet.followers();
        let position = view.ledger.position();
        let seen = shared.fleet.observe(&followers, position);
        let changes = changes(shared, &followers, &view.ledger, now);
        (
            node_rows(&followers, &seen, &shared.clock),
            group_rows(&groups(&followers, &seen)),
            changes,
        )
    };

    let sites = shared.records.sites.of(&view.ledger);
    let never_matching = shared.records.never_matching.found();
    let drains = shared.records.drained_regions();

    let mut document = fleet_document(FleetFacts {
        source: Source {
            kind: "orchestrator".to_owned(),
            name: shared.cluster.name.clone(),
            program_version: shared.release.to_owned(),
            orchestrator: shared.cluster.advertised.as_ref().map(|it| format!("http://{it}")),
            grpc_port: Some(shared.cluster.grpc_addr.port()),
            requires: Some(shared.cluster.token.required().to_owned()),
            standalone: false,
        },
        cluster: shared.cluster.id.to_string(),
        position: view.ledger.position(),
        now,
        wall: shared.clock.wall(),
        traffic: &traffic,
        overview: &overview,
        rules: &rules,
        rules_total,
        selection,
        never_matching: &never_matching,
        problems: &problems,
        nodes,
        changes,
    });

    // Add the sections that `fleet_document` does not fill in.
    add_readiness(&mut document, &drains, &traffic, now);
    sites.add_to(&mut document, &rules, selection);
    document.purges = list_json(&shared.purges.logs(), DASHBOARD_PURGES);
    document.rollouts = Some(shared.records.rollouts.documents());
    document.problems = listed(shared, &problems, None);
    document.groups = Some(groups.into_iter().map(GroupRow::from).collect());
    let maintenance = shared.records.hosts_in_maintenance().into_iter().take(MAX_LISTED);
    document.maintenance = Some(maintenance.map(|(host, _)| host).collect());
    inventory::add_to_document(shared, &traffic, &rules, &mut document);
    document
}

fn node_rows(followers: &Followers, seen: &Observation, clock: &Clock) -> Vec<NodeEntry> {
    followers.iter().map(|follower| node_row(follower, followers, seen, clock)).collect()
}

fn node_row(
    follower: &Follower,
    followers: &Followers,
    seen: &Observation,
    clock: &Clock,
) -> NodeEntry {
    let condition = node_state(follower, seen);
    let fed = seen.fed(follower, condition.state);

    NodeEntry {
        name: follower.hello.node.to_string(),
        region: follower.hello.region.clone(),
        state: ShownState::Assessed(condition.state).into(),
        draining: follower.report.as_ref().is_some_and(|report| report.draining),
        needs_attention: condition.state.severity().is_some()
            && !seen.has_lost(follower, condition.state),
        detail: condition.detail,
        next: condition.next,
        fed_by: fed.map(|fed| fed.by.to_string()),
        confirmed: fed.map(|fed| fed.is_confirmed()),
        revision: follower.position().map(|active| active.revision.0),
        program_version: follower.hello.program_version.clone(),
        last_message_at: follower.last_seen.map(|at| clock.wall_at(at).0),
        relay_address: relay_address(follower).map(|address| address.to_string()),
        addresses: Some(Addresses {
            traffic: follower.hello.traffic_addresses.clone(),
            ports: follower.ports().unwrap_or_default().iter().map(ToString::to_string).collect(),
            peer: follower.hello.peer_address.map(|address| address.to_string()),
        }),
        group: follower.hello.group().map(|group| group.name.as_str().to_owned()),
        feed: Some(feed(follower, condition.state, seen).into()),
        arrival: arrival(follower, followers, seen.head),
        reported_links: follower.links().cloned(),
        ..NodeEntry::default()
    }
}

fn feed(follower: &Follower, state: NodeState, seen: &Observation) -> FeedSource {
    if let Some(fed) = seen.fed(follower, state) {
        return if fed.is_stuck() { FeedSource::None } else { FeedSource::Neighbour };
    }

    // Detect a node that gets its rules from a neighbour although its reports arrive here. Its
    // stream has then failed in one direction only.
    let lags = follower
        .report
        .as_ref()
        .is_some_and(|report| report.feed != FeedState::Live && report.path == Path::Peer);

    match state {
        NodeState::Gone | NodeState::Silent | NodeState::ShutDown => FeedSource::None,
        _ if lags && state != NodeState::Behind => FeedSource::Neighbour,
        _ => FeedSource::Stream,
    }
}

fn arrival(follower: &Follower, followers: &Followers, head: Position) -> Option<Arrival> {
    let spread = followers.propagation.spread(head, std::iter::once(&follower.hello.node));
    let after_ms = spread.last_node.map(|_| (spread.last.as_secs_f64() * 1e3).round());
    (!spread.reached.is_empty()).then_some(Arrival { after_ms, by_stream: spread.by_stream > 0 })
}

fn changes(
    shared: &OrchestratorContext,
    followers: &Followers,
    ledger: &Ledger,
    now: Moment,
) -> Vec<Change> {
    let recent = shared.records.recent_changes();
    recent.iter().take(MAX_LISTED_CHANGES).map(|one| change(one, followers, ledger, now)).collect()
}

/// Describes a commit, and how many of the connected nodes it has reached.
fn change(change: &RecentChange, followers: &Followers, ledger: &Ledger, now: Moment) -> Change {
    let connected = followers.iter().filter(|follower| follower.confirms_commits(now));
    let revision = change.position.revision;
    let (rejecting, willing): (Vec<&Follower>, Vec<&Follower>) =
        connected.partition(|follower| follower.rejects(ledger, revision).next().is_some());

    let willing = willing.iter().map(|follower| &follower.hello.node);
    let connected = rejecting.len() + willing.len();
    let spread = followers.propagation.spread(change.position, willing);
    let is_timed = spread.timed && !spread.reached.is_empty();

    Change {
        reached: spread.reached.len(),
        nodes: connected,
        rejected: rejecting.len(),
        after_ms: is_timed.then(|| (spread.last.as_secs_f64() * 1e3).round()),
        commit: commit(change),
    }
}

pub(crate) fn commit(change: &RecentChange) -> Commit {
    let rules = change.rules.iter().map(|rule| VersionChange {
        id: rule.id.to_string(),
        from: rule.from,
        to: rule.to,
    });

    Commit {
        revision: change.position.revision.0,
        at: change.at.0,
        author: change.note.author().to_owned(),
        message: change.note.message().to_owned(),
        rules: rules.collect(),
        rules_total: change.rules_total,
    }
}

const MAX_LISTED_CHANGES: usize = 50;
