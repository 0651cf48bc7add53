//! Owns the task that runs the follow stream, over which an orchestrator sends this node its rules.
//!
//! The engine decides when to open and close a stream. For each stream, `Follow` spawns
//! `subscriber::run`, passes it the outgoing messages, and forwards the received ones to the
//! driver's mailbox. It also tracks how far the stream got, in order to explain a failure to the
//! operator. Invariant: at most one stream is open.

use std::sync::Arc;

use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tradewind_control::port::background;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::exchange::FromNode;
use tradewind_replication::effects::Ticket;
use tradewind_replication::times::TIMES;

use super::control_clients::ControlClients;
use super::follow_report::FollowReport;
use crate::message::{DriverMessage, EndCause};
use crate::subscriber;
use crate::subscriber::failure::FollowFailure;
use crate::view::Revocation;

/// A server that has not answered for this long is probably not an orchestrator.
const WRONG_SERVER_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);

/// The current stream, and the failures since the node last followed an orchestrator.
#[derive(Default)]
pub(crate) struct Follow {
    stream: Option<RunningStream>,
    report: FollowReport,
    /// The last orchestrator that the node followed.
    last: Option<Arc<str>>,
    /// Set if an orchestrator has refused this node as revoked. See `NodeView::revocation`.
    pub(super) revocation: Option<Revocation>,
}

struct RunningStream {
    ticket: Ticket,
    url: Arc<str>,
    phase: StreamPhase,
    outgoing: mpsc::Sender<FromNode>,
    task: JoinHandle<()>,
    since: Moment,
}

/// How far a stream has got. If the engine closes the stream, this decides which reason is
/// reported.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StreamPhase {
    /// The orchestrator has not answered.
    Opening,
    /// The orchestrator has answered, and the engine is checking its cluster and key.
    Answered,
    /// The engine has accepted the orchestrator.
    Following,
}

impl Follow {
    /// Opens a stream to an orchestrator, replacing the current one. The stream's inputs and its
    /// end are sent to `messages`.
    pub(crate) fn open(
        &mut self,
        (ticket, name): (Ticket, Arc<str>),
        hello: FromNode,
        clients: &ControlClients,
        messages: &mpsc::Sender<DriverMessage>,
        now: Moment,
    ) {
        let (url, token, connector) = clients.orchestrators.at(&name);
        let (outgoing, to_send) = mpsc::channel(64);
        // Sending cannot fail, because the channel is new and empty.
        let _ = outgoing.try_send(hello);

        // Run the stream in a task, which passes its messages and then its end to the driver.
        let (received, mut inputs) = mpsc::channel(64);
        let messages = messages.clone();
        let limits = clients.shared_limits.clone();
        let local = (clients.announced.clone(), limits, clients.relays.clone());
        let subscription = subscriber::run(ticket, url, token, connector, local, to_send, received);

        let task = background::spawn(async move {
            let (failure, ()) =
                tokio::join!(subscription, forward_to_driver(&mut inputs, &messages));
            // The driver may have ended already.
            let _ = messages.send(DriverMessage::StreamEnded { ticket, failure }).await;
        });

        let stream = RunningStream {
            ticket,
            url: name,
            phase: StreamPhase::Opening,
            outgoing,
            task,
            since: now,
        };
        if let Some(old) = self.stream.replace(stream) {
            old.task.abort();
        }
    }

    /// Records the orchestrator's `Welcome`, which the engine has not checked yet.
    pub(crate) fn answered(&mut self, ticket: Ticket) {
        if let Some(stream) = self.stream_of(ticket) {
            stream.phase = StreamPhase::Answered;
        }
    }

    /// Marks the stream as followed, after the engine has checked the `Welcome`. Does nothing if
    /// the engine has closed the stream instead.
    pub(crate) fn checked(&mut self, ticket: Ticket) {
        let Some(stream) = self.stream_of(ticket) else { return };
        stream.phase = StreamPhase::Following;
        let url = stream.url.clone();

        let had_warned = self.report.following();
        if had_warned {
            tracing::info!(orchestrator = %url, "reconnected to an orchestrator");
        } else if self.last.as_ref().is_some_and(|last| *last != url) {
            tracing::info!(orchestrator = %url, "switched to another orchestrator");
        }

        self.last = Some(url);
        self.revocation = None;
    }

    pub(crate) fn followed(&self) -> Option<Arc<str>> {
        let stream = self.stream.as_ref().filter(|stream| stream.phase == StreamPhase::Following);
        stream.map(|stream| stream.url.clone())
    }

    /// Records that an orchestrator is unreachable, unless a stream has already been answered.
    pub(crate) fn unreachable(&mut self, url: &Arc<str>, failure: FollowFailure, now: Moment) {
        if self.stream.as_ref().is_none_or(|stream| stream.phase == StreamPhase::Opening) {
            self.failed(url, failure, now);
        }
    }

    /// Records that the stream has ended without being closed by the engine.
    pub(crate) fn ended(&mut self, ticket: Ticket, failure: FollowFailure, now: Moment) {
        if let Some(stream) = self.stream.take_if(|stream| stream.ticket == ticket) {
            self.failed(&stream.url, failure, now);
        }
    }

    /// Aborts a working stream so that a new one is opened, without recording a failure. Returns
    /// the stream's ticket.
    pub(crate) fn abandon(&mut self) -> Option<Ticket> {
        let stream = self.stream.take()?;
        stream.task.abort();
        Some(stream.ticket)
    }

    /// Closes the stream at the engine's request. `alarm` is the engine's reason, if it has one.
    pub(crate) fn close(&mut self, ticket: Ticket, alarm: &str, now: Moment) {
        let Some(stream) = self.stream.take_if(|stream| stream.ticket == ticket) else { return };
        stream.task.abort();

        let failure = match stream.phase {
            StreamPhase::Opening if now.since(stream.since) < WRONG_SERVER_TIMEOUT => {
                FollowFailure::transient(
                    "the server accepted the connection but did not respond within one second",
                )
            }
            StreamPhase::Opening => FollowFailure::permanent(
                "the server accepts connections but does not respond; check that --orchestrator \
                 points to the orchestrator's gRPC port",
            ),
            StreamPhase::Answered => FollowFailure::permanent(format!(
                "{alarm}. Correct --orchestrator or --trust, or start the node with an empty \
                 --data directory to join that fleet"
            )),
            StreamPhase::Following => FollowFailure::transient(
                "stream closed: the orchestrator stopped responding or sent an update that failed \
                 verification",
            ),
        };
        self.failed(&stream.url, failure, now);
    }

    /// Sends a message over the stream. The message is dropped if the stream is unanswered, closed
    /// or full, because the engine repeats whatever is still relevant.
    pub(crate) fn send(&mut self, message: FromNode) {
        let Some(stream) = &self.stream else { return };

        // `subscriber::run` treats any message after the `Hello` as the engine's acceptance.
        if stream.phase == StreamPhase::Opening {
            tracing::debug!("dropped a message because the orchestrator has not responded yet");
            return;
        }
        if stream.outgoing.try_send(message).is_err() {
            tracing::debug!("dropped a message because the orchestrator stream is full or closed");
        }
    }

    /// Closes the stream at shutdown. Sends a `Goodbye` first, unless another process takes over.
    pub(crate) async fn stop(&mut self, end: EndCause) {
        let Some(stream) = self.stream.take() else { return };
        let RunningStream { phase, outgoing, mut task, .. } = stream;

        if end == EndCause::ForGood && phase == StreamPhase::Following {
            let closed = async {
                if outgoing.send(FromNode::Goodbye).await.is_ok() {
                    drop(outgoing);
                    // The task ends once the orchestrator has closed the stream.
                    let _ = (&mut task).await;
                }
            };
            // Do not wait long for an orchestrator that hangs. The lost stream shows it that the
            // node is gone.
            let _ = tokio::time::timeout(TIMES.goodbye, closed).await;
        }
        task.abort();
    }

    /// Returns why the node follows no orchestrator. `None` while it follows one, and before the
    /// first failure.
    pub(crate) fn failure(&self) -> Option<Arc<str>> {
        self.report.text()
    }

    fn stream_of(&mut self, ticket: Ticket) -> Option<&mut RunningStream> {
        self.stream.as_mut().filter(|stream| stream.ticket == ticket)
    }

    fn failed(&mut self, url: &Arc<str>, failure: FollowFailure, now: Moment) {
        self.revocation = self.revocation.max(failure.revocation);
        let should_warn = self.report.failed(url, failure, now);
        if should_warn {
            let why = self.report.text().unwrap_or_default();
            tracing::warn!(
                %why,
                "failed to stream updates from an orchestrator; keeping the last known rules"
            );
        }
    }
}

/// Passes the messages of a stream to the driver, until the stream or the driver ends.
async fn forward_to_driver(
    inputs: &mut mpsc::Receiver<subscriber::ReceivedMessage>,
    messages: &mpsc::Sender<DriverMessage>,
) {
    while let Some(subscriber::ReceivedMessage { input, keeps_drain, budget }) = inputs.recv().await
    {
        let for_driver = [
            Some(DriverMessage::input(input)),
            keeps_drain.then_some(DriverMessage::KeepDrain),
            budget.map(DriverMessage::SummaryBudget),
        ];
        for message in for_driver.into_iter().flatten() {
            if messages.send(message).await.is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn node_sends_nothing_until_orchestrator_answers_hello() {
        let (outgoing, mut sent) = mpsc::channel(1);
        let stream = RunningStream {
            ticket: Ticket(1),
            url: Arc::from("http://a:1"),
            phase: StreamPhase::Opening,
            outgoing,
            task: tokio::spawn(async {}),
            since: Moment::START,
        };
        let mut follow = Follow { stream: Some(stream), ..Follow::default() };

        follow.send(FromNode::Usage(Vec::new()));
        assert!(sent.try_recv().is_err());

        follow.answered(Ticket(1));
        follow.send(FromNode::Usage(Vec::new()));
        assert!(sent.try_recv().is_ok());
    }
}
