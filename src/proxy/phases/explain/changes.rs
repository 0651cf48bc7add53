//! Words the changes in a rule's load balancing, and keeps the last few.
//!
//! Requests only note their moves between localities. Everything else happens when a summary or an
//! explanation asks, so a change of a target's condition has the time at which it was noticed.

use std::collections::BTreeMap;
use std::mem::discriminant;

use tradewind_balancer::condition::Condition;
use tradewind_balancer::moves::{Move, MoveReason, Side};
use tradewind_model::lock::Locked;
use tradewind_model::reports::summary::BalanceChange;
use tradewind_model::rule::Balance;
use tradewind_model::rule::sets::SetName;
use tradewind_model::text::plural::plural;
use tradewind_telemetry::clock::Clock;

use crate::routes::active::{ActiveRoute, Upstream};
use crate::routes::route_targets::{RouteTargets, region_hash};

/// The last changes of a rule, the oldest first.
pub fn of_rule(route: &ActiveRoute, clock: Clock) -> Vec<BalanceChange> {
    update(route, clock);
    let log = route.payload.stats.changes.get();
    log.map_or_else(Vec::new, |log| log.locked().all())
}

/// The changes of a rule that this function has not returned before, the oldest first.
pub fn take_new(route: &ActiveRoute, clock: Clock) -> Vec<BalanceChange> {
    update(route, clock);
    route.payload.stats.changes.get().map_or_else(Vec::new, |log| log.locked().take_new())
}

fn update(route: &ActiveRoute, clock: Clock) {
    let (stats, upstreams) = (&route.payload.stats, &route.payload.upstreams);
    if upstreams.len() < 2 {
        return;
    }

    let (now, cells) = (clock.now(), route.payload.cells());
    let compares_speeds = route.payload.policy.balance == Balance::Latency;
    let used = upstreams.iter().filter(|it| it.weight > 0);
    let conditions = used.map(|it| {
        // A target that waits for its first health check has not failed it.
        let mut candidate = it.candidate(&cells);
        candidate.down = it.is_down();
        (it, Condition::of(&candidate, compares_speeds, now))
    });

    let moves = stats.selector.take_moves();
    let is_calm = moves.is_empty() && conditions.clone().all(|(_, it)| it == Condition::Normal);
    if is_calm && stats.changes.get().is_none() {
        return;
    }

    // Find the targets whose condition differs from the last one. Removed targets are forgotten.
    let mut log = stats.changes.get_or_init(Box::default).locked();
    let before = std::mem::take(&mut log.conditions);
    let mut changed: BTreeMap<_, (String, usize)> = BTreeMap::new();
    for (upstream, condition) in conditions {
        let key = upstream.known.replica_identity;
        let old = before.get(&key).copied().unwrap_or(Condition::Normal);
        if condition != Condition::Normal {
            log.conditions.insert(key, condition);
        }
        if discriminant(&old) != discriminant(&condition) {
            let first = || (condition_text(upstream, old, condition), 0);
            changed.entry(heading(old, condition)).or_insert_with(first).1 += 1;
        }
    }

    // Targets that changed in the same way share a line, so that a large pool cannot displace a move.
    let mut changes = Vec::from_iter(moves.iter().map(|it| (it.at, move_text(route, it))));
    changes.extend(changed.into_values().map(|(text, count)| match count {
        1 => (now, text),
        _ => (now, format!("{text} (likewise {})", plural(count - 1, "other target"))),
    }));
    for (at, text) in changes {
        log.push(BalanceChange { at: clock.wall_at(at), text });
    }
}

/// What has happened to a target, without numbers.
fn heading(old: Condition, new: Condition) -> &'static str {
    match (old, new) {
        (_, Condition::Down) => "fails its health check",
        (_, Condition::Ejected) => "was ejected after failed requests",
        (_, Condition::Hanging) => "stopped responding",
        (_, Condition::Slow(_)) => "became slow",
        (Condition::Slow(_), Condition::Normal) => "is as fast as nearby targets again",
        (Condition::Down, Condition::Normal) => "passes its health check again",
        (_, Condition::Normal) => "responds again",
    }
}

fn condition_text(upstream: &Upstream, old: Condition, new: Condition) -> String {
    let replica = upstream.replica().map(|ip| format!(" at {ip}")).unwrap_or_default();
    let detail = match new {
        Condition::Down => upstream.check_failure(),
        Condition::Ejected => {
            upstream.known.last_error.current().map(|it| format!("it {}", it.as_str()))
        }
        Condition::Slow(factor) => {
            Some(format!("it takes {factor:.1} times as long as nearby targets"))
        }
        Condition::Hanging | Condition::Normal => None,
    };

    let detail = detail.map(|detail| format!(": {detail}")).unwrap_or_default();
    format!("{}{replica} {}{detail}", upstream.known.text, heading(old, new))
}

fn move_text(route: &ActiveRoute, moved: &Move) -> String {
    let set =
        route.payload.upstreams.iter().position(|it| it.set.is_some() && it.set == moved.to.set);
    let set = set.map(|at| format!("set {} ", SetName::of_target(route.target(at))));
    let names = [name(route, &moved.from, &moved.to), name(route, &moved.to, &moved.from)];
    set.unwrap_or_default() + &described(moved, names)
}

fn described(moved: &Move, [from, to]: [String; 2]) -> String {
    let time = |side: &Side| {
        let ms = side.expected_ms?;
        let assumed = if side.is_assumed { "an assumed " } else { "" };
        Some(format!("{assumed}{ms:.*} ms", usize::from(ms < 10.0)))
    };
    let (old, new) = (time(&moved.from), time(&moved.to).unwrap_or_default());

    let why = match (moved.reason, old) {
        (MoveReason::Nearer, Some(old)) => {
            return format!("moved back to {to}: {new} against {old} in {from}");
        }
        (MoveReason::Nearer, None) => return format!("moved back to {to} from {from}"),
        (MoveReason::Slower, Some(old)) => {
            return format!("left {from}: {old} against {new} in {to}");
        }
        (MoveReason::Queue(open), Some(old)) => format!(
            "requests queue there, with {open} at its idlest target and {old} against {new}"
        ),
        (MoveReason::Errors(share), _) => {
            format!("at least {:.0} % of its requests end in errors", (100.0 * share).max(1.0))
        }
        (MoveReason::Hangs, _) => "its latest requests are unanswered".to_owned(),
        (MoveReason::SlowStart, _) => "its targets are in their slow start".to_owned(),
        (MoveReason::Unavailable, _) | (_, None) => {
            "its targets are unavailable, full or of a later priority".to_owned()
        }
    };
    format!("left {from} for {to}: {why}")
}

fn name(route: &ActiveRoute, side: &Side, other: &Side) -> String {
    // Rules share their targets, so only another rule may have named the region.
    let mut regions = (0..route.payload.upstreams.len()).map(|at| &route.target(at).region);
    match regions.find(|region| !region.is_empty() && region_hash(region) == side.region) {
        Some(region) if side.is_own_zone => format!("the node's zone of {region}"),
        Some(region) if other.is_own_zone && other.region == side.region => {
            format!("the other zones of {region}")
        }
        Some(region) => region.clone(),
        None => format!("the locality {:.0} ms away", side.net_ms),
    }
}

#[cfg(test)]
mod tests {
    use tradewind_model::moment::Moment;

    use super::*;

    #[test]
    fn move_names_its_reason_and_inputs() {
        let said = |reason, old_ms, is_assumed| {
            let side = |expected_ms, is_assumed| Side {
                set: None,
                region: 1,
                is_own_zone: false,
                net_ms: 0.0,
                expected_ms,
                is_assumed,
            };
            let (from, to) = (side(old_ms, false), side(Some(95.2), is_assumed));
            described(&Move { at: Moment::START, reason, from, to }, ["fra".into(), "iad".into()])
        };

        let slow = Some(410.0);
        assert_eq!(said(MoveReason::Slower, slow, false), "left fra: 410 ms against 95 ms in iad");
        assert!(said(MoveReason::Slower, slow, true).ends_with("against an assumed 95 ms in iad"));
        assert_eq!(
            said(MoveReason::Nearer, slow, false),
            "moved back to iad: 95 ms against 410 ms in fra"
        );
        assert!(
            said(MoveReason::Errors(0.31), slow, false).contains("at least 31 % of its requests")
        );
        assert!(
            said(MoveReason::Unavailable, None, false).starts_with("left fra for iad: its targets")
        );
    }
}
