//! The task that probes relays, so that no request of a client has to find out whether one works.
//!
//! It also tells the directory what the traffic threads have noted and which nodes are revoked, and tells
//! the traffic threads whether this node is draining. All decisions are in `engine::relays`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;
use tradewind_engine::relays::directory::RelayId;
use tradewind_engine::relays::is_revoked;
use tradewind_proxy::upstream::relay_probe::{ProbeConnection, ProbeResult, probe};
use tradewind_proxy::upstream::relays::Relaying;

use super::relays::FleetRelays;
use crate::view::View;

/// Probes the relays that this node knows.
pub(crate) struct RelayProber {
    relays: FleetRelays,
    relaying: Relaying,
    view: Arc<ArcSwap<View>>,
    probes: JoinSet<(RelayId, ProbeResult)>,
    /// The connections to relays that are in use, between their probes.
    kept: BTreeMap<RelayId, ProbeConnection>,
}

impl RelayProber {
    pub(crate) fn new(
        relays: FleetRelays,
        relaying: Relaying,
        view: Arc<ArcSwap<View>>,
    ) -> RelayProber {
        RelayProber { relays, relaying, view, probes: JoinSet::new(), kept: BTreeMap::new() }
    }

    /// Runs until the node ends, or another process has taken over.
    pub(crate) async fn run(mut self, mut ended: watch::Receiver<bool>) {
        let mut ticks = tokio::time::interval(TICK_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                // First, because a process that was replaced must not report the relay as draining.
                biased;
                _ = ended.wait_for(|ended| *ended) => return,
                Some(Ok((id, result))) = self.probes.join_next() => self.finish(id, result),
                _ = ticks.tick() => self.tick(),
            }
        }
    }

    fn tick(&mut self) {
        let view = self.view.load();
        if view.is_provisional {
            // Without a certificate, every relay would seem unreachable.
            return;
        }
        self.relaying.is_draining.store(view.status.draining, Relaxed);
        let due = self.relays.update(|directory, now| {
            if let Some(ledger) = &view.status.rule_set.ledger {
                directory.apply_revocations(|node| is_revoked(ledger, node), now);
            }
            for (region, relay) in self.relaying.relays.load().iter() {
                let id = RelayId { region: region.to_owned(), address: relay.address };
                if relay.take_requested() {
                    directory.requested(&id, now);
                }
                if relay.take_failed() {
                    directory.request_failed(&id, now);
                }
            }
            self.kept.retain(|id, _| directory.is_in_use(id, now));
            directory.begin_probes(MAX_PROBES.saturating_sub(self.probes.len()), now)
        });
        for id in due {
            let (relaying, kept) = (self.relaying.clone(), self.kept.remove(&id));
            self.probes.spawn(async move {
                let result = probe(&relaying, &id.region, id.address, kept).await;
                (id, result)
            });
        }
    }

    fn finish(&mut self, id: RelayId, result: ProbeResult) {
        let result = match result {
            Ok((answer, connection)) => {
                // The next tick closes it, unless the relay is in use.
                self.kept.insert(id.clone(), connection);
                Ok(answer)
            }
            Err(failure) => Err(failure.cause()),
        };
        self.relays.update(|directory, now| directory.probed(&id, result, now));
    }
}

/// How often the task looks for probes that are due.
const TICK_INTERVAL: Duration = Duration::from_millis(500);
/// Probes at the same time; each takes a file descriptor.
const MAX_PROBES: usize = 32;
