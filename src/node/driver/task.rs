//! The task that owns the node's engine.
//!
//! The driver waits for a message in its bounded mailbox, or for the engine's deadline. It passes
//! the input to the engine, publishes a snapshot (`NodeView`) for readers, and then carries out the
//! effects. Effects that do IO run in other tasks, and their results return through the mailbox.
//! Only small rule changes are activated inline. Proxied requests never reach this task.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::sync::{broadcast, mpsc, oneshot};
use tradewind_control::messages::stream::traffic_proto::encode_within;
use tradewind_model::ids::PeerAddr;
use tradewind_model::protocol::digest::Digest;
use tradewind_model::protocol::exchange::FromNode;
use tradewind_model::protocol::follow::Report;
use tradewind_model::protocol::report_details::{MAX_SUMMARY_BYTES, NodeLinks};
use tradewind_model::reports::budget::SummaryBudget;
use tradewind_model::reports::summary::TrafficSummary;
use tradewind_replication::Engine;
use tradewind_replication::effects::{Effect, Event, Input, Ticket, WriteRefused, Written};
use tradewind_telemetry::clock::Clock;

use super::control_clients::ControlClients;
use super::follow::Follow;
use super::purges::PurgeEffects;
use crate::activation::Activator;
use crate::blocking::run_blocking;
use crate::disk::Disk;
use crate::disk::kept_drain::KeptDrain;
use crate::disk::last_outage::LastOutage;
use crate::message::{DigestReplySender, DriverMessage, EndCause};
use crate::net::address_policy::PeerPolicy;
use crate::reports::metrics::NodeMetrics;
use crate::reports::problems::NodeProblems;
use crate::view::NodeView;

/// How long the shutdown waits for the last write to the disk.
const FINAL_STORE_TIMEOUT: Duration = Duration::from_secs(3);

/// The engine, and everything that is needed to carry out its effects.
pub(crate) struct NodeDriver {
    pub(crate) engine: Engine,
    pub(crate) clock: Clock,
    pub(crate) mailbox: mpsc::Receiver<DriverMessage>,
    pub(crate) messages: mpsc::Sender<DriverMessage>,
    pub(crate) view: Arc<ArcSwap<NodeView>>,
    pub(crate) activator: Activator,
    pub(crate) disk: Disk,
    pub(crate) last_outage: LastOutage,
    pub(crate) kept_drain: KeptDrain,
    pub(crate) policy: Arc<PeerPolicy>,
    pub(crate) clients: ControlClients,
    pub(crate) metrics: Arc<NodeMetrics>,
    pub(crate) events: broadcast::Sender<Arc<str>>,
    /// Formats an event for the readers of `events`.
    pub(crate) event_json: fn(&Event) -> String,
    pub(crate) waiting: PendingRequests,
    pub(crate) follow: Follow,
    pub(crate) purges: PurgeEffects,
    pub(crate) problems: NodeProblems,
    /// The orchestrator's limit on this node's traffic summaries. It is zero until the orchestrator
    /// sets one.
    pub(crate) summary_budget: SummaryBudget,
    /// The diagnostic details to include in the next report.
    pub(crate) links: Option<Arc<NodeLinks>>,
}

/// The requests that are waiting for the engine's answer.
#[derive(Default)]
pub(crate) struct PendingRequests {
    tickets: u64,
    digests: BTreeMap<Ticket, DigestReplySender>,
    writes: BTreeMap<Ticket, oneshot::Sender<Result<Vec<Written>, WriteRefused>>>,
}

impl NodeDriver {
    /// Runs until `DriverMessage::End`, or until every sender is dropped.
    pub(crate) async fn run(mut self) {
        self.publish();
        self.run_effects();

        loop {
            let deadline = self.engine.deadline().map(|at| self.clock.instant(at));
            let sleep = async {
                match deadline {
                    Some(at) => tokio::time::sleep_until(at.into()).await,
                    None => std::future::pending().await,
                }
            };
            let message = tokio::select! {
                message = self.mailbox.recv() => message,
                () = sleep => Some(DriverMessage::input(Input::Tick)),
            };

            match message {
                None => return self.end(None).await,
                Some(DriverMessage::End(end, done)) => return self.end(Some((end, done))).await,
                Some(message) if message.is_long_work() => run_blocking(|| self.process(message)),
                Some(message) => self.process(message),
            }
        }
    }

    /// Closes the stream, and waits until the pending state is stored.
    async fn end(mut self, done: Option<(EndCause, oneshot::Sender<()>)>) {
        let (end, done) = done.map_or((EndCause::Replaced, None), |(end, done)| (end, Some(done)));

        self.purges.end();
        self.follow.stop(end).await;
        // A hanging disk must not block the shutdown. Acknowledged writes are already stored.
        let _ = tokio::time::timeout(FINAL_STORE_TIMEOUT, self.disk.end()).await;

        if let Some(done) = done {
            // The receiver may have given up waiting.
            let _ = done.send(());
        }
    }

    /// Converts a message into an input for the engine, or handles it directly if it only concerns
    /// the driver.
    fn process(&mut self, message: DriverMessage) {
        let input = match message {
            DriverMessage::Input(input) => *input,
            DriverMessage::Activated(activated) => {
                self.activator.acknowledge(&activated);
                activated.input()
            }

            DriverMessage::RulesFileFailed(why) => return self.rules_file_failed(why),
            DriverMessage::Alarm(alarm) => {
                self.problems.of_process = alarm;
                return;
            }
            DriverMessage::Provisional(why) => {
                self.problems.provisional = Some(why);
                return self.publish();
            }

            DriverMessage::StreamEnded { ticket, failure } => {
                self.follow.ended(ticket, failure, self.clock.now());
                Input::StreamClosed { ticket }
            }
            DriverMessage::Reconnect => match self.follow.abandon() {
                Some(ticket) => Input::StreamClosed { ticket },
                None => return,
            },
            DriverMessage::Measured { url, outcome } => {
                let now = self.clock.now();
                let note = |failure| self.follow.unreachable(&url, failure, now);
                let time = outcome.map_err(note).ok();
                Input::OrchestratorMeasured { url, time }
            }

            DriverMessage::KeepDrain if self.view.load().status.draining => {
                self.kept_drain.set(true);
                // The node is already draining. Repeat the input so that the engine sends a report,
                // which shows that the drain now survives restarts.
                Input::Drain(true)
            }

            DriverMessage::Digest { digest, reply } => {
                let ticket = self.waiting.ticket();
                self.waiting.digests.insert(ticket, reply);
                Input::DigestReceived { ticket, digest: *digest }
            }

            DriverMessage::Write { writes, writer, reply } => {
                let ticket = self.waiting.ticket();
                self.waiting.writes.insert(ticket, reply);
                let writer = writer.map(|writer| *writer);
                Input::WriteByHand { ticket, writes, writer, wall: self.clock.wall() }
            }
            DriverMessage::Overlays { overlays, reply } => {
                let ticket = self.waiting.ticket();
                self.waiting.writes.insert(ticket, reply);
                Input::SetOverlays { ticket, overlays }
            }
            DriverMessage::Purge { purges, is_awaited, reply } => {
                self.purges.issue(purges, is_awaited, reply)
            }

            DriverMessage::Traffic(report) => return self.send_traffic(*report),
            DriverMessage::Links(links) => {
                self.links = Some(links);
                return;
            }
            DriverMessage::Usage(reports) => return self.follow.send(FromNode::Usage(reports)),
            DriverMessage::Settled(done) => return self.activator.notify_settled(done),
            DriverMessage::SummaryBudget(budget) => return self.set_summary_budget(budget),
            DriverMessage::KeepDrain | DriverMessage::End(..) => return,
        };

        self.process_input(input);
    }

    fn set_summary_budget(&mut self, budget: SummaryBudget) {
        self.summary_budget = budget;
        self.publish();
    }

    fn process_input(&mut self, input: Input) {
        let mut answered = None;
        match &input {
            Input::StreamOpened { ticket, welcome } => {
                answered = Some(*ticket);
                self.follow.answered(*ticket);
                self.summary_budget = SummaryBudget::of_interval(welcome.summary_interval);
            }
            Input::FileRead { .. } => self.problems.rules_missing = None,
            _ => {}
        }

        self.handle(input);
        self.run_effects();

        if let Some(ticket) = answered {
            self.follow.checked(ticket);
            self.publish();
        }
    }

    fn handle(&mut self, input: Input) {
        let now = self.clock.now();
        let before = self.view.load().status.active;
        self.engine.handle(now, input);
        if self.kept_drain.is_set() && !self.engine.status(now).draining {
            self.kept_drain.set(false);
        }

        // Publish the view before the effects run. An effect may notify a reader, which must then
        // see the new state.
        self.publish();
        self.metrics.observe_propagation(before, &self.view.load().status, self.clock.wall());
    }

    fn rules_file_failed(&mut self, why: Arc<str>) {
        // Report rules as missing only if the file has never been loaded. Otherwise its earlier
        // rules stay active.
        if self.problems.rules_missing.is_some() {
            self.problems.rules_missing = Some(why);
            self.publish();
        }
    }

    /// Publishes a new snapshot of the engine's and the driver's state.
    fn publish(&mut self) {
        let mut view = NodeView::of(&self.engine, self.clock.now());

        view.not_following = if view.is_provisional {
            self.problems.provisional.clone()
        } else {
            self.follow.failure()
        };
        view.keeps_drain = self.kept_drain.is_stored();
        view.outage_began = view.beacon.and_then(|beacon| self.last_outage.observe(beacon.tick));
        view.revocation = self.follow.revocation;
        view.orchestrator = self.follow.followed();

        let known = view.status.orchestrators.iter().map(|(url, _)| url);
        self.clients.orchestrators.set_known(known);
        view.rules_missing.clone_from(&self.problems.rules_missing);
        view.summary_budget = self.summary_budget;

        self.view.store(Arc::new(view));
    }

    fn run_effects(&mut self) {
        while let Some(effect) = self.engine.poll() {
            match effect {
                Effect::OpenStream { ticket, orchestrator, mut hello } => {
                    hello.peer_auth = self.clients.peer_auth.to_owned();
                    hello.caches = self.clients.caches;
                    hello.relay_address.clone_from(&self.clients.relay_address);

                    let hello = FromNode::Hello(Box::new(hello));
                    let stream = (ticket, orchestrator);
                    let now = self.clock.now();
                    self.follow.open(stream, hello, &self.clients, &self.messages, now);
                }
                Effect::MeasureOrchestrators(urls) => self.measure(urls),
                Effect::CloseStream { ticket } => {
                    let alarm = self.view.load().status.alarm.clone();
                    self.follow.close(ticket, &alarm, self.clock.now());
                }
                Effect::SendReport(report) => self.send_report(report),
                Effect::AdoptionRequest(overrides) => {
                    self.follow.send(FromNode::AdoptionRequest(overrides))
                }
                Effect::SendLedger(ledger) => {
                    self.follow.send(FromNode::Ledger(ledger.replacement()))
                }

                Effect::SendDigest { to, digest } => self.send_digest(to, digest),
                Effect::ReplyDigest { ticket, reply } => {
                    if let Some(waiting) = self.waiting.digests.remove(&ticket) {
                        // The peer may have closed the connection.
                        let _ = waiting.send(reply);
                    }
                }
                Effect::Pull { ticket, from, what } => self.pull(ticket, from, what),
                Effect::FetchNeighbours { from } => self.fetch_neighbours(from),

                Effect::Activate { changed } => {
                    let set = self.engine.rule_set();
                    if let Some(activated) = self.activator.activate(set, changed) {
                        self.handle(activated.input());
                    }
                }
                Effect::Store { ticket, extra } => {
                    self.disk.store(self.engine.stored_state(), extra, ticket);
                }
                Effect::AnswerWrite { ticket, result } => {
                    if let Some(waiting) = self.waiting.writes.remove(&ticket) {
                        let _ = waiting.send(result);
                    }
                }

                Effect::Purges(effect) => {
                    let logs = self.engine.purge_logs();
                    self.purges.run(effect, logs, &self.clients, &mut self.follow);
                }
                Effect::Tell(event) => self.publish_event(&event),
            }
        }
    }

    fn send_traffic(&mut self, report: TrafficSummary) {
        let encode = || encode_within(&report, MAX_SUMMARY_BYTES);
        self.engine.offer_summary(report.made, encode, self.clock.now());

        if !self.summary_budget.interval.is_zero() {
            self.follow.send(FromNode::Traffic(Box::new(report)));
        }
    }

    fn send_report(&mut self, mut report: Report) {
        if report.alarm.is_empty() {
            report.alarm = self.local_alarm().unwrap_or_default();
        }

        let now = self.clock.now();
        report.accepted = self.disk.position();
        report.keeps_drain = Some(self.kept_drain.is_stored());
        report.ahead_of_beacon_ms = self.view.load().ahead_of_beacon_ms(now, self.clock.wall());
        report.links = self.links.take();
        report.balancer = Some(self.clients.balancer);
        report.ports.clone_from(&self.clients.ports);

        self.follow.send(FromNode::Report(Box::new(report)));
    }

    fn measure(&self, urls: Vec<Arc<str>>) {
        for url in urls {
            let messages = self.messages.clone();
            let clients = self.clients.orchestrators.clone();
            tokio::spawn(async move {
                let outcome = clients.measure(&url).await;
                // The driver may have ended already.
                let _ = messages.send(DriverMessage::Measured { url, outcome }).await;
            });
        }
    }

    fn send_digest(&self, to: PeerAddr, mut digest: Digest) {
        let own_name = digest.from.node.as_ref();
        if let Some(own) = digest.indirect_reports.iter_mut().find(|it| Some(&it.node) == own_name)
        {
            own.has_alarm |= self.local_alarm().is_some();
        }

        let peers = self.clients.peers.clone();
        let messages = self.messages.clone();
        tokio::spawn(async move {
            let input = match peers.digest(to, digest).await {
                Ok((reply, rtt)) => Input::DigestAnswered { to, reply, rtt },
                Err(error) => {
                    tracing::debug!(peer = %to, %error, "failed to send a gossip digest");
                    Input::DigestFailed { to }
                }
            };
            let _ = messages.send(DriverMessage::input(input)).await;
        });
    }

    fn pull(&self, ticket: Ticket, from: PeerAddr, what: tradewind_replication::effects::PullWhat) {
        let peers = self.clients.peers.clone();
        let messages = self.messages.clone();
        tokio::spawn(async move {
            let input = match peers.pull(from, &what).await {
                Ok(pulled) => Input::PullAnswered { ticket, pulled },
                Err(error) => {
                    tracing::debug!(%from, %error, "failed to pull changes from a peer");
                    Input::PullFailed { ticket }
                }
            };
            let _ = messages.send(DriverMessage::input(input)).await;
        });
    }

    fn fetch_neighbours(&self, from: PeerAddr) {
        let peers = self.clients.peers.clone();
        let messages = self.messages.clone();
        let policy = self.policy.clone();
        tokio::spawn(async move {
            let input = match peers.neighbours(from).await {
                Ok((list, card, rtt)) => {
                    let list = list.into_iter().filter(|card| policy.allows(card.address));
                    Input::NeighboursAnswered { from, card, list: list.collect(), rtt }
                }
                Err(error) => {
                    tracing::debug!(peer = %from, %error, "failed to fetch a peer's neighbours");
                    Input::NeighboursFailed { from }
                }
            };
            let _ = messages.send(DriverMessage::input(input)).await;
        });
    }

    fn publish_event(&mut self, event: &Event) {
        self.metrics.count(event);

        match event {
            Event::Alarm(alarm) => self.problems.log_alarm(alarm, self.clock.now()),
            Event::Refused { reason, from } => {
                tracing::warn!(reason, from = ?from, "rejected an update that failed verification");
            }
            Event::Trusted(key, source) => tracing::info!(%key, ?source, "trusting a cluster key"),
            Event::Feed(state) => {
                tracing::info!(state = state.as_str(), "orchestrator stream state changed")
            }
            Event::Applied { position, rules, path, replaced } => tracing::debug!(
                epoch = position.epoch.0,
                revision = position.revision.0,
                rules,
                path = path.as_str(),
                replaced,
                "applied an update"
            ),
            other => tracing::debug!(event = ?other, "event"),
        }

        let line = (self.event_json)(event);
        // Sending fails if the event stream has no readers.
        let _ = self.events.send(Arc::from(line));
    }

    /// Describes a problem of this node that the engine does not know about.
    fn local_alarm(&self) -> Option<String> {
        let missing =
            self.problems.rules_missing.as_ref().map(|why| format!("rules are missing: {why}"));
        let disk = || Some(format!("failed to save state to disk: {}", self.disk.last_error()?));
        missing.or_else(disk).or_else(|| self.problems.of_process.clone())
    }
}

impl PendingRequests {
    fn ticket(&mut self) -> Ticket {
        // Use the upper half of the range, to avoid the engine's own tickets, which start at 1.
        self.tickets += 1;
        self.digests.retain(|_, waiting| !waiting.is_closed());
        Ticket(u64::MAX / 2 + self.tickets)
    }
}
