//! Provides the fleet document for this node's dashboard.
//!
//! The document comes from the orchestrator. Without one, the node builds it from its own state and
//! from its neighbours' traffic summaries.
//!
//! While the dashboard has readers, the orchestrator is polled every second. Otherwise the node
//! keeps only an *outline*: the fleet's nodes and its recent changes. The first reader after a
//! pause therefore waits for a current document.

mod own_document;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use serde_json::json;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tonic::transport::Channel;
use tradewind_control::messages::fleet::document::{ForwardedDocument, Source};
use tradewind_control::messages::fleet::outline;
use tradewind_control::messages::fleet::outline::{FleetOutline, WantedDocument};
use tradewind_control::messages::fleet::selection::FleetSelection;
use tradewind_control::messages::rules::safety::hazard::Hazard;
use tradewind_control::port::signature::Signer;
use tradewind_model::ids::{NodeId, PeerAddr, RuleId};
use tradewind_model::lock::Locked;
use tradewind_model::moment::{Moment, millis};
use tradewind_model::protocol::follow::FeedState;
use tradewind_model::protocol::report_details::{NodeLinks, NodeWarning};
use tradewind_model::reports::summary::TrafficSummary;
use tradewind_monitor::traffic::fleet_traffic::FleetTraffic;
use tradewind_platform::ticks;
use tradewind_proxy::routes::sites::Routes;
use tradewind_telemetry::clock::Clock;

use crate::message::DriverMessage;
use crate::options::NodeOptions;
use crate::peers::client::{PeerClient, PeerError};
use crate::reports::links::links;
use crate::reports::process::OwnProcess;
use crate::reports::readers::Readers;
use crate::reports::site_summary::LastSiteSummary;
use crate::reports::warnings;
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
    /// The rules whose edits in the rules file have no effect.
    pub(crate) hidden_edits: Arc<ArcSwap<Vec<RuleId>>>,
    /// What is unsafe about the rules in the rules file.
    pub(crate) file_hazards: Arc<ArcSwap<Vec<Hazard>>>,
    signer: Signer,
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
    summary: (u64, TrafficSummary),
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
        signer: Signer,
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
            hidden_edits: Arc::default(),
            file_hazards: Arc::default(),
            signer,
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
    pub(crate) fn note_own(&self, report: &TrafficSummary) {
        let mut state = self.state();
        state.traffic.add_summary(&self.node, &self.region, report, self.clock.now());
        state.summary = (state.summary.0 + 1, report.clone());
    }

    /// Returns this node's latest traffic summary, with its sequence number.
    pub(crate) fn own_summary(&self) -> (u64, TrafficSummary) {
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
            if let Some(text) = text {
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
        let (_, summary) = &state.summary;
        let detours = self.relays.detours();
        let now = self.clock.now();
        let process = self.process.stats(now);
        let links = links(&self.view.load(), &self.routes.load(), summary, detours, process, now);
        Arc::new(NodeLinks { warnings: self.warnings(), ..links })
    }

    fn warnings(&self) -> Vec<NodeWarning> {
        let found = [
            warnings::invalid_file(&self.rules_file.load()),
            warnings::hidden_edits(&self.hidden_edits.load()),
            warnings::unsafe_file(&self.file_hazards.load()),
            warnings::refusing_peers(&self.signer.refusing_peers()),
        ];
        found.into_iter().flatten().collect()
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
                Some("no recent contact with any orchestrator".to_owned())
            }
            None => None,
        }
    }

    /// Records the current neighbours. Previous neighbours are forgotten unless `keep` is set, as
    /// it is while the node has no orchestrator.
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

            // Record whether the neighbour is running. An error status shows that too.
            let runs = matches!(answer, Ok(Ok(_) | Err(PeerError::Status(_))));
            if let Some(known) = state.neighbours.get_mut(&node) {
                known.silent = if runs { None } else { known.silent.or(Some(now)) };
            }

            // Add the summary, unless its sequence number shows that it was added before.
            let Ok(Ok((number, report))) = answer else { continue };
            let previous = numbers.insert(address, number);
            if previous != Some(number) {
                state.traffic.add_summary(&node, &region, &report, now);
            }
        }

        numbers.retain(|address, _| neighbours.values().any(|known| known.address == *address));
    }
}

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
