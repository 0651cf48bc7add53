//! The detours that one node knows: ways to the relays of a region through a relay of a third one.
//!
//! A node probes them for the regions that get its requests, and for those of which it reaches no relay.
//! It takes one while the direct way fails or is clearly slower, and holds the others in reserve.
//!
//! Invariant: once a direct probe is late, the detours in reserve are probed at once, and each counts
//! until its own probe is late. So no standby is used for a broken link, and a region that is dead fails
//! over at most a second later than it would without detours. For `ALARM_PAUSE` after a false alarm, this
//! happens only once the direct way has failed, so that an overloaded node does not add to its own load.
//!
//! Cost: a probe of a detour in reserve takes two TLS handshakes, about 25 kB over both links. It is rare
//! instead of keeping its connection, because all nodes together would fill the transit relays with tunnels.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tradewind_model::ids::NodeId;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::relay::{ProbeSize, RelayState};
use tradewind_model::protocol::report_details::DetourLink;

use super::directory::{RelayDirectory, RelayId};
use super::health::Health;

/// Detours to one region, through as many other regions.
const PER_REGION: usize = 3;
/// Between probes of a detour in reserve.
const RESERVE_INTERVAL: Duration = Duration::from_secs(300);
/// The least time between two late direct probes that have the reserves probed.
const ALARM_PAUSE: Duration = Duration::from_secs(60);
/// Within this time after a late probe, all relays behind a broken link have failed theirs.
const ALARM_LIFETIME: Duration = Duration::from_secs(5);
/// A transit region gives way only to a region that is nearer by this much, because a new detour needs a probe.
const MIDDLE_MARGIN: Duration = Duration::from_millis(10);
/// A detour is clearly faster if it saves this share of the direct round trip, and `MIN_GAIN`. A smaller
/// gain may be jitter, and is not worth traffic that the provider bills twice.
const MIN_GAIN_SHARE: f64 = 0.2;
const MIN_GAIN: Duration = Duration::from_millis(20);
/// It is taken after so many such probes in a row, and left when it saves less than half of that.
const FASTER_PROBES: u8 = 3;
/// The round trips of a probe through a new tunnel: two handshakes, the tunnel, and the probe itself.
const TUNNEL_ROUND_TRIPS: u32 = 4;

/// The detours of a node.
#[derive(Debug)]
pub struct Detours {
    regions: BTreeMap<String, Destination>,
    rng: ChaCha8Rng,
}

/// What identifies a detour.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DetourId {
    /// The region that it leads to.
    pub region: String,
    /// The transit relay, which chooses one of that region.
    pub through: RelayId,
}

/// What a successful probe through a detour has shown.
#[derive(Clone, Debug)]
pub struct DetourAnswer {
    /// The relay at the far end.
    pub node: NodeId,
    /// The round trip of the whole way.
    pub round_trip: Duration,
    /// Whether the connection of the last probe was closed, as by a relay that is about to stop.
    pub was_closed: bool,
}

/// A detour that has answered once, so that requests may use it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownDetour {
    /// Where it leads, and through which relay.
    pub id: DetourId,
    /// The name of that relay.
    pub through_name: String,
    /// The relay at the far end.
    pub node: NodeId,
    /// `Serving` or `Unreachable`.
    pub state: RelayState,
    /// Whether requests try it before the direct relays.
    pub is_taken: bool,
    /// When this changes, new requests need new connections.
    pub generation: u32,
}

/// The ways to one region.
#[derive(Debug, Default)]
struct Destination {
    direct: Direct,
    /// The nearest transit region comes first.
    detours: Vec<Detour>,
    /// When a late direct probe last had the reserves probed, unless the direct way then failed.
    last_alarm: Option<Moment>,
}

/// The direct relays of a region together.
#[derive(Clone, Copy, Debug, Default)]
struct Direct {
    /// Whether the region gets requests, on whichever way.
    is_in_use: bool,
    /// Whether all have failed lately.
    fails: bool,
    is_late: bool,
    round_trip: Option<Duration>,
}

#[derive(Debug)]
struct Detour {
    through: RelayId,
    health: Health,
    /// None until it has answered.
    node: Option<NodeId>,
    is_taken: bool,
    /// Whether its transit relay is drained or no longer chosen.
    is_last_resort: bool,
    /// Whether a direct probe was late or has failed since its last own probe.
    needs_probe: bool,
    /// The probes in a row in which it was clearly faster.
    faster_probes: u8,
    generation: u32,
    /// Whether another relay of the transit region should be tried, which may have a later release.
    needs_other_relay: bool,
}

/// The relays of one region, as the directory knows them.
type Relays<'d> = [(&'d RelayId, &'d Health)];

impl Detours {
    /// None yet.
    pub fn new(seed: u64) -> Detours {
        Detours { regions: BTreeMap::new(), rng: ChaCha8Rng::seed_from_u64(seed) }
    }

    /// Follows what the directory knows now, and decides which detours are taken.
    pub fn update(&mut self, directory: &mut RelayDirectory, now: Moment) {
        let all = directory.by_region();
        let mut before = std::mem::take(&mut self.regions);
        let mut troubled = Vec::new();
        for (region, relays) in &all {
            let mut destination = before.remove(*region).unwrap_or_default();
            let direct = Direct::of(relays, &destination.detours, now);
            if direct.is_late && !destination.direct.is_late {
                troubled.push((*region).to_owned());
            }
            destination.follow_direct(direct, now);
            destination.give_up_silent_reserves(now);
            // Detours outlast a pause in the requests, so that each burst does not probe them anew.
            if direct.needs_detours() || !destination.detours.is_empty() {
                destination.follow_transit_regions(region, &all, &mut self.rng, now);
            }
            destination.choose();
            self.regions.insert((*region).to_owned(), destination);
        }
        if self.regions.values().any(|it| it.direct.fails || it.direct.is_late) {
            // A node that has just started knows no distance to a transit region yet.
            directory.survey();
        }
        // If the link is broken, the idle relays of the region are not reachable either.
        troubled.iter().for_each(|region| directory.watch_region(region, now));
    }

    /// A request was sent through a detour. The direct way is probed meanwhile, so that traffic returns.
    pub fn requested(&mut self, id: &DetourId, directory: &mut RelayDirectory, now: Moment) {
        if let Some((detour, _)) = self.find(id) {
            detour.health.requested(now);
            directory.watch_region(&id.region, now);
        }
    }

    /// A request has failed between this node and the far end of a detour.
    pub fn request_failed(&mut self, id: &DetourId, now: Moment) {
        if let Some((detour, _)) = self.find(id) {
            detour.health.request_failed(now);
        }
    }

    /// Up to `most` detours to probe now. Each needs a call of `probed`.
    pub fn begin_probes(&mut self, most: usize, now: Moment) -> Vec<DetourId> {
        let mut due = Vec::new();
        for (region, Destination { direct, detours, .. }) in &mut self.regions {
            for detour in detours.iter_mut().filter(|it| it.is_probe_due(*direct, now)) {
                if due.len() < most {
                    detour.health.begin_probe(now);
                    due.push(detour.id(region));
                }
            }
        }
        due
    }

    /// The size of the probe that has begun.
    pub fn probe_size(&self, id: &DetourId) -> ProbeSize {
        let mut detours = self.regions.get(&id.region).into_iter().flat_map(|it| &it.detours);
        let detour = detours.find(|detour| detour.through == id.through);
        detour.map_or(ProbeSize::Small, |detour| detour.health.probe_size())
    }

    /// A probe has ended with an answer, or with the cause of its failure.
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
        self.regions.get_mut(&id.region).into_iter().for_each(Destination::choose);
    }

    /// Whether a detour is probed so often that the connection for its probes should be kept.
    pub fn is_watched(&self, id: &DetourId, now: Moment) -> bool {
        self.all().any(|(region, direct, detour)| {
            *region == id.region && detour.through == id.through && detour.is_watched(direct, now)
        })
    }

    /// The detours that requests may use. Those to one region are in the order in which to try them.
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

    /// The detours that are taken, for people.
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
        let Destination { direct, detours, .. } = self.regions.get_mut(&id.region)?;
        Some((detours.iter_mut().find(|detour| detour.through == id.through)?, *direct))
    }
}

impl Direct {
    fn of(relays: &Relays<'_>, detours: &[Detour], now: Moment) -> Direct {
        let all = || relays.iter().map(|(_, health)| *health);
        let is_in_use =
            all().chain(detours.iter().map(|it| &it.health)).any(|it| it.is_in_use(now));
        // The round trips of the other relays may be minutes old, or from before they failed.
        let current = all().filter(|it| it.is_watched(now) && it.is_trusted());
        let current = current.filter_map(Health::round_trip).min();
        let round_trip = current.or_else(|| all().filter_map(Health::round_trip).min());
        let is_late = |it: &Health| {
            // The first probe of a distant relay always seems late, so measured relays take precedence.
            let is_telling = it.round_trip().is_some() || round_trip.is_none();
            is_telling && it.is_late(if it.has_connection(now) { 1 } else { 3 }, now)
        };
        Direct {
            is_in_use,
            fails: !all().any(Health::is_trusted),
            is_late: is_in_use && all().any(is_late),
            round_trip,
        }
    }

    fn needs_detours(self) -> bool {
        self.is_in_use || self.fails
    }
}

impl Destination {
    /// Has the reserves probed when the direct way becomes late, or fails without such a warning.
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
        self.detours.iter_mut().for_each(|detour| detour.needs_probe = !detour.is_taken);
    }

    fn give_up_silent_reserves(&mut self, now: Moment) {
        for Detour { health, .. } in self.detours.iter_mut().filter(|it| it.needs_probe) {
            if health.is_late(TUNNEL_ROUND_TRIPS, now) {
                health.request_failed(now);
            }
        }
    }

    /// Keeps a detour through each of the nearest regions that have a relay in service, or else a drained
    /// one. The one that is taken stays, however near its region is.
    ///
    /// Any other detour stays while it is in use, because requests that wait on it move only when its
    /// own probe fails.
    fn follow_transit_regions(
        &mut self,
        destination: &str,
        all: &BTreeMap<&str, Vec<(&RelayId, &Health)>>,
        rng: &mut ChaCha8Rng,
        now: Moment,
    ) {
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
            let distance = if is_chosen { distance } else { distance + MIDDLE_MARGIN };
            let is_drained = best == Some(RelayState::Draining);
            transit_regions.push((
                (is_drained, !is_taken, distance),
                Vec::from_iter(serving().map(|(id, _)| *id)),
            ));
        }
        transit_regions.sort_by_key(|(rank, _)| *rank);
        let mut before = std::mem::take(&mut self.detours);
        for ((is_drained, ..), relays) in transit_regions.into_iter().take(PER_REGION) {
            let known = before.iter().position(|it| relays.contains(&&it.through));
            let mut any = || relays[rng.random_range(0..relays.len())].clone();
            let detour = match known.map(|at| before.remove(at)) {
                Some(mut detour) => {
                    // The relay cannot change under a probe, whose result would be lost.
                    if detour.needs_other_relay && detour.health.has_rested(Duration::ZERO, now) {
                        (detour.through, detour.needs_other_relay) = (any(), false);
                    }
                    detour
                }
                None => Detour::new(any(), Health::new(Duration::ZERO, rng.random(), now)),
            };
            self.detours.push(Detour { is_last_resort: is_drained, ..detour });
        }
        for detour in before.into_iter().filter(|it| it.health.is_in_use(now)) {
            let mut relays = all.get(&*detour.through.region).into_iter().flatten();
            let is_listed = relays.any(|(id, _)| **id == detour.through);
            if is_listed && self.detours.iter().all(|it| it.through != detour.through) {
                self.detours.push(Detour { is_last_resort: true, ..detour });
            }
        }
    }

    /// Stays with the detour that is taken for as long as it is worth it.
    fn choose(&mut self) {
        let direct = self.direct;
        let is_worth_it = |detour: &Detour| {
            let is_faster = match detour.is_taken {
                true => detour.saves(direct, 0.5),
                false => detour.faster_probes >= FASTER_PROBES,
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
    fn new(through: RelayId, health: Health) -> Detour {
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

    /// Whether it saves at least this part of what makes a detour clearly faster.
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
