//! The relay service: what nodes say here, for other orchestrators.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::sync::broadcast::error::RecvError;
use tokio::sync::mpsc;
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::Reply;
use crate::control_port::background;
use crate::engine::followers::StreamId;
use crate::model::exchange::FromNode;
use crate::model::ids::NodeId;
use crate::model::moment::Moment;
use crate::orchestrator::shared::Shared;
use crate::wire::node_reports_proto::{Relayed, relay_message, state_message};
use crate::wire::proto::relay_service_server::RelayService;
use crate::wire::proto::{RelayRequest, RelayResponse};

/// Tells other orchestrators about the nodes of this one.
pub(super) struct Relaying {
    pub(super) shared: Arc<Shared>,
}

type Out = mpsc::Sender<Result<RelayResponse, Status>>;

#[tonic::async_trait]
impl RelayService for Relaying {
    type RelayStream = Pin<Box<dyn Stream<Item = Result<RelayResponse, Status>> + Send>>;

    async fn relay(&self, request: Request<RelayRequest>) -> Reply<Self::RelayStream> {
        if request.get_ref().process == self.shared.others.process {
            return Err(Status::failed_precondition("an orchestrator does not relay to itself"));
        }
        let (out, messages) = mpsc::channel(64);
        let shared = self.shared.clone();
        background::spawn(async move {
            tokio::select! {
                () = relay(&shared, &out) => {}
                () = out.closed() => {}
                () = shared.stopping.cancelled() => {}
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(messages))))
    }
}

async fn relay(shared: &Shared, out: &Out) {
    // What is said from now on may be in the list, too; it is then told twice.
    let mut words = shared.others.relay.listen();
    let last = last_words(shared);
    for word in &last {
        if out.send(Ok(relay_message(word))).await.is_err() {
            return;
        }
    }
    drop(last);
    let mut ticks = tokio::time::interval(STATE);
    loop {
        let word = tokio::select! {
            word = words.recv() => word,
            _ = ticks.tick() => {
                let trouble = shared.own_trouble().unwrap_or_default();
                let state = state_message(shared.clock.wall(), trouble);
                if out.send(Ok(state)).await.is_err() {
                    return;
                }
                continue;
            }
        };
        let word = match word {
            Ok(word) => word,
            Err(RecvError::Lagged(_)) => {
                let slow = Status::resource_exhausted("too slow: begin again");
                return drop(out.send(Err(slow)).await);
            }
            Err(RecvError::Closed) => return,
        };
        let (node, stream, said) = &*word;
        let opened = shared.followers().get(node).and_then(|follower| follower.opened());
        let relayed = relayed(shared, node, *stream, opened, said.clone());
        if out.send(Ok(relay_message(&relayed))).await.is_err() {
            return;
        }
    }
}

/// What all connected nodes said of themselves, and reported last.
fn last_words(shared: &Shared) -> Vec<Relayed> {
    let (mut words, followers) = (Vec::new(), shared.followers());
    for follower in followers.iter().filter(|follower| follower.via.is_none()) {
        let Some(stream) = follower.stream else { continue };
        let report = follower.report.clone().map(|report| FromNode::Report(Box::new(report)));
        let hello = FromNode::Hello(Box::new(follower.hello.clone()));
        for said in [Some(hello), report].into_iter().flatten() {
            let node = &follower.hello.node;
            words.push(relayed(shared, node, stream, follower.opened(), Some(said)));
        }
    }
    words
}

fn relayed(
    shared: &Shared,
    node: &NodeId,
    stream: StreamId,
    opened: Option<Moment>,
    said: Option<FromNode>,
) -> Relayed {
    let age = opened.map(|opened| shared.clock.now().since(opened)).unwrap_or_default();
    let tick = shared.others.tick.load(Relaxed);
    Relayed { node: node.clone(), stream: stream.number(), age, said, tick }
}

/// Between two words about itself.
const STATE: Duration = Duration::from_secs(2);
