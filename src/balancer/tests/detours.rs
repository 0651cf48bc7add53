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

struct DetourSimulation {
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
    /// Relays that refuse tunnels.
    refusing: Vec<SocketAddr>,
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

impl DetourSimulation {
    /// Each region of a link has `relays` relays.
    fn new(links: &[(&'static str, &'static str, u64)], relays: u8, seed: u64) -> DetourSimulation {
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
        DetourSimulation {
            directory,
            detours: Detours::new(seed),
            links,
            loss: 0.0,
            repeats: 0.0,
            jitter: 0.0,
            refusing: Vec::new(),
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
    fn usual(seed: u64) -> DetourSimulation {
        let links = [("fra", "iad", 88), ("fra", "sin", 160), ("iad", "sin", 220)];
        let mut sim = DetourSimulation::new(&links, 1 + (seed % 6) as u8, seed);
        assert!(sim.run(30 + seed % 15).iter().all(|way| way == "sin"));
        sim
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
            let legs = legs.filter(|_| !self.refusing.contains(&id.through.address));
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
                let is_draining = self.drained.contains(&&*id.region);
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
fn requests_detour_around_broken_link_until_repaired() {
    for seed in 0..sized(6, 60) {
        let mut sim = DetourSimulation::usual(seed);
        sim.links.remove(&("fra", "sin"));
        let ways = sim.run(7);
        assert!(!ways.contains(&"none".to_owned()), "{seed}: a standby would be used: {ways:?}");
        assert!(all_are(&sim.run(600), "iad"), "{seed}: {ways:?}");

        let [link] = &sim.detours.taken()[..] else { panic!("{seed}") };
        let millis = (link.rtt.as_millis(), link.direct_rtt.unwrap().as_millis());
        assert_eq!((&*link.through, link.is_only_path, millis), ("iad", true, (308, 160)));

        sim.links.insert(("fra", "sin"), 160);
        assert_eq!(changes(&sim.run(12)), 1, "{seed}");
        assert!(all_are(&sim.run(120), "sin") && sim.detours.taken().is_empty(), "{seed}");
    }
}

#[test]
fn detour_to_dead_region_is_abandoned_within_one_second() {
    for seed in 0..60 {
        let mut sim = DetourSimulation::usual(seed);
        sim.links.retain(|(_, region), _| *region != "sin");
        let ways = sim.run(60);
        assert!(ways.iter().filter(|way| *way == "iad").count() <= 2, "{seed}: {ways:?}");
        assert!(all_are(&ways[14..], "none"), "{seed}: {ways:?}");
    }
}

#[test]
fn jitter_rarely_triggers_detours() {
    for (seed, leg) in (0..sized(3, 30)).zip([2, 40, 150].into_iter().cycle()) {
        let links = [("fra", "iad", leg), ("fra", "sin", 2 * leg), ("iad", "sin", leg)];
        let mut sim = DetourSimulation::new(&links, 2, seed);
        sim.jitter = 0.5;
        let ways = sim.run(3_600);
        let detoured = ways.iter().filter(|way| *way != "sin").count();
        assert!(detoured * 100 < ways.len(), "{seed}: {detoured} of {}", ways.len());
    }
}

#[test]
fn switches_to_faster_detour_with_hysteresis() {
    let mut sim = DetourSimulation::usual(0);
    for (direct, expected) in [(380, "sin"), (400, "iad"), (350, "iad"), (335, "sin"), (350, "sin")]
    {
        sim.links.insert(("fra", "sin"), direct);
        assert!(changes(&sim.run(30)) <= 1, "{direct}");
        assert!(all_are(&sim.run(300), expected), "{direct}");
        assert!(sim.detours.taken().iter().all(|link| !link.is_only_path));
    }
}

#[test]
fn lossy_link_is_avoided_without_flapping() {
    let mut sim = DetourSimulation::usual(0);
    sim.loss = 0.5;
    let ways = sim.run(3_600);
    let direct = ways.iter().filter(|way| *way != "iad").count();
    // Without the probation, every second probe would change it: about 600 times.
    assert!(direct * 5 < ways.len() && changes(&ways) < 200, "{direct}, {}", changes(&ways));
}

#[test]
fn link_with_frequent_retransmissions_is_avoided() {
    let mut sim = DetourSimulation::usual(0);
    (sim.loss, sim.repeats) = (0.05, 0.5);
    let ways = sim.run(3_600);
    let direct = ways.iter().filter(|way| *way != "iad").count();
    assert!(direct * 10 < ways.len(), "{direct} of {}", ways.len());
    (sim.loss, sim.repeats) = (0.0, 0.0);
    sim.run(60);
    assert!(all_are(&sim.run(10), "sin"));
}

#[test]
fn failed_detour_falls_back_to_next_nearest_region() {
    let mut links = vec![("fra", "sin", 160)];
    for (region, ms) in [("gru", 200), ("iad", 88), ("lhr", 15), ("mad", 30)] {
        links.extend([("fra", region, ms), (region, "sin", 200)]);
    }
    let mut sim = DetourSimulation::new(&links, 1, 1);
    sim.run(30);
    let transit_regions =
        sim.detours.for_traffic(&sim.directory).into_iter().map(|it| it.through_name);
    assert_eq!(Vec::from_iter(transit_regions), ["lhr1", "mad1", "iad1"]);
    for (broken, expected) in [("fra", "lhr"), ("lhr", "mad"), ("mad", "iad")] {
        sim.links.remove(&(broken, "sin"));
        sim.run(8);
        assert!(all_are(&sim.run(60), expected), "{broken}");
    }
}

#[test]
fn detour_skips_relay_that_refuses_tunnels() {
    for seed in 0..10 {
        let mut sim = DetourSimulation::new(
            &[("fra", "iad", 88), ("fra", "sin", 160), ("iad", "sin", 220)],
            2,
            seed,
        );
        sim.refusing = vec![SocketAddr::from(([10, 0, 0, 1], 7600))];
        sim.run(300);
        sim.links.remove(&("fra", "sin"));
        sim.run(7);
        assert!(all_are(&sim.run(60), "iad"), "{seed}");
    }
}

#[test]
fn idle_region_gets_no_detour_probes_until_link_fails() {
    let mut sim = DetourSimulation::usual(1);
    sim.detour_probes = 0;
    sim.run(600);
    assert!((2..=3).contains(&sim.detour_probes), "{}", sim.detour_probes);

    sim.has_traffic = false;
    sim.run(70);
    sim.detour_probes = 0;
    sim.run(600);
    assert_eq!(sim.detour_probes, 0);

    // Its health reports need the detour, or no request would ever be sent there again.
    sim.links.remove(&("fra", "sin"));
    sim.run(70);
    assert_eq!(sim.detours.taken().len(), 1);
}

#[test]
fn node_started_during_partition_finds_detour_in_time() {
    for seed in 0..30 {
        let mut sim = DetourSimulation::new(
            &[("fra", "iad", 88), ("fra", "sin", 160), ("iad", "sin", 220)],
            1 + seed % 4,
            seed.into(),
        );
        sim.links.remove(&("fra", "sin"));
        let ways = sim.run(10);
        assert!(!ways.contains(&"none".to_owned()) && ways[19] == "iad", "{seed}: {ways:?}");
    }
}

#[test]
fn drained_transit_relay_is_used_as_last_resort() {
    let mut links = vec![("fra", "sin", 160)];
    links.extend([
        ("fra", "iad", 88),
        ("iad", "sin", 220),
        ("fra", "lhr", 15),
        ("lhr", "sin", 200),
    ]);
    let mut sim = DetourSimulation::new(&links, 1, 1);
    sim.run(30);
    sim.links.remove(&("fra", "sin"));
    for (drained, expected) in [(&[][..], "lhr"), (&["lhr"], "iad"), (&["lhr", "iad"], "iad")] {
        sim.drained = drained.to_vec();
        assert!(!sim.run(70).contains(&"none".to_owned()), "{drained:?}");
        assert!(all_are(&sim.run(60), expected), "{drained:?}");
    }
}

#[test]
fn link_that_passes_only_probes_is_rarely_retried() {
    let mut sim = DetourSimulation::usual(0);
    sim.drops_requests = true;
    let tries = sim.run(600).iter().filter(|way| *way != "iad").count();
    assert!(tries <= 20, "{tries}");
    sim.drops_requests = false;
    sim.run(80);
    assert!(all_are(&sim.run(60), "sin"));
}

#[test]
fn link_that_drops_large_packets_is_avoided_until_repaired() {
    for seed in 0..10 {
        let mut sim = DetourSimulation::usual(seed);
        sim.drops_large_packets = true;
        assert!(!sim.run(7).contains(&"none".to_owned()), "{seed}");
        assert!(all_are(&sim.run(120), "iad"), "{seed}");

        // No small probe clears the link during a pause.
        sim.has_traffic = false;
        sim.run(20 * seed);
        sim.has_traffic = true;
        assert!(all_are(&sim.run(10), "iad"), "{seed}");

        sim.drops_large_packets = false;
        sim.run(12);
        assert!(all_are(&sim.run(60), "sin"), "{seed}");
    }
}

#[test]
fn idle_link_gets_only_small_probes() {
    let mut sim = DetourSimulation::usual(0);
    sim.has_traffic = false;
    sim.run(3);
    sim.sizes.clear();
    sim.run(50);
    assert!(sim.sizes.len() >= 20 && !sim.sizes.contains(&ProbeSize::Large));
}

#[test]
fn detour_is_marked_unreachable_when_transit_relay_dies() {
    let mut links = vec![("fra", "sin", 160), ("fra", "iad", 88), ("iad", "sin", 220)];
    links.extend([("fra", "gru", 200), ("gru", "sin", 320)]);
    let mut sim = DetourSimulation::new(&links, 1, 0);
    sim.run(30);
    sim.links.remove(&("fra", "sin"));
    sim.run(15);

    let through_iad = |sim: &DetourSimulation| {
        let mut known = sim.detours.for_traffic(&sim.directory).into_iter();
        known.find(|it| it.id.region == "sin" && it.through_name == "iad1")
    };
    let taken = through_iad(&sim).filter(|it| it.is_taken).unwrap();

    sim.links.retain(|(one, other), _| ![*one, *other].contains(&"iad"));
    // The node notices the loss of the transit relay before a probe of the detour fails.
    sim.directory.request_failed(&taken.id.through, sim.moment());
    sim.run(6);

    assert_eq!(through_iad(&sim).unwrap().state, RelayState::Unreachable);
    assert!(all_are(&sim.run(60), "gru"));
    assert_eq!(through_iad(&sim), None);
}

#[test]
fn slow_probes_trigger_few_extra_detour_probes() {
    let mut sim = DetourSimulation::usual(0);
    sim.repeats = 0.3;
    sim.detour_probes = 0;
    sim.run(600);
    assert!((5..=15).contains(&sim.detour_probes), "{}", sim.detour_probes);
    sim.has_traffic = false;
    sim.run(130);
    sim.detour_probes = 0;
    sim.sizes.clear();
    sim.run(600);
    assert_eq!(sim.detour_probes, 0);
    assert!(sim.sizes.len() <= 14, "{}", sim.sizes.len());
}

#[test]
fn distinguishes_broken_link_from_dead_region_after_false_alarm() {
    for (seed, is_dead) in (0..12).flat_map(|seed| [(seed, false), (seed, true)]) {
        let mut sim = DetourSimulation::usual(seed);
        sim.repeats = 1.0;
        sim.run(3);
        sim.repeats = 0.0;
        sim.run(seed);
        assert!(sim.detours.regions["sin"].last_alarm.is_some(), "{seed}");
        sim.links.retain(|(from, to), _| *to != "sin" || *from == "iad" && !is_dead);
        let ways = sim.run(9);
        assert!(is_dead || !ways.contains(&"none".to_owned()), "{seed}: {ways:?}");
        assert!(all_are(&sim.run(30), if is_dead { "none" } else { "iad" }), "{seed}");
    }
}

#[test]
fn backup_detours_are_rarely_probed_under_bursty_traffic() {
    for refusing in [vec![], vec![SocketAddr::from(([10, 0, 0, 1], 7600))]] {
        let mut sim = DetourSimulation::usual(0);
        sim.refusing = refusing;
        sim.run(900);
        sim.detour_probes = 0;
        for second in 0..900 {
            sim.has_traffic = second % 90 == 0;
            sim.run(1);
        }
        assert!((2..=4).contains(&sim.detour_probes), "{}", sim.detour_probes);
    }
}

#[test]
fn transit_traffic_probes_relay_but_not_detours() {
    let mut sim = DetourSimulation::usual(0);
    sim.has_traffic = false;
    sim.run(600);
    sim.detour_probes = 0;
    sim.sizes.clear();
    let sin = sim.directory.for_traffic().pop().unwrap().id;
    sim.directory.tunnelled(&sin, sim.moment());
    sim.run(60);
    assert!(sim.sizes.len() >= 20);
    assert_eq!(sim.detour_probes, 0);
}
