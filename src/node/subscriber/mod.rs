//! The node's gRPC client for orchestrators.
//!
//! The engine decides when to open a follow stream, and to which orchestrator. Each stream is one
//! task that executes `run`. It connects, sends the `Hello` and the driver's later messages, and
//! turns the orchestrator's messages into inputs for the engine. When the stream ends, `failure`
//! explains why.
//!
//! `joining` obtains the node's certificate. `writes` makes the other calls, and uses `membership`
//! to send them only to an orchestrator of the node's own cluster.

pub mod failure;
pub(super) mod joining;
mod membership;
pub(crate) mod writes;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Endpoint;
use tonic::{Status, Streaming};
use tradewind_control::connect::connector::Connector;
use tradewind_control::connect::observed::ConnectionFacts;
use tradewind_control::messages::stream::follow_proto::{
    OrchestratorReader, follow_requests, read_budget,
};
use tradewind_model::protocol::exchange::{FromNode, FromOrchestrator};
use tradewind_model::reports::budget::SummaryBudget;
use tradewind_proto::v1::follow_service_client::FollowServiceClient;
use tradewind_proto::v1::{FollowRequest, FollowResponse, follow_response};
use tradewind_replication::effects::{Input, StreamMessage, Ticket};
use tradewind_replication::times::TIMES;

use self::failure::FollowFailure;
use self::membership::{HandshakeProgress, OrchestratorUrl};
use super::net::address_policy::PeerPolicy;
use super::net::announced_address::AnnouncedAddress;
use super::traffic::relays::KnownRelays;
use super::traffic::shared_limits::{NodeSharedLimits, StreamLimits};

/// The size limit for a received message, which fits one frame of the ledger and its envelope.
const MESSAGE_BYTES: usize = 4 << 20;

/// A message from the orchestrator: the input for the engine, and the parts that the driver
/// handles.
pub(crate) struct ReceivedMessage {
    pub(crate) input: Input,
    /// Whether the message orders a drain that survives restarts.
    pub(crate) keeps_drain: bool,
    pub(crate) budget: Option<SummaryBudget>,
}

/// Runs one stream until it ends, and returns the reason.
///
/// Sends `messages`, of which the first is the `Hello`, and forwards the orchestrator's messages to
/// `inputs`.
pub(crate) async fn run(
    ticket: Ticket,
    url: OrchestratorUrl,
    token: Option<MetadataValue<Ascii>>,
    connector: Connector,
    (announced, limits, relays): (AnnouncedAddress, NodeSharedLimits, KnownRelays),
    mut messages: mpsc::Receiver<FromNode>,
    inputs: mpsc::Sender<ReceivedMessage>,
) -> FollowFailure {
    let ended = || FollowFailure::transient("the stream ended");
    let Some(mut hello) = messages.recv().await else { return ended() };

    // Set up the receiving side, and observe the connection.
    let endpoint = url.as_str().to_owned();
    let progress = HandshakeProgress::new(url);
    let policy = announced.policy();
    let seen = ConnectionFacts::default();
    let connector = connector.showing(seen.clone());
    let received = seen.received.clone();
    let unknown_ca = seen.unknown_ca.clone();

    let own_progress = &progress;
    let limits = limits.for_stream();
    let receiver =
        FollowReceiver { ticket, inputs, progress: own_progress, policy, limits, relays, received };

    // Set up the sending side.
    let (connected, is_connected) = oneshot::channel();
    let (requests, outgoing) = mpsc::channel(64);
    let sending = async move {
        // The `Hello` needs the local address, which is only known once the connection exists.
        if is_connected.await.is_err() {
            return std::future::pending().await;
        }
        if let FromNode::Hello(hello) = &mut hello {
            announced.complete(hello, seen.local.get().copied());
        }

        send_messages(hello, &mut messages, requests, own_progress).await;
    };

    // Run both sides until one ends.
    let failure = tokio::select! {
        failure = connect_and_receive(&receiver, endpoint, token, (connector, connected), outgoing) => failure,
        () = sending => ended(),
    };
    if unknown_ca.load(Relaxed) { FollowFailure::revoked() } else { failure }
}

/// Sends `hello` and then the driver's `messages`, until the driver or the stream ends.
async fn send_messages(
    hello: FromNode,
    messages: &mut mpsc::Receiver<FromNode>,
    requests: mpsc::Sender<FollowRequest>,
    progress: &HandshakeProgress,
) {
    let mut next = Some(hello);
    while let Some(message) = next {
        for request in follow_requests(&message) {
            if requests.send(request).await.is_err() {
                return;
            }
        }

        next = messages.recv().await;
        // The engine only sends more than its `Hello` to an orchestrator that it has accepted.
        if next.is_some() {
            progress.accepted();
        }
    }

    // Give the orchestrator time to read the remaining messages and to close its side.
    drop(requests);
    tokio::time::sleep(TIMES.close_stream).await;
}

/// Turns the messages of an orchestrator into inputs.
struct FollowReceiver<'a> {
    ticket: Ticket,
    inputs: mpsc::Sender<ReceivedMessage>,
    progress: &'a HandshakeProgress,
    policy: PeerPolicy,
    limits: StreamLimits,
    relays: KnownRelays,
    /// The number of bytes received on the connection so far.
    received: Arc<AtomicU64>,
}

/// Connects, calls `Follow`, and receives messages until the stream ends.
async fn connect_and_receive(
    receiver: &FollowReceiver<'_>,
    url: String,
    token: Option<MetadataValue<Ascii>>,
    (connector, connected): (Connector, oneshot::Sender<()>),
    outgoing: mpsc::Receiver<FollowRequest>,
) -> FollowFailure {
    // Connect, and let the sending side begin.
    let endpoint = match Endpoint::from_shared(url) {
        Ok(endpoint) => endpoint
            .http2_keep_alive_interval(Duration::from_secs(40))
            .keep_alive_timeout(Duration::from_secs(20))
            .keep_alive_while_idle(true),
        Err(error) => return FollowFailure::permanent(format!("invalid URL: {error}")),
    };
    let channel = match endpoint.connect_with_connector(connector).await {
        Ok(channel) => channel,
        Err(error) => return FollowFailure::of_connection(&error),
    };
    // Sending only fails if the stream is already ending.
    let _ = connected.send(());

    // Open the stream.
    let mut client = FollowServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES);
    let mut request = tonic::Request::new(ReceiverStream::new(outgoing));
    let has_token = token.is_some();
    if let Some(token) = token {
        request.metadata_mut().insert("authorization", token);
    }

    let messages = match client.follow(request).await {
        Ok(answer) => answer.into_inner(),
        Err(status) => return FollowFailure::of_call(&status, has_token),
    };

    match receiver.forward(messages).await {
        Ok(()) => FollowFailure::transient("the orchestrator closed the stream"),
        Err(status) => FollowFailure::of_stream(&status),
    }
}

impl FollowReceiver<'_> {
    /// Forwards the orchestrator's messages to the driver, until the stream or the driver ends.
    async fn forward(&self, mut messages: Streaming<FollowResponse>) -> Result<(), Status> {
        let mut reader = OrchestratorReader::default();
        let sign_of_life =
            || Input::Stream { ticket: self.ticket, message: StreamMessage::SignOfLife };
        let mut received = 0;

        loop {
            // Turn the next message into an input. An incomplete one is only a sign of life.
            let mut keeps_drain = false;
            let mut budget = None;
            let input = match tokio::time::timeout(TIMES.partial_message, messages.next()).await {
                Ok(None) => return Ok(()),
                Ok(Some(message)) => {
                    let message = message?;
                    keeps_drain = matches!(
                        message.kind,
                        Some(follow_response::Kind::DrainOrder(order)) if order.keep
                    );
                    budget = read_budget(&message);

                    let read = reader.push(&message);
                    let read = read
                        .map_err(|error| Status::data_loss(format!("invalid message: {error}")))?;
                    read.map_or_else(sign_of_life, |message| self.input(message))
                }
                // Report a sign of life while bytes still arrive, as with a large message on a slow
                // link.
                Err(_) if self.received.load(Relaxed) > received => sign_of_life(),
                Err(_) => continue,
            };

            received = self.received.load(Relaxed);
            if self.inputs.send(ReceivedMessage { input, keeps_drain, budget }).await.is_err() {
                return Ok(());
            }
        }
    }

    fn input(&self, message: FromOrchestrator) -> Input {
        let ticket = self.ticket;
        let message = match message {
            FromOrchestrator::Welcome(mut welcome) => {
                self.progress.answered();
                welcome.peers.retain(|at| self.policy.allows(*at));
                return Input::StreamOpened { ticket, welcome: *welcome };
            }
            FromOrchestrator::Delta(delta) => StreamMessage::Delta(delta),
            FromOrchestrator::Beacon(beacon) => StreamMessage::Beacon(beacon),
            FromOrchestrator::Link(link) => StreamMessage::Link(link),
            FromOrchestrator::Settled(settled) => StreamMessage::Settled(settled),
            FromOrchestrator::LedgerRequest => StreamMessage::LedgerRequest,
            FromOrchestrator::Drain(draining) => StreamMessage::Drain(draining),
            FromOrchestrator::Purges(update) => StreamMessage::Purges(update),
            FromOrchestrator::Orchestrators(urls) => StreamMessage::Orchestrators(urls),

            // These messages only affect request handling. To the engine, they are just a sign of
            // life.
            FromOrchestrator::Usage(others) => {
                self.limits.learn(others);
                StreamMessage::SignOfLife
            }
            FromOrchestrator::Parents(parents) => {
                self.relays.parents.learn(parents);
                StreamMessage::SignOfLife
            }
            FromOrchestrator::Relays(relays) => {
                self.relays.learn(relays);
                StreamMessage::SignOfLife
            }
        };
        Input::Stream { ticket, message }
    }
}
