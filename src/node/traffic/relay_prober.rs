//! The task that probes relays and detours, so that no request of a client has to find out whether one works.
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
use tradewind_engine::relays::detours::{DetourAnswer, DetourId, Detours};
use tradewind_engine::relays::directory::{RelayDirectory, RelayId};
use tradewind_engine::relays::is_revoked;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::relay::ProbeAnswer;
use tradewind_platform::ticks;
use tradewind_proxy::upstream::relay_probe::{ProbeConnection, ProbeResult, probe, probe_detour};
use tradewind_proxy::upstream::relays::{Relay, Relaying};

use super::relays::FleetRelays;
use crate::view::View;

/// Probes the relays that this node knows.
pub(crate) struct RelayProber {
    relays: FleetRelays,
    relaying: Relaying,
    view: Arc<ArcSwap<View>>,
    probes: JoinSet<(ProbedPath, ProbeResult)>,
    /// The connections of the paths that are probed often, between their probes.
    kept: BTreeMap<ProbedPath, ProbeConnection>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum ProbedPath {
    Direct(RelayId),
    Detour(DetourId),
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
        let mut ticks = ticks::interval(TICK_INTERVAL);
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
        let due = self.relays.update_with_detours(|directory, detours, now| {
            if let Some(ledger) = &view.status.rule_set.ledger {
                directory.apply_revocations(|node| is_revoked(ledger, node), now);
            }
            for (region, relay) in self.relaying.relays.load().iter() {
                take_notes(ProbedPath::of(region, relay), relay, (directory, detours), now);
            }
            if self.relaying.tunnels.is_some() {
                detours.update(directory, now);
            }
            self.kept.retain(|path, _| match path {
                ProbedPath::Direct(id) => directory.is_in_use(id, now),
                ProbedPath::Detour(id) => detours.is_watched(id, now),
            });
            let room = MAX_PROBES.saturating_sub(self.probes.len());
            let mut due = Vec::new();
            for id in directory.begin_probes(room, now) {
                due.push((directory.probe_size(&id), ProbedPath::Direct(id)));
            }
            for id in detours.begin_probes(room - due.len(), now) {
                due.push((detours.probe_size(&id), ProbedPath::Detour(id)));
            }
            due
        });
        for (size, path) in due {
            let (relaying, kept) = (self.relaying.clone(), self.kept.remove(&path));
            self.probes.spawn(async move {
                let result = match &path {
                    ProbedPath::Direct(id) => {
                        probe(&relaying, &id.region, id.address, size, kept).await
                    }
                    ProbedPath::Detour(DetourId { region, through }) => {
                        let transit = (&*through.region, through.address);
                        probe_detour(&relaying, region, transit, size, kept).await
                    }
                };
                (path, result)
            });
        }
    }

    fn finish(&mut self, path: ProbedPath, result: ProbeResult) {
        let result = result.map_err(|failure| failure.cause()).map(|(answer, connection)| {
            let measured = (answer, connection.round_trip, connection.is_replacement);
            // The next tick closes it, unless the path is in use.
            self.kept.insert(path.clone(), connection);
            measured
        });
        self.relays.update_with_detours(|directory, detours, now| match &path {
            ProbedPath::Direct(id) => {
                result.iter().for_each(|(_, round_trip, _)| directory.measured(id, *round_trip));
                directory.probed(id, result.map(|(answer, ..)| answer), now);
                // The traffic threads learn of a failure and of its detour at the same time.
                if self.relaying.tunnels.is_some() {
                    detours.update(directory, now);
                }
            }
            ProbedPath::Detour(id) => {
                let answer = result.map(|(ProbeAnswer { node, .. }, round_trip, was_closed)| {
                    DetourAnswer { node, round_trip, was_closed }
                });
                detours.probed(id, answer, now);
            }
        });
    }
}

impl ProbedPath {
    fn of(region: &str, relay: &Relay) -> ProbedPath {
        let (region, address) = (region.to_owned(), relay.address);
        match &relay.through {
            None => ProbedPath::Direct(RelayId { region, address }),
            Some(transit) => {
                let through = RelayId { region: transit.region.clone(), address };
                ProbedPath::Detour(DetourId { region, through })
            }
        }
    }
}

/// Passes on what the traffic threads have noted about a relay or a detour.
fn take_notes(
    path: ProbedPath,
    relay: &Relay,
    (directory, detours): (&mut RelayDirectory, &mut Detours),
    now: Moment,
) {
    if relay.take_requested() {
        match &path {
            ProbedPath::Direct(id) => directory.requested(id, now),
            ProbedPath::Detour(id) => detours.requested(id, directory, now),
        }
    }
    if relay.take_tunnelled()
        && let ProbedPath::Direct(id) = &path
    {
        directory.tunnelled(id, now);
    }
    if relay.take_failed() {
        match &path {
            ProbedPath::Direct(id) => directory.request_failed(id, now),
            ProbedPath::Detour(id) => detours.request_failed(id, now),
        }
    }
}

/// How often the task looks for probes that are due.
const TICK_INTERVAL: Duration = Duration::from_millis(500);
/// Probes at the same time; each takes a file descriptor.
const MAX_PROBES: usize = 32;
