//! Draws a fault with its place, and compares the first problem with them.

use std::net::Ipv4Addr;

use rand::RngExt;
use tradewind_model::ids::{NodeId, Revision};
use tradewind_model::reports::outcome_counts::Symptom;
use tradewind_model::samples::id;
use tradewind_monitor::fleet::node_state::Severity;
use tradewind_monitor::fleet::problem::Finding;
use tradewind_monitor::fleet::problem_kind::ProblemKind;
use tradewind_test_support::sized;

use super::{BLOG, Event, Fault, FaultSimulation, PROMO, Place, RULES, SHOP, Scanner};

/// A fault, where it is, and the kind of its problem.
pub(super) fn draw_fault(seed: u64, patience: u64) -> (Fault, Place, &'static str) {
    let faults = [
        (Fault::Hang(patience), Place::Anywhere, "rule_hangs"),
        (Fault::Hang(patience), Place::Node, "rule_hangs"),
        (Fault::Hang(patience), Place::Path, "rule_hangs"),
        (Fault::ServerError, Place::Anywhere, "rule_fails"),
        (Fault::ServerError, Place::Node, "rule_fails"),
        (Fault::ServerError, Place::Region, "rule_fails"),
        (Fault::ServerError, Place::Path, "rule_fails"),
        (Fault::ServerError, Place::Replica, "rule_fails"),
        (Fault::GrpcError, Place::Anywhere, "rule_fails"),
        (Fault::Lockout, Place::Anywhere, "refusals_rose"),
        (Fault::Lockout, Place::Region, "refusals_rose"),
        (Fault::NotFound, Place::Anywhere, "rejections_rose"),
        (Fault::NotFound, Place::Path, "rejections_rose"),
        (Fault::Shedding, Place::Anywhere, "node_overloaded"),
        (Fault::DeadPod, Place::Pod, "rule_fails"),
        (Fault::RejectingPod, Place::Pod, "rejections_rose"),
        (Fault::Stall(patience), Place::Anywhere, "rule_hangs"),
        (Fault::Takeover, Place::Anywhere, "rejections_rose"),
        (Fault::RedirectLoop, Place::Anywhere, "responses_changed"),
        (Fault::EmptyPages, Place::Anywhere, "responses_changed"),
        (Fault::Slowness, Place::Anywhere, "rule_slow"),
        (Fault::NoDescriptors, Place::Anywhere, "node_full"),
        (Fault::BadCertificate, Place::Anywhere, "connections_fail"),
        (Fault::Malformed, Place::Anywhere, "requests_unrouted"),
        (Fault::ClosedPort, Place::Node, "visitors_lost"),
    ];
    faults[seed as usize % faults.len()]
}

/// Whether a problem names the place of the fault, and none for a fault that is everywhere.
fn names_place(sim: &FaultSimulation, fault: Fault, problem: &Finding) -> bool {
    let is_of_node = matches!(
        fault,
        Fault::Shedding | Fault::NoDescriptors | Fault::BadCertificate | Fault::Malformed
    );
    let has = |part: &str| problem.text().contains(part);
    match sim.place {
        Place::Anywhere if !is_of_node => !has("; only "),
        Place::Anywhere | Place::Node => problem.node == NodeId::parse("n0"),
        Place::Region => has("only at region fra"),
        Place::Path => has("only for POST /checkout"),
        Place::Pod => has(&sim.services[SHOP].pods[0].to_string()),
        Place::Replica => has("only at replica 10.2.0.0 "),
    }
}

/// The seconds until the first problem named the fault.
fn find_fault(seed: u64, other_rules: usize) -> Option<u64> {
    let mut sim = FaultSimulation::new(seed);
    sim.add_other_rules(other_rules);
    let (fault, place, kind) = draw_fault(seed, sim.rng.random_range(1..20));
    let share: f64 = [0.1, 0.15, 0.3, 1.0][seed as usize % 4];
    let share = match (fault, place) {
        (Fault::Malformed, _) => {
            // The load balancer is in front of all rules.
            sim.rates[BLOG..].fill(0.0);
            1.0
        }
        (Fault::ServerError, Place::Path) if share == 1.0 => 0.03,
        (_, Place::Path | Place::Pod | Place::Replica) => share.min(0.25),
        _ => share,
    };
    sim.run(240, SHOP..3);
    let changed = match fault {
        _ if place == Place::Region => None,
        Fault::Lockout | Fault::NotFound | Fault::RedirectLoop | Fault::EmptyPages => Some(SHOP),
        Fault::Takeover => Some(PROMO),
        _ => None,
    };
    let commit = changed.map(|_| Revision(sim.second));
    sim.commits[changed.unwrap_or(SHOP)].extend(commit.map(|it| it.0));
    (sim.fault, sim.place) = (Some((fault, share)), place);
    let rule = Some(id(RULES[changed.unwrap_or(SHOP)]));
    let is_about_it =
        |it: &Finding| it.rule == rule || it.rule.is_none() && it.node == NodeId::parse("n0");
    let found = (3..=60).step_by(3).find(|_| {
        sim.run(3, BLOG..3);
        sim.problems().first().is_some_and(|it| {
            let has_kind = it.kind.as_str() == kind
                || fault == Fault::RejectingPod && it.kind.as_str() == "target_rejects";
            has_kind
                && is_about_it(it)
                && names_place(&sim, fault, it)
                && (commit.is_none() || it.revision == commit)
        })
    });
    let texts =
        |sim: &mut FaultSimulation| Vec::from_iter(sim.problems().into_iter().map(|it| it.text()));
    if found.is_none() {
        println!("seed {seed}: missed {fault:?} of {share} at {place:?}: {:?}", texts(&mut sim));
    }
    if other_rules > 0 {
        return found;
    }

    sim.run(30, BLOG..3);
    sim.fault = None;
    sim.run(90, BLOG..3);
    // A scanner that has outlasted the fault continues its incident.
    let is_scanned = sim.scanners.iter().any(|it| it.rule == SHOP);
    assert!(
        is_scanned || !sim.problems().iter().any(is_about_it),
        "seed {seed}: {fault:?} is not gone: {:?}",
        texts(&mut sim)
    );
    found
}

/// A fault that a scanner masks counts as missed.
fn assert_90_percent_are_found(seeds: impl Iterator<Item = u64> + Clone) {
    let all = seeds.clone().count();
    let mut seconds: Vec<u64> = seeds.filter_map(|seed| find_fault(seed, 0)).collect();
    seconds.sort_unstable();
    println!(
        "{} of {all} found, half of them within {} s",
        seconds.len(),
        seconds[seconds.len() / 2]
    );
    assert!(seconds.len() * 10 >= all * 9);
}

/// The hours with an error, as `check` sees them every five seconds.
fn false_alarms(hours: u64) -> usize {
    let worst = |seed| {
        let mut sim = FaultSimulation::new(seed);
        let commit = if seed % 2 == 0 { Event::Redirect } else { Event::Delete };
        let events = [Event::Lull, Event::Stop, Event::Move, Event::HandshakeScan, commit];
        sim.events = events.map(|event| (sim.rng.random_range(300..3_300), event)).into();
        let problems = (0..720).flat_map(|_| {
            sim.run(5, SHOP..3);
            sim.problems()
        });
        let worst = problems.min_by_key(|it| it.severity)?;
        println!("seed {seed}: {:?} since {:?}: {}", worst.severity, worst.since, worst.text());
        Some(worst.severity)
    };
    (0..hours).filter_map(worst).filter(|severity| *severity == Severity::Error).count()
}

#[test]
#[ignore = "slow"]
fn injected_faults_are_diagnosed_within_one_minute() {
    assert_90_percent_are_found((0..50).step_by(sized(6, 1)));
}

#[test]
#[ignore = "slow"]
fn hour_of_healthy_traffic_raises_no_error() {
    assert_eq!(false_alarms(sized(1, 2)), 0);
}

#[test]
fn scanner_on_idle_service_raises_no_error() {
    let mut sim = FaultSimulation::new(1);
    sim.events = vec![(202, Event::Stop)];
    let client = sim.client();
    sim.run(200, SHOP..BLOG);

    // The pause between the scans keeps the incident open after the nodes have forgotten the client.
    let mut is_noticed = false;
    for pause in [30, 80] {
        let until = sim.second + 30;
        sim.scanners.push(Scanner {
            is_crawler: false,
            rule: SHOP,
            symptom: Symptom::Rejected,
            client,
            rate: 20.0,
            until,
        });

        for _ in 0..(30 + pause) / 5 {
            sim.run(5, SHOP..BLOG);
            for problem in sim.problems() {
                assert_ne!(problem.severity, Severity::Error, "{}", problem.text());
                is_noticed |= problem.kind == ProblemKind::RejectionsRose;
            }
        }
    }
    assert!(is_noticed);
}

/// The worst severity while the usual clients are gone, and two others get 404s.
fn severity_of_rejected(clients: [Ipv4Addr; 2]) -> Option<Severity> {
    let mut sim = FaultSimulation::new(1);
    sim.events = vec![(202, Event::Stop)];
    sim.run(200, SHOP..BLOG);

    let until = sim.second + 60;
    for (client, rate) in clients.map(u32::from).into_iter().zip([20.0, 1.0]) {
        sim.scanners.push(Scanner {
            rule: SHOP,
            symptom: Symptom::Rejected,
            client,
            rate,
            until,
            is_crawler: false,
        });
    }

    let problems = (0..12).flat_map(|_| {
        sim.run(5, SHOP..BLOG);
        sim.problems()
    });
    problems.filter(|it| it.kind == ProblemKind::RejectionsRose).map(|it| it.severity).min()
}

#[test]
#[ignore = "slow"]
fn rejections_are_errors_for_load_balancers_but_warnings_for_scanners() {
    let scanners = [Ipv4Addr::new(192, 0, 2, 1), Ipv4Addr::new(198, 51, 100, 1)];
    assert_eq!(severity_of_rejected(scanners), Some(Severity::Warning));

    let load_balancers = [Ipv4Addr::new(10, 0, 0, 1), Ipv4Addr::new(10, 0, 0, 2)];
    assert_eq!(severity_of_rejected(load_balancers), Some(Severity::Error));
}

#[test]
#[ignore = "nightly: needs an optimised build"]
fn nightly_90_percent_of_faults_are_correctly_diagnosed() {
    assert_90_percent_are_found(3_000..4_000);
}

#[test]
#[ignore = "nightly: needs an optimised build"]
fn nightly_false_alarm_rate_is_at_most_one_percent() {
    assert!(false_alarms(400) <= 4);
}

#[test]
#[ignore = "nightly: needs an optimised build"]
fn nightly_fault_detection_scales_to_20000_rules() {
    let [few, many] =
        [20, 20_000].map(|rules| (5_000..5_100).filter_map(|seed| find_fault(seed, rules)).count());
    println!("of 100 faults, {few} are named beside 20 rules, and {many} beside 20,000");
    assert!(many + 5 >= few);
}
