//! The driver's follow stream to an orchestrator, and the reason if there is none.
//!
//! The engine decides when to open and close a stream. Invariant: at most one is open.

use std::sync::Arc;

use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tradewind_control::port::background;
use tradewind_engine::port::Ticket;
use tradewind_engine::times::TIMES;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::exchange::FromNode;

use super::control_clients::ControlClients;
use super::follow_report::FollowReport;
use crate::message::{End, Message};
use crate::subscriber;
use crate::subscriber::failure::FollowFailure;
use crate::view::Revocation;

/// The open stream, and the failures since the last one that worked.
#[derive(Default)]
pub(crate) struct Follow {
    stream: Option<Stream>,
    report: FollowReport,
    /// The last orchestrator that the node followed.
    last: Option<Arc<str>>,
    /// See `View::revocation`.
    pub(super) revocation: Option<Revocation>,
}

struct Stream {
    ticket: Ticket,
    url: Arc<str>,
    phase: Phase,
    outgoing: mpsc::Sender<FromNode>,
    task: JoinHandle<()>,
    /// Whether the orchestrator knows what a goodbye is.
    takes_goodbye: bool,
    since: Moment,
}

/// How far a stream has come; decides why it was closed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The orchestrator has not answered.
    Opening,
    /// It has answered; the engine checks its cluster and its key.
    Answered,
    /// The engine has accepted it.
    Following,
}

impl Follow {
    /// Opens a stream to an orchestrator, in place of the one before. Its inputs and its end go to
    /// `messages`.
    pub(crate) fn open(
        &mut self,
        (ticket, name): (Ticket, Arc<str>),
        hello: FromNode,
        clients: &ControlClients,
        messages: &mpsc::Sender<Message>,
        now: Moment,
    ) {
        let (url, token, connector) = clients.orchestrators.at(&name);
        let (outgoing, to_send) = mpsc::channel(64);
        // The new channel has capacity.
        let _ = outgoing.try_send(hello);
        let (received, mut inputs) = mpsc::channel(64);
        let messages = messages.clone();
        let limits = clients.shared_limits.clone();
        let own = (clients.announced.clone(), limits, clients.relays.clone());
        let stream = subscriber::run(ticket, url, token, connector, own, to_send, received);
        let task = background::spawn(async move {
            let forward = async {
                while let Some(subscriber::Received { input, keeps_drain, budget }) =
                    inputs.recv().await
                {
                    let all = [
                        Some(Message::input(input)),
                        keeps_drain.then_some(Message::KeepDrain),
                        budget.map(Message::SummaryBudget),
                    ];
                    for message in all.into_iter().flatten() {
                        if messages.send(message).await.is_err() {
                            return;
                        }
                    }
                }
            };
            let (failure, ()) = tokio::join!(stream, forward);
            // The driver may have ended already.
            let _ = messages.send(Message::StreamEnded { ticket, failure }).await;
        });
        let (phase, takes_goodbye) = (Phase::Opening, false);
        let stream = Stream { ticket, url: name, phase, outgoing, task, takes_goodbye, since: now };
        if let Some(old) = self.stream.replace(stream) {
            old.task.abort();
        }
    }

    /// The orchestrator has answered; the engine has not checked the answer yet.
    pub(crate) fn answered(&mut self, ticket: Ticket, takes_goodbye: bool) {
        if let Some(stream) = self.stream_of(ticket) {
            stream.phase = Phase::Answered;
            stream.takes_goodbye = takes_goodbye;
        }
    }

    /// The engine has checked the answer, and has closed the stream unless it accepts it.
    pub(crate) fn checked(&mut self, ticket: Ticket) {
        let Some(stream) = self.stream_of(ticket) else { return };
        stream.phase = Phase::Following;
        let url = stream.url.clone();
        if self.report.following() {
            tracing::info!(orchestrator = %url, "following an orchestrator again");
        } else if self.last.as_ref().is_some_and(|last| *last != url) {
            tracing::info!(orchestrator = %url, "following another orchestrator");
        }
        self.last = Some(url);
        self.revocation = None;
    }

    /// The orchestrator that the node follows.
    pub(crate) fn followed(&self) -> Option<Arc<str>> {
        let stream = self.stream.as_ref().filter(|stream| stream.phase == Phase::Following);
        stream.map(|stream| stream.url.clone())
    }

    /// An orchestrator could not be reached, while the node looks for one.
    pub(crate) fn unreachable(&mut self, url: &Arc<str>, failure: FollowFailure, now: Moment) {
        if self.stream.as_ref().is_none_or(|stream| stream.phase == Phase::Opening) {
            self.failed(url, failure, now);
        }
    }

    /// The stream ended by itself.
    pub(crate) fn ended(&mut self, ticket: Ticket, failure: FollowFailure, now: Moment) {
        if let Some(stream) = self.stream.take_if(|stream| stream.ticket == ticket) {
            self.failed(&stream.url, failure, now);
        }
    }

    /// Gives the stream up, which works, for another one.
    pub(crate) fn let_go(&mut self) -> Option<Ticket> {
        let stream = self.stream.take()?;
        stream.task.abort();
        Some(stream.ticket)
    }

    /// Closes the stream for the engine; `alarm` is the engine's reason, if it has one.
    pub(crate) fn close(&mut self, ticket: Ticket, alarm: &str, now: Moment) {
        let Some(stream) = self.stream.take_if(|stream| stream.ticket == ticket) else { return };
        stream.task.abort();
        let failure = match stream.phase {
            Phase::Opening if now.since(stream.since) < LONG => FollowFailure::transient(
                "the server accepts connections and did not answer within a second",
            ),
            Phase::Opening => FollowFailure::lasting(
                "the server accepts connections and does not answer: check that --orchestrator has \
                 the orchestrator's gRPC port",
            ),
            Phase::Answered => FollowFailure::lasting(format!(
                "{alarm}. Correct --orchestrator or --trust, or give the node an empty --data \
                 directory to join that cluster"
            )),
            Phase::Following => FollowFailure::transient(
                "the node closed the stream, because the orchestrator was silent or sent an update \
                 that failed verification",
            ),
        };
        self.failed(&stream.url, failure, now);
    }

    /// Sends a message over the stream. Drops it if the stream is closed or does not keep up: the
    /// engine repeats what is still true.
    pub(crate) fn send(&mut self, message: FromNode) {
        if let Some(stream) = &self.stream
            && stream.outgoing.try_send(message).is_err()
        {
            tracing::debug!("the follow stream is full or closed: dropped a message");
        }
    }

    /// Ends the stream, because the node ends: with a goodbye, unless another process takes over.
    pub(crate) async fn stop(&mut self, end: End) {
        let Some(stream) = self.stream.take() else { return };
        let Stream { phase, outgoing, mut task, takes_goodbye, .. } = stream;
        if end == End::ForGood && phase == Phase::Following && takes_goodbye {
            let closed = async {
                if outgoing.send(FromNode::Goodbye).await.is_ok() {
                    drop(outgoing);
                    // It ends after the orchestrator has closed the stream.
                    let _ = (&mut task).await;
                }
            };
            // The orchestrator may hang; then it learns from the lost stream that the node is gone.
            let _ = tokio::time::timeout(TIMES.goodbye, closed).await;
        }
        task.abort();
    }

    /// Why the node follows no orchestrator; none while it does, or before the first attempt
    /// failed.
    pub(crate) fn failure(&self) -> Option<Arc<str>> {
        self.report.text()
    }

    fn stream_of(&mut self, ticket: Ticket) -> Option<&mut Stream> {
        self.stream.as_mut().filter(|stream| stream.ticket == ticket)
    }

    fn failed(&mut self, url: &Arc<str>, failure: FollowFailure, now: Moment) {
        self.revocation = self.revocation.max(failure.revocation);
        if self.report.failed(url, failure, now) {
            let why = self.report.text().unwrap_or_default();
            tracing::warn!(%why, "cannot follow an orchestrator; the last known rules stay active");
        }
    }
}

/// A server that has not answered for this long is probably no orchestrator.
const LONG: std::time::Duration = std::time::Duration::from_secs(5);
