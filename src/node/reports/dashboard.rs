//! Provides the fleet document for this node's dashboard.
//!
//! The document comes from the orchestrator. Without one, the node builds it from its own state and
//! from its neighbours' traffic summaries.
//!
//! While the dashboard has readers, the orchestrator is polled every second. Otherwise the node
//! keeps only an *outline*: the fleet's nodes and its recent changes. The first reader after a
//! pause therefore waits for a current document.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use serde_json::json;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tonic::transport::Channel;
use tradewind_control::wire::fleet::document::nodes::NodeEntry;
use tradewind_control::wire::fleet::document::{FleetDocument, ForwardedDocument, Source};
use tradewind_control::wire::fleet::facts::{FeedSource, FleetFacts};
use tradewind_control::wire::fleet::outline::{self, FleetOutline, WantedDocument};
use tradewind_control::wire::fleet::readiness::add_readiness;
use tradewind_control::wire::fleet::rules::search_text;
use tradewind_control::wire::fleet::selection::{FleetList, FleetSelection};
use tradewind_control::wire::fleet::writer::fleet_document;
use tradewind_control::wire::purges::response::{DASHBOARD_PURGES, list_json};
use tradewind_engine::fleet::node_state::{Severity, correct};
use tradewind_engine::fleet::problem::Finding;
use tradewind_engine::fleet::problem_kind::ProblemKind;
use tradewind_engine::problems::assessment::presentation::{shown, worst_first};
use tradewind_engine::problems::assessment::{Circumstances, assess};
use tradewind_engine::problems::auth_problems::auth_problems;
use tradewind_engine::problems::detour_problems::add_detours;
use tradewind_engine::problems::readiness::{drain_notices, not_ready_problems};
use tradewind_engine::problems::refusal_problems::refusal_problems;
use tradewind_engine::problems::refused_clients::refused_clients;
use tradewind_engine::problems::relay_problems::relay_problems;
use tradewind_engine::problems::traffic_problems::traffic_problems;
use tradewind_engine::refusals::changes::Versions;
use tradewind_engine::traffic::fleet_traffic::FleetTraffic;
use tradewind_engine::traffic::overview::{Overview, Rules};
use tradewind_model::ids::{Epoch, NodeId, PeerAddr, Revision, RuleId};
use tradewind_model::ledger::head::Position;
use tradewind_model::lock::Locked;
use tradewind_model::moment::{Moment, millis};
use tradewind_model::protocol::follow::FeedState;
use tradewind_model::protocol::report_details::NodeLinks;
use tradewind_model::reports::outcome_counts::TrafficReport;
use tradewind_model::rule::{HostPattern, RULE_FORMAT};
use tradewind_platform::telemetry::clock::Clock;
use tradewind_platform::ticks;
use tradewind_proxy::routes::route_targets::RouteTargets;
use tradewind_proxy::routes::sites::Routes;

use crate::message::DriverMessage;
use crate::options::NodeOptions;
use crate::peers::client::{PeerClient, PeerError};
use crate::reports::links::links;
use crate::reports::process::OwnProcess;
use crate::reports::readers::Readers;
use crate::reports::readiness::drained_regions;
use crate::reports::site_summary::LastSiteSummary;
use crate::subscriber::writes::OrchestratorClients;
use crate::traffic::relays::KnownRelays;
use crate::view::NodeView;

/// The state behind the dashboard.
pub(crate) struct FleetPage {
    release: &'static str,
    node: NodeId,
    region: String,
    expects_orchestrator: bool,
    /// The status of the rules file: `none`, `ok`, or why it cannot be loaded. `/v1/status` shows
    /// it as `rulesFile`.
    pub(crate) rules_file: Arc<ArcSwap<String>>,
    /// The address on which this node is a relay.
    relay_address: Option<SocketAddr>,
    relays: KnownRelays,
    process: OwnProcess,
    view: Arc<ArcSwap<NodeView>>,
    routes: Arc<ArcSwap<Routes>>,
    sites: LastSiteSummary,
    clock: Clock,
    readers: Readers,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The requests of this node, and of its neighbours while there is no orchestrator.
    traffic: FleetTraffic,
    /// This node's latest traffic summary, with its sequence number.
    summary: (u64, TrafficReport),
    received: Option<ReceivedDocument>,
    outline: FleetOutline,
    /// Every neighbour since the orchestrator was last reachable. Lost neighbours are kept, so that
    /// they are shown as missing.
    neighbours: BTreeMap<NodeId, KnownNeighbour>,
    /// The URL of the orchestrator that the node followed last, for the dashboard's commands.
    orchestrator: Option<String>,
    /// The connection over which documents are requested.
    channel: Option<Channel>,
}

/// The fleet document that was last received from the orchestrator.
struct ReceivedDocument {
    at: Moment,
    document: ForwardedDocument,
}

/// A node that is or was a neighbour.
#[derive(Clone)]
struct KnownNeighbour {
    address: PeerAddr,
    region: String,
    /// When the neighbour stopped responding.
    silent: Option<Moment>,
}

impl FleetPage {
    pub(crate) fn new(
        options: &NodeOptions,
        view: Arc<ArcSwap<NodeView>>,
        routes: Arc<ArcSwap<Routes>>,
        relays: KnownRelays,
        process: OwnProcess,
        clock: Clock,
    ) -> Arc<FleetPage> {
        let node = options.id.clone();
        let region = options.region.clone();
        let listens = options.traffic.listen_relay.first().copied();
        let relay_address = options.traffic.relay_advertise.or(listens);

        Arc::new(FleetPage {
            release: options.release,
            node,
            region,
            expects_orchestrator: !options.orchestrators.is_empty(),
            rules_file: Arc::new(ArcSwap::from_pointee("none".to_owned())),
            relay_address,
            relays,
            process,
            view,
            routes,
            sites: LastSiteSummary::default(),
            clock,
            readers: Readers::default(),
            state: Mutex::default(),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.locked()
    }

    /// Records this node's latest traffic summary.
    pub(crate) fn note_own(&self, report: &TrafficReport) {
        let mut state = self.state();
        state.traffic.add_summary(
            &self.node,
            &self.region,
            &report.summary,
            report.outcomes.as_ref(),
            self.clock.now(),
        );
        state.summary = (state.summary.0 + 1, report.clone());
    }

    /// Returns this node's latest traffic summary, with its sequence number.
    pub(crate) fn own_summary(&self) -> (u64, TrafficReport) {
        self.state().summary.clone()
    }

    /// Returns the fleet document, or the selected list, as JSON. May block the thread for several
    /// seconds.
    pub(crate) fn text(
        &self,
        selection: &FleetSelection,
        orchestrators: &OrchestratorClients,
    ) -> Bytes {
        if selection.is_whole() {
            return self.document();
        }

        if self.without_orchestrator().is_none() {
            let text = Handle::current().block_on(self.ask(
                orchestrators,
                selection,
                WantedDocument::Cached,
            ));
            // Use the response only if it is a list, because an older orchestrator ignores the
            // selection.
            if let Some(text) = text.filter(|it| serde_json::from_str::<FleetList>(it).is_ok()) {
                return text.into();
            }
        }

        let document = self.own_document(&self.state(), selection, self.clock.now());
        selection.response(document).to_string().into()
    }

    /// Fetches the whole fleet document if the dashboard has readers (`is_read`). Otherwise fetches
    /// only what has changed in its outline.
    async fn update(&self, orchestrators: &OrchestratorClients, is_read: bool) {
        let wanted = if is_read {
            WantedDocument::Cached
        } else {
            WantedDocument::Outline(self.state().outline.hashes)
        };
        let Some(text) = self.ask(orchestrators, &FleetSelection::default(), wanted).await else {
            return;
        };

        let document = if is_read { serde_json::from_str(&text).ok() } else { None };
        let mut state = self.state();
        // Close the connection if there are no readers. Otherwise every node would keep a second
        // connection to the orchestrator, beside its stream.
        if !is_read {
            state.channel = None;
        }
        state.outline.update(&text);
        state.received =
            document.map(|document| ReceivedDocument { at: self.clock.now(), document });
    }

    async fn ask(
        &self,
        orchestrators: &OrchestratorClients,
        selection: &FleetSelection,
        wanted: WantedDocument,
    ) -> Option<String> {
        let mut channel = self.state().channel.clone();
        let text = orchestrators.fleet_document(&mut channel, selection, wanted).await;
        self.state().channel = channel;
        text
    }

    fn links(&self, state: &State) -> Arc<NodeLinks> {
        let (_, TrafficReport { summary, .. }) = &state.summary;
        let detours = self.relays.detours();
        let now = self.clock.now();
        let process = self.process.figures(now);
        Arc::new(links(&self.view.load(), &self.routes.load(), summary, detours, process, now))
    }

    /// Periodically sends the node's neighbours and target latencies to the driver for its reports,
    /// until the node shuts down.
    pub(crate) async fn report_links(
        self: Arc<FleetPage>,
        driver: mpsc::Sender<DriverMessage>,
        mut ended: watch::Receiver<bool>,
    ) {
        loop {
            let interval = self.view.load().summary_budget.interval.max(POLL_INTERVAL);
            tokio::select! {
                () = ticks::sleep(interval * SUMMARIES_PER_LINKS) => {}
                _ = ended.wait_for(|ended| *ended) => return,
            }

            let links = self.links(&self.state());
            if driver.send(DriverMessage::Links(links)).await.is_err() {
                return;
            }
        }
    }

    fn document(&self) -> Bytes {
        self.readers.wait_until_current(self.clock.now(), UPDATE_TIMEOUT);

        let now = self.clock.now();
        let without = self.without_orchestrator();
        let state = self.state();
        let mut document = match (&state.received, &without) {
            (Some(last), None) => ForwardedDocument {
                source: self.source(&state),
                age_ms: millis(now.since(last.at)),
                ..last.document.clone()
            },
            _ => {
                let own = self.own_document(&state, &FleetSelection::default(), now);
                serde_json::from_value(json!(own)).unwrap_or_default()
            }
        };

        if let Some(why) = without {
            document.detached = Some(why);
            document.changes = state.outline.changes.clone().or(document.changes);
        }
        Bytes::from(json!(document).to_string())
    }

    fn source(&self, state: &State) -> Source {
        Source {
            kind: "node".to_owned(),
            name: self.node.to_string(),
            program_version: self.release.to_owned(),
            orchestrator: state.orchestrator.clone(),
            standalone: !self.expects_orchestrator
                && self.view.load().status.rule_set.ledger.is_none(),
            ..Source::default()
        }
    }

    /// Returns the reason if the node follows no orchestrator.
    fn without_orchestrator(&self) -> Option<String> {
        let view = self.view.load();
        match &view.not_following {
            Some(why) => Some(why.to_string()),
            None if view.status.feed == FeedState::Lost => {
                Some("no orchestrator has been reachable lately".to_owned())
            }
            None => None,
        }
    }

    fn own_document(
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
        problems.extend(own_problems(&view, &self.rules_file.load()));

        let drains = drained_regions(&routes, &view.status.rule_set);
        problems.extend(not_ready_problems(&state.traffic, now));
        let uncounted = |_: &_| Some(format!("nodes other than {}", self.node));
        problems.extend(drain_notices(&drains, &overview, uncounted, now, self.clock.wall()));

        // Assess the problems, and sort the worst first.
        assess(
            &mut problems,
            &Circumstances {
                traffic: &state.traffic,
                rules: &rules,
                maintenance: &hosts_in_maintenance(&routes),
                now,
            },
        );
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
        let row = |name: &NodeId, region: &str, word: &str, detail: &str| NodeEntry {
            name: name.to_string(),
            region: region.to_owned(),
            state: word.to_owned(),
            detail: detail.to_owned(),
            last_message_at: heard.get(name).map(|at| self.clock.wall_at(*at).0),
            relay_address: state.relay_address(name).map(|address| address.to_string()),
            ..NodeEntry::default()
        };

        let own = NodeEntry {
            feed: Some(self.own_feed(view).as_str().to_owned()),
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
                let next = "check its process and its network".to_owned();
                let row = row(name, &known.region, "silent", "does not answer this node");
                return NodeEntry { needs_attention: true, next, ..row };
            }
            let is_heard = heard.get(name).is_some_and(|at| now.since(*at) < SILENCE_TIMEOUT);
            row(name, &known.region, if is_heard { "live" } else { "unknown" }, "a neighbour")
        });

        // The other nodes are known only from the orchestrator's last list.
        let others = state.outline.nodes.iter().flatten().filter_map(|node| {
            let name = NodeId::parse(&node.name)?;
            let is_other = name != self.node && !state.neighbours.contains_key(&name);
            // Without an orchestrator, nothing reports whether such a node is running.
            let (state, detail) = match node.state.as_str() {
                "gone" => ("gone", "before the orchestrator was lost"),
                "shut_down" => ("shut_down", "before the orchestrator was lost"),
                _ => ("unknown", "not a neighbour of this node"),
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

    /// Records the current neighbours. Former neighbours are forgotten unless `keep` is set, as it
    /// is while the node has no orchestrator.
    fn note_neighbours(&self, keep: bool) {
        let view = self.view.load();
        let mut state = self.state();
        if !keep {
            state.neighbours.clear();
        }

        for neighbour in &view.neighbours {
            let Some(name) = neighbour.card.node.clone().filter(|name| *name != self.node) else {
                continue;
            };
            let silent = state.neighbours.get(&name).and_then(|known| known.silent);
            let address = neighbour.card.address;
            let region = neighbour.card.region.clone();
            if state.neighbours.len() < MAX_KNOWN_NEIGHBOURS || state.neighbours.contains_key(&name)
            {
                state.neighbours.insert(name, KnownNeighbour { address, region, silent });
            }
        }
    }

    /// Keeps the dashboard's data up to date until the node shuts down.
    pub(crate) async fn run(
        self: Arc<FleetPage>,
        orchestrators: OrchestratorClients,
        peers: PeerClient,
        mut ended: watch::Receiver<bool>,
    ) {
        let mut asked: Option<Moment> = None;
        let mut numbers: BTreeMap<PeerAddr, u64> = BTreeMap::new();

        loop {
            tokio::select! {
                () = ticks::sleep(POLL_INTERVAL) => {}
                () = self.readers.update_wanted() => {}
                _ = ended.wait_for(|ended| *ended) => return,
            }

            let now = self.clock.now();
            let is_read = self.readers.are_present(now);
            let is_due = is_read || asked.is_none_or(|at| now.since(at) >= outline::INTERVAL);
            let is_followed = self.without_orchestrator().is_none();

            self.note_neighbours(!is_followed);
            if let Some(url) = orchestrators.followed() {
                self.state().orchestrator = Some(url);
            }

            // Fetch from the orchestrator. Without one, ask the neighbours if there are readers.
            if is_followed {
                if is_due {
                    asked = Some(now);
                    self.update(&orchestrators, is_read).await;
                }
            } else if is_read {
                self.ask_neighbours(&peers, &mut numbers).await;
            }

            // Wake the readers that are waiting for this update.
            if is_read {
                self.readers.note_update();
            }
        }
    }

    async fn ask_neighbours(&self, peers: &PeerClient, numbers: &mut BTreeMap<PeerAddr, u64>) {
        // Ask all neighbours for their traffic summaries at once.
        let neighbours = self.state().neighbours.clone();
        let mut asking = tokio::task::JoinSet::new();
        for (node, KnownNeighbour { address, region, .. }) in neighbours.clone() {
            let peers = peers.clone();
            asking.spawn(async move {
                let answer =
                    tokio::time::timeout(RESPONSE_TIMEOUT, peers.traffic_summary(address)).await;
                (address, node, region, answer)
            });
        }

        while let Some(answered) = asking.join_next().await {
            let Ok((address, node, region, answer)) = answered else { continue };
            let mut state = self.state();
            let now = self.clock.now();

            // Record whether the neighbour is running. An error status shows that too, since an
            // earlier release may not serve summaries.
            let runs = matches!(answer, Ok(Ok(_) | Err(PeerError::Status(_))));
            if let Some(known) = state.neighbours.get_mut(&node) {
                known.silent = if runs { None } else { known.silent.or(Some(now)) };
            }

            // Add the summary, unless its sequence number shows that it was added before.
            let Ok(Ok((number, report))) = answer else { continue };
            let previous = numbers.insert(address, number);
            if previous != Some(number) {
                state.traffic.add_summary(
                    &node,
                    &region,
                    &report.summary,
                    report.outcomes.as_ref(),
                    now,
                );
            }
        }

        numbers.retain(|address, _| neighbours.values().any(|known| known.address == *address));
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

    let listed = selection.candidates(&found, &traffic.rules(now)).into_iter().filter_map(|id| {
        let route = routes.route(id)?;
        Some((route.id.clone(), (route.payload.version?, route.rule_with_targets())))
    });
    let rules: Rules = listed.collect();

    let mut overview = Overview::of_rules(traffic, &rules, now);
    if selection.is_of_targets() {
        let idle = found.iter().filter(|id| !rules.contains_key(id));
        for route in idle.filter_map(|id| routes.route(id)) {
            overview.add_idle_rule(&route.id, route.rule_with_targets().targets());
        }
    }
    (overview, rules, found.len())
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

fn own_state(view: &NodeView) -> &'static str {
    if view.status.draining {
        "draining"
    } else if view.is_provisional {
        "provisional"
    } else {
        "live"
    }
}

/// Returns the problems in this node's own status.
fn own_problems(view: &NodeView, rules_file: &str) -> Vec<Finding> {
    let status = &view.status;
    let mut problems = Vec::new();

    if view.is_provisional {
        let text =
            "this node is provisional: it has no neighbours, uses no relays and takes no writes";
        let next = "start an orchestrator, or let this node reach one; it then joins by itself";
        problems.push(Finding::new(
            Severity::Warning,
            ProblemKind::Provisional,
            text.to_owned(),
            next.to_owned(),
        ));
    }

    if !matches!(rules_file, "none" | "ok") {
        let why = rules_file.split_whitespace().collect::<Vec<_>>().join(" ");
        let text = format!("the rules file cannot be loaded; {why}");
        let next = "correct the file; its last valid rules stay in use".to_owned();
        problems.push(Finding::new(Severity::Warning, ProblemKind::RulesFileInvalid, text, next));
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

/// How long a neighbour may fail to respond to polls before it is shown as silent.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(4);
/// How often the state behind the dashboard is updated.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The number of traffic summaries for each report of this node's neighbours and targets. Both
/// become less frequent in a large fleet.
const SUMMARIES_PER_LINKS: u32 = 3;
/// How long a reader waits for a current document. It then gets the old one, with its age in
/// `ageMs`.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(3);
/// The most neighbours that are remembered and polled for their traffic.
const MAX_KNOWN_NEIGHBOURS: usize = 32;
/// The timeout for polling a neighbour, so that a hanging one does not make the others seem silent.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The most rejected rules that are listed as problems.
const MAX_REJECTED_SHOWN: usize = 20;
