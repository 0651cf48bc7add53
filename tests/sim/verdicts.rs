//! Random fleets and traffic with one fault: the first problem names its kind and place in time, and
//! ends with it.
//! Scanners, long polls, streams, closed tabs, lulls, traffic that moves and harmless commits raise no error.

mod claims;
mod node;
mod paging;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tradewind_model::ids::{NodeId, Revision, Version};
use tradewind_model::reports::budget::SummaryBudget;
use tradewind_model::reports::clients::ClientSet;
use tradewind_model::reports::connections::ConnectionFault;
use tradewind_model::reports::fault_locations::RequestSample;
use tradewind_model::reports::latencies::Latencies;
use tradewind_model::reports::outcome_counts::Symptom;
use tradewind_model::rule::outline::{Outline, Protection, ProtectionKind};
use tradewind_model::rule::{Action, Rule};
use tradewind_model::samples::{forwarding, id, s};
use tradewind_monitor::fleet::node_state::Severity;
use tradewind_monitor::fleet::problem::Finding;
use tradewind_monitor::fleet::problem_kind::ProblemKind;
use tradewind_monitor::problems::assessment::presentation::{shown, worst_first};
use tradewind_monitor::problems::assessment::{UrgencyContext, assess};
use tradewind_monitor::problems::lost_clients::ended_nodes::stranded_by_shutdown;
use tradewind_monitor::problems::lost_clients::lost_clients;
use tradewind_monitor::problems::refusal_problems::refusal_problems;
use tradewind_monitor::problems::traffic_problems::traffic_problems;
use tradewind_monitor::refusals::changes::{PastVersion, Versions};
use tradewind_monitor::traffic::fleet_traffic::FleetTraffic;
use tradewind_monitor::traffic::overview::{Overview, Rules};

use self::node::{Node, PODS, Service};

/// The rule that gets the fault, one whose pages are bursts of requests, one with long polls and streams, and
/// one that a commit may create. All have the same hosts.
const RULES: [&str; 4] = ["shop", "blog", "chat", "promo"];
const SHOP: usize = 0;
const BLOG: usize = 1;
const CHAT: usize = 2;
const PROMO: usize = 3;
/// The requests a second of the busiest other rule. The second has half as many, the third a third, and so on.
const BUSIEST_OTHER_RATE: f64 = 300.0;
/// The regions of the nodes with even and odd numbers, and their latencies in milliseconds.
const REGIONS: [(&str, f64); 2] = [("fra", 20.0), ("syd", 450.0)];
const SLOW_SECONDS: u64 = 10;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    /// Clients give up after this many seconds.
    Hang(u64),
    ServerError,
    GrpcError,
    Lockout,
    NotFound,
    Shedding,
    DeadPod,
    RejectingPod,
    /// The body hangs, and clients give up after this many seconds.
    Stall(u64),
    /// A new rule takes the requests, and answers 404.
    Takeover,
    RedirectLoop,
    EmptyPages,
    /// Pages take `SLOW_SECONDS`.
    Slowness,
    NoDescriptors,
    /// Clients reject the certificate of a node.
    BadCertificate,
    /// A load balancer sends what the nodes cannot read.
    Malformed,
    /// Clients cannot connect to the first node.
    ClosedPort,
}

/// The requests of the shop that a fault hits.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Place {
    Anywhere,
    /// The first node, and its region.
    Node,
    Region,
    /// `POST /checkout`, which no other request has.
    Path,
    /// The first pod, and the first of its two addresses.
    Pod,
    Replica,
}

/// What happens in an hour without a fault, at a random time.
#[derive(Clone, Copy, Debug)]
enum Event {
    /// Night falls: the traffic drops to a tenth within an hour.
    Lull,
    /// The shop's clients send no requests for a quarter of an hour.
    Stop,
    /// All clients go to one node.
    Move,
    /// A scanner fails handshakes for three minutes.
    HandshakeScan,
    /// The blog writes a redirect instead of forwarding.
    Redirect,
    /// The blog is deleted, and the shop takes its requests.
    Delete,
}

/// A request that has not ended yet.
struct Pending {
    rule: usize,
    symptom: Option<Symptom>,
    is_hit: bool,
    node: Option<usize>,
}

#[derive(Clone, Copy)]
struct Scanner {
    rule: usize,
    symptom: Symptom,
    client: u32,
    rate: f64,
    until: u64,
    /// Whether the scanner asks only for a page that has never worked.
    is_crawler: bool,
}

struct FaultSimulation {
    rng: ChaCha8Rng,
    second: u64,
    /// Visits a second of each rule.
    rates: [f64; 3],
    /// The shares of the ordinary requests that go wrong.
    noise: [(Symptom, f64); 5],
    phase: f64,
    nodes: Vec<Node>,
    /// Those of `RULES`, and then the others, which stay healthy.
    services: Vec<Service>,
    /// Each with the second in which it begins.
    events: Vec<(u64, Event)>,
    /// The requests that end in a later second.
    later: BTreeMap<u64, Vec<Pending>>,
    scanners: Vec<Scanner>,
    /// With the share of the requests that it hits.
    fault: Option<(Fault, f64)>,
    place: Place,
    /// Whether the fault has hit the request that is being counted, and the node of its client.
    is_hit: bool,
    entrance: Option<usize>,
    /// The seconds of the commits of each rule.
    commits: [Vec<u64>; 4],
    rules: Rules,
    traffic: FleetTraffic,
    /// The clients affected by the fault.
    victims: u64,
    /// The second in which the first node has died.
    node_died: Option<u64>,
    /// Whether that node has shut down in an orderly way.
    has_shut_down: bool,
    maintenance: BTreeSet<String>,
    audience: Audience,
}

/// The addresses from which the nodes see their clients.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Audience {
    /// Each request has a new address.
    Strangers,
    /// Each node has a few clients at a time, whose visits last a minute on average.
    Sessions,
    /// All clients are behind so many public addresses, such as those of load balancers.
    Shared(u32),
}

/// The independent arrivals in a time in which `mean` are expected.
pub fn arrivals(rng: &mut ChaCha8Rng, mean: f64) -> usize {
    let mut time = 0.0;
    std::iter::from_fn(|| {
        time -= (1.0 - rng.random::<f64>()).ln();
        (time < mean).then_some(())
    })
    .count()
}

impl Node {
    /// Counts a client that does not reach any rule, if the fault is of that kind.
    fn suffers(&mut self, fault: Fault) -> bool {
        match fault {
            Fault::Shedding => self.shed += 1,
            Fault::Malformed => self.malformed += 1,
            Fault::NoDescriptors => self.connections.refused += 1,
            Fault::BadCertificate => {
                self.connections.failed += 1;
                self.connections.fault = Some(ConnectionFault::Certificate);
            }
            _ => return false,
        }
        true
    }
}

impl FaultSimulation {
    fn new(seed: u64) -> FaultSimulation {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let noise = [
            (Symptom::Failed, 0.003),
            (Symptom::Rejected, 0.03),
            (Symptom::Refused, 0.02),
            (Symptom::Cancelled, 0.05),
            (Symptom::Abandoned, 0.005),
        ];
        let mut sim = FaultSimulation {
            second: 0,
            rates: [
                [5.0, 5.0, 10.0, 40.0][rng.random_range(0..4)],
                rng.random_range(0.02..0.5),
                rng.random_range(0.1..5.0),
            ],
            noise: noise.map(|(symptom, most)| (symptom, rng.random_range(0.0..most))),
            phase: rng.random_range(0.0..std::f64::consts::TAU),
            nodes: (0..rng.random_range(3..6usize)).map(|_| Node::default()).collect(),
            services: Vec::new(),
            events: Vec::new(),
            later: BTreeMap::new(),
            scanners: Vec::new(),
            fault: None,
            place: Place::Anywhere,
            is_hit: false,
            entrance: None,
            commits: [vec![0], vec![0], vec![0], Vec::new()],
            rules: Rules::new(),
            traffic: FleetTraffic::default(),
            victims: 0,
            node_died: None,
            has_shut_down: false,
            maintenance: BTreeSet::new(),
            audience: Audience::Strangers,
            rng,
        };
        RULES.into_iter().for_each(|name| sim.add_rule(name, forwarding(&[1; PODS])));
        sim
    }

    /// Adds healthy rules. Each hundredth shares its targets with the first.
    fn add_other_rules(&mut self, count: usize) {
        for number in 0..count {
            let mut rule = forwarding(&[1; PODS]);
            let Action::Forward(targets) = &mut rule.action else { unreachable!() };
            targets.iter_mut().for_each(|it| it.address.port += 10 * (1 + number % 100) as u16);
            self.add_rule(&format!("other-{number}"), rule);
        }
    }

    fn add_rule(&mut self, name: &str, rule: Rule) {
        let pods = std::array::from_fn(|pod| Arc::new(rule.targets()[pod].address.clone()));
        self.services.push(Service { id: id(name), pods });
        self.rules.insert(id(name), (Version::FIRST, Arc::new(rule)));
    }

    fn visit_others(&mut self, tide: f64) {
        let others = (self.services.len() - RULES.len()) as f64;
        if others == 0.0 {
            return;
        }

        for _ in 0..arrivals(&mut self.rng, BUSIEST_OTHER_RATE * tide * (others + 1.0).ln()) {
            let rank = (others + 1.0).powf(self.rng.random()) as usize;
            if !self.loses_client() {
                self.request(RULES.len() + rank - 1, None);
            }
        }
    }

    /// Whether a fault of the first node prevents a client of another rule from reaching that rule.
    fn loses_client(&mut self) -> bool {
        let Some((fault, share)) = self.fault else { return false };
        self.rng.random_bool(share) && self.nodes[0].suffers(fault)
    }

    /// The seconds since an event of this kind began.
    fn since(&self, is_meant: fn(&Event) -> bool) -> Option<(u64, Event)> {
        let (start, event) = self.events.iter().find(|(_, event)| is_meant(event))?;
        Some((self.second.checked_sub(*start)?, *event))
    }

    fn has_deleted_blog(&self) -> bool {
        self.since(|it| matches!(it, Event::Delete)).is_some()
    }

    /// One second of traffic.
    fn step(&mut self) {
        // The traffic doubles and halves again within the hour, and the events of the chat come in waves.
        let wave =
            |period: f64| (self.phase + self.second as f64 * std::f64::consts::TAU / period).sin();
        let (tide, events) = (1.5 + 0.5 * wave(3_600.0), 0.45 + 0.4 * wave(600.0));
        let night = self.since(|it| matches!(it, Event::Lull)).map_or(0, |(age, _)| age);
        let tide = tide * 0.1f64.powf(night as f64 / 3_600.0);
        let has_stopped = matches!(self.since(|it| matches!(it, Event::Stop)), Some((..900, _)));
        if let Some((0, _)) = self.since(|it| matches!(it, Event::Redirect | Event::Delete)) {
            self.commits[BLOG].push(self.second);
        }
        if let Some((..180, _)) = self.since(|it| matches!(it, Event::HandshakeScan)) {
            self.nodes[0].connections.failed += arrivals(&mut self.rng, 20.0) as u64;
            self.nodes[0].connections.fault = Some(ConnectionFault::Handshake);
        }
        let visits = self.rates.map(|rate| arrivals(&mut self.rng, rate * tide));
        // A full node turns away the clients of all rules. Sparing some would dilute the fault.
        let is_full = matches!(self.fault, Some((Fault::Shedding | Fault::NoDescriptors, _)));
        (0..visits[SHOP]).filter(|_| !has_stopped).for_each(|_| self.visit_shop());
        for _ in 0..visits[BLOG] {
            let closes_tab = self.rng.random_bool(0.05);
            let left = closes_tab
                .then(|| Symptom::of_leaving(Duration::from_secs(self.rng.random_range(0..3))));
            let rule = if self.has_deleted_blog() { SHOP } else { BLOG };
            for number in 0..20 {
                if !(is_full && self.loses_client()) {
                    self.request(rule, left.filter(|_| number >= 5));
                }
            }
        }
        for _ in 0..visits[CHAT] {
            if is_full && self.loses_client() {
                continue;
            }
            let (wait, symptom) = if self.rng.random_bool(events) {
                (self.rng.random_range(0..30), None)
            } else {
                (30, Some(Symptom::AbandonedLate))
            };
            self.end_after(wait, CHAT, symptom);
            if self.rng.random_bool(0.2) {
                let seconds = self.rng.random_range(2..300);
                self.stream(CHAT, seconds);
            }
        }
        for Pending { rule, symptom, is_hit, node } in
            self.later.remove(&self.second).unwrap_or_default()
        {
            (self.is_hit, self.entrance) = (is_hit, node);
            self.request(rule, symptom);
        }
        (self.is_hit, self.entrance) = (false, None);
        self.scanners.retain(|scanner| scanner.until > self.second);
        for Scanner { rule, symptom, client, rate, .. } in self.scanners.clone() {
            for _ in 0..arrivals(&mut self.rng, rate) {
                let pod = self.rng.random_range(0..PODS);
                self.count(rule, pod, client, Some(symptom));
            }
        }
        self.visit_others(tide);
        self.report();
        self.second += 1;
    }

    /// Each rule gets four scanners and four harmless commits an hour.
    fn disturb(&mut self, rules: std::ops::Range<usize>) {
        for rule in rules {
            if rule == BLOG && self.has_deleted_blog() {
                continue;
            }
            if self.rng.random_ratio(1, 900) {
                self.commits[rule].push(self.second);
            }
            if self.rng.random_ratio(1, 900) {
                let symptom = if self.rng.random() { Symptom::Rejected } else { Symptom::Refused };
                let (client, rate) = (self.client(), self.rng.random_range(0.5..30.0));
                let until = self.second + self.rng.random_range(5..180);
                self.scanners.push(Scanner {
                    rule,
                    symptom,
                    client,
                    rate,
                    until,
                    is_crawler: false,
                });
            }
        }
    }

    fn visit_shop(&mut self) {
        let node = self.rng.random_range(0..self.nodes.len());
        let fault = self.fault.filter(|(_, share)| match self.place {
            Place::Node => node == 0,
            Place::Region => node.is_multiple_of(2),
            _ => self.rng.random_bool(*share),
        });
        (self.is_hit, self.entrance) = (fault.is_some(), Some(node));
        self.victims += u64::from(self.is_hit);
        match fault.map(|(fault, _)| fault) {
            None | Some(Fault::ClosedPort) => self.request(SHOP, None),
            Some(Fault::Hang(patience)) => {
                let symptom = Symptom::of_leaving(Duration::from_secs(patience));
                self.end_after(patience, SHOP, Some(symptom));
            }
            Some(Fault::ServerError | Fault::GrpcError) => {
                self.request(SHOP, Some(Symptom::Failed))
            }
            Some(Fault::Lockout) => self.request(SHOP, Some(Symptom::Refused)),
            Some(Fault::NotFound) => self.request(SHOP, Some(Symptom::Rejected)),
            Some(Fault::DeadPod) => self.at_first_pod(Symptom::Failed),
            Some(Fault::RejectingPod) => self.at_first_pod(Symptom::Rejected),
            Some(Fault::Stall(patience)) => self.stream(SHOP, patience),
            Some(Fault::Takeover) => self.request(PROMO, Some(Symptom::Rejected)),
            Some(Fault::RedirectLoop) => {
                // Browsers follow twenty redirects. So many for a few pages look like a crawler.
                let followed = if self.fault == Some((Fault::RedirectLoop, 1.0)) { 20 } else { 1 };
                (0..followed).for_each(|_| self.request(SHOP, Some(Symptom::Redirected)))
            }
            Some(Fault::EmptyPages) => self.request(SHOP, Some(Symptom::Empty)),
            Some(Fault::Slowness) => self.end_after(SLOW_SECONDS, SHOP, Some(Symptom::Slow)),
            Some(of_node) => assert!(self.nodes[0].suffers(of_node)),
        }
        (self.is_hit, self.entrance) = (false, None);
    }

    fn at_first_pod(&mut self, symptom: Symptom) {
        self.count_client(SHOP, 0, Some(symptom));
    }

    fn end_after(&mut self, seconds: u64, rule: usize, symptom: Option<Symptom>) {
        let pending = Pending { rule, symptom, is_hit: self.is_hit, node: self.entrance };
        self.later.entry(self.second + seconds).or_default().push(pending);
    }

    fn is_closed(&self, node: usize) -> bool {
        node == 0 && matches!(self.fault, Some((Fault::ClosedPort, _)))
    }

    /// Gives a request its path and its replica.
    fn sample(
        &mut self,
        rule: usize,
        pod: usize,
        client: u32,
        symptom: Option<Symptom>,
    ) -> RequestSample {
        let paths =
            [("GET", "/"), ("GET", "/items/17"), ("GET", "/static/app.js"), ("POST", "/cart")];
        let (method, path) = match self.place {
            Place::Path if self.is_hit => ("POST", "/checkout"),
            _ if self.scanners.iter().any(|it| it.client == client && it.is_crawler) => {
                ("GET", "/calendar/3000")
            }
            _ if self.scanners.iter().any(|it| it.client == client) && client.is_multiple_of(2) => {
                ("GET", "/wp-login.php")
            }
            _ => paths[self.rng.random_range(0..paths.len())],
        };
        let replica = match self.place {
            Place::Replica if pod == 0 => u8::from(!self.is_hit),
            _ => self.rng.random_range(0..2),
        };
        RequestSample {
            target: (symptom != Some(Symptom::Refused))
                .then(|| self.services[rule].pods[pod].to_string()),
            replica: Some([10, 2, pod as u8, replica].into()),
            status: match symptom {
                Some(Symptom::Failed) => 500,
                Some(Symptom::Rejected) => 404,
                _ => 200,
            },
            symptom,
            ..RequestSample::new(method, path, Ipv4Addr::from_bits(client).into())
        }
    }

    /// A response that begins now, and that its client ends after these seconds.
    fn stream(&mut self, rule: usize, seconds: u64) {
        let node = self.node();
        if self.is_closed(node) {
            return;
        }
        self.nodes[node].counted(rule).outcomes.requests += 1;
        self.nodes[node].counted(rule).begun += 1;
        self.end_after(seconds, rule, Some(Symptom::Unfinished));
    }

    fn node(&mut self) -> usize {
        let node = self.entrance.unwrap_or_else(|| self.rng.random_range(0..self.nodes.len()));
        let has_moved = self.since(|it| matches!(it, Event::Move)).is_some();
        if has_moved { 1 % self.nodes.len() } else { node }
    }

    fn client(&mut self) -> u32 {
        self.rng.random_range(0x2000_0000..0x6000_0000)
    }

    /// The address of an ordinary client whose nearest node is `home`.
    fn ordinary_client(&mut self, home: usize) -> u32 {
        match self.audience {
            Audience::Strangers => self.client(),
            Audience::Shared(count) => 0x6100_0001 + (self.rng.random_range(0..count) << 8),
            Audience::Sessions => {
                let slots = (self.rates[SHOP] * 2.0).clamp(4.0, 200.0) as u64;
                let slot = self.rng.random_range(0..slots);
                let visit = (self.second + slot * 60 / slots) / 60;
                0x2000_0001 + ((((visit * 8 + home as u64) * 200 + slot) as u32) << 8)
            }
        }
    }

    /// A client request, which goes to a pod that works.
    fn request(&mut self, rule: usize, symptom: Option<Symptom>) {
        let noise = self.noise.into_iter().find(|(_, share)| self.rng.random_bool(*share));
        let has_bad_pod = rule < RULES.len()
            && matches!(self.fault, Some((Fault::DeadPod | Fault::RejectingPod, _)));
        let pod = self.rng.random_range(usize::from(has_bad_pod)..PODS);
        self.count_client(rule, pod, symptom.or(noise.map(|(symptom, _)| symptom)));
    }

    fn count_client(&mut self, rule: usize, pod: usize, symptom: Option<Symptom>) {
        if self.audience == Audience::Strangers {
            let client = self.client();
            return self.count(rule, pod, client, symptom);
        }

        let home = self.entrance.unwrap_or_else(|| self.rng.random_range(0..self.nodes.len()));
        let (entrance, client) = (self.entrance.replace(home), self.ordinary_client(home));
        self.count(rule, pod, client, symptom);
        self.entrance = entrance;
    }

    fn count(&mut self, rule: usize, pod: usize, client: u32, symptom: Option<Symptom>) {
        let node = self.node();
        if self.is_closed(node) {
            return;
        }
        let pod = if self.is_hit && self.place == Place::Replica { 0 } else { pod };
        let is_slow = symptom == Some(Symptom::Slow);
        let seconds = if is_slow { SLOW_SECONDS as f64 } else { REGIONS[node % 2].1 / 1e3 };
        if self.nodes[node].wants_sample(&self.services[rule].id) {
            let mut sample =
                self.sample(rule, pod, client, symptom.filter(|it| *it != Symptom::Slow));
            sample.latency = Some(Duration::from_secs_f64(seconds));
            self.nodes[node].samples.get_mut(&self.services[rule].id).unwrap().1.push(sample);
        }

        let is_local = rule == BLOG && self.since(|it| matches!(it, Event::Redirect)).is_some();
        let is_rejected = node == 0 && matches!(self.fault, Some((Fault::BadCertificate, _)));
        self.nodes[node].connections.usable += u64::from(!is_rejected);
        let counted = self.nodes[node].counted(rule);
        if symptom == Some(Symptom::Unfinished) {
            counted.finished += 1;
        } else {
            counted.outcomes.requests += 1;
        }
        if is_local {
            return;
        }
        if matches!(symptom, None | Some(Symptom::Slow)) {
            let latency = Duration::from_secs_f64(seconds * self.rng.random_range(0.5..2.0));
            counted.latencies[pod].add(Latencies::bucket(latency), 1);
        }
        // Only the receiver of the latencies counts slow requests.
        let symptom = symptom.filter(|it| *it != Symptom::Slow);
        symptom.into_iter().for_each(|symptom| counted.outcomes[symptom] += 1);
        counted.rejected[pod] += u64::from(symptom == Some(Symptom::Rejected));
        match (symptom, self.fault) {
            (None | Some(Symptom::Rejected | Symptom::Redirected | Symptom::Empty), _)
            | (Some(Symptom::Failed), Some((Fault::GrpcError, _))) => {
                counted.attempts[pod].succeeded += 1
            }
            (Some(Symptom::Failed), Some((Fault::DeadPod, _))) => {
                counted.attempts[pod].unconnected += 1
            }
            (Some(Symptom::Failed), _) => counted.attempts[pod].failed += 1,
            (Some(Symptom::Refused), _) => {
                counted.refused_clients.merge(ClientSet::of(Ipv4Addr::from_bits(client).into()))
            }
            _ => {}
        }
    }

    fn report(&mut self) {
        let budget = SummaryBudget::among(self.nodes.len());
        for (number, node) in
            self.nodes.iter_mut().enumerate().skip(usize::from(self.node_died.is_some()))
        {
            let summary = node.summarize(&self.services, budget, s(self.second));
            let name = NodeId::parse(&format!("n{number}")).unwrap();
            self.traffic.add_summary(&name, REGIONS[number % 2].0, &summary, s(self.second));
        }
    }

    /// Each commit changes the rule's protection, and its revision is its second.
    fn versions(&self) -> Versions {
        let version = |(number, second): (usize, &u64)| {
            let protections = vec![Protection {
                admits_strangers: false,
                kind: ProtectionKind::Access,
                when: Vec::new(),
                settings: number.to_string().into(),
            }];
            PastVersion {
                version: Version::new(number as u64 + 1).unwrap(),
                revision: Revision(*second),
                age: Duration::from_secs(self.second - second),
                author: String::new(),
                sync_source: None,
                outline: Some(Outline { protections, ..Outline::default() }),
                is_first: number == 0,
                is_staged: false,
                has_moved_protection: false,
                targets: Default::default(),
            }
        };
        let histories = self
            .commits
            .iter()
            .map(|seconds| seconds.iter().enumerate().rev().map(version).collect());
        let mut versions: Versions = RULES.map(id).into_iter().zip(histories).collect();
        if self.has_deleted_blog() {
            versions.get_mut(&id("blog")).unwrap()[0].outline = None;
        }
        versions
    }

    /// The errors and warnings, in the order of `check`.
    fn problems(&self) -> Vec<Finding> {
        let mut lines = shown(&self.findings());
        lines.retain(|it| it.part_of.is_none());
        worst_first(&mut lines);
        lines
    }

    fn findings(&self) -> Vec<Finding> {
        let (now, versions) = (s(self.second), self.versions());
        let overview = Overview::for_problems(&self.traffic, &self.rules, now);
        let mut found = traffic_problems(&overview, &self.traffic, &self.rules, &versions, now);
        found.extend(refusal_problems(&self.traffic, &versions, now));
        found.extend(lost_clients(&self.traffic, &BTreeSet::new(), now));
        if let Some(second) = self.node_died.filter(|_| self.has_shut_down) {
            found.extend(stranded_by_shutdown(
                &self.traffic,
                &NodeId::parse("n0").unwrap(),
                s(second),
                now,
            ));
        } else if let Some(second) = self.node_died {
            let gone =
                Finding::new(Severity::Error, ProblemKind::NodeGone, "n0 is gone".to_owned(), "");
            found.push(gone.with_node(NodeId::parse("n0")).with_since(s(second)));
        }

        found.retain(|it| it.severity != Severity::Notice);
        assess(
            &mut found,
            &UrgencyContext {
                traffic: &self.traffic,
                rules: &self.rules,
                maintenance: &self.maintenance,
                now,
            },
        );
        found
    }

    fn run(&mut self, seconds: u64, disturbed: std::ops::Range<usize>) {
        for _ in 0..seconds {
            self.disturb(disturbed.clone());
            self.step();
        }
    }
}
