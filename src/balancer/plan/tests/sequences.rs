//! The invariants of a plan, for every sequence of up to four failures and each kind of rule and request.

use tradewind_model::rule::RetryOn;
use tradewind_test_support::sized;

use super::node::{PLAIN, Request, Rule, Setup, relay};
use crate::path_health::ForwardingPath;
use crate::plan::*;

const DEPTH: usize = sized(3, 4);
/// Each sequence of this length is also continued with failures until the plan stops.
const ENDLESS_AFTER: usize = 2;

const EVERYTHING: &[RetryOn] =
    &[RetryOn::ConnectFailure, RetryOn::Status(502), RetryOn::Status(503), RetryOn::Status(504)];

/// A single target; two primaries and a standby; a primary with replicas and a standby.
const TARGETS: [&[(u8, usize)]; 3] = [&[(0, 1)], &[(0, 1), (1, 1), (0, 1)], &[(0, 2), (1, 1)]];

/// `retry.attempts` and `retry.on`.
const POLICIES: [(Option<u32>, &[RetryOn]); 3] =
    [(Some(1), &[]), (None, &[]), (Some(3), EVERYTHING)];

/// GETs, PUTs and POSTs. A POST in `retry.methods` is a read.
const REQUESTS: [(RequestKind, BodyState, Binding); 6] = [
    (RequestKind::Read, BodyState::Kept, Binding::Free),
    (RequestKind::Read, BodyState::Kept, Binding::Policy),
    (RequestKind::Read, BodyState::Kept, Binding::Cookie),
    (RequestKind::Idempotent, BodyState::Kept, Binding::Free),
    (RequestKind::Idempotent, BodyState::Lost, Binding::Free),
    (RequestKind::Write, BodyState::Kept, Binding::Free),
];

#[test]
fn retry_invariants_hold_for_direct_requests() {
    enumerate(PLAIN);
}

#[test]
#[ignore = "slow"]
fn retry_invariants_hold_for_relayed_requests() {
    enumerate(Setup { reach: TargetReach::Relays, relays: 2, detours: 1, ..PLAIN });
}

#[test]
fn retry_invariants_hold_with_at_most_one_relay() {
    for relays in [0, 1] {
        enumerate(Setup { reach: TargetReach::Relays, relays, ..PLAIN });
    }
}

#[test]
#[ignore = "slow"]
fn retry_invariants_hold_with_fallback_path() {
    for reach in [TargetReach::DirectFirst, TargetReach::RelaysFirst] {
        enumerate(Setup { reach, relays: 2, ..PLAIN });
    }
}

#[test]
fn retry_invariants_hold_for_parent_cache_fetches() {
    enumerate(Setup { parents: 2, ..PLAIN });
    enumerate(Setup { parents: 1, reach: TargetReach::Relays, relays: 1, ..PLAIN });
}

#[test]
fn retry_invariants_hold_for_relays_and_hedged_attempts() {
    enumerate(Setup { scope: PlanScope::Target, ..PLAIN });
    enumerate(Setup {
        scope: PlanScope::Attempt,
        reach: TargetReach::DirectFirst,
        relays: 2,
        ..PLAIN
    });
}

#[test]
#[ignore = "slow"]
fn retry_invariants_hold_while_waiting_for_target() {
    let waiting = Setup { waits_for_target: true, ..PLAIN };
    enumerate(waiting);
    enumerate(Setup { scope: PlanScope::Target, ..waiting });
    enumerate(Setup { reach: TargetReach::Relays, relays: 1, ..waiting });
}

#[test]
fn retry_invariants_hold_across_localities() {
    let targets = &[(0, 1), (0, 1), (0, 1), (0, 2), (1, 1), (1, 1), (1, 1)];
    for (kind, body, binding) in REQUESTS {
        let setup = Setup { targets, localities: &[1, 1, 1, 2, 2], kind, body, binding, ..PLAIN };
        explore(&Rule::new(setup).request());
    }
}

#[test]
fn retries_stop_at_send_limit_for_largest_rules() {
    let large = Setup { targets: &[(0, 40); 10], attempts: Some(10), on: EVERYTHING, ..PLAIN };
    let relayed = Setup { reach: TargetReach::Relays, relays: 16, detours: 3, parents: 2, ..large };
    for setup in [large, relayed] {
        let rule = Rule::new(setup);
        let most = (0..20).map(|choice| sends_until_stop(rule.request(), choice)).max();
        assert!(most > Some(MAX_FREE_SENDS as usize), "{most:?}");
    }
}

fn enumerate(paths: Setup) {
    for targets in TARGETS {
        for (attempts, on) in POLICIES {
            for (kind, body, binding) in REQUESTS {
                // Only fetches of the cache have parents.
                if paths.parents > 0 && kind != RequestKind::Read {
                    continue;
                }
                let setup = Setup { targets, attempts, on, kind, body, binding, ..paths };
                explore(&Rule::new(setup).request());
            }
        }
    }
}

fn explore(request: &Request<'_>) {
    for (choice, (cause, delivery)) in request.possible_failures().into_iter().enumerate() {
        let mut request = request.clone();
        request.fail(cause, delivery);
        request.end_wait();
        check_step(&request);

        if request.node.sends.len() < DEPTH {
            explore(&request);
        }
        if request.node.sends.len() == ENDLESS_AFTER {
            sends_until_stop(request, choice);
        }
    }
}

/// Lets every further send fail, with the possible failure of this number.
fn sends_until_stop(mut request: Request<'_>, choice: usize) -> usize {
    while let PlanStep::Send(_) = request.step {
        let possible = request.possible_failures();
        let (cause, delivery) = possible[choice % possible.len()];
        request.fail(cause, delivery);
        request.end_wait();
        check_step(&request);
    }
    request.node.sends.len()
}

fn check_step(request: &Request<'_>) {
    let PlanStep::Send(next) = request.step else { return };
    if let Some(violation) = violation(request, next) {
        let node = &request.node;
        let history: Vec<_> = node.sends.iter().zip(&node.failures).collect();
        panic!("{violation}: {next:?}\nunder {:?}\nafter {history:#?}", node.rule.setup);
    }
}

fn violation(request: &Request<'_>, next: NextSend) -> Option<&'static str> {
    let node = &request.node;
    let setup = node.rule.setup;
    let last = node.sends.last()?;
    let failure = node.failures.last()?;

    if node.sends.len() >= (setup.attempts() + MAX_FREE_SENDS) as usize {
        return Some("too many sends");
    }
    if failure.delivery == RequestDelivery::InTransit {
        return Some("a write is repeated while its first copy can arrive");
    }
    if failure.body == BodyState::Lost {
        return Some("a request is sent without its body");
    }
    if failure.delivery != RequestDelivery::Unsent && setup.kind == RequestKind::Write {
        return Some("a possibly delivered POST is repeated");
    }
    if failure.delivery != RequestDelivery::Unsent && setup.attempts() == 1 && setup.parents == 0 {
        return Some("a possibly delivered request is repeated without a retry");
    }

    if node.sends_before_wait == node.sends.len() {
        let was_answered = node.failures.iter().any(|it| it.delivery == RequestDelivery::Answered);
        return was_answered.then_some("a request waits although it has a response");
    }
    if deliveries(request) > setup.attempts() + 1 + u32::from(!setup.localities.is_empty()) {
        return Some("too many attempts may have been delivered");
    }

    if next.target == last.target {
        return None;
    }
    let stays_at_name = node.replicas_of(last.target).contains(&next.target);
    if setup.scope == PlanScope::Attempt || setup.scope == PlanScope::Target && !stays_at_name {
        return Some("a request leaves the scope of its plan");
    }
    // A stale connection is replaced at the same target, unless the request has no free send left or
    // leaves a locality in which another target has failed too.
    let is_neighbour =
        |it: &NextSend| it.target != last.target && node.shares_locality(it.target, last.target);
    let leaves_locality =
        !node.shares_locality(last.target, next.target) && node.sends.iter().any(is_neighbour);
    let is_stale = failure.cause == FailureCause::StaleConnection
        && last.path == Some(ForwardingPath::Direct)
        && node.sends.len() < MAX_FREE_SENDS as usize
        && !leaves_locality;
    if is_stale && node.binding(last.target) != Binding::Free {
        return Some("a stale connection moves a bound request");
    }
    if node.level(next.target) > node.level(last.target) && (is_stale || can_try_primary(request)) {
        return Some("a standby is used while a primary can be tried");
    }
    None
}

/// The attempts that a target may have processed, including the next one. Replacing a broken
/// connection adds one to `retry.attempts`, and so does leaving a failing locality.
fn deliveries(request: &Request<'_>) -> u32 {
    let is_delivered = |verdict: &&PlanVerdict| matches!(verdict, PlanVerdict::AttemptFailed(it) if it.delivery != RequestDelivery::Unsent);
    request.node.verdicts.iter().filter(is_delivered).count() as u32 + 1
}

/// Whether a primary has had no send. One that has only refused connections must have done so at each
/// replica and on each path. Other failures are the target's own, or use up the time for that.
fn can_try_primary(request: &Request<'_>) -> bool {
    let node = &request.node;
    let setup = node.rule.setup;
    let mut paths: Vec<ForwardingPath> = (0..setup.relays).map(relay).collect();
    if matches!(setup.reach, TargetReach::Direct | TargetReach::DirectFirst) {
        paths.push(ForwardingPath::Direct);
    }
    let only_refusals = node.failures.iter().all(|it| it.cause == FailureCause::ConnectRefused);

    for primary in (0..node.target_count()).filter(|it| node.level(*it).priority == 0) {
        let name = node.replicas_of(primary);
        if !node.sends.iter().any(|send| name.contains(&send.target)) {
            return true;
        }
        let was_used =
            |path| node.sends.iter().any(|it| it.target == primary && it.path == Some(path));
        if only_refusals && !paths.iter().copied().all(was_used) {
            return true;
        }
    }
    false
}
