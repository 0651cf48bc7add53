//! A node in `fra` that sends requests to `sin`, simulated in virtual time over links that can fail.

use std::net::SocketAddr;

use tradewind_model::protocol::follow::{RelayList, RelayNode};
use tradewind_model::protocol::relay::ProbeAnswer;
use tradewind_test_support::sized;

use super::*;

/// The prober of a node looks for work this often, and a request is sent as often, in milliseconds.
const TICK: u64 = 500;
const STEP: u64 = 50;
/// The timeouts of a probe over a kept connection, and over a new one.
const ANSWER_TIMEOUT: u64 = 2_000;
const CONNECT_TIMEOUT: u64 = 3_000;

enum Probe {
    Direct(RelayId),
    Detour(DetourId),
}

struct World {
    directory: RelayDirectory,
    detours: Detours,
    /// Round trips by the two regions, the lesser name first. A link that is missing drops everything.
    links: BTreeMap<(&'static str, &'static str), u64>,
    /// The share of the probes that the link from `fra` to `sin` loses.
    loss: f64,
    /// The share that TCP has to send again on that link, which takes 400 ms longer.
    repeats: f64,
    /// Each round trip takes up to this share longer.
    jitter: f64,
    /// Relays that refuse tunnels, as those of earlier releases do.
    older: Vec<SocketAddr>,
    /// Regions whose relays are drained.
    drained: Vec<&'static str>,
    /// Whether the link from `fra` to `sin` passes probes, but no requests.
    drops_requests: bool,
    /// Whether that link passes only small probes.
    drops_large_packets: bool,
    has_traffic: bool,
    now: u64,
    /// When each ends, and its round trip if it succeeds.
    probes: Vec<(u64, Probe, Option<u64>)>,
    detour_probes: usize,
    /// The sizes of the direct probes of `sin`.
    sizes: Vec<ProbeSize>,
    /// For each request, the region that it went to first; `none` if no way seemed to work.
    ways: Vec<String>,
    rng: ChaCha8Rng,
}

impl World {
    /// Each region of a link has `relays` relays.
    fn new(links: &[(&'static str, &'static str, u64)], relays: u8, seed: u64) -> World {
        let links: BTreeMap<_, _> = links.iter().map(|(a, b, ms)| ((*a, *b), *ms)).collect();
        let regions = links.keys().filter(|(a, _)| *a == "fra").map(|(_, region)| *region);
        let relay = |(index, region): (u8, &'static str)| {
            (1..=relays).map(move |number| RelayNode {
                region: region.to_owned(),
                node: NodeId::parse(&format!("{region}{number}")).unwrap(),
                address: SocketAddr::from(([10, index, 0, number], 7600)),
            })
        };
        let list = RelayList {
            relays: (0..).zip(regions).flat_map(relay).collect(),
            ..RelayList::default()
        };
        let mut directory = RelayDirectory::new(NodeId::parse("fra1").unwrap(), "fra".into(), seed);
        directory.take_list(list, Moment::START);
        World {
            directory,
            detours: Detours::new(seed),
            links,
            loss: 0.0,
            repeats: 0.0,
            jitter: 0.0,
            older: Vec::new(),
            drained: Vec::new(),
            drops_requests: false,
            drops_large_packets: false,
            has_traffic: true,
            now: 0,
            probes: Vec::new(),
            detour_probes: 0,
            sizes: Vec::new(),
            ways: Vec::new(),
            rng: ChaCha8Rng::seed_from_u64(seed),
        }
    }

    /// Three regions after some time of traffic.
    fn usual(seed: u64) -> World {
        let links = [("fra", "iad", 88), ("fra", "sin", 160), ("iad", "sin", 220)];
        let mut world = World::new(&links, 1 + (seed % 6) as u8, seed);
        assert!(world.run(30 + seed % 15).iter().all(|way| way == "sin"));
        world
    }

    fn moment(&self) -> Moment {
        Moment::START + Duration::from_millis(self.now)
    }

    /// The ways of the requests of the next seconds.
    fn run(&mut self, seconds: u64) -> Vec<String> {
        for _ in 0..seconds * 1_000 / STEP {
            self.now += STEP;
            let now = self.now;
            let ended: Vec<_> = self.probes.extract_if(.., |(end, ..)| *end <= now).collect();
            ended.into_iter().for_each(|(_, probe, round_trip)| self.finish(probe, round_trip));
            if now.is_multiple_of(TICK) {
                self.tick();
            }
        }
        std::mem::take(&mut self.ways)
    }

    fn tick(&mut self) {
        let now = self.moment();
        if self.has_traffic {
            self.request();
        }
        self.detours.update(&mut self.directory, now);
        for id in self.directory.begin_probes(32, now) {
            let size = self.directory.probe_size(&id);
            self.sizes.extend((id.region == "sin").then_some(size));
            let is_too_large = self.drops_large_packets && size == ProbeSize::Large;
            let is_lost = id.region == "sin" && (self.rng.random_bool(self.loss) || is_too_large);
            let round_trip = self.round_trip("fra", &id.region).filter(|_| !is_lost);
            let is_repeated =
                id.region == "sin" && self.repeats > 0.0 && self.rng.random_bool(self.repeats);
            let round_trip = round_trip.map(|ms| if is_repeated { ms + 400 } else { ms });
            let mut known = self.directory.for_traffic().into_iter();
            let is_kept = self.directory.is_in_use(&id, now)
                && known.any(|it| it.id == id && it.state != RelayState::Unprobed);
            self.begin(Probe::Direct(id), round_trip, is_kept);
        }
        for id in self.detours.begin_probes(32, now) {
            let transit = id.through.region.clone();
            let legs = self.round_trip("fra", &transit).zip(self.round_trip(&transit, &id.region));
            let legs = legs.filter(|_| !self.older.contains(&id.through.address));
            self.detour_probes += 1;
            self.begin(Probe::Detour(id), legs.map(|(first, second)| first + second), false);
        }
    }

    fn round_trip(&mut self, a: &str, b: &str) -> Option<u64> {
        let ms = *self.links.iter().find(|(pair, _)| **pair == (a.min(b), a.max(b)))?.1;
        Some((ms as f64 * (1.0 + self.jitter * self.rng.random::<f64>())) as u64)
    }

    fn begin(&mut self, probe: Probe, round_trip: Option<u64>, is_kept: bool) {
        let (trips, timeout) = if is_kept { (1, ANSWER_TIMEOUT) } else { (4, CONNECT_TIMEOUT) };
        self.probes.push((
            self.now + round_trip.map_or(timeout, |ms| ms * trips),
            probe,
            round_trip,
        ));
    }

    fn finish(&mut self, probe: Probe, round_trip: Option<u64>) {
        let (now, round_trip) =
            (self.moment(), round_trip.map(Duration::from_millis).ok_or("lost"));
        match probe {
            Probe::Direct(id) => {
                let node = NodeId::parse(&self.directory.name(&id)).unwrap();
                round_trip.into_iter().for_each(|time| self.directory.measured(&id, time));
                let is_draining = Some(self.drained.contains(&&*id.region));
                let answer = round_trip.map(|_| ProbeAnswer { node, is_draining });
                self.directory.probed(&id, answer, now);
                self.detours.update(&mut self.directory, now);
            }
            Probe::Detour(id) => {
                let node = NodeId::parse("sin1").unwrap();
                // The link may have broken since the probe began.
                let last_leg = self.round_trip(&id.through.region, &id.region).ok_or("lost");
                let round_trip = last_leg.and(round_trip);
                let answer = round_trip.map(|round_trip| DetourAnswer {
                    node,
                    round_trip,
                    was_closed: false,
                });
                self.detours.probed(&id, answer, now);
            }
        }
    }

    /// Sends a request in the order of the traffic threads.
    fn request(&mut self) {
        let now = self.moment();
        let mut direct = self.directory.for_traffic();
        direct.retain(|relay| relay.id.region == "sin");
        direct.sort_by_key(|relay| relay.state);
        let is_reachable = direct[0].state != RelayState::Unreachable;
        let mut detours = self.detours.for_traffic(&self.directory);
        detours.retain(|it| it.id.region == "sin" && it.state == RelayState::Serving);
        let taken = detours.iter().find(|it| it.is_taken);
        if let Some(detour) = taken.or(detours.first().filter(|_| !is_reachable)) {
            self.detours.requested(&detour.id, &mut self.directory, now);
            return self.ways.push(detour.id.through.region.clone());
        }
        self.directory.requested(&direct[0].id, now);
        if self.drops_requests {
            self.directory.request_failed(&direct[0].id, now);
        }
        self.ways.push(if is_reachable { "sin" } else { "none" }.to_owned());
    }
}

fn changes(ways: &[String]) -> usize {
    ways.windows(2).filter(|pair| pair[0] != pair[1]).count()
}

fn all_are(ways: &[String], way: &str) -> bool {
    ways.iter().all(|it| it == way)
}

#[test]
fn requests_go_round_a_broken_link_and_return_after_its_repair() {
    for seed in 0..sized(6, 60) {
        let mut world = World::usual(seed);
        world.links.remove(&("fra", "sin"));
        let ways = world.run(7);
        assert!(!ways.contains(&"none".to_owned()), "{seed}: a standby would be used: {ways:?}");
        assert!(all_are(&world.run(600), "iad"), "{seed}: {ways:?}");
        let [link] = &world.detours.taken()[..] else { panic!("{seed}") };
        let millis = (link.rtt.as_millis(), link.direct_rtt.unwrap().as_millis());
        assert_eq!((&*link.through, link.is_only_path, millis), ("iad", true, (308, 160)));
        world.links.insert(("fra", "sin"), 160);
        assert_eq!(changes(&world.run(12)), 1, "{seed}");
        assert!(all_are(&world.run(120), "sin") && world.detours.taken().is_empty(), "{seed}");
    }
}

#[test]
fn requests_try_a_detour_to_a_dead_region_for_at_most_a_second() {
    for seed in 0..60 {
        let mut world = World::usual(seed);
        world.links.retain(|(_, region), _| *region != "sin");
        let ways = world.run(60);
        assert!(ways.iter().filter(|way| *way == "iad").count() <= 2, "{seed}: {ways:?}");
        assert!(all_are(&ways[14..], "none"), "{seed}: {ways:?}");
    }
}

#[test]
fn equal_ways_with_jitter_cause_no_detours() {
    for (seed, leg) in (0..sized(3, 30)).zip([2, 40, 150].into_iter().cycle()) {
        let links = [("fra", "iad", leg), ("fra", "sin", 2 * leg), ("iad", "sin", leg)];
        let mut world = World::new(&links, 2, seed);
        world.jitter = 0.5;
        let ways = world.run(3_600);
        let detoured = ways.iter().filter(|way| *way != "sin").count();
        assert!(detoured * 100 < ways.len(), "{seed}: {detoured} of {}", ways.len());
    }
}

#[test]
fn a_clearly_faster_way_is_taken_and_kept_until_half_of_its_gain_is_lost() {
    let mut world = World::usual(0);
    for (direct, expected) in [(380, "sin"), (400, "iad"), (350, "iad"), (335, "sin"), (350, "sin")]
    {
        world.links.insert(("fra", "sin"), direct);
        assert!(changes(&world.run(30)) <= 1, "{direct}");
        assert!(all_are(&world.run(300), expected), "{direct}");
        assert!(world.detours.taken().iter().all(|link| !link.is_only_path));
    }
}

#[test]
fn a_link_that_loses_half_of_its_probes_gets_few_requests_and_seldom_changes_the_way() {
    let mut world = World::usual(0);
    world.loss = 0.5;
    let ways = world.run(3_600);
    let direct = ways.iter().filter(|way| *way != "iad").count();
    // Without the probation, every second probe would change it: about 600 times.
    assert!(direct * 5 < ways.len() && changes(&ways) < 200, "{direct}, {}", changes(&ways));
}

#[test]
fn a_link_on_which_tcp_hides_most_losses_is_left_until_it_is_clean() {
    let mut world = World::usual(0);
    (world.loss, world.repeats) = (0.05, 0.5);
    let ways = world.run(3_600);
    let direct = ways.iter().filter(|way| *way != "iad").count();
    assert!(direct * 10 < ways.len(), "{direct} of {}", ways.len());
    (world.loss, world.repeats) = (0.0, 0.0);
    world.run(60);
    assert!(all_are(&world.run(10), "sin"));
}

#[test]
fn three_of_the_nearest_regions_are_probed_and_the_next_one_replaces_a_failing_detour() {
    let mut links = vec![("fra", "sin", 160)];
    for (region, ms) in [("gru", 200), ("iad", 88), ("lhr", 15), ("mad", 30)] {
        links.extend([("fra", region, ms), (region, "sin", 200)]);
    }
    let mut world = World::new(&links, 1, 1);
    world.run(30);
    let transit_regions =
        world.detours.for_traffic(&world.directory).into_iter().map(|it| it.through_name);
    assert_eq!(Vec::from_iter(transit_regions), ["lhr1", "mad1", "iad1"]);
    for (broken, expected) in [("fra", "lhr"), ("lhr", "mad"), ("mad", "iad")] {
        world.links.remove(&(broken, "sin"));
        world.run(8);
        assert!(all_are(&world.run(60), expected), "{broken}");
    }
}

#[test]
fn a_relay_that_refuses_tunnels_gives_way_to_another_one_of_its_region() {
    for seed in 0..10 {
        let mut world =
            World::new(&[("fra", "iad", 88), ("fra", "sin", 160), ("iad", "sin", 220)], 2, seed);
        world.older = vec![SocketAddr::from(([10, 0, 0, 1], 7600))];
        world.run(300);
        world.links.remove(&("fra", "sin"));
        world.run(7);
        assert!(all_are(&world.run(60), "iad"), "{seed}");
    }
}

#[test]
fn a_region_without_traffic_costs_no_probes_until_its_relays_fail() {
    let mut world = World::usual(1);
    world.detour_probes = 0;
    world.run(600);
    assert!((2..=3).contains(&world.detour_probes), "{}", world.detour_probes);
    world.has_traffic = false;
    world.run(70);
    world.detour_probes = 0;
    world.run(600);
    assert_eq!(world.detour_probes, 0);
    // Its health reports need the detour, or no request would ever be sent there again.
    world.links.remove(&("fra", "sin"));
    world.run(70);
    assert_eq!(world.detours.taken().len(), 1);
}

#[test]
fn a_node_that_starts_during_a_cut_has_a_detour_before_its_first_request_gives_up() {
    for seed in 0..30 {
        let mut world = World::new(
            &[("fra", "iad", 88), ("fra", "sin", 160), ("iad", "sin", 220)],
            1 + seed % 4,
            seed.into(),
        );
        world.links.remove(&("fra", "sin"));
        let ways = world.run(10);
        assert!(!ways.contains(&"none".to_owned()) && ways[19] == "iad", "{seed}: {ways:?}");
    }
}

#[test]
fn a_drained_transit_relay_is_the_last_resort() {
    let mut links = vec![("fra", "sin", 160)];
    links.extend([
        ("fra", "iad", 88),
        ("iad", "sin", 220),
        ("fra", "lhr", 15),
        ("lhr", "sin", 200),
    ]);
    let mut world = World::new(&links, 1, 1);
    world.run(30);
    world.links.remove(&("fra", "sin"));
    for (drained, expected) in [(&[][..], "lhr"), (&["lhr"], "iad"), (&["lhr", "iad"], "iad")] {
        world.drained = drained.to_vec();
        assert!(!world.run(70).contains(&"none".to_owned()), "{drained:?}");
        assert!(all_are(&world.run(60), expected), "{drained:?}");
    }
}

#[test]
fn a_link_that_passes_only_probes_is_tried_seldom() {
    let mut world = World::usual(0);
    world.drops_requests = true;
    let tries = world.run(600).iter().filter(|way| *way != "iad").count();
    assert!(tries <= 20, "{tries}");
    world.drops_requests = false;
    world.run(80);
    assert!(all_are(&world.run(60), "sin"));
}

#[test]
fn a_link_that_drops_large_packets_is_left_until_its_repair() {
    for seed in 0..10 {
        let mut world = World::usual(seed);
        world.drops_large_packets = true;
        assert!(!world.run(7).contains(&"none".to_owned()), "{seed}");
        assert!(all_are(&world.run(120), "iad"), "{seed}");
        // No small probe clears the link during a pause.
        world.has_traffic = false;
        world.run(20 * seed);
        world.has_traffic = true;
        assert!(all_are(&world.run(10), "iad"), "{seed}");
        world.drops_large_packets = false;
        world.run(12);
        assert!(all_are(&world.run(60), "sin"), "{seed}");
    }
}

#[test]
fn probes_are_small_while_requests_pause() {
    let mut world = World::usual(0);
    world.has_traffic = false;
    world.run(3);
    world.sizes.clear();
    world.run(50);
    assert!(world.sizes.len() >= 20 && !world.sizes.contains(&ProbeSize::Large));
}

#[test]
fn requests_that_wait_on_a_detour_learn_that_its_transit_relay_has_vanished() {
    let mut links = vec![("fra", "sin", 160), ("fra", "iad", 88), ("iad", "sin", 220)];
    links.extend([("fra", "gru", 200), ("gru", "sin", 320)]);
    let mut world = World::new(&links, 1, 0);
    world.run(30);
    world.links.remove(&("fra", "sin"));
    world.run(15);
    let through_iad = |world: &World| {
        let mut known = world.detours.for_traffic(&world.directory).into_iter();
        known.find(|it| it.id.region == "sin" && it.through_name == "iad1")
    };
    let taken = through_iad(&world).filter(|it| it.is_taken).unwrap();
    world.links.retain(|(one, other), _| ![*one, *other].contains(&"iad"));
    // The node notices the loss of the transit relay before a probe of the detour fails.
    world.directory.request_failed(&taken.id.through, world.moment());
    world.run(6);
    assert_eq!(through_iad(&world).unwrap().state, RelayState::Unreachable);
    assert!(all_are(&world.run(60), "gru"));
    assert_eq!(through_iad(&world), None);
}

#[test]
fn late_probes_cause_few_others_and_none_without_requests() {
    let mut world = World::usual(0);
    world.repeats = 0.3;
    world.detour_probes = 0;
    world.run(600);
    assert!((5..=15).contains(&world.detour_probes), "{}", world.detour_probes);
    world.has_traffic = false;
    world.run(130);
    world.detour_probes = 0;
    world.sizes.clear();
    world.run(600);
    assert_eq!(world.detour_probes, 0);
    assert!(world.sizes.len() <= 14, "{}", world.sizes.len());
}

#[test]
fn a_broken_link_and_a_dead_region_are_told_apart_after_a_false_alarm() {
    for (seed, is_dead) in (0..12).flat_map(|seed| [(seed, false), (seed, true)]) {
        let mut world = World::usual(seed);
        world.repeats = 1.0;
        world.run(3);
        world.repeats = 0.0;
        world.run(seed);
        assert!(world.detours.regions["sin"].last_alarm.is_some(), "{seed}");
        world.links.retain(|(from, to), _| *to != "sin" || *from == "iad" && !is_dead);
        let ways = world.run(9);
        assert!(is_dead || !ways.contains(&"none".to_owned()), "{seed}: {ways:?}");
        assert!(all_are(&world.run(30), if is_dead { "none" } else { "iad" }), "{seed}");
    }
}

#[test]
fn reserves_are_seldom_probed_for_bursts_of_requests_or_at_middles_that_refuse() {
    for older in [vec![], vec![SocketAddr::from(([10, 0, 0, 1], 7600))]] {
        let mut world = World::usual(0);
        world.older = older;
        world.run(900);
        world.detour_probes = 0;
        for second in 0..900 {
            world.has_traffic = second % 90 == 0;
            world.run(1);
        }
        assert!((2..=4).contains(&world.detour_probes), "{}", world.detour_probes);
    }
}

#[test]
fn the_tunnel_of_another_node_has_its_relay_probed_but_no_detours() {
    let mut world = World::usual(0);
    world.has_traffic = false;
    world.run(600);
    world.detour_probes = 0;
    world.sizes.clear();
    let sin = world.directory.for_traffic().pop().unwrap().id;
    world.directory.tunnelled(&sin, world.moment());
    world.run(60);
    assert!(world.sizes.len() >= 20);
    assert_eq!(world.detour_probes, 0);
}
