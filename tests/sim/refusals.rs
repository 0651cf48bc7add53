//! An hour of a fleet's traffic with ordinary refusals raises no problem, and a bad commit in the same
//! traffic is found.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::Range;
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tradewind_model::ids::{NodeId, Revision, RuleId, Version};
use tradewind_model::moment::Moment;
use tradewind_model::reports::clients::ClientSet;
use tradewind_model::reports::refusal::RefusalCause::{
    Access, Authentication, NoCredentials, NoRule, RateLimit,
};
use tradewind_model::reports::refusal::{
    RefusalCause, RefusalReason, RefusalSummary, Refusals, RuleRefusals,
};
use tradewind_model::reports::summary::{RuleSummary, TrafficSummary};
use tradewind_model::rule::outline::{Outline, Protection, ProtectionKind};
use tradewind_monitor::fleet::node_state::Severity;
use tradewind_monitor::fleet::problem::Finding;
use tradewind_monitor::problems::refusal_problems::{refusal_problems, suspects};
use tradewind_monitor::refusals::changes::{PastVersion, Versions};
use tradewind_monitor::traffic::fleet_traffic::FleetTraffic;
use tradewind_test_support::{seed_or, sized};

/// The judgement is statistical: about one simulated hour in 400 has a false alarm. The seeds are
/// therefore fixed. With these two, traffic falls for half an hour between two scanners.
const SEEDS: [u64; 2] = [5_878_530_468_208_875_585, 83];
const NODES: usize = 3;
/// The second in which the simulation begins. All rules are older than an hour then.
const START: u64 = 4_000;
/// The site that applies to all rules.
const SITE: &str = "edge";

/// A rule and its usual traffic.
struct Service {
    rule: &'static str,
    visits_per_second: f64,
    /// The requests of one visit, which come together.
    burst: u32,
    clients: u32,
    /// The share of visits that begin with a refusal, and its cause.
    refused: (f64, RefusalCause),
}

const SERVICES: [Service; 6] = [
    Service {
        rule: "shop",
        visits_per_second: 40.0,
        burst: 1,
        clients: 5_000,
        refused: (0.02, Access),
    },
    Service {
        rule: "api",
        visits_per_second: 15.0,
        burst: 1,
        clients: 200,
        refused: (0.02, RateLimit),
    },
    Service {
        rule: "app",
        visits_per_second: 5.0,
        burst: 1,
        clients: 300,
        refused: (0.05, Authentication),
    },
    Service {
        rule: "wiki",
        visits_per_second: 0.5,
        burst: 1,
        clients: 40,
        refused: (1.0, NoCredentials),
    },
    Service {
        rule: "blog",
        visits_per_second: 0.05,
        burst: 30,
        clients: 500,
        refused: (0.05, Access),
    },
    Service {
        rule: "hook",
        visits_per_second: 0.017,
        burst: 1,
        clients: 1,
        refused: (0.05, Access),
    },
];

/// Requests that are all refused, from some addresses for some time.
struct Scanner {
    /// None for unknown hosts.
    rule: Option<&'static str>,
    cause: RefusalCause,
    addresses: Range<u32>,
    per_second: u32,
    until: u64,
}

/// The clients of a rule that a commit has locked out.
struct Lockout {
    rule: &'static str,
    cause: RefusalCause,
    percent: u32,
}

struct TrafficSimulation {
    rng: ChaCha8Rng,
    second: u64,
    traffic: FleetTraffic,
    revision: u64,
    /// The versions of each rule with their seconds, the newest first.
    versions: BTreeMap<RuleId, Vec<(u64, PastVersion)>>,
    scanners: Vec<Scanner>,
    lockout: Option<Lockout>,
    /// What each node has counted in this second.
    counted: [BTreeMap<&'static str, RuleRefusals>; NODES],
    requests: u64,
    refused: u64,
}

fn id(text: &str) -> RuleId {
    RuleId::parse(text).unwrap()
}

/// The site decides on access, and each rule on everything else.
fn decider(rule: &'static str, cause: RefusalCause) -> &'static str {
    if cause == Access { SITE } else { rule }
}

/// A version with every kind of protection. Different numbers stand for different settings.
fn outline(rule: &str, settings: u64) -> Option<Outline> {
    let protection = |kind| Protection {
        kind,
        when: Vec::new(),
        settings: settings.to_string().into(),
        admits_strangers: false,
    };
    let protections = ProtectionKind::ALL.map(protection).to_vec();
    Some(Outline { is_site: rule == SITE, protections, ..Outline::default() })
}

impl TrafficSimulation {
    fn new(rng: ChaCha8Rng) -> TrafficSimulation {
        let mut sim = TrafficSimulation {
            rng,
            second: 0,
            traffic: FleetTraffic::default(),
            revision: 0,
            versions: BTreeMap::new(),
            scanners: Vec::new(),
            lockout: None,
            counted: Default::default(),
            requests: 0,
            refused: 0,
        };
        for rule in SERVICES.iter().map(|service| service.rule).chain([SITE]) {
            sim.commit(rule, outline(rule, 0));
        }
        sim.second = START;
        sim
    }

    fn now(&self) -> Moment {
        Moment::START + Duration::from_secs(self.second)
    }

    fn commit(&mut self, rule: &str, outline: Option<Outline>) {
        self.revision += 1;
        let versions = self.versions.entry(id(rule)).or_default();
        let version = PastVersion {
            version: Version::new(versions.len() as u64 + 1).unwrap(),
            revision: Revision(self.revision),
            age: Duration::ZERO,
            author: String::new(),
            sync_source: None,
            outline,
            is_first: versions.is_empty(),
            is_staged: false,
            has_moved_protection: false,
            targets: Default::default(),
        };
        versions.insert(0, (self.second, version));
    }

    /// Makes a commit that does not lock any client out. Half of these commits change the
    /// protection, for example by adding a user.
    fn commit_harmlessly(&mut self) {
        let rule = SERVICES.get(self.rng.random_range(0..8)).map_or(SITE, |service| service.rule);
        let same = self.versions[&id(rule)][0].1.outline.clone();
        let outline = if self.rng.random() { outline(rule, self.revision) } else { same };
        self.commit(rule, outline);
    }

    fn start_scanner(&mut self) {
        let service = SERVICES.get(self.rng.random_range(0..8));
        let first = self.rng.random_range(0x2000_0000..0x6000_0000);
        // Only a busy rule is scanned from many addresses. On a quiet one, no count could tell
        // that from its clients.
        let is_busy = service.is_some_and(|service| service.visits_per_second > 10.0);
        let addresses = self.rng.random_range(1..if is_busy { 30 } else { 4 });
        self.scanners.push(Scanner {
            rule: service.map(|service| service.rule),
            cause: service.map_or(NoRule, |service| service.refused.1),
            addresses: first..first + addresses,
            per_second: self.rng.random_range(3..40),
            until: self.second + self.rng.random_range(5..30),
        });
    }

    /// One second of traffic, and the problems after it.
    fn step(&mut self) -> Vec<Finding> {
        // The traffic rises and falls by 40 % within the hour.
        let tide = 1.0 + 0.4 * (self.second as f64 * std::f64::consts::TAU / 3_600.0).sin();
        for service in &SERVICES {
            let mut time = 0.0;
            loop {
                time -= (1.0 - self.rng.random::<f64>()).ln() / (service.visits_per_second * tide);
                if time >= 1.0 {
                    break;
                }
                self.visit(service);
            }
        }
        let mut scanners = std::mem::take(&mut self.scanners);
        scanners.retain(|scanner| scanner.until > self.second);
        for scanner in &scanners {
            for _ in 0..scanner.per_second {
                let client = self.rng.random_range(scanner.addresses.clone());
                self.request(scanner.rule, client, Some(scanner.cause));
            }
        }
        self.scanners = scanners;
        self.report();
        self.second += 1;
        self.problems()
    }

    fn visit(&mut self, service: &Service) {
        let number = self.rng.random_range(0..service.clients);
        let (rule, client) = (Some(service.rule), 0xc600_0000 + number);
        let lockout = self.lockout.as_ref().filter(|lockout| lockout.rule == service.rule);
        let cause = lockout.filter(|it| number % 100 < it.percent).map(|it| it.cause);
        if cause.is_none() && self.rng.random_bool(service.refused.0) {
            self.request(rule, client, Some(service.refused.1));
        }
        (0..service.burst).for_each(|_| self.request(rule, client, cause));
    }

    fn request(&mut self, rule: Option<&'static str>, client: u32, refusal: Option<RefusalCause>) {
        self.requests += 1;
        self.refused += u64::from(refusal.is_some());
        let Some(rule) = rule else { return };
        let client = IpAddr::from(Ipv4Addr::from_bits(client));
        let node = &mut self.counted[self.rng.random_range(0..NODES)];
        let counted = node.entry(rule).or_default();
        counted.answered += u64::from(refusal != Some(NoRule));
        if rule == "api" {
            counted.limited.insert(client, 0, refusal == Some(RateLimit));
        }
        if let Some(cause) = refusal {
            let by = (cause != NoRule).then(|| id(decider(rule, cause)));
            let (reason, clients) = (RefusalReason { cause, by }, ClientSet::of(client));
            Refusals { reason, requests: 1, clients }.add_to(&mut counted.causes);
        }
    }

    fn report(&mut self) {
        for (number, rules) in std::mem::take(&mut self.counted).into_iter().enumerate() {
            let rules = rules.into_iter().map(|(rule, refusals)| RuleSummary {
                refusals: Some(refusals),
                ..RuleSummary::new(id(rule))
            });
            let summary = TrafficSummary {
                window: Duration::from_secs(1),
                rules: rules.collect(),
                refusals: Some(RefusalSummary::default()),
                ..TrafficSummary::default()
            };
            let node = NodeId::parse(&format!("n{number}")).unwrap();
            self.traffic.add_summary(&node, "fra", &summary, self.now());
        }
    }

    /// The errors and warnings, found as an orchestrator finds them.
    fn problems(&self) -> Vec<Finding> {
        let aged = |(second, version): &(u64, PastVersion)| PastVersion {
            age: Duration::from_secs(self.second - second),
            ..version.clone()
        };
        let history = |id: RuleId| (id.clone(), self.versions[&id].iter().map(aged).collect());
        let suspects = suspects(&self.traffic, self.now());
        let versions: Versions = suspects.into_iter().map(history).collect();
        let mut problems = refusal_problems(&self.traffic, &versions, self.now());
        problems.retain(|problem| problem.severity != Severity::Notice);
        problems
    }

    /// Ordinary traffic. A commit comes every two minutes, and a scanner with every third one.
    fn run_without_problems(&mut self, seconds: u64) {
        for _ in 0..seconds {
            let commits = self.rng.random_ratio(1, 120);
            if commits {
                self.commit_harmlessly();
            }
            if commits && self.rng.random_ratio(1, 3) || self.rng.random_ratio(1, 900) {
                self.start_scanner();
            }
            let problems = self.step();
            assert!(problems.is_empty(), "after {} s: {problems:#?}", self.second - START);
        }
    }
}

/// A generator with this seed, unless `TEST_SEED` gives another.
fn seeded(seed: u64) -> ChaCha8Rng {
    ChaCha8Rng::seed_from_u64(seed_or(seed))
}

#[test]
fn normal_refusal_rate_raises_no_alert() {
    for seed in SEEDS.into_iter().take(sized(1, 2)) {
        let mut sim = TrafficSimulation::new(seeded(seed));
        sim.run_without_problems(3_600);
        let share = sim.refused as f64 / sim.requests as f64;
        println!("{} requests, {:.1} % refused", sim.requests, share * 100.0);
        assert!((0.03..0.1).contains(&share), "{share}");
        assert!(sim.revision > 15, "there were commits");
    }
}

#[test]
#[ignore = "slow"]
fn commit_that_locks_out_clients_is_reported_until_reverted() {
    let mut rng = seeded(1);
    for (rule, cause, percent, seconds_max) in [
        ("shop", Access, 100, 10),
        ("shop", Access, 60, 60),
        ("shop", NoRule, 100, 10),
        ("api", RateLimit, 100, 40),
        ("app", Authentication, 100, 20),
        ("wiki", NoCredentials, 100, 240),
        ("blog", NoRule, 100, 900),
    ] {
        let mut sim = TrafficSimulation::new(rng);
        // The lockout begins when the traffic is at its average.
        sim.run_without_problems(800);
        sim.scanners.clear();
        (0..600).for_each(|_| assert_eq!(sim.step(), []));

        let subject = decider(rule, cause);
        let (_, good) = sim.versions[&id(subject)][0].clone();
        sim.commit(subject, outline(subject, u64::MAX).filter(|_| cause != NoRule));
        let revision = Some(Revision(sim.revision));
        sim.lockout = Some(Lockout { rule, cause, percent });
        sim.commit("hook", outline("hook", 1));

        let found = (1..=seconds_max).find_map(|seconds| Some((seconds, sim.step().pop()?)));
        let (seconds, problem) = found.unwrap_or_else(|| panic!("{rule} {cause:?} is not found"));
        println!("after {seconds} s: {}", problem.line());
        assert_eq!((problem.severity, problem.revision), (Severity::Error, revision));
        let undo = format!("tradewind rule rollback {subject} --to {}", good.version.get());
        assert_eq!(problem.command, Some(undo));
        let named = (0..300).filter(|_| sim.step().iter().any(|it| it.revision == revision));
        let named = named.count();
        assert!(named >= 150, "{rule} {cause:?} is named for {named} s of 300");

        sim.commit(subject, good.outline);
        sim.lockout = None;
        (0..60).for_each(|_| assert_eq!(sim.step(), [], "after the undo"));
        rng = sim.rng;
    }
}
