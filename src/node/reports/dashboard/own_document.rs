//! Builds the fleet document from this node's own state and its neighbours' summaries, for when no
//! orchestrator provides one.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use tradewind_control::messages::fleet::document::FleetDocument;
use tradewind_control::messages::fleet::document::nodes::ShownState::Assessed;
use tradewind_control::messages::fleet::document::nodes::{FeedSource, NodeEntry, ShownState};
use tradewind_control::messages::fleet::facts::FleetFacts;
use tradewind_control::messages::fleet::readiness::add_readiness;
use tradewind_control::messages::fleet::rules::search_text;
use tradewind_control::messages::fleet::selection::FleetSelection;
use tradewind_control::messages::fleet::writer::fleet_document;
use tradewind_control::messages::purges::response::{DASHBOARD_PURGES, list_json};
use tradewind_control::messages::rules::public_rules::add_public_rules;
use tradewind_model::ids::{Epoch, NodeId, Revision, RuleId};
use tradewind_model::ledger::head::Position;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::report_details::NodeLinks;
use tradewind_model::rule::{HostPattern, RULE_FORMAT};
use tradewind_monitor::fleet::node_state::{NodeState, Severity, correct};
use tradewind_monitor::fleet::problem::Finding;
use tradewind_monitor::fleet::problem_kind::ProblemKind;
use tradewind_monitor::problems::assessment::presentation::{shown, worst_first};
use tradewind_monitor::problems::assessment::{UrgencyContext, assess};
use tradewind_monitor::problems::auth_problems::auth_problems;
use tradewind_monitor::problems::detour_problems::add_detours;
use tradewind_monitor::problems::readiness::{drain_notices, not_ready_problems};
use tradewind_monitor::problems::refusal_problems::refusal_problems;
use tradewind_monitor::problems::refused_clients::refused_clients;
use tradewind_monitor::problems::relay_problems::relay_problems;
use tradewind_monitor::problems::traffic_problems::traffic_problems;
use tradewind_monitor::refusals::changes::Versions;
use tradewind_monitor::traffic::fleet_traffic::FleetTraffic;
use tradewind_monitor::traffic::overview::{Overview, Rules};
use tradewind_proxy::routes::route_targets::RouteTargets;
use tradewind_proxy::routes::sites::Routes;

use super::{FleetPage, State};
use crate::reports::readiness::drained_regions;
use crate::view::NodeView;

/// How long a neighbour may fail to respond to polls before it is shown as silent.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(4);
/// The most rejected rules that are listed as problems.
const MAX_REJECTED_SHOWN: usize = 20;

impl FleetPage {
    pub(super) fn own_document(
        &self,
        state: &State,
        selection: &FleetSelection,
        now: Moment,
    ) -> FleetDocument {
        let view = self.view.load();
        let routes = self.routes.load();
        let (overview, rules, rules_total) =
            selected_rules(&routes, &state.traffic, selection, now);

        // Collect the problems with relays, traffic, this node and readiness.
        let mut problems = relay_problems(&state.traffic, None, now);
        let own = NodeLinks { detours: self.relays.detours(), ..NodeLinks::default() };
        add_detours(&mut problems, [(&*self.region, &own)].into_iter());

        problems.extend(auth_problems(&state.traffic, now));
        problems.extend(traffic_problems(&overview, &state.traffic, &rules, &Versions::new(), now));
        problems.extend(refusal_problems(&state.traffic, &Versions::new(), now));
        problems.extend(refused_clients(&state.traffic, now));
        problems.extend(own_problems(&view));
        problems.extend(Finding::of_warnings([(&self.node, &self.warnings()[..])]));

        let drains = drained_regions(&routes, &view.status.rule_set);
        problems.extend(not_ready_problems(&state.traffic, now));
        let uncounted = |_: &_| Some(format!("nodes other than {}", self.node));
        problems.extend(drain_notices(&drains, &overview, uncounted, now, self.clock.wall()));

        // Assess the problems, and sort the worst first.
        assess(
            &mut problems,
            &UrgencyContext {
                traffic: &state.traffic,
                rules: &rules,
                maintenance: &hosts_in_maintenance(&routes),
                now,
            },
        );
        add_public_rules(&mut problems, |ids| active_rules(&routes, ids));
        let mut problems = shown(&problems);
        worst_first(&mut problems);

        // Assemble the document.
        let head = view.status.rule_set.ledger.as_ref().map(|ledger| *ledger.head());
        let nowhere = Position { epoch: Epoch(0), revision: Revision(0) };
        let mut document = fleet_document(FleetFacts {
            source: self.source(state),
            cluster: head.map(|head| head.cluster.to_string()).unwrap_or_default(),
            position: view.status.active.unwrap_or(nowhere),
            now,
            wall: self.clock.wall(),
            traffic: &state.traffic,
            overview: &overview,
            rules: &rules,
            rules_total,
            selection,
            never_matching: &[],
            problems: &problems,
            nodes: self.node_rows(&view, state, now),
            changes: Vec::new(),
        });

        add_readiness(&mut document, &drains, &state.traffic, now);
        document.purges = list_json(&view.purges, DASHBOARD_PURGES);
        self.sites.of(&routes).add_to(&mut document, &rules, selection);
        document
    }

    /// Builds the rows for this node, its neighbours, and the other nodes that the orchestrator
    /// last listed.
    fn node_rows(&self, view: &NodeView, state: &State, now: Moment) -> Vec<NodeEntry> {
        // Prepare the fields that all rows share.
        let heard: BTreeMap<&NodeId, Moment> =
            state.traffic.nodes(now).map(|(node, traffic)| (node, traffic.heard)).collect();
        let row = |name: &NodeId, region: &str, shown: ShownState, detail: &str| NodeEntry {
            name: name.to_string(),
            region: region.to_owned(),
            state: shown.into(),
            detail: detail.to_owned(),
            last_message_at: heard.get(name).map(|at| self.clock.wall_at(*at).0),
            relay_address: state.relay_address(name).map(|address| address.to_string()),
            ..NodeEntry::default()
        };

        let own = NodeEntry {
            feed: Some(self.own_feed(view).into()),
            reported_links: Some((now, self.links(state))),
            draining: view.status.draining,
            revision: view.status.active.map(|active| active.revision.0),
            program_version: self.release.to_owned(),
            relay_address: self.relay_address.map(|address| address.to_string()),
            addresses: Some(self.process.addresses.clone()),
            ..row(&self.node, &self.region, own_state(view), "this node")
        };

        // A neighbour's state depends on whether it has answered this node lately.
        let neighbours = state.neighbours.iter().map(|(name, known)| {
            if known.silent.is_some_and(|since| now.since(since) >= SILENCE_TIMEOUT) {
                let next = "check that the node is running and reachable".to_owned();
                let row = row(
                    name,
                    &known.region,
                    Assessed(NodeState::Silent),
                    "unreachable from this node",
                );
                return NodeEntry { needs_attention: true, next, ..row };
            }
            let is_heard = heard.get(name).is_some_and(|at| now.since(*at) < SILENCE_TIMEOUT);
            let shown = if is_heard { Assessed(NodeState::Live) } else { ShownState::Unknown };
            row(name, &known.region, shown, "a neighbour")
        });

        // The other nodes are known only from the orchestrator's last list.
        let others = state.outline.nodes.iter().flatten().filter_map(|node| {
            let name = NodeId::parse(&node.name)?;
            let is_other = name != self.node && !state.neighbours.contains_key(&name);
            // Without an orchestrator, nothing reports whether such a node is running.
            let (state, detail) = match node.state.known() {
                Some(stopped @ Assessed(NodeState::Gone | NodeState::ShutDown)) => {
                    (stopped, "as last reported by the orchestrator")
                }
                _ => (ShownState::Unknown, "not a direct neighbour of this node"),
            };
            is_other.then(|| row(&name, &node.region, state, detail))
        });

        std::iter::once(own).chain(neighbours).chain(others).collect()
    }

    fn own_feed(&self, view: &NodeView) -> FeedSource {
        if self.without_orchestrator().is_none() {
            FeedSource::Stream
        } else if view.neighbours.is_empty() {
            FeedSource::None
        } else {
            FeedSource::Neighbour
        }
    }
}

impl State {
    /// The address on which a node was a relay in the last document of the orchestrator.
    fn relay_address(&self, name: &NodeId) -> Option<SocketAddr> {
        let node = self.outline.nodes.iter().flatten().find(|node| node.name == name.as_str())?;
        node.relay_address.as_ref()?.parse().ok()
    }
}

/// Returns the traffic overview, the rules to list, and the total number of rules that match the
/// selection.
fn selected_rules(
    routes: &Routes,
    traffic: &FleetTraffic,
    selection: &FleetSelection,
    now: Moment,
) -> (Overview, Rules, usize) {
    let found = routes.routes().filter(|route| {
        if selection.is_of_targets() {
            return selection.rule.is_empty() || selection.rule == route.id.as_str();
        }
        selection.includes(route.id.as_str(), || search_text(&route.id, &route.rule))
    });
    let found: Vec<RuleId> = found.map(|route| route.id.clone()).collect();

    let rules = active_rules(routes, selection.candidates(&found, &traffic.rules(now)));

    let mut overview = Overview::of_rules(traffic, &rules, now);
    if selection.is_of_targets() {
        let idle = found.iter().filter(|id| !rules.contains_key(id));
        for route in idle.filter_map(|id| routes.route(id)) {
            overview.add_idle_rule(&route.id, route.rule_with_targets().targets());
        }
    }
    (overview, rules, found.len())
}

/// Returns those of the rules that are active, with their current targets.
fn active_rules<'a>(routes: &Routes, ids: impl IntoIterator<Item = &'a RuleId>) -> Rules {
    let found = ids.into_iter().filter_map(|id| {
        let route = routes.route(id)?;
        Some((route.id.clone(), (route.payload.version?, route.rule_with_targets())))
    });
    found.collect()
}

/// Returns the hosts of maintenance rules. `*` means all hosts.
fn hosts_in_maintenance(routes: &Routes) -> BTreeSet<String> {
    let mut hosts = BTreeSet::new();
    for route in routes.routes().filter(|route| route.is_maintenance()) {
        hosts.extend(route.rule.hosts.iter().map(HostPattern::text));
        hosts.extend(route.rule.hosts.is_empty().then(|| "*".to_owned()));
    }
    hosts
}

fn own_state(view: &NodeView) -> ShownState {
    if view.status.draining {
        Assessed(NodeState::Draining)
    } else if view.is_provisional {
        ShownState::Provisional
    } else {
        Assessed(NodeState::Live)
    }
}

/// Returns the problems in this node's own status.
fn own_problems(view: &NodeView) -> Vec<Finding> {
    let status = &view.status;
    let mut problems = Vec::new();

    if view.is_provisional {
        let text = "this node is provisional, so it has no neighbours, cannot use relays and does \
            not accept writes";
        let next = "start an orchestrator or restore connectivity to one; the node will then join \
                    automatically";
        problems.push(Finding::new(
            Severity::Warning,
            ProblemKind::Provisional,
            text.to_owned(),
            next.to_owned(),
        ));
    }

    if !status.alarm.is_empty() {
        let text = format!("this node: {}", status.alarm);
        problems.push(Finding::new(Severity::Error, ProblemKind::Alarm, text, String::new()));
    }

    for one in status.rejected.iter().take(MAX_REJECTED_SHOWN) {
        let text = format!("rule {} v{} is rejected: {}", one.id, one.version.get(), one.why);
        let rule = Some(one.id.clone());
        let next = correct(one, RULE_FORMAT);
        let problem = Finding::new(Severity::Error, ProblemKind::RuleRejected, text, next);
        problems.push(problem.with_rule(rule));
    }
    problems
}
