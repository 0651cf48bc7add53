//! The heartbeats of `sync` processes, which are kept in memory and passed on to the other
//! orchestrators.
//!
//! Cost: a heartbeat reads two records, and each source sends one every ten seconds.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tokio::sync::broadcast;
use tradewind_control::messages::sync_source::read_markers;
use tradewind_model::ledger::Ledger;
use tradewind_model::lock::Locked;
use tradewind_model::moment::WallTime;
use tradewind_model::protocol::sync_source::{Marker, Markers, SyncReport};
use tradewind_monitor::fleet::followers::Followers;
use tradewind_monitor::fleet::problem::Finding;
use tradewind_monitor::problems::sync_sources::{
    SourceStatus, SyncSources, TooManySources, source_problems,
};
use tradewind_telemetry::clock::Clock;

use crate::indexes::ledger_index::LedgerIndex;

/// What this orchestrator knows about the sources of `sync`.
pub(crate) struct ReceivedHeartbeats {
    sources: Mutex<SyncSources>,
    /// When each heartbeat marker was written. Such a marker is the ledger record that registers a
    /// source.
    markers: Mutex<LedgerIndex<WallTime>>,
    to_others: broadcast::Sender<Arc<SyncReport>>,
    clock: Clock,
}

impl ReceivedHeartbeats {
    pub(crate) fn new(clock: Clock) -> ReceivedHeartbeats {
        ReceivedHeartbeats {
            sources: Mutex::new(SyncSources::new(clock.now())),
            markers: Mutex::default(),
            to_others: broadcast::Sender::new(MAX_QUEUED_HEARTBEATS),
            clock,
        }
    }

    /// Records a heartbeat. Returns the markers, which are the ledger records about the prefix that
    /// the source syncs.
    pub(crate) fn record(
        &self,
        report: &SyncReport,
        ledger: &Ledger,
    ) -> Result<Markers, TooManySources> {
        let markers = read_markers(ledger, &report.heartbeat.prefix);
        let mut sources = self.sources.locked();
        sources.reported(report, &markers, self.clock.now())?;
        Ok(markers)
    }

    /// Sends a heartbeat to the other orchestrators.
    pub(crate) fn pass_on(&self, heartbeat: SyncReport) {
        // Ignore the error, which only means that no other orchestrator listens.
        let _ = self.to_others.send(Arc::new(heartbeat));
    }

    /// Subscribes to the heartbeats that are passed on to other orchestrators.
    pub(crate) fn listen(&self) -> broadcast::Receiver<Arc<SyncReport>> {
        self.to_others.subscribe()
    }

    /// Returns findings for sources that fail or are silent, and the warnings of the remaining
    /// sources.
    pub(crate) fn problems(&self, ledger: &Ledger, followers: &Followers) -> Vec<Finding> {
        let statuses = self.statuses(ledger);
        let mut problems = source_problems(&statuses, self.clock.now());
        let sources = self.sources.locked();
        problems.extend(sources.missing_node_flags(&statuses, followers));
        problems.extend(sources.warnings(&statuses));
        problems
    }

    /// All sources, the worst first.
    pub(crate) fn statuses(&self, ledger: &Ledger) -> Vec<SourceStatus> {
        let mut registered = BTreeMap::new();
        {
            let mut index = self.markers.locked();
            index.follow(ledger, |record| {
                let is_marker = Marker::Heartbeat.prefix(&record.id).is_some();
                (is_marker && record.is_live_rule()).then_some(record.changed)
            });
            for (id, written) in &index.rules {
                let prefix = Marker::Heartbeat.prefix(id).unwrap_or_default();
                registered.insert(prefix.to_owned(), self.clock.moment_at(*written));
            }
        }

        let sources = self.sources.locked();
        sources.statuses(&registered, |prefix| read_markers(ledger, prefix), self.clock.now())
    }
}

/// How many heartbeats are queued for a slow orchestrator. Losing older ones is harmless, because a
/// source sends six within its timeout.
const MAX_QUEUED_HEARTBEATS: usize = 1_024;
