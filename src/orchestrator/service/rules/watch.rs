//! One stream of `WatchRules`. A slow client receives several commits as one change, so the stream
//! needs no queue.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use tonic::Status;
use tradewind_control::messages::admin_proto::{fleet_number, position_in, watch_responses};
use tradewind_model::ledger::delta::{Changes, Delta};
use tradewind_model::ledger::head::Position;
use tradewind_model::record_kind::RecordKind;
use tradewind_proto::v1::{WatchRulesRequest, WatchRulesResponse};

use crate::service::permissions::CallerPermissions;
use crate::service::status;
use crate::view::PublishedView;

const BOOKMARK_INTERVAL: Duration = Duration::from_secs(5);

pub(super) type Watched = Result<WatchRulesResponse, Status>;

pub(super) struct WatchSession {
    request: WatchRulesRequest,
    reader: CallerPermissions,
    cursor: Position,
}

impl WatchSession {
    /// Starts a watch at the client's position. Fails if that position belongs to another fleet, or
    /// is ahead of this orchestrator.
    pub(super) async fn begin(
        request: WatchRulesRequest,
        reader: CallerPermissions,
        published: &PublishedView,
    ) -> Result<WatchSession, Status> {
        let head = *published.load().ledger.head();
        let Some(after) = request.after else {
            return Ok(WatchSession { request, reader, cursor: head.position() });
        };

        let cursor = Position::try_from(&after).map_err(status::malformed)?;
        if after.fleet != 0 && after.fleet != fleet_number(head.cluster) {
            return Err(status::position_of_other_fleet());
        }
        published.catch_up(|own| own >= cursor).await.map_err(status::position_ahead)?;
        Ok(WatchSession { request, reader, cursor })
    }

    /// Sends every change, until the client leaves.
    pub(super) async fn run(
        mut self,
        published: &PublishedView,
        tx: &mpsc::Sender<Watched>,
    ) -> Option<()> {
        let cluster = published.load().ledger.head().cluster;
        let mut changed = published.subscribe();
        let mut last_message = Instant::now();

        loop {
            changed.borrow_and_update();
            if let Some(delta) = self.next_changes(published) {
                for mut message in watch_responses(&delta) {
                    for rule in &mut message.rules {
                        self.reader.hide(rule);
                    }
                    tx.send(Ok(message)).await.ok()?;
                }
                last_message = Instant::now();
            }

            tokio::select! {
                result = changed.changed() => result.ok()?,
                () = sleep_until(last_message + BOOKMARK_INTERVAL), if self.request.bookmarks => {
                    let position = Some(position_in(cluster, self.cursor));
                    tx.send(Ok(WatchRulesResponse { position, ..Default::default() })).await.ok()?;
                    last_message = Instant::now();
                }
            }
        }
    }

    /// Advances the cursor, and returns the changes that match the client's filter, if there are
    /// any.
    fn next_changes(&mut self, published: &PublishedView) -> Option<Delta> {
        let Changes::Delta(mut delta) = published.load().ledger.changes_since(Some(self.cursor))
        else {
            return None;
        };
        self.cursor = delta.to.position();

        let WatchRulesRequest { prefix, rules_only, .. } = &self.request;
        if prefix.is_empty() && !rules_only {
            return Some(delta);
        }

        delta.records.retain(|record| {
            record.id.as_str().starts_with(prefix)
                && (!rules_only || record.id.kind() == RecordKind::Rule)
        });
        (delta.is_replace() || !delta.records.is_empty()).then_some(delta)
    }
}
