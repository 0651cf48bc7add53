//! One follower's stream, from hello to its end.
//!
//! Two loops side by side: one listens, one speaks. The speaker is a cursor over what is
//! published: whoever is slow skips to the newest versions and costs no memory. Invariant: nothing
//! of the ledger goes out behind a fence.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tonic::{Status, Streaming};

use super::grpc_connection::BOUNDS;
use super::handed_in::{is_allowed_at, no_rule, refused_hosts, says_a_rule};
use super::status;
use crate::engine::fence::{HeadVerdict, judge_head};
use crate::engine::followers::{StreamId, reconnect_spread};
use crate::engine::recovery::{Offer, offered_ledger};
use crate::engine::times::TIMES;
use crate::identity::grant::REVOKED_CERTIFICATE;
use crate::identity::name::Identity;
use crate::model::delta::Delta;
use crate::model::exchange::{FromNode, FromOrchestrator};
use crate::model::follow::{Hello, Report, Settled, SettledOutcome, Welcome};
use crate::model::head::{Head, Position, SignedHead};
use crate::model::ids::NodeId;
use crate::model::key::PublicKey;
use crate::model::limits;
use crate::model::overrides::{AuthorCertificate, Override};
use crate::model::trust::Trust;
use crate::orchestrator::command::Command;
use crate::orchestrator::fleet::shared_limits::for_node;
use crate::orchestrator::records::Records;
use crate::orchestrator::shared::Shared;
use crate::orchestrator::view::{Frame, Next, View};
use crate::wire::proto::FollowRequest;
use crate::wire::proto::follow_request::Kind;
use crate::wire::stream::follow_proto::{NodeReader, follow_frames};

type Out = mpsc::Sender<Result<Bytes, Status>>;

/// A stream before its hello.
pub(super) struct Session {
    shared: Arc<Shared>,
    inbound: Streaming<FollowRequest>,
    reader: NodeReader,
    out: Out,
    /// What the certificate of the node says, where it has one.
    certified: Option<Identity>,
    /// The cluster key behind that certificate.
    certified_by: Option<PublicKey>,
    /// Where the node reaches this orchestrator.
    here: Option<IpAddr>,
}

/// A stream after its hello.
struct Following {
    shared: Arc<Shared>,
    node: NodeId,
    region: String,
    stream: StreamId,
    /// What the node said that it holds.
    head: Option<SignedHead>,
    /// It knows limits that the fleet shares.
    shares_limits: bool,
    /// Whether the node's release can use relays.
    takes_relays: bool,
    /// Where it reaches this orchestrator.
    here: Option<IpAddr>,
    /// The head whose ledger was asked for, and has not come.
    fetching: Mutex<Option<Head>>,
}

/// How far a follower has come.
struct Progress {
    /// The last head that it holds, or that was sent.
    at: Option<SignedHead>,
    /// Where the next delta begins; none asks for everything. Nothing is sent while this is not
    /// known.
    cursor: Option<Option<Position>>,
    tick: u64,
}

impl Session {
    pub(super) fn new(
        shared: Arc<Shared>,
        inbound: Streaming<FollowRequest>,
        out: Out,
        (certified, certified_by): (Option<Identity>, Option<PublicKey>),
        here: Option<IpAddr>,
    ) -> Session {
        let reader = NodeReader::default();
        Session { shared, inbound, reader, out, certified, certified_by, here }
    }

    pub(super) async fn run(mut self) {
        let (shared, out) = (self.shared.clone(), self.out.clone());
        let ended = tokio::select! {
            ended = self.follow() => ended,
            () = out.closed() => Ok(()),
            () = shared.stopping.cancelled() => {
                Err(Status::unavailable("the orchestrator is going down"))
            }
        };
        if let Err(status) = ended {
            tracing::debug!(%status, "a stream ended");
            // Whoever does not read does not need to know why.
            drop(timeout(TIMES.close_stream, out.send(Err(status))).await);
        }
    }

    async fn follow(&mut self) -> Result<(), Status> {
        let hello = timeout(TIMES.open_stream, self.hello()).await;
        let mut hello = hello.map_err(|_| Status::deadline_exceeded("hello did not come"))??;
        if self.certified.as_ref().is_some_and(|own| own.name != hello.node.as_str()) {
            self.shared.fleet.refusals.note(&hello.node, OTHER_NAME, self.shared.clock.now());
            return Err(Status::permission_denied(OTHER_NAME));
        }
        (hello.writes, hello.certified_by) = (Vec::new(), self.certified_by);
        if let Some(identity) = &self.certified {
            hello.region.clone_from(&identity.region);
            hello.writes.extend(identity.writes.iter().take(limits::WRITE_PREFIXES).cloned());
        }
        let following = {
            let is_certified = self.certified.is_some();
            Following::admit(&self.shared, hello, self.here, &self.out, is_certified).await?
        };
        let (words, mut spoken) = mpsc::channel(1);
        self.shared.fleet.orders.open(following.stream, words.clone());
        let certified = self.certified.as_ref().zip(self.certified_by);
        let revoked = revoked(&self.shared, certified);
        tokio::select! {
            () = revoked => Err(Status::unauthenticated(REVOKED_CERTIFICATE)),
            ended = following.listen(&mut self.inbound, &mut self.reader, &words) => ended,
            ended = following.speak(&self.out, &mut spoken) => ended,
        }
    }

    async fn hello(&mut self) -> Result<Hello, Status> {
        let first = self.inbound.message().await?;
        if let Some(message) = first.filter(|first| matches!(first.kind, Some(Kind::Hello(_))))
            && let Some(FromNode::Hello(hello)) =
                self.reader.push(&message).map_err(status::malformed)?
        {
            return Ok(*hello);
        }
        Err(Status::invalid_argument("a stream begins with hello"))
    }
}

/// Waits until a certificate is revoked.
async fn revoked(shared: &Shared, certified: Option<(&Identity, PublicKey)>) {
    let Some((identity, key)) = certified else { return std::future::pending().await };
    let mut changed = shared.records.published.subscribe();
    while !shared.cluster.token.is_certificate_revoked(identity, &key) {
        if changed.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

impl Following {
    async fn admit(
        shared: &Arc<Shared>,
        hello: Hello,
        here: Option<IpAddr>,
        out: &Out,
        is_certified: bool,
    ) -> Result<Following, Status> {
        if shared.fleet.followers().connected_here() >= BOUNDS.connections - OPERATORS {
            shared.fleet.refusals.note(&hello.node, TOO_MANY, shared.clock.now());
            return Err(Status::resource_exhausted(TOO_MANY));
        }
        let (node, key, head) = (hello.node.clone(), hello.key, hello.head);
        let trusted = trusted_key(shared.cluster.trust(), &hello, is_certified);
        shared.others.heard_tick(hello.beacon_tick, shared.clock.wall());
        let region = hello.region.clone();
        if head.is_some_and(|signed| signed.head.cluster != shared.cluster.id) {
            shared.fleet.refusals.note(&node, OTHER_CLUSTER, shared.clock.now());
            // It can say to whom it does not belong, or follow if it trusts nobody else yet.
            let welcome = FromOrchestrator::Welcome(Box::new(welcome(shared)));
            send(out, follow_frames(&welcome)).await?;
            return Err(Status::failed_precondition("the node belongs to another cluster"));
        }
        let is_news = head.is_some_and(|signed| verdict(shared, &signed).is_news());
        if let Some(signed) = head.filter(|_| is_news) {
            // Before it counts as greeted: no write may slip between the two.
            let seen = shared.records.ask(|reply| Command::Saw(node.clone(), signed, reply)).await;
            seen.map_err(|_| Status::unavailable("the orchestrator is going down"))?;
        }
        let is_fenced = shared.records.view().fence.is_some();
        let entry = shared.fleet.followers().hello(hello.clone(), shared.clock.now());
        let (stream, is_new) =
            entry.ok_or_else(|| Status::resource_exhausted("too many nodes are connected"))?;
        if shared.fleet.followers().is_contested(&node, shared.clock.now()) {
            tracing::warn!(%node, "two nodes go by this name: give one of them another --id");
        }
        shared.fleet.refusals.forget(&node);
        shared
            .others
            .node_reports
            .send(&node, stream, || Some(FromNode::Hello(Box::new(hello.clone()))));
        let following = Following {
            shared: shared.clone(),
            node,
            region,
            stream,
            head,
            shares_limits: hello.rule_format > 0,
            takes_relays: !hello.relay_address.is_empty(),
            here,
            fetching: Mutex::default(),
        };
        let shared = &following.shared;
        let news = is_new.then(|| Box::new(hello));
        let node = following.node.clone();
        notify_driver(&shared.records, Command::Greeted(node.clone(), news)).await;
        let peers = shared.fleet.followers().peers_for(&node, here);
        let reconnect_spread = reconnect_spread(shared.fleet.followers().len());
        let certificate =
            AuthorCertificate::sign(shared.cluster.id, node, key, &shared.cluster.keys.key);
        let welcome = FromOrchestrator::Welcome(Box::new(Welcome {
            certificate: Some(certificate),
            fenced: is_fenced,
            peers,
            reconnect_spread,
            summary_interval: summary_interval(shared.fleet.followers().connected()),
            orchestrators: shared.others.members.borrow().clone(),
            key: trusted,
            ..welcome(shared)
        }));
        send(out, follow_frames(&welcome)).await?;
        for link in shared.cluster.trust().links_after(&trusted) {
            send(out, follow_frames(&FromOrchestrator::Link(*link))).await?;
        }
        Ok(following)
    }

    async fn listen(
        &self,
        inbound: &mut Streaming<FollowRequest>,
        reader: &mut NodeReader,
        words: &mpsc::Sender<Vec<Bytes>>,
    ) -> Result<(), Status> {
        // What was handed in behind a fence, until the fence falls.
        let mut waiting: Vec<Override> = Vec::new();
        let mut changed = self.shared.records.published.subscribe();
        loop {
            tokio::select! {
                message = inbound.message() => {
                    let Some(message) = message? else { return Ok(()) };
                    let now = self.shared.clock.now();
                    self.shared.fleet.followers().heard(&self.node, self.stream, now);
                    let is_ledger = matches!(message.kind, Some(Kind::Ledger(_)));
                    if is_ledger && self.fetching().is_none() {
                        return Err(Status::invalid_argument("nobody asked for the ledger"));
                    }
                    let Some(said) = reader.push(&message).map_err(status::malformed)? else {
                        continue;
                    };
                    if let FromNode::HandIn(overrides) = said {
                        if waiting.len() + overrides.len() > limits::OVERRIDES {
                            return Err(Status::resource_exhausted("too many overrides wait"));
                        }
                        waiting.extend(overrides);
                    } else {
                        self.heard(said).await?;
                    }
                }
                _ = self.fence_moves(&mut changed), if !waiting.is_empty() => {}
            }
            if !waiting.is_empty() && self.shared.records.view().fence.is_none() {
                self.settle(std::mem::take(&mut waiting), words).await?;
            }
        }
    }

    async fn fence_moves(&self, changed: &mut watch::Receiver<()>) {
        while self.shared.records.view().fence.is_some() {
            if changed.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    async fn heard(&self, said: FromNode) -> Result<(), Status> {
        let is_for_others = matches!(
            said,
            FromNode::Report(_) | FromNode::Goodbye | FromNode::Traffic(_) | FromNode::Usage(_)
        );
        if is_for_others {
            self.shared.others.node_reports.send(&self.node, self.stream, || Some(said.clone()));
        }
        match said {
            FromNode::Hello(_) => Err(Status::invalid_argument("hello comes once")),
            FromNode::HandIn(_) => Ok(()),
            FromNode::Report(report) => {
                take_report(&self.shared, &self.node, self.stream, *report);
                Ok(())
            }
            FromNode::Ledger(delta) => self.take_ledger(delta).await,
            FromNode::Goodbye => {
                let now = self.shared.clock.now();
                self.shared.fleet.followers().said_goodbye(&self.node, self.stream, now);
                notify_driver(&self.shared.records, Command::ShutDown(self.node.clone())).await;
                Ok(())
            }
            FromNode::Traffic(summary) => {
                self.shared.fleet.take_summary(&self.node, &self.region, &summary);
                Ok(())
            }
            FromNode::Usage(reports) => {
                self.shared.fleet.shared_limits.heard(reports, self.shared.clock.now());
                Ok(())
            }
        }
    }

    async fn take_ledger(&self, delta: Delta) -> Result<(), Status> {
        let shared = self.shared.clone();
        let read = tokio::task::spawn_blocking(move || {
            offered_ledger(&delta, shared.cluster.id, shared.cluster.trust())
        });
        let read = read.await.map_err(|_| Status::internal("reading the ledger failed"))?;
        let ledger = read.map_err(|why| Status::invalid_argument(format!("the ledger {why}")))?;
        let Some(asked) = self.fetching().take() else { return Ok(()) };
        let moved_on = *ledger.head() != asked;
        self.shared.fleet.fetches.arrived(&asked);
        let offer = Box::new(Offer { from: Some(self.node.clone()), ledger });
        notify_driver(&self.shared.records, Command::Offer(offer, asked)).await;
        // What it said in its hello is not true any more.
        if moved_on {
            Err(Status::aborted("the node has moved on: say hello again"))
        } else {
            Ok(())
        }
    }

    async fn settle(
        &self,
        overrides: Vec<Override>,
        words: &mpsc::Sender<Vec<Bytes>>,
    ) -> Result<(), Status> {
        let (rules, others): (Vec<_>, Vec<_>) = overrides.into_iter().partition(says_a_rule);
        let (rules, foreign): (Vec<_>, Vec<_>) = rules
            .into_iter()
            .partition(|one| is_allowed_at(&self.shared.fleet, &one.node, &one.id));
        let mut settled: Vec<Settled> = others.iter().map(no_rule).collect();
        settled.extend(foreign.iter().map(|one| {
            let why = format!("its certificate does not allow it to write rule {}", one.id);
            self.shared.fleet.refusals.note(&one.node, why.clone(), self.shared.clock.now());
            let mark = one.mark();
            Settled { mark, outcome: SettledOutcome::Refused, why }
        }));
        let mut allowed = Vec::with_capacity(rules.len());
        for rule in rules {
            match refused_hosts(&self.shared.records, &rule).await? {
                Some(why) => {
                    let mark = rule.mark();
                    settled.push(Settled { mark, outcome: SettledOutcome::Refused, why });
                }
                None => allowed.push(rule),
            }
        }
        let rules = allowed;
        if !rules.is_empty() {
            let adopted = self.shared.records.ask(|reply| Command::HandIn(rules, reply)).await;
            // Without an answer the node has to hand in again, on another stream.
            let adopted = adopted.map_err(|_| Status::unavailable("hand in again"))?;
            if adopted.is_empty() {
                return Err(Status::unavailable("hand in again"));
            }
            settled.extend(adopted);
        }
        let frames = follow_frames(&FromOrchestrator::Settled(settled));
        drop(words.send(frames).await);
        Ok(())
    }

    async fn speak(
        &self,
        out: &Out,
        spoken: &mut mpsc::Receiver<Vec<Bytes>>,
    ) -> Result<(), Status> {
        let mut changed = self.shared.records.published.subscribe();
        let mut freed = self.shared.fleet.fetches.subscribe();
        let mut members = self.shared.others.members.subscribe();
        let mut usage = self.shared.fleet.shared_limits.listen();
        let mut relays = self.shared.fleet.relays.listen();
        let mut progress = Progress { at: self.head, cursor: None, tick: 0 };
        loop {
            changed.borrow_and_update();
            freed.borrow_and_update();
            let view = self.shared.records.view();
            let now = self.shared.clock.now();
            if !self.shared.fleet.followers().may_stay(&self.node, self.stream, now) {
                return Err(Status::aborted("this node has opened another stream"));
            }
            if !self.place(&view, &mut progress) {
                self.fetch(&view, out).await?;
            } else if view.fence.is_none() && self.catch_up(&view, &mut progress, out).await? {
                // Something may have come while that was sent.
                continue;
            }
            // A fenced orchestrator may have lost its store, and with it the relays. Nodes of earlier
            // releases would replace their list with an incomplete one.
            let sends_relays = self.takes_relays && view.fence.is_none();
            drop(view);
            tokio::select! {
                next = changed.changed() => {
                    next.map_err(|_| Status::unavailable("the orchestrator is going down"))?;
                }
                _ = freed.changed() => {}
                Ok(()) = members.changed() => {
                    let named = members.borrow_and_update().clone();
                    send(out, follow_frames(&FromOrchestrator::Orchestrators(named))).await?;
                }
                Some(frames) = spoken.recv() => send(out, frames).await?,
                Ok(()) = relays.changed(), if sends_relays => {
                    let all = relays.borrow_and_update().clone();
                    let relays = all.list_for(&self.node, &self.region, self.here);
                    send(out, follow_frames(&FromOrchestrator::Relays(relays))).await?;
                }
                // One that is too slow misses some.
                Ok(sums) = usage.recv(), if self.shares_limits => {
                    let nodes = self.shared.fleet.followers().connected();
                    if let Some(usage) = for_node(&sums, &self.node, nodes) {
                        send(out, follow_frames(&usage)).await?;
                    }
                }
            }
        }
    }

    /// Finds out where the next delta begins; `false` while the follower holds something else.
    fn place(&self, view: &View, progress: &mut Progress) -> bool {
        let same_epoch =
            progress.at.is_some_and(|signed| signed.head.epoch == view.ledger.head().epoch);
        if progress.cursor.is_some() && same_epoch {
            return true;
        }
        let verdict = progress.at.map(|signed| {
            (signed, judge_head(&signed, &view.ledger, self.shared.cluster.trust(), &view.known))
        });
        progress.cursor = match verdict {
            Some((signed, HeadVerdict::Behind)) => Some(Some(signed.position())),
            Some((_, HeadVerdict::Ahead | HeadVerdict::Forked)) => None,
            Some((_, HeadVerdict::Merged | HeadVerdict::Unfounded)) | None => Some(None),
        };
        progress.cursor.is_some()
    }

    /// Asks for the follower's ledger, unless another one is asked for the same.
    async fn fetch(&self, view: &View, out: &Out) -> Result<(), Status> {
        let Some(signed) = self.head else { return Ok(()) };
        if self.fetching().is_some() || !self.shared.fleet.fetches.claim(&signed.head, self.stream)
        {
            return Ok(());
        }
        *self.fetching() = Some(signed.head);
        if view.fence.is_none() {
            let node = self.node.clone();
            drop(self.shared.records.ask(|reply| Command::Saw(node, signed, reply)).await);
        }
        send(out, follow_frames(&FromOrchestrator::LedgerRequest)).await
    }

    fn fetching(&self) -> MutexGuard<'_, Option<Head>> {
        self.fetching.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends what one view holds; whether anything of the ledger was sent.
    async fn catch_up(
        &self,
        view: &View,
        progress: &mut Progress,
        out: &Out,
    ) -> Result<bool, Status> {
        let sent = match view.next(progress.cursor.flatten()) {
            Next::Current => {
                self.beacon(view, &mut progress.tick, out).await?;
                return Ok(false);
            }
            Next::Frame(frame) => {
                send(out, frame.parts.iter().cloned()).await?;
                // Whoever never catches up must not think that the stream is dead.
                self.beacon(view, &mut progress.tick, out).await?;
                frame.to
            }
            Next::Large(frame) => {
                self.send_large(&frame, &mut progress.tick, out).await?;
                frame.to
            }
        };
        (progress.at, progress.cursor) = (Some(sent), Some(Some(sent.position())));
        Ok(true)
    }

    /// Piece by piece, with beacons between: a node must not think that the stream is dead.
    async fn send_large(&self, frame: &Frame, tick: &mut u64, out: &Out) -> Result<(), Status> {
        for part in &frame.parts {
            send(out, [part.clone()]).await?;
            self.beacon(&self.shared.records.view(), tick, out).await?;
        }
        Ok(())
    }

    async fn beacon(&self, view: &View, tick: &mut u64, out: &Out) -> Result<(), Status> {
        let Some(beacon) = view.beacon.as_ref().filter(|beacon| beacon.tick > *tick) else {
            return Ok(());
        };
        *tick = beacon.tick;
        send(out, [beacon.bytes.clone()]).await
    }
}

/// The newest cluster key that a node trusts: the welcome names it, and the rotations since follow.
fn trusted_key(trust: &Trust, hello: &Hello, is_certified: bool) -> PublicKey {
    let (keys, links) = (trust.keys(), trust.links());
    // Earlier releases do not say it, but how many rotations they followed, and whose rules they have.
    let by_link =
        || links.iter().find(|link| link.serial == hello.link_serial).map(|link| link.new);
    let by_head = || hello.head.map(|signed| signed.key);
    let said = hello.trusted_key.or_else(by_link).or_else(by_head);
    let (first, last) = (keys[0], keys[keys.len() - 1]);
    // One that trusts nobody yet learns the first key, whose name is that of the cluster.
    said.filter(|key| keys.contains(key)).unwrap_or(if is_certified { last } else { first })
}

/// The welcome that every node gets, also one of another cluster.
fn welcome(shared: &Shared) -> Welcome {
    Welcome {
        cluster: shared.cluster.id,
        key: shared.cluster.keys.key.public(),
        certificate: None,
        fenced: shared.records.view().fence.is_some(),
        beacon_interval: shared.fleet.beacon_interval,
        peers: Vec::new(),
        takes_goodbye: true,
        reconnect_spread: Duration::ZERO,
        summary_interval: Duration::ZERO,
        orchestrators: Vec::new(),
    }
}

/// Takes a report, which a node may have sent to another orchestrator.
pub(super) fn take_report(shared: &Shared, node: &NodeId, stream: StreamId, mut report: Report) {
    shared.fleet.older_nodes.hear(node, &mut report);
    let (head, now) = (shared.records.view().ledger.position(), shared.clock.now());
    if let Some(took) = shared.fleet.followers().report(node, stream, report, head, now) {
        shared.metrics.observe_propagation(took);
    }
}

/// How often a node that connects as one of so many sends a summary of its traffic: every second for
/// the first thousand, every two for the next. So 16,000 nodes send 3,400 a second.
fn summary_interval(connected: usize) -> Duration {
    let thousands = u32::try_from(connected / NODES_PER_SECOND).unwrap_or(u32::MAX - 1);
    Duration::from_secs(1) * (1 + thousands)
}

impl Drop for Following {
    /// However the stream ends, even when nobody polls it any more: the node is gone.
    fn drop(&mut self) {
        self.shared.fleet.fetches.release(self.stream);
        self.shared.fleet.orders.close(self.stream);
        self.shared.others.node_reports.send(&self.node, self.stream, || None);
        self.shared.fleet.followers().gone(&self.node, self.stream, self.shared.clock.now());
    }
}

/// What a follower's head says of this orchestrator.
fn verdict(shared: &Shared, signed: &SignedHead) -> HeadVerdict {
    let view = shared.records.view();
    judge_head(signed, &view.ledger, shared.cluster.trust(), &view.known)
}

async fn notify_driver(records: &Records, command: Command) {
    // A driver that is gone ends the stream by other ways.
    drop(records.commands.send(command).await);
}

async fn send(out: &Out, frames: impl IntoIterator<Item = Bytes>) -> Result<(), Status> {
    for frame in frames {
        out.send(Ok(frame)).await.map_err(|_| Status::cancelled("the node is gone"))?;
    }
    Ok(())
}

const TOO_MANY: &str = "this orchestrator has as many nodes as it serves";
/// Connections that are left for operators and writers.
const OPERATORS: usize = 256;
const OTHER_NAME: &str = "its certificate has another name than it says";
/// Why a node of another cluster is refused, and what to do.
const OTHER_CLUSTER: &str =
    "it belongs to another cluster; correct its --orchestrator, or empty its --data directory";
/// Summaries of traffic that an orchestrator takes in a second without effort.
const NODES_PER_SECOND: usize = 1_000;
