//! A node's detours: paths to the relays of a region through a relay in a third region.
//!
//! A node probes detours to the regions that receive its requests, and to regions in which it
//! reaches no relay. It takes a detour while the direct path fails or is clearly slower, and keeps
//! the others in reserve.
//!
//! Invariant: when a direct probe is late, the reserve detours are probed at once, and each stays
//! usable until its own probe is late. A broken link therefore does not activate standby targets,
//! and detours delay the failover from a dead region by at most a second.
//!
//! A late direct probe may be a false alarm. For `ALARM_PAUSE` after one, the reserves are probed
//! only if the direct path fails. An overloaded node, whose probes are often late, then does not
//! add to its own load.
//!
//! Cost: probing a reserve detour takes two TLS handshakes, about 25 kB over both links. These
//! probes are rare and keep no connection, because the whole fleet would otherwise fill the transit
//! relays with tunnels.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tradewind_model::ids::NodeId;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::relay::{ProbeSize, RelayState};
use tradewind_model::protocol::report_details::DetourLink;

use super::directory::{RelayDirectory, RelayId};
use super::health::RelayHealth;

/// The number of detours to each region. Each uses a different transit region.
const DETOURS_PER_REGION: usize = 3;
/// The time between probes of a detour that is kept in reserve.
const RESERVE_INTERVAL: Duration = Duration::from_mins(5);
/// The minimum time between two alarms. An alarm is a late direct probe that triggers probes of the
/// reserves.
const ALARM_PAUSE: Duration = Duration::from_mins(1);
/// How long after a late probe all relays behind a broken link have failed their probes. A failure
/// within this time does not probe the reserve detours a second time.
const ALARM_LIFETIME: Duration = Duration::from_secs(5);
/// How much nearer a region must be to replace a transit region. The margin exists because a new
/// detour needs a probe.
const TRANSIT_MARGIN: Duration = Duration::from_millis(10);
/// The share of the direct round trip that a detour must save to be clearly faster. It must also
/// save `MIN_GAIN`. A smaller gain may be jitter, and does not justify traffic that the provider
/// bills twice.
const MIN_GAIN_SHARE: f64 = 0.2;
const MIN_GAIN: Duration = Duration::from_millis(20);
/// The number of consecutive clearly faster probes after which a detour is taken. The detour is
/// left when it saves less than half of the required gain.
const FASTER_PROBES: u8 = 3;
/// The number of round trips for a probe through a new tunnel: two handshakes, opening the tunnel,
/// and the probe itself.
const TUNNEL_ROUND_TRIPS: u32 = 4;

/// The detours of a node.
#[derive(Debug)]
pub struct Detours {
    regions: BTreeMap<String, RegionPaths>,
    rng: ChaCha8Rng,
}

/// Identifies a detour.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DetourId {
    /// The destination region.
    pub region: String,
    /// The transit relay, which chooses a relay in the destination region.
    pub through: RelayId,
}

/// What a successful probe through a detour has shown.
#[derive(Clone, Debug)]
pub struct DetourAnswer {
    /// The relay at the far end.
    pub node: NodeId,
    /// The round-trip time of the whole path.
    pub round_trip: Duration,
    /// Whether the previous probe's connection had been closed, for example by a relay that is
    /// about to stop.
    pub was_closed: bool,
}

/// A detour that has answered once, so that requests may use it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownDetour {
    /// The detour's destination and transit relay.
    pub id: DetourId,
    /// The name of the transit relay.
    pub through_name: String,
    /// The relay at the far end.
    pub node: NodeId,
    /// The detour's state, which is `Serving` or `Unreachable`.
    pub state: RelayState,
    /// Whether requests try the detour before the direct relays.
    pub is_taken: bool,
    /// A counter that changes when new requests must use new connections.
    pub generation: u32,
}

/// The direct path and the detours to one region.
#[derive(Debug, Default)]
struct RegionPaths {
    direct: Direct,
    /// The detours, with the nearest transit region first.
    detours: Vec<Detour>,
    /// When a late direct probe last triggered probes of the reserves. Cleared when the direct path
    /// fails.
    last_alarm: Option<Moment>,
}

/// The combined state of the direct paths to a region's relays.
#[derive(Clone, Copy, Debug, Default)]
struct Direct {
    /// Whether the region receives requests, directly or through a detour.
    is_in_use: bool,
    /// Whether all of the region's relays have failed recently.
    fails: bool,
    is_late: bool,
    round_trip: Option<Duration>,
}

#[derive(Debug)]
struct Detour {
    through: RelayId,
    health: RelayHealth,
    /// The relay at the far end. `None` until a probe has succeeded.
    node: Option<NodeId>,
    is_taken: bool,
    /// Whether the transit relay is drained or no longer chosen.
    is_last_resort: bool,
    /// Whether a direct probe has been late or has failed since this detour's last probe.
    needs_probe: bool,
    /// The number of consecutive probes in which the detour was clearly faster.
    faster_probes: u8,
    generation: u32,
    /// Whether another relay of the transit region should be tried, because this one has failed.
    needs_other_relay: bool,
}

/// The relays of one region, as the directory knows them.
type Relays<'d> = [(&'d RelayId, &'d RelayHealth)];

impl Detours {
    /// Creates an empty set of detours.
    pub fn new(seed: u64) -> Detours {
        Detours { regions: BTreeMap::new(), rng: ChaCha8Rng::seed_from_u64(seed) }
    }

    /// Updates the detours from the relay directory, and decides which of them are taken.
    pub fn update(&mut self, directory: &mut RelayDirectory, now: Moment) {
        let relays_by_region = directory.by_region();
        let mut before = std::mem::take(&mut self.regions);
        let mut unhealthy = Vec::new();

        // Update the direct path and the detours of each region.
        for (region, relays) in &relays_by_region {
            let mut destination = before.remove(*region).unwrap_or_default();
            let direct = Direct::of(relays, &destination.detours, now);
            if direct.is_late && !destination.direct.is_late {
                unhealthy.push((*region).to_owned());
            }

            destination.follow_direct(direct, now);
            destination.give_up_silent_reserves(now);
            // Maintain existing detours even without requests, so that they need no new probes for
            // each burst.
            if direct.needs_detours() || !destination.detours.is_empty() {
                destination.follow_transit_regions(region, &relays_by_region, &mut self.rng, now);
            }
            destination.choose();
            self.regions.insert((*region).to_owned(), destination);
        }

        if self.regions.values().any(|it| it.direct.fails || it.direct.is_late) {
            // Measure the distances to possible transit regions, which a node that has just started
            // does not know yet.
            directory.survey();
        }

        // Probe all relays of a region whose probe is late. If the link is broken, its idle relays
        // are unreachable too.
        for region in &unhealthy {
            directory.watch_region(region, now);
        }
    }

    /// Records a request through a detour. The direct path keeps being probed, so that traffic can
    /// return to it.
    pub fn requested(&mut self, id: &DetourId, directory: &mut RelayDirectory, now: Moment) {
        if let Some((detour, _)) = self.find(id) {
            detour.health.requested(now);
            directory.watch_region(&id.region, now);
        }
    }

    /// Records that a request failed between this node and the far end of a detour.
    pub fn request_failed(&mut self, id: &DetourId, now: Moment) {
        if let Some((detour, _)) = self.find(id) {
            detour.health.request_failed(now);
        }
    }

    /// Starts up to `most` due probes, and returns their detours. The caller must call `probed` for
    /// each.
    pub fn begin_probes(&mut self, most: usize, now: Moment) -> Vec<DetourId> {
        let mut due = Vec::new();
        for (region, RegionPaths { direct, detours, .. }) in &mut self.regions {
            for detour in detours.iter_mut().filter(|it| it.is_probe_due(*direct, now)) {
                if due.len() < most {
                    detour.health.begin_probe(now);
                    due.push(detour.id(region));
                }
            }
        }
        due
    }

    /// Returns the size of the detour's current probe.
    pub fn probe_size(&self, id: &DetourId) -> ProbeSize {
        let mut detours = self.regions.get(&id.region).into_iter().flat_map(|it| &it.detours);
        let detour = detours.find(|detour| detour.through == id.through);
        detour.map_or(ProbeSize::Small, |detour| detour.health.probe_size())
    }

    /// Records the result of a probe.
    pub fn probed(
        &mut self,
        id: &DetourId,
        result: Result<DetourAnswer, &'static str>,
        now: Moment,
    ) {
        let Some((detour, direct)) = self.find(id) else { return };
        detour.needs_probe = false;
        detour.needs_other_relay = result.is_err();

        match result {
            Ok(DetourAnswer { node, round_trip, was_closed }) => {
                detour.health.probe_succeeded(now);
                detour.health.measured(round_trip);
                detour.node = Some(node);
                detour.generation += u32::from(was_closed);
            }
            Err(cause) => detour.health.probe_failed(cause, now),
        }

        let is_faster = detour.health.is_reached() && detour.saves(direct, 1.0);
        detour.faster_probes = if is_faster { detour.faster_probes.saturating_add(1) } else { 0 };

        if let Some(destination) = self.regions.get_mut(&id.region) {
            destination.choose();
        }
    }

    /// Whether a detour is probed so often that the connection for its probes should be kept.
    pub fn is_watched(&self, id: &DetourId, now: Moment) -> bool {
        self.all().any(|(region, direct, detour)| {
            *region == id.region && detour.through == id.through && detour.is_watched(direct, now)
        })
    }

    /// Lists the detours that requests may use. Each region's detours are in the order in which to
    /// try them.
    pub fn for_traffic(&self, directory: &RelayDirectory) -> Vec<KnownDetour> {
        let known = |(region, _, detour): (&String, _, &Detour)| {
            Some(KnownDetour {
                id: detour.id(region),
                through_name: directory.name(&detour.through),
                node: detour.node.clone()?,
                state: detour.health.state(),
                is_taken: detour.is_taken,
                generation: detour.generation,
            })
        };
        self.all().filter_map(known).collect()
    }

    /// Lists the detours that are taken, for status reports.
    pub fn taken(&self) -> Vec<DetourLink> {
        let taken = self.all().filter(|(.., detour)| detour.is_taken);
        let link = |(region, direct, detour): (&String, Direct, &Detour)| DetourLink {
            region: region.clone(),
            through: detour.through.region.clone(),
            rtt: detour.health.round_trip().unwrap_or_default(),
            direct_rtt: direct.round_trip,
            is_only_path: direct.fails,
        };
        taken.map(link).collect()
    }

    fn all(&self) -> impl Iterator<Item = (&String, Direct, &Detour)> {
        let regions = self.regions.iter();
        regions.flat_map(|(name, it)| it.detours.iter().map(move |one| (name, it.direct, one)))
    }

    fn find(&mut self, id: &DetourId) -> Option<(&mut Detour, Direct)> {
        let RegionPaths { direct, detours, .. } = self.regions.get_mut(&id.region)?;
        Some((detours.iter_mut().find(|detour| detour.through == id.through)?, *direct))
    }
}

impl Direct {
    fn of(relays: &Relays<'_>, detours: &[Detour], now: Moment) -> Direct {
        let all = || relays.iter().map(|(_, health)| *health);
        let is_in_use =
            all().chain(detours.iter().map(|it| &it.health)).any(|it| it.is_in_use(now));

        // Prefer the round trips of relays that are probed often and have not failed recently. The
        // others may be minutes old or predate a failure.
        let current = all().filter(|it| it.is_watched(now) && it.is_trusted());
        let current = current.filter_map(RelayHealth::round_trip).min();
        let round_trip = current.or_else(|| all().filter_map(RelayHealth::round_trip).min());

        let is_late = |it: &RelayHealth| {
            // Ignore unmeasured relays if any relay is measured, because the first probe of a
            // distant relay always seems late.
            let is_telling = it.round_trip().is_some() || round_trip.is_none();
            is_telling && it.is_late(if it.has_connection(now) { 1 } else { 3 }, now)
        };

        Direct {
            is_in_use,
            fails: !all().any(RelayHealth::is_trusted),
            is_late: is_in_use && all().any(is_late),
            round_trip,
        }
    }

    fn needs_detours(self) -> bool {
        self.is_in_use || self.fails
    }
}

impl RegionPaths {
    /// Updates the state of the direct path. Schedules probes of the reserves when that path
    /// becomes late, or fails without having been late.
    fn follow_direct(&mut self, direct: Direct, now: Moment) {
        let before = std::mem::replace(&mut self.direct, direct);
        let since_alarm = self.last_alarm.map_or(Duration::MAX, |at| now.since(at));

        if direct.fails && !before.fails {
            self.last_alarm = None;
            if since_alarm > ALARM_LIFETIME {
                self.require_probes_of_reserves();
            }
        } else if direct.is_late && !before.is_late && since_alarm >= ALARM_PAUSE {
            self.last_alarm = direct.round_trip.is_some().then_some(now);
            self.require_probes_of_reserves();
        }
    }

    fn require_probes_of_reserves(&mut self) {
        for detour in &mut self.detours {
            detour.needs_probe = !detour.is_taken;
        }
    }

    fn give_up_silent_reserves(&mut self, now: Moment) {
        for Detour { health, .. } in self.detours.iter_mut().filter(|it| it.needs_probe) {
            if health.is_late(TUNNEL_ROUND_TRIPS, now) {
                health.request_failed(now);
            }
        }
    }

    /// Keeps one detour through each of the nearest transit regions. Regions with a relay in
    /// service take precedence over regions with only drained relays. The detour that is taken
    /// stays, whatever its distance.
    ///
    /// Any other detour stays while it is in use. Requests that wait on it only move to another
    /// path when its probe fails, so it must still be probed.
    fn follow_transit_regions(
        &mut self,
        destination: &str,
        all: &BTreeMap<&str, Vec<(&RelayId, &RelayHealth)>>,
        rng: &mut ChaCha8Rng,
        now: Moment,
    ) {
        // Rank the reachable regions: those in service first, then the one in use, then by
        // distance.
        let mut transit_regions = Vec::new();
        for (region, relays) in all.iter().filter(|(region, _)| **region != destination) {
            let reached = relays.iter().filter(|(_, it)| it.is_reached());
            let best = reached.map(|(_, it)| it.state()).min();
            let serving = || relays.iter().filter(|(_, it)| Some(it.state()) == best);
            let Some(distance) = serving().filter_map(|(_, it)| it.round_trip()).min() else {
                continue;
            };

            let known = || self.detours.iter().filter(|it| it.through.region == *region);
            let is_taken = known().any(|it| it.is_taken);
            let is_chosen = known().any(|it| !it.is_last_resort);
            let distance = if is_chosen { distance } else { distance + TRANSIT_MARGIN };
            let is_drained = best == Some(RelayState::Draining);
            transit_regions.push((
                (is_drained, !is_taken, distance),
                Vec::from_iter(serving().map(|(id, _)| *id)),
            ));
        }
        transit_regions.sort_by_key(|(rank, _)| *rank);

        // Keep or create a detour through each of the best regions.
        let mut before = std::mem::take(&mut self.detours);
        for ((is_drained, ..), relays) in transit_regions.into_iter().take(DETOURS_PER_REGION) {
            let known = before.iter().position(|it| relays.contains(&&it.through));
            let mut any = || relays[rng.random_range(0..relays.len())].clone();
            let detour = match known.map(|at| before.remove(at)) {
                Some(mut detour) => {
                    // Try another relay after a failure, but not during a probe, whose result would
                    // be lost.
                    if detour.needs_other_relay && detour.health.has_rested(Duration::ZERO, now) {
                        detour.through = any();
                        detour.needs_other_relay = false;
                    }
                    detour
                }
                None => Detour::new(any(), RelayHealth::new(Duration::ZERO, rng.random(), now)),
            };
            self.detours.push(Detour { is_last_resort: is_drained, ..detour });
        }

        // Detours that still carry requests remain as a last resort.
        for detour in before.into_iter().filter(|it| it.health.is_in_use(now)) {
            let mut relays = all.get(&*detour.through.region).into_iter().flatten();
            let is_listed = relays.any(|(id, _)| **id == detour.through);
            if is_listed && self.detours.iter().all(|it| it.through != detour.through) {
                self.detours.push(Detour { is_last_resort: true, ..detour });
            }
        }
    }

    /// Chooses the detour to take, if any. The current detour is preferred for as long as it is
    /// worthwhile.
    fn choose(&mut self) {
        let direct = self.direct;
        let is_worth_it = |detour: &Detour| {
            let is_faster = if detour.is_taken {
                detour.saves(direct, 0.5)
            } else {
                detour.faster_probes >= FASTER_PROBES
            };
            let is_shortcut = is_faster && direct.is_in_use && !detour.is_last_resort;
            detour.health.is_reached() && !detour.needs_probe && (direct.fails || is_shortcut)
        };

        let candidates = self.detours.iter().enumerate().filter(|(_, it)| is_worth_it(it));
        let best = candidates
            .min_by_key(|(_, it)| (it.is_last_resort, !it.is_taken, it.health.round_trip()));
        let best = best.map(|(at, _)| at);

        for (at, detour) in self.detours.iter_mut().enumerate() {
            detour.is_taken = best == Some(at);
        }
    }
}

impl Detour {
    fn new(through: RelayId, health: RelayHealth) -> Detour {
        Detour {
            through,
            health,
            node: None,
            is_taken: false,
            is_last_resort: false,
            needs_probe: false,
            faster_probes: 0,
            generation: 0,
            needs_other_relay: false,
        }
    }

    fn id(&self, region: &str) -> DetourId {
        DetourId { region: region.to_owned(), through: self.through.clone() }
    }

    /// Whether the detour saves at least `part` times the gain that makes a detour clearly faster.
    fn saves(&self, direct: Direct, part: f64) -> bool {
        direct.round_trip.zip(self.health.round_trip()).is_some_and(|(direct, own)| {
            direct.saturating_sub(own) >= direct.mul_f64(MIN_GAIN_SHARE).max(MIN_GAIN).mul_f64(part)
        })
    }

    fn is_watched(&self, direct: Direct, now: Moment) -> bool {
        let may_be_needed = direct.fails || self.is_taken || self.saves(direct, 1.0);
        direct.is_in_use && may_be_needed || self.health.is_in_use(now)
    }

    fn is_probe_due(&self, direct: Direct, now: Moment) -> bool {
        let is_watched = self.is_watched(direct, now);
        if self.needs_probe {
            self.health.has_rested(Duration::ZERO, now)
        } else if is_watched || direct.fails {
            self.health.is_probe_due(is_watched, now)
        } else {
            direct.is_in_use && self.health.is_reserve_probe_due(RESERVE_INTERVAL, now)
        }
    }
}

#[cfg(test)]
#[path = "../tests/detours.rs"]
mod tests;
