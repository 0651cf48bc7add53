//! The sending loop of a node's stream. It sends deltas, beacons, and updates about the fleet.
//!
//! Commits are not queued for each node. The loop remembers the node's position, and asks the
//! latest published view for the next delta from there. A slow node therefore skips to the newest
//! versions, and costs no memory.
//!
//! Invariant: no delta is sent while the orchestrator is fenced (blocked from writing).

use bytes::Bytes;
use tokio::sync::mpsc;
use tonic::Status;
use tradewind_control::messages::stream::follow_proto::{budget_frame, follow_frames};
use tradewind_model::ledger::head::{Position, SignedHead};
use tradewind_model::protocol::exchange::FromOrchestrator;
use tradewind_replication::commits::fence::{HeadVerdict, judge_head};

use super::{NodeStream, Out, send};
use crate::command::DriverCommand;
use crate::fleet::shared_limits::for_node;
use crate::view::{DeltaFrame, LedgerView, NextFrame};

/// What has been sent to the node so far.
struct SendProgress {
    /// The head of the last delta that was sent, or at first the head in the node's hello.
    at: Option<SignedHead>,
    /// Where the next delta starts:
    ///
    /// - `Some(Some(position))`: the node needs the changes after this position.
    /// - `Some(None)`: the node needs the whole ledger.
    /// - `None`: the start is not known yet, so no delta is sent.
    cursor: Option<Option<Position>>,
    /// The tick of the last beacon that was sent.
    tick: u64,
}

impl NodeStream {
    /// Keeps the node up to date until the stream ends. Also sends the frames that arrive on
    /// `queue_rx`.
    pub(super) async fn send_loop(
        &self,
        out: &Out,
        queue_rx: &mut mpsc::Receiver<Vec<Bytes>>,
    ) -> Result<(), Status> {
        let mut changed = self.shared.records.published.subscribe();
        let mut fetches = self.shared.fleet.fetches.subscribe();
        let mut members = self.shared.others.members.subscribe();
        let mut usage = self.shared.fleet.shared_limits.listen();
        let mut relays = self.shared.fleet.relays.listen();
        let mut budget = self.shared.fleet.summary_budget.subscribe();
        budget.mark_changed();

        let mut progress = SendProgress { at: self.head, cursor: None, tick: 0 };
        loop {
            // Changes are marked as seen before the view is read, so that none is missed.
            changed.borrow_and_update();
            fetches.borrow_and_update();
            let view = self.shared.records.view();

            let now = self.shared.clock.now();
            if !self.shared.fleet.followers().may_stay(&self.node, self.stream, now) {
                return Err(Status::aborted("superseded by a newer stream from the same node"));
            }

            // Send the next delta, unless the node's ledger has to be merged first.
            let has_cursor = self.update_cursor(&view, &mut progress);
            if !has_cursor {
                self.request_ledger(&view, out).await?;
            } else if view.fence.is_none() {
                let has_sent_delta = self.send_next_delta(&view, &mut progress, out).await?;
                if has_sent_delta {
                    // More commits may have been published in the meantime.
                    continue;
                }
            }

            // Send no relays while the orchestrator is fenced, because it may have lost its store
            // and know only some of them.
            let sends_relays = view.fence.is_none();
            drop(view);

            // Wait for a new view, or for something else to send.
            tokio::select! {
                next = changed.changed() => {
                    next.map_err(|_| Status::unavailable("the orchestrator is shutting down"))?;
                }
                _ = fetches.changed() => {}
                Ok(()) = members.changed() => {
                    let urls = members.borrow_and_update().clone();
                    send(out, follow_frames(&FromOrchestrator::Orchestrators(urls))).await?;
                }
                Ok(()) = budget.changed() => {
                    let frame = budget_frame(*budget.borrow_and_update());
                    send(out, [frame]).await?;
                }
                Some(frames) = queue_rx.recv() => send(out, frames).await?,
                Ok(()) = relays.changed(), if sends_relays => {
                    let all = relays.borrow_and_update().clone();
                    let relays = all.list_for(&self.node, &self.region, self.here);
                    send(out, follow_frames(&FromOrchestrator::Relays(relays))).await?;
                    if self.takes_parents {
                        let parents = FromOrchestrator::Parents(all.parents(self.here));
                        send(out, follow_frames(&parents)).await?;
                    }
                }
                // Send the usage of fleet-wide rate limits. A slow node misses some of these
                // updates.
                Ok(sums) = usage.recv() => {
                    if let Some(usage) = for_node(&sums, &self.node) {
                        send(out, follow_frames(&usage)).await?;
                    }
                }
            }
        }
    }

    /// Determines where the next delta starts. Returns `false` while the node may hold commits that
    /// this orchestrator has not merged.
    fn update_cursor(&self, view: &LedgerView, progress: &mut SendProgress) -> bool {
        // A cursor stays valid until a merge or a recovery opens a new epoch.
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

    /// Requests the node's ledger for a merge, unless a stream is already fetching a ledger with
    /// the same head.
    async fn request_ledger(&self, view: &LedgerView, out: &Out) -> Result<(), Status> {
        let Some(signed) = self.head else { return Ok(()) };
        if self.fetching().is_some() {
            return Ok(());
        }

        let has_claim = self.shared.fleet.fetches.claim(&signed.head, self.stream);
        if !has_claim {
            return Ok(());
        }

        tracing::debug!(node = %self.node, "node has unknown commits; requesting its rule ledger");
        *self.fetching() = Some(signed.head);
        if view.fence.is_none() {
            let node = self.node.clone();
            drop(self.shared.records.ask(|reply| DriverCommand::Saw(node, signed, reply)).await);
        }
        send(out, follow_frames(&FromOrchestrator::LedgerRequest)).await
    }

    /// Sends the next delta of `view` and any new beacon. Returns `false` if the node was already
    /// up to date.
    async fn send_next_delta(
        &self,
        view: &LedgerView,
        progress: &mut SendProgress,
        out: &Out,
    ) -> Result<bool, Status> {
        let sent = match view.next(progress.cursor.flatten()) {
            NextFrame::Current => {
                self.send_beacon(view, &mut progress.tick, out).await?;
                return Ok(false);
            }
            NextFrame::Frame(frame) => {
                send(out, frame.parts.iter().cloned()).await?;
                // Send the heartbeat between deltas too. A node that never catches up would
                // otherwise get none, and consider the stream lost.
                self.send_beacon(view, &mut progress.tick, out).await?;
                frame.to
            }
            NextFrame::Large(frame) => {
                self.send_large(&frame, &mut progress.tick, out).await?;
                frame.to
            }
        };

        tracing::debug!(node = %self.node, revision = sent.head.revision.0, "streamed a delta");
        progress.at = Some(sent);
        progress.cursor = Some(Some(sent.position()));
        Ok(true)
    }

    /// Sends a large delta part by part. New beacons go between the parts, so that the node does
    /// not consider the stream lost.
    async fn send_large(
        &self,
        frame: &DeltaFrame,
        tick: &mut u64,
        out: &Out,
    ) -> Result<(), Status> {
        for part in &frame.parts {
            send(out, [part.clone()]).await?;
            self.send_beacon(&self.shared.records.view(), tick, out).await?;
        }
        Ok(())
    }

    /// Sends the view's beacon, the signed proof that the orchestrator is alive, if it is newer
    /// than `tick`.
    async fn send_beacon(
        &self,
        view: &LedgerView,
        tick: &mut u64,
        out: &Out,
    ) -> Result<(), Status> {
        let Some(beacon) = view.beacon.as_ref().filter(|beacon| beacon.tick > *tick) else {
            return Ok(());
        };

        *tick = beacon.tick;
        send(out, [beacon.bytes.clone()]).await
    }
}
