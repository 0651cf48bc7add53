//! The orchestrator's side of one node's `Follow` stream, on which the node receives rule changes.
//!
//! The node opens the stream with a `Hello`, which names the head of its ledger. This file checks
//! the hello, admits the node and replies with a `Welcome`. Three loops then run concurrently in
//! one task, until any of them ends or the node's certificate is no longer valid:
//!
//! - `sending` sends the deltas that the node lacks, beacons, and updates about the fleet.
//! - `receiving` handles the node's reports and overrides.
//! - `purging` keeps the purge logs of both sides in sync.
//!
//! A node may hold commits that the orchestrator lacks, for example after a backup was restored.
//! The orchestrator is then *fenced*: it accepts no writes and sends no deltas until it has fetched
//! and merged that node's ledger. Section 4 of `docs/internals/protocol.md` specifies the stream.

mod purging;
pub(super) mod receiving;
mod sending;
mod too_old;

use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tonic::{Status, Streaming};
use tradewind_control::messages::stream::follow_proto::{NodeReader, follow_frames};
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_identity::name::Identity;
use tradewind_identity::tls::CertifiedPeer;
use tradewind_model::ids::NodeId;
use tradewind_model::ledger::head::{Head, SignedHead};
use tradewind_model::ledger::key::PublicKey;
use tradewind_model::ledger::overrides::AuthorCertificate;
use tradewind_model::ledger::trust::Trust;
use tradewind_model::limits;
use tradewind_model::lock::Locked;
use tradewind_model::protocol::exchange::{FromNode, FromOrchestrator};
use tradewind_model::protocol::follow::{Hello, Welcome};
use tradewind_model::protocol::purge::PurgePositions;
use tradewind_monitor::fleet::followers::StreamId;
use tradewind_proto::v1::FollowRequest;
use tradewind_proto::v1::follow_request::Kind;
use tradewind_replication::commits::fence::{HeadVerdict, judge_head};
use tradewind_replication::times::{TIMES, reconnect_spread};

use super::grpc_connection::BOUNDS;
use super::status;
use crate::command::DriverCommand;
use crate::records::LedgerRecords;
use crate::shared::OrchestratorContext;

/// Sends encoded frames to the node. An `Err` closes the stream with that status.
type Out = mpsc::Sender<Result<Bytes, Status>>;

/// A node's stream, with what the connection reveals about the node.
pub(super) struct FollowSession {
    shared: ErasedArc<OrchestratorContext>,
    inbound: Streaming<FollowRequest>,
    reader: NodeReader,
    out: Out,
    /// The node's identity, if it has authenticated with a certificate.
    certified: Option<Identity>,
    /// The client certificate of the TLS connection.
    peer: Option<CertifiedPeer>,
    /// The address at which the node reached this orchestrator.
    here: Option<IpAddr>,
}

/// The state of an admitted node's stream, which the three loops share.
struct NodeStream {
    shared: ErasedArc<OrchestratorContext>,
    node: NodeId,
    region: String,
    stream: StreamId,
    /// The head of the node's ledger according to its hello, or `None` if it has no ledger.
    head: Option<SignedHead>,
    /// Whether the node has a cache, and so can use other nodes as its cache parents.
    takes_parents: bool,
    /// Whether the node joined with the token of a node group.
    is_in_group: bool,
    /// The address at which the node reached this orchestrator.
    here: Option<IpAddr>,
    /// The head of the ledger that was requested from the node, until that ledger arrives.
    fetching: Mutex<Option<Head>>,
    /// The node's positions in the purge logs, from its latest report. `None` if that report has
    /// none, or before the first report.
    purge_positions: watch::Sender<Option<PurgePositions>>,
}

impl FollowSession {
    pub(super) fn new(
        shared: ErasedArc<OrchestratorContext>,
        inbound: Streaming<FollowRequest>,
        out: Out,
        certified: Option<Identity>,
        peer: Option<CertifiedPeer>,
        here: Option<IpAddr>,
    ) -> FollowSession {
        let reader = NodeReader::default();
        FollowSession { shared, inbound, reader, out, certified, peer, here }
    }

    /// Serves the stream until it fails, the node disconnects or the orchestrator shuts down.
    pub(super) async fn run(mut self) {
        let shared = self.shared.clone();
        let out = self.out.clone();
        let ended = tokio::select! {
            ended = self.follow() => ended,
            () = out.closed() => Ok(()),
            () = shared.stopping.cancelled() => {
                Err(Status::unavailable("the orchestrator is shutting down"))
            }
        };

        if let Err(status) = ended {
            tracing::debug!(%status, "a stream ended");
            // The timeout keeps a node that has stopped reading from holding up this task.
            drop(timeout(TIMES.close_stream, out.send(Err(status))).await);
        }
    }

    /// Performs the handshake, and then runs the stream's loops.
    async fn follow(&mut self) -> Result<(), Status> {
        let hello = timeout(TIMES.open_stream, self.receive_hello()).await;
        let mut hello = hello.map_err(|_| {
            Status::deadline_exceeded("timed out waiting for the node's hello message")
        })??;
        self.apply_certificate(&mut hello)?;

        let is_certified = self.certified.is_some();
        let following =
            NodeStream::admit(&self.shared, hello, self.here, &self.out, is_certified).await?;

        // Drain orders and the outcomes of overrides reach the sending loop through this queue.
        let (queue_tx, mut queue_rx) = mpsc::channel(1);
        self.shared.fleet.orders.open(following.stream, queue_tx.clone());

        let certificate = self.certified.as_ref().and(self.peer.as_ref());
        tokio::select! {
            status = end_of_certificate(&self.shared, certificate) => Err(status),
            ended = following.receive_loop(&mut self.inbound, &mut self.reader, &queue_tx) => ended,
            ended = following.send_loop(&self.out, &mut queue_rx) => ended,
            ended = following.exchange_purges(&self.out) => ended,
        }
    }

    async fn receive_hello(&mut self) -> Result<Hello, Status> {
        let first = self.inbound.message().await?;
        let parsed = match &first {
            Some(message) if matches!(message.kind, Some(Kind::Hello(_))) => {
                self.reader.push(message).map_err(status::malformed)?
            }
            _ => None,
        };

        match parsed {
            Some(FromNode::Hello(hello)) => Ok(*hello),
            _ => Err(Status::invalid_argument("the first message on a stream must be a hello")),
        }
    }

    /// Checks the name in the hello against the node's certificate. The region and the write
    /// permissions are taken from the certificate, whatever the node claims.
    fn apply_certificate(&self, hello: &mut Hello) -> Result<(), Status> {
        if self.certified.as_ref().is_some_and(|identity| identity.name != hello.node.as_str()) {
            self.shared.fleet.refusals.note(&hello.node, OTHER_NAME, self.shared.clock.now());
            return Err(Status::permission_denied(OTHER_NAME));
        }

        hello.writes = Vec::new();
        hello.certified_by = self.peer.as_ref().map(|peer| peer.key);
        if let Some(identity) = &self.certified {
            hello.region.clone_from(&identity.region);
            hello.writes.extend(identity.writes.iter().take(limits::WRITE_PREFIXES).cloned());
        }
        Ok(())
    }
}

/// Waits until the node's certificate is revoked, and returns the status that closes the stream.
///
/// The stream of a member of a node group also ends when its certificate expires, so that the node
/// has to prove that it could renew the certificate.
async fn end_of_certificate(
    shared: &OrchestratorContext,
    certificate: Option<&CertifiedPeer>,
) -> Status {
    let Some(CertifiedPeer { identity, key, expires, .. }) = certificate else {
        return std::future::pending().await;
    };

    let is_in_group = identity.group().is_some();
    // The expiry check needs no timer of its own, because this also fires at each of the
    // orchestrator's heartbeats.
    let mut changed = shared.records.published.subscribe();

    loop {
        if shared.cluster.token.is_certificate_revoked(identity, key) {
            return status::revoked(shared.cluster.token.is_drained(identity));
        }
        if is_in_group && shared.clock.wall() > *expires {
            return Status::aborted("this connection's certificate has expired; reconnect");
        }

        if changed.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

impl NodeStream {
    /// Decides whether the node may follow this orchestrator, and if so registers and welcomes it.
    async fn admit(
        shared: &ErasedArc<OrchestratorContext>,
        hello: Hello,
        here: Option<IpAddr>,
        out: &Out,
        is_certified: bool,
    ) -> Result<NodeStream, Status> {
        if shared.fleet.followers().connected_here() >= BOUNDS.connections - RESERVED_CONNECTIONS {
            shared.fleet.refusals.note(&hello.node, TOO_MANY_NODES, shared.clock.now());
            return Err(Status::resource_exhausted(TOO_MANY_NODES));
        }

        let node = hello.node.clone();
        let head = hello.head;
        let trusted = trusted_key(shared.cluster.trust(), &hello, is_certified);
        shared.others.observe_tick(hello.beacon_tick, shared.clock.wall());

        // Refuse a node of another fleet.
        if head.is_some_and(|signed| signed.head.cluster != shared.cluster.id) {
            shared.fleet.refusals.note(&node, OTHER_CLUSTER, shared.clock.now());

            // Send a welcome anyway, because it identifies this fleet. The node can then report the
            // mismatch, or follow this fleet if it trusts no other yet.
            let welcome = FromOrchestrator::Welcome(Box::new(minimal_welcome(shared)));
            send(out, follow_frames(&welcome)).await?;
            return Err(Status::failed_precondition("the node belongs to another fleet"));
        }

        // If the node holds commits that we lack, report that to the commit driver before the node
        // is greeted. Otherwise the driver could accept a write in between.
        let has_unknown_commits = head.is_some_and(|signed| verdict(shared, &signed).is_news());
        if has_unknown_commits && let Some(signed) = head {
            let seen =
                shared.records.ask(|reply| DriverCommand::Saw(node.clone(), signed, reply)).await;
            seen.map_err(|_| Status::unavailable("the orchestrator is shutting down"))?;
        }

        too_old::check_release(shared, &hello, is_certified, out).await?;

        // Refuse a node that is too old for the rules, unless this orchestrator may have lost data.
        // In that case it cannot recognise its members, and needs their rules.
        let is_fenced = shared.records.view().fence.is_some();
        if !is_fenced && !has_unknown_commits {
            too_old::check_rules(shared, &hello, is_certified, out).await?;
        }

        // Register the stream here and with the other orchestrators.
        let entry = shared.fleet.followers().hello(hello.clone(), shared.clock.now());
        let (stream, is_new) =
            entry.ok_or_else(|| Status::resource_exhausted("too many nodes are connected"))?;
        if shared.fleet.followers().is_contested(&node, shared.clock.now()) {
            tracing::warn!(%node, "duplicate node name; start one of the two nodes with a \
                                   different --id");
        }
        shared.fleet.refusals.forget(&node);
        let announcement = || Some(FromNode::Hello(Box::new(hello.clone())));
        shared.others.node_reports.send(&node, stream, announcement);

        let following = NodeStream {
            shared: shared.clone(),
            node,
            region: hello.region.clone(),
            stream,
            head,
            takes_parents: hello.caches,
            is_in_group: hello.group().is_some(),
            here,
            fetching: Mutex::default(),
            purge_positions: watch::Sender::default(),
        };
        following.greet(hello, is_new, trusted, out).await?;
        Ok(following)
    }

    /// Announces an admitted node to the commit driver, and sends the node its `Welcome`.
    async fn greet(
        &self,
        hello: Hello,
        is_new: bool,
        trusted: PublicKey,
        out: &Out,
    ) -> Result<(), Status> {
        let shared = &self.shared;
        let key = hello.key;
        let is_fenced = shared.records.view().fence.is_some();
        // Give an author certificate only to a node that may write rules. Without one, its writes
        // are refused.
        let is_author = hello.may_write_rules();

        let news = is_new.then(|| Box::new(hello));
        let node = self.node.clone();
        notify_driver(&shared.records, DriverCommand::Greeted(node.clone(), news)).await;

        let peers = shared.fleet.followers().peers_for(&node, self.here);
        let reconnect_spread = reconnect_spread(shared.fleet.followers().len());
        let certificate =
            AuthorCertificate::sign(shared.cluster.id, node, key, &shared.cluster.keys.key);
        let welcome = FromOrchestrator::Welcome(Box::new(Welcome {
            certificate: is_author.then_some(certificate),
            fenced: is_fenced,
            peers,
            reconnect_spread,
            summary_interval: shared.fleet.update_summary_budget().interval,
            orchestrators: shared.others.members.borrow().clone(),
            key: trusted,
            ..minimal_welcome(shared)
        }));
        send(out, follow_frames(&welcome)).await?;

        // Send the signed link of each later key rotation, so that the node comes to trust the
        // current cluster key.
        for link in shared.cluster.trust().links_after(&trusted) {
            send(out, follow_frames(&FromOrchestrator::Link(*link))).await?;
        }

        // Undo the drain that `too_old` ordered when it refused this node earlier.
        if shared.fleet.refusals.take_drained(&self.node) {
            send(out, follow_frames(&FromOrchestrator::Drain(false))).await?;
        }
        Ok(())
    }

    fn fetching(&self) -> MutexGuard<'_, Option<Head>> {
        self.fetching.locked()
    }
}

/// Returns the newest cluster key that a node trusts. The welcome names this key, and is followed
/// by the links of all later key rotations.
fn trusted_key(trust: &Trust, hello: &Hello, is_certified: bool) -> PublicKey {
    let keys = trust.keys();
    let claimed = hello.trusted_key.or_else(|| hello.head.map(|signed| signed.key));

    // Without a known key, a certified node gets the newest one. Any other node starts with the
    // first key, from which the fleet's id derives.
    let fallback = if is_certified { keys[keys.len() - 1] } else { keys[0] };
    claimed.filter(|key| keys.contains(key)).unwrap_or(fallback)
}

/// Returns a minimal welcome, which may also be sent to a node that is refused.
fn minimal_welcome(shared: &OrchestratorContext) -> Welcome {
    Welcome {
        cluster: shared.cluster.id,
        key: shared.cluster.keys.key.public(),
        certificate: None,
        fenced: shared.records.view().fence.is_some(),
        beacon_interval: shared.fleet.beacon_interval,
        peers: Vec::new(),
        reconnect_spread: Duration::ZERO,
        summary_interval: Duration::ZERO,
        orchestrators: Vec::new(),
    }
}

impl Drop for NodeStream {
    /// Unregisters the stream however it ends, even if its task is cancelled.
    fn drop(&mut self) {
        self.shared.fleet.fetches.release(self.stream);
        self.shared.fleet.orders.close(self.stream);
        self.shared.others.node_reports.send(&self.node, self.stream, || None);
        self.shared.fleet.followers().gone(&self.node, self.stream, self.shared.clock.now());
        if self.is_in_group {
            self.shared.fleet.departures.notify_one();
        }
    }
}

/// Compares a node's head with this orchestrator's history.
fn verdict(shared: &OrchestratorContext, signed: &SignedHead) -> HeadVerdict {
    let view = shared.records.view();
    judge_head(signed, &view.ledger, shared.cluster.trust(), &view.known)
}

async fn notify_driver(records: &LedgerRecords, command: DriverCommand) {
    // Sending fails only if the driver has stopped, which closes the stream anyway.
    drop(records.commands.send(command).await);
}

/// Sends frames to the node, and waits while the node is not reading.
async fn send(out: &Out, frames: impl IntoIterator<Item = Bytes>) -> Result<(), Status> {
    for frame in frames {
        out.send(Ok(frame)).await.map_err(|_| Status::cancelled("the node has disconnected"))?;
    }
    Ok(())
}

const TOO_MANY_NODES: &str = "this orchestrator has reached its maximum number of nodes";
/// The number of connections that nodes cannot take, so that operators and writers can still
/// connect.
const RESERVED_CONNECTIONS: usize = 256;
const OTHER_NAME: &str = "the node's name does not match its certificate";
const OTHER_CLUSTER: &str =
    "the node belongs to another fleet; correct its --orchestrator, or empty its --data directory";
