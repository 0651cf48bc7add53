//! Claims about nodes with several orchestrators, in virtual time.
//!
//! Each node runs alone against orchestrators that die, fall silent, hang and return by a schedule.
//! The last seed that a test prints is that of its failure.

use std::assert_matches;
use std::collections::BTreeMap;

use rand::SeedableRng;

use super::*;
use crate::config::Pace;
use crate::times::reconnect_spread;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
/// Between beacons of orchestrators that share a store.
const SHARED_BEACON: Duration = Duration::from_millis(500);
/// The size of an orchestrator's fleet. Every third node is simulated.
const NODES: usize = 1_000;
/// In a run with random failures.
const FAILURES: usize = 8;

/// How an orchestrator is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Health {
    Well,
    /// Its machine refuses connections, and its streams break.
    Dead,
    /// Nothing from it arrives any more.
    Cut,
    /// Its machine accepts connections, but the process does not respond.
    Hung,
}

/// From when on each orchestrator is how.
type Schedule = Vec<Vec<(Moment, Health)>>;

enum Event {
    Measured(usize, Option<Duration>),
    Opened(Ticket),
    Closed(Ticket),
    Beacon(Ticket),
}

/// A node and what is on its way to it.
struct Node<'a> {
    feed: Feed,
    rng: ChaCha8Rng,
    now: Moment,
    schedule: &'a Schedule,
    distances: Vec<Duration>,
    /// From the begin of an opening to the welcome, besides the distance.
    slowness: Duration,
    events: BTreeMap<(Moment, u64), Event>,
    count: u64,
    /// Whom it followed since when; none between two streams.
    followed: Vec<(Moment, Option<usize>)>,
    states: Vec<(Moment, FeedState)>,
}

fn at(seconds: f64) -> Moment {
    Moment::START + Duration::from_secs_f64(seconds)
}

fn urls(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("http://o{number}:7400")).collect()
}

fn number(url: &str) -> usize {
    url.trim_start_matches("http://o").trim_end_matches(":7400").parse().unwrap()
}

impl Node<'_> {
    fn new(schedule: &Schedule, distances: Vec<Duration>, seed: u64) -> Node<'_> {
        let feed = Feed::new(&urls(distances.len()), Pace::default().reopen, Moment::START);
        Node {
            feed,
            rng: ChaCha8Rng::seed_from_u64(seed),
            now: Moment::START,
            schedule,
            distances,
            slowness: Duration::ZERO,
            events: BTreeMap::new(),
            count: 0,
            followed: vec![(Moment::START, None)],
            states: vec![(Moment::START, FeedState::Lost)],
        }
    }

    fn health(&self, orchestrator: usize, at: Moment) -> Health {
        let so_far = self.schedule[orchestrator].iter().take_while(|(from, _)| *from <= at);
        so_far.last().map_or(Health::Well, |(_, health)| *health)
    }

    fn after(&mut self, delay: Duration, event: Event) {
        self.count += 1;
        self.events.insert((self.now + delay, self.count), event);
    }

    fn run(mut self, until: Moment) -> Self {
        while self.now < until {
            self.settle();
            let deadline = self.feed.deadline(None, Duration::ZERO).unwrap_or(until);
            let next = self.events.first_key_value().map_or(until, |((at, _), _)| *at);
            assert!(deadline > self.now || next <= self.now, "it wakes for nothing");
            self.now = deadline.min(next).min(until);
            while let Some(entry) = self.events.first_entry().filter(|one| one.key().0 <= self.now)
            {
                let event = entry.remove();
                self.take(event);
                self.settle();
            }
        }
        self
    }

    /// As the engine does after each input.
    fn settle(&mut self) {
        let now = self.now;
        if let Some(ticket) = self.feed.timed_out(now) {
            self.close(ticket);
        }
        if let Some(state) = self.feed.update_state(now, None, Duration::ZERO) {
            self.states.push((now, state));
        }
        for _ in 0..2 {
            match self.feed.step(now, &mut self.rng) {
                None => return,
                Some(FeedAction::Ask(urls)) => {
                    urls.iter().for_each(|url| self.measure(number(url)))
                }
                Some(FeedAction::Open(url)) => self.open(&url),
            }
        }
    }

    fn measure(&mut self, orchestrator: usize) {
        let distance = self.distances[orchestrator];
        let (delay, time) = match self.health(orchestrator, self.now + distance / 2) {
            Health::Well | Health::Hung => (distance, Some(distance)),
            Health::Dead => (distance, None),
            Health::Cut => (SECOND * 3, None),
        };
        self.after(delay, Event::Measured(orchestrator, time));
    }

    fn open(&mut self, url: &Arc<str>) {
        self.count += 1;
        let (ticket, orchestrator) = (Ticket(self.count), number(url));
        self.feed.opening(ticket, url.clone(), self.now);
        self.followed.push((self.now, None));
        let distance = self.distances[orchestrator];
        match self.health(orchestrator, self.now + distance / 2) {
            Health::Well => self.after(distance * 3 + self.slowness, Event::Opened(ticket)),
            Health::Dead => self.after(distance, Event::Closed(ticket)),
            Health::Cut | Health::Hung => {}
        }
    }

    fn close(&mut self, ticket: Ticket) {
        if self.feed.closed(ticket, self.now, &mut self.rng) {
            self.followed.push((self.now, None));
        }
    }

    fn take(&mut self, event: Event) {
        match event {
            Event::Measured(orchestrator, time) => {
                self.feed.measured(&urls(orchestrator + 1)[orchestrator], time, self.now);
            }
            Event::Closed(ticket) => self.close(ticket),
            Event::Opened(ticket) => {
                if self.feed.opened(ticket, SHARED_BEACON, self.now, &mut self.rng) {
                    self.feed.spread_over(reconnect_spread(NODES));
                    let followed = self.feed.followed().map(|url| number(url));
                    self.followed.push((self.now, followed));
                    self.next_beacon(ticket);
                }
            }
            Event::Beacon(ticket) if self.feed.open_ticket() == Some(ticket) => {
                self.feed.record_beacon(self.now);
                self.next_beacon(ticket);
            }
            Event::Beacon(_) => {}
        }
    }

    /// The next beacon, or the end of the stream if the orchestrator dies before.
    fn next_beacon(&mut self, ticket: Ticket) {
        let Some(orchestrator) = self.feed.followed().map(|url| number(url)) else { return };
        let beacon = self.now + SHARED_BEACON;
        let change = self.schedule[orchestrator].iter().find(|(from, health)| {
            *from + MS > self.now && *from < beacon && *health != Health::Well
        });
        match (change, self.health(orchestrator, self.now)) {
            (Some((from, Health::Dead)), _) => {
                self.after(from.since(self.now) + MS, Event::Closed(ticket));
            }
            (None, Health::Well) => self.after(SHARED_BEACON, Event::Beacon(ticket)),
            _ => {}
        }
    }

    fn follows(&self, time: Moment) -> Option<usize> {
        self.followed.iter().take_while(|(from, _)| *from <= time).last()?.1
    }

    /// When it followed no orchestrator that was well, and for how long.
    fn outages(&self, from: Moment, until: Moment) -> Vec<(Moment, Duration)> {
        let changes = self.schedule.iter().flatten().map(|(at, _)| *at);
        let mut times: Vec<Moment> =
            self.followed.iter().map(|(at, _)| *at).chain(changes).chain([from, until]).collect();
        times.retain(|at| (from..=until).contains(at));
        times.sort();
        let (mut outages, mut since) = (Vec::new(), None);
        for time in times {
            let followed = self.follows(time);
            if followed.is_some_and(|whom| self.health(whom, time) == Health::Well) {
                outages.extend(since.take().map(|since| (since, time.since(since))));
            } else {
                since.get_or_insert(time);
            }
        }
        outages.extend(since.map(|since| (since, until.since(since))));
        outages
    }

    /// How often it went to another orchestrator after this moment.
    fn moves_since(&self, time: Moment) -> Vec<(Moment, usize)> {
        let streams = self.followed.iter().filter_map(|(at, whom)| Some((*at, (*whom)?)));
        let streams: Vec<(Moment, usize)> = streams.collect();
        let moved = streams.windows(2).filter(|pair| pair[0].1 != pair[1].1).map(|pair| pair[1]);
        moved.filter(|(at, _)| *at > time).collect()
    }
}

/// A fleet whose nodes are near to one of three orchestrators each.
fn fleet(schedule: &Schedule, seed: u64, until: Moment) -> Vec<Node<'_>> {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let one = |index: usize| {
        let mut distances: Vec<Duration> =
            (0..schedule.len()).map(|_| MS * rng.random_range(30..80)).collect();
        distances[index % schedule.len()] = MS * rng.random_range(1..10);
        Node::new(schedule, distances, rng.random()).run(until)
    };
    (0..NODES / 3).map(one).collect()
}

#[test]
fn nodes_fail_over_to_another_orchestrator_within_two_seconds() {
    for (seed, health) in (1..).zip([Health::Dead, Health::Cut, Health::Hung]) {
        eprintln!("seed {seed}");
        let failed = at(100.3);
        let schedule = vec![vec![(failed, health)], vec![], vec![]];
        let nodes = fleet(&schedule, seed, failed + SECOND * 100);
        let mut switched = Vec::new();
        for (index, node) in nodes.iter().enumerate() {
            assert_eq!(node.follows(failed - MS), Some(index % 3), "the nearest");
            assert_matches!(node.follows(failed + SECOND * 2), Some(1 | 2), "{health:?}");
            let moves = node.moves_since(failed);
            assert_eq!(moves.len(), usize::from(index % 3 == 0), "{health:?}: {moves:?}");
            switched.extend(moves.first().map(|(at, _)| at.since(failed)));
        }
        switched.sort();
        let crowd = switched.windows(switched.len() / 4).map(|some| some[some.len() - 1] - some[0]);
        assert!(crowd.min().unwrap() > MS * 75, "{health:?}: a quarter of them comes at once");
    }
}

#[test]
fn nodes_return_gradually_to_nearest_orchestrator() {
    let (failed, back) = (at(100.0), at(130.0));
    let schedule = vec![vec![(failed, Health::Dead), (back, Health::Well)], vec![], vec![]];
    let nodes = fleet(&schedule, 7, back + SECOND * 600);
    let mut returned = Vec::new();
    for node in nodes.iter().step_by(3) {
        let moves = node.moves_since(back);
        assert_eq!(moves.iter().map(|(_, whom)| *whom).collect::<Vec<_>>(), [0], "{moves:?}");
        returned.push(moves[0].0.since(back));
        let lost = node.states.iter().find(|(at, state)| *at > back && *state == FeedState::Lost);
        assert_eq!(lost, None);
    }
    returned.sort();
    assert!(returned[0] >= SECOND * 40, "not before it was steady: {:?}", returned[0]);
    let middle = returned[returned.len() * 9 / 10] - returned[returned.len() / 10];
    assert!(middle > SECOND * 40, "over a minute or so: {middle:?}");
    assert!(*returned.last().unwrap() < SECOND * 300, "{:?}", returned.last());
}

#[test]
fn nodes_survive_random_orchestrator_failures_without_flapping() {
    for seed in 0..10 {
        eprintln!("seed {seed}");
        let mut rng = ChaCha8Rng::seed_from_u64(seed);

        // One orchestrator fails at a time, while the others stay healthy.
        let mut schedule: Schedule = vec![vec![]; 3];
        let mut time = at(20.0);
        for _ in 0..FAILURES {
            let health = [Health::Dead, Health::Cut, Health::Hung][rng.random_range(0..3)];
            let (failed, lasts) = (time, SECOND * rng.random_range(5..200));
            let victim: usize = rng.random_range(0..3);
            schedule[victim].extend([(failed, health), (failed + lasts, Health::Well)]);
            time = failed + lasts + SECOND * rng.random_range(5..100);
        }

        for _ in 0..20 {
            let distances = (0..3).map(|_| MS * rng.random_range(1..80)).collect();
            let node = Node::new(&schedule, distances, rng.random()).run(time);
            for (since, lasts) in node.outages(at(1.0), time) {
                // The first beacon of a stream has more time, as much may come before it.
                let is_new = node.follows(since - SHARED_BEACON) != node.follows(since);
                let most = SECOND * if is_new { 5 } else { 2 };
                assert!(lasts < most, "{lasts:?} from {since:?}: {:?}", node.followed);
            }
            let moves = node.moves_since(at(0.0)).len();
            assert!(moves <= FAILURES * 2 + 1, "flapping: {moves} moves");
        }
    }
}

#[test]
fn nodes_find_first_orchestrator_to_return_after_total_outage() {
    let gone = |health, back| vec![(at(50.0), health), (at(back), Health::Well)];
    let schedule =
        vec![gone(Health::Dead, 200.0), gone(Health::Cut, 300.0), gone(Health::Cut, 90.0)];
    for seed in 0..100 {
        let node = Node::new(&schedule, vec![MS, MS * 20, MS * 40], seed).run(at(100.0));
        assert_eq!(node.follows(at(92.5)), Some(2));
    }
}

#[test]
fn slow_orchestrator_is_used_when_no_other_responds() {
    let schedule = vec![vec![(at(0.0), Health::Dead)], vec![]];
    let mut node = Node::new(&schedule, vec![MS, MS * 700], 7);
    node.slowness = SECOND * 4;
    let node = node.run(at(60.0));
    let since = node.followed.iter().find(|(_, whom)| *whom == Some(1)).unwrap().0;
    assert!(since < at(10.0), "{since:?}");
    assert_eq!(node.follows(at(60.0)), Some(1));
}

#[test]
fn single_orchestrator_gets_longer_timeout() {
    let schedule = vec![vec![(at(10.0), Health::Cut)]];
    let node = Node::new(&schedule, vec![MS], 7).run(at(20.0));
    assert_eq!(node.follows(at(12.4)), Some(0));
    assert_eq!(node.follows(at(13.1)), None);
}
