//! The receiving loop of a node's stream. It handles the node's reports, its overrides, and its
//! ledger if that was requested.

use bytes::Bytes;
use tokio::sync::{mpsc, watch};
use tonic::{Status, Streaming};
use tradewind_control::messages::stream::follow_proto::{NodeReader, follow_frames};
use tradewind_model::ids::NodeId;
use tradewind_model::ledger::delta::Delta;
use tradewind_model::ledger::overrides::Override;
use tradewind_model::limits;
use tradewind_model::protocol::exchange::{FromNode, FromOrchestrator};
use tradewind_model::protocol::follow::{Report, Settled, SettledOutcome};
use tradewind_monitor::fleet::followers::StreamId;
use tradewind_monitor::fleet::node_state::longest_silence;
use tradewind_proto::v1::FollowRequest;
use tradewind_proto::v1::follow_request::Kind;
use tradewind_replication::commits::recovery::{OfferedLedger, offered_ledger};

use super::{NodeStream, notify_driver};
use crate::command::DriverCommand;
use crate::service::adoption_checks::{
    has_valid_body, is_allowed_at, refuse_invalid_body, refused_hosts,
};
use crate::service::status;
use crate::shared::OrchestratorContext;

impl NodeStream {
    /// Handles the node's messages until the stream ends. Replies go to the sending loop through
    /// `queue_tx`.
    pub(super) async fn receive_loop(
        &self,
        inbound: &mut Streaming<FollowRequest>,
        reader: &mut NodeReader,
        queue_tx: &mpsc::Sender<Vec<Bytes>>,
    ) -> Result<(), Status> {
        // The node's overrides that are not decided yet. They wait here while a fence blocks
        // writes.
        let mut waiting: Vec<Override> = Vec::new();
        let mut changed = self.shared.records.published.subscribe();

        loop {
            // Wait for a message, for writes to be accepted again, or for the idle timeout.
            tokio::select! {
                biased;
                message = inbound.message() => {
                    let Some(message) = message? else { return Ok(()) };
                    let now = self.shared.clock.now();
                    self.shared.fleet.followers().heard(&self.node, self.stream, now);

                    let is_ledger = matches!(message.kind, Some(Kind::Ledger(_)));
                    if is_ledger && self.fetching().is_none() {
                        return Err(Status::invalid_argument("received an unsolicited rule ledger"));
                    }

                    // A large message arrives in parts, which the reader assembles.
                    let Some(received) = reader.push(&message).map_err(status::malformed)? else {
                        continue;
                    };

                    if let FromNode::AdoptionRequest(overrides) = received {
                        if waiting.len() + overrides.len() > limits::OVERRIDES {
                            return Err(Status::resource_exhausted("too many pending rule overrides"));
                        }
                        waiting.extend(overrides);
                    } else {
                        self.handle_message(received).await?;
                    }
                }
                _ = self.wait_until_unfenced(&mut changed), if !waiting.is_empty() => {}
                () = self.idle_timeout() => {
                    return Err(Status::aborted("closing the node's stream after an idle timeout"));
                }
            }

            if !waiting.is_empty() && self.shared.records.view().fence.is_none() {
                self.settle_overrides(std::mem::take(&mut waiting), queue_tx).await?;
            }
        }
    }

    /// Completes when a member of a node group has been silent for so long that its machine is
    /// probably gone. Rollouts, relays and shared limits would otherwise rely on the node until its
    /// connection times out. Never completes for other nodes.
    async fn idle_timeout(&self) {
        if !self.is_in_group {
            return std::future::pending().await;
        }
        tokio::time::sleep(2 * longest_silence(self.shared.fleet.beacon_interval)).await;
    }

    async fn wait_until_unfenced(&self, changed: &mut watch::Receiver<()>) {
        while self.shared.records.view().fence.is_some() {
            if changed.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    async fn handle_message(&self, message: FromNode) -> Result<(), Status> {
        // The other orchestrators need these messages for their view of the whole fleet.
        let is_for_others = matches!(
            message,
            FromNode::Report(_) | FromNode::Goodbye | FromNode::Traffic(_) | FromNode::Usage(_)
        );
        if is_for_others {
            self.shared.others.node_reports.send(&self.node, self.stream, || Some(message.clone()));
        }

        match message {
            FromNode::Hello(_) => Err(Status::invalid_argument("duplicate hello message")),
            // The receiving loop collects overrides itself.
            FromNode::AdoptionRequest(_) => Ok(()),
            FromNode::Report(report) => {
                self.purge_positions.send_replace(Some(report.purges.clone()));
                record_report(&self.shared, &self.node, self.stream, *report);
                Ok(())
            }
            FromNode::Purges(update) => {
                self.shared.purges.receive(update.batches);
                Ok(())
            }
            FromNode::Ledger(delta) => self.handle_ledger(delta).await,
            FromNode::Goodbye => {
                let now = self.shared.clock.now();
                self.shared.fleet.followers().said_goodbye(&self.node, self.stream, now);
                notify_driver(&self.shared.records, DriverCommand::ShutDown(self.node.clone()))
                    .await;
                Ok(())
            }
            FromNode::Traffic(report) => {
                self.shared.fleet.take_summary(&self.node, &self.region, *report);
                Ok(())
            }
            FromNode::Usage(reports) => {
                self.shared.fleet.shared_limits.add_reports(reports, self.shared.clock.now());
                Ok(())
            }
        }
    }

    /// Verifies the ledger that was requested from the node, and offers it to the commit driver for
    /// merging.
    async fn handle_ledger(&self, delta: Delta) -> Result<(), Status> {
        let shared = self.shared.clone();
        let read = tokio::task::spawn_blocking(move || {
            offered_ledger(&delta, shared.cluster.id, shared.cluster.trust())
        });
        let read = read.await.map_err(|_| Status::internal("failed to read the rule ledger"))?;
        let ledger = read.map_err(|why| Status::invalid_argument(format!("the ledger {why}")))?;

        let Some(asked) = self.fetching().take() else { return Ok(()) };
        let moved_on = *ledger.head() != asked;
        self.shared.fleet.fetches.arrived(&asked);
        let offer = Box::new(OfferedLedger { from: Some(self.node.clone()), ledger });
        notify_driver(&self.shared.records, DriverCommand::OfferedLedger(offer, asked)).await;

        // Close the stream if the node's ledger has changed since its hello. The sending loop would
        // otherwise start from an outdated head.
        if moved_on {
            Err(Status::aborted(
                "the node's rule ledger has changed since its hello message; reconnect",
            ))
        } else {
            Ok(())
        }
    }

    /// Asks the commit driver to adopt the permitted overrides, and reports the outcome of every
    /// override to the node.
    async fn settle_overrides(
        &self,
        overrides: Vec<Override>,
        queue_tx: &mpsc::Sender<Vec<Bytes>>,
    ) -> Result<(), Status> {
        let (valid, invalid): (Vec<_>, Vec<_>) = overrides.into_iter().partition(has_valid_body);
        let mut settled: Vec<Settled> = invalid.iter().map(refuse_invalid_body).collect();

        // The node at which an override was written needs the right to its rule id.
        let (candidates, forbidden): (Vec<_>, Vec<_>) = valid
            .into_iter()
            .partition(|offered| is_allowed_at(&self.shared, &offered.node, &offered.id));
        for offered in &forbidden {
            let why =
                format!("the node's certificate does not permit writes to rule {}", offered.id);
            self.shared.fleet.refusals.note(&offered.node, why.clone(), self.shared.clock.now());
            settled.push(refused(offered, why));
        }

        // The token holder who wrote an override needs the right to its hosts.
        let mut allowed = Vec::with_capacity(candidates.len());
        for offered in candidates {
            match refused_hosts(&self.shared.records, &offered).await? {
                Some(why) => settled.push(refused(&offered, why)),
                None => allowed.push(offered),
            }
        }

        // Have the driver adopt the rest.
        if !allowed.is_empty() {
            let adopted = self
                .shared
                .records
                .ask(|reply| DriverCommand::AdoptionRequest(allowed, reply))
                .await;
            // If the driver has decided nothing, close the stream so that the node submits its
            // overrides again.
            let adopted = adopted.map_err(|_| {
                Status::unavailable("the rule overrides were not processed; resubmit them")
            })?;
            if adopted.is_empty() {
                return Err(Status::unavailable(
                    "the rule overrides were not processed; resubmit them",
                ));
            }
            settled.extend(adopted);
        }

        let frames = follow_frames(&FromOrchestrator::Settled(settled));
        drop(queue_tx.send(frames).await);
        Ok(())
    }
}

/// Records a node's report, which came on the node's own stream or through another orchestrator.
pub(in crate::service) fn record_report(
    shared: &OrchestratorContext,
    node: &NodeId,
    stream: StreamId,
    mut report: Report,
) {
    // A report carries the traffic summaries of neighbours whose own streams do not work.
    for indirect_report in &mut report.indirect_reports {
        for summary in std::mem::take(&mut indirect_report.summaries) {
            shared.fleet.take_passed_on(&indirect_report.node, &summary);
        }
    }

    let head = shared.records.view().ledger.position();
    let now = shared.clock.now();
    shared.fleet.clocks().heard_of_beacon(node.as_str(), report.ahead_of_beacon_ms);

    let mut followers = shared.fleet.followers();
    if let Some(took) = followers.report(node, stream, report, head, now) {
        shared.metrics.observe_propagation(took);
    }
}

fn refused(offered: &Override, why: String) -> Settled {
    Settled { mark: offered.mark(), outcome: SettledOutcome::Refused, why }
}
