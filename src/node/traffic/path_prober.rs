//! Probes relays, detours and cache parents, so that failures are found without client requests.
//!
//! The task also passes revocations and the traffic threads' observations to the relay directory,
//! and publishes whether this node is draining. All decisions are in `balancer::relays`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tradewind_balancer::relays::detours::{DetourAnswer, DetourId, Detours};
use tradewind_balancer::relays::directory::{RelayDirectory, RelayId};
use tradewind_model::moment::Moment;
use tradewind_model::protocol::relay::{ProbeAnswer, ProbeSize};
use tradewind_monitor::relays::is_revoked;
use tradewind_platform::ticks;
use tradewind_proxy::transport::failure::RequestFailure;
use tradewind_proxy::upstream::relay_probe::{ProbeConnection, ProbeResult, probe, probe_detour};
use tradewind_proxy::upstream::relays::{Relay, Relaying};

use super::parent_table::{ParentId, ParentTable};
use super::relays::KnownRelays;
use crate::view::NodeView;

/// How often the task looks for revocations, and for probes that are due.
const TICK_INTERVAL: Duration = Duration::from_millis(500);
/// The limit on concurrent probes, each of which takes a file descriptor.
const MAX_PROBES: usize = 64;
/// How many of the concurrent probes are reserved for parents, because requests wait for their
/// results.
const RESERVED_FOR_PARENTS: usize = 16;
/// The timeout for probing a cache parent, which is enough for a new connection across the world.
/// It is shorter than for a relay, because requests wait this long for a frozen parent before they
/// take another path.
const PARENT_TIMEOUT: Duration = Duration::from_millis(1_500);

/// Probes the relays and cache parents through which this node sends requests.
pub(crate) struct PathProber {
    relays: KnownRelays,
    /// The cache parents, or `None` at a node without a cache.
    parents: Option<ParentTable>,
    relaying: Relaying,
    view: Arc<ArcSwap<NodeView>>,
    probes: JoinSet<(ProbedPath, ProbeResult)>,
    /// The connections that stay open between probes, for paths that are probed often.
    kept: BTreeMap<ProbedPath, ProbeConnection>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum ProbedPath {
    Relay(RelayId),
    Detour(DetourId),
    Parent(ParentId, RelayId),
}

impl PathProber {
    pub(crate) fn new(
        relays: KnownRelays,
        parents: Option<ParentTable>,
        relaying: Relaying,
        view: Arc<ArcSwap<NodeView>>,
    ) -> PathProber {
        PathProber {
            relays,
            parents,
            relaying,
            view,
            probes: JoinSet::new(),
            kept: BTreeMap::new(),
        }
    }

    /// Runs until the node ends, or another process has taken over.
    pub(crate) async fn run(mut self, mut ended: watch::Receiver<bool>) {
        let mut ticks = ticks::interval(TICK_INTERVAL);
        loop {
            tokio::select! {
                // Check for the end first. A process drains after a hot restart, but must not
                // report the relay as draining, because its successor serves.
                biased;
                _ = ended.wait_for(|ended| *ended) => break,
                Some(Ok((path, result))) = self.probes.join_next() => self.finish(path, result),
                _ = ticks.tick() => self.tick(),
                () = until_suspected(&mut self.parents) => self.probe_parents(),
            }
        }

        if let Some(parents) = self.parents {
            parents.close();
        }
    }

    fn tick(&mut self) {
        if let Some(parents) = &mut self.parents {
            parents.drop_revoked();
        }
        self.probe_parents();

        // Probe no relays until the node has a certificate, or they would all seem unreachable.
        let view = self.view.load();
        if !view.is_provisional {
            self.relaying.is_draining.store(view.status.draining, Relaxed);
            self.probe_relays(&view);
        }
    }

    fn probe_parents(&mut self) {
        let Some(parents) = &mut self.parents else { return };
        let room = MAX_PROBES.saturating_sub(self.probes.len());
        for (id, parent, size) in parents.begin_probes(room) {
            let at = RelayId { region: parent.region.clone(), address: parent.relay.address };
            self.start(ProbedPath::Parent(id, at), size);
        }
    }

    fn probe_relays(&mut self, view: &NodeView) {
        let due = self.relays.update_with_detours(|directory, detours, now| {
            // Apply revocations and the traffic threads' observations.
            if let Some(ledger) = &view.status.rule_set.ledger {
                directory.apply_revocations(|node| is_revoked(ledger, node), now);
            }
            for (region, relay) in self.relaying.relays.load().iter() {
                take_notes(region, relay, directory, detours, now);
            }
            if self.relaying.tunnels.is_some() {
                detours.update(directory, now);
            }

            // Close the kept connections of paths that are no longer in use.
            self.kept.retain(|path, _| match path {
                ProbedPath::Relay(id) => directory.is_in_use(id, now),
                ProbedPath::Detour(id) => detours.is_watched(id, now),
                ProbedPath::Parent(id, _) => {
                    self.parents.as_ref().is_some_and(|it| it.is_in_use(*id, now))
                }
            });

            // Choose the probes that are due, as far as there is room.
            let room = (MAX_PROBES - RESERVED_FOR_PARENTS).saturating_sub(self.probes.len());
            let mut due = Vec::new();
            for id in directory.begin_probes(room, now) {
                due.push((directory.probe_size(&id), ProbedPath::Relay(id)));
            }
            for id in detours.begin_probes(room - due.len(), now) {
                due.push((detours.probe_size(&id), ProbedPath::Detour(id)));
            }
            due
        });

        for (size, path) in due {
            self.start(path, size);
        }
    }

    fn start(&mut self, path: ProbedPath, size: ProbeSize) {
        let relaying = self.relaying.clone();
        let kept = self.kept.remove(&path);
        self.probes.spawn(async move {
            let result = match &path {
                ProbedPath::Relay(at) => probe(&relaying, &at.region, at.address, size, kept).await,
                ProbedPath::Detour(DetourId { region, through }) => {
                    let transit = (&*through.region, through.address);
                    probe_detour(&relaying, region, transit, size, kept).await
                }
                ProbedPath::Parent(_, at) => {
                    let probing = probe(&relaying, &at.region, at.address, size, kept);
                    timeout(PARENT_TIMEOUT, probing)
                        .await
                        .unwrap_or(Err(RequestFailure::ResponseTimeout))
                }
            };
            (path, result)
        });
    }

    fn finish(&mut self, path: ProbedPath, result: ProbeResult) {
        let result = result.map(|(answer, connection)| {
            let measured = (answer, connection.round_trip, connection.is_replacement);
            // Keep the connection for the next probe. The next tick closes it unless the path is in
            // use.
            self.kept.insert(path.clone(), connection);
            measured
        });

        // Record the result for the relay, detour or parent.
        match path {
            ProbedPath::Relay(id) => self.relays.update_with_detours(|directory, detours, now| {
                if let Ok((_, round_trip, _)) = result {
                    directory.measured(&id, round_trip);
                }
                directory.probed(
                    &id,
                    result.map(|(answer, ..)| answer).map_err(RequestFailure::cause),
                    now,
                );
                // Update the detours now, so that the traffic threads get a failure and its detour
                // together.
                if self.relaying.tunnels.is_some() {
                    detours.update(directory, now);
                }
            }),
            ProbedPath::Detour(id) => self.relays.update_with_detours(|_, detours, now| {
                let answer = result.map(|(ProbeAnswer { node, .. }, round_trip, was_closed)| {
                    DetourAnswer { node, round_trip, was_closed }
                });
                detours.probed(&id, answer.map_err(RequestFailure::cause), now);
            }),
            ProbedPath::Parent(id, _) => {
                if let Some(parents) = &mut self.parents {
                    parents.probed(id, result.map(|(answer, ..)| answer));
                }
            }
        }
    }
}

async fn until_suspected(parents: &mut Option<ParentTable>) {
    match parents {
        Some(parents) => parents.until_suspected().await,
        None => std::future::pending().await,
    }
}

/// Passes the traffic threads' observations of a relay or detour on to `directory` and `detours`.
fn take_notes(
    region: &str,
    relay: &Relay,
    directory: &mut RelayDirectory,
    detours: &mut Detours,
    now: Moment,
) {
    let region = region.to_owned();
    if let Some(transit) = &relay.through {
        let through = RelayId { region: transit.region.clone(), address: relay.address };
        let id = DetourId { region, through };
        if relay.take_requested() {
            detours.requested(&id, directory, now);
        }
        if relay.take_failed() {
            detours.request_failed(&id, now);
        }
        return;
    }

    let id = RelayId { region, address: relay.address };
    if relay.take_requested() {
        directory.requested(&id, now);
    }
    if relay.take_tunnelled() {
        directory.tunnelled(&id, now);
    }
    if relay.take_failed() {
        directory.request_failed(&id, now);
    }
}
