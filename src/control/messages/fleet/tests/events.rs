//! Every event counter travels from a node's counters to the fleet document.

use std::sync::Arc;

use serde_json::Value;
use tradewind_model::ids::Version;
use tradewind_model::reports::outcome_counts::{Outcomes, RuleOutcomes};
use tradewind_model::reports::rule_counts::RuleCounter;
use tradewind_model::reports::summary::TrafficSummary;
use tradewind_model::samples::{forwarding, id, node, s};
use tradewind_monitor::traffic::fleet_traffic::FleetTraffic;
use tradewind_monitor::traffic::overview::Rules;
use tradewind_monitor::traffic::turns::{RuleUpdate, Turns};
use tradewind_telemetry::request_metrics::RuleCounters;

use super::document_of;
use crate::messages::stream::traffic_proto::{message, read};

/// The number of rules that a summary has room for.
const ROOM: usize = 8;
/// The number of seconds in which the rule has events.
const SECONDS: u64 = 6;

/// A node with the rule `shop`, and its orchestrator.
#[derive(Default)]
struct Fleet {
    counters: RuleCounters,
    turns: Turns,
    traffic: FleetTraffic,
    /// The number of summaries that have listed `shop`.
    listings: u64,
}

impl Fleet {
    /// Serves one request of `shop`, with a different number of each event.
    fn serve(&mut self, second: u64) {
        for (counter, count) in RuleCounter::ALL.into_iter().zip(1..) {
            (0..count).for_each(|_| self.counters.count(counter));
        }
        let outcomes = RuleOutcomes { events: self.counters.take_events(), ..requests(1) };
        self.turns.add(&id("shop"), update(outcomes), s(second));
    }

    /// Sends a summary over the wire, for which `shop` competes with `busier_rules`.
    fn report(&mut self, second: u64, busier_rules: usize) {
        for number in 0..busier_rules {
            self.turns.add(&id(&format!("busy-{number}")), update(requests(100)), s(second));
        }
        let mut summary = TrafficSummary::default();
        self.turns.fill(ROOM, &mut summary, s(second));
        self.listings += summary.outcomes().filter(|(rule, _)| **rule == id("shop")).count() as u64;

        self.traffic.add_summary(&node(), "fra", &read(&message(&summary)).unwrap(), s(second));
    }

    /// The value of each counter in the fleet document.
    fn shown(&self, second: u64) -> Vec<Option<u64>> {
        let rules = Rules::from([(id("shop"), (Version::FIRST, Arc::new(forwarding(&[1]))))]);
        let document = document_of(&rules, &self.traffic, 1, s(second));
        let value = |counter: RuleCounter| {
            let pointer = format!("/rules/0/{}", counter.as_str().replace('.', "/"));
            document.pointer(&pointer).and_then(Value::as_u64)
        };
        RuleCounter::ALL.map(value).into()
    }
}

fn requests(count: u64) -> RuleOutcomes {
    let outcomes = Outcomes::from_counts(&[count]);
    RuleOutcomes { outcomes, ended: count, ..RuleOutcomes::default() }
}

fn update(outcomes: RuleOutcomes) -> RuleUpdate {
    RuleUpdate { outcomes, version: Some(Version::FIRST), failed_with: 0, targets: Vec::new() }
}

/// Serves `shop` for `SECONDS`, and keeps reporting until half a minute is over.
fn run(busier_rules: usize) -> Fleet {
    let mut fleet = Fleet::default();
    for second in 0..30 {
        if second < SECONDS {
            fleet.serve(second);
        }
        fleet.report(second, busier_rules);
    }
    fleet
}

fn all_events() -> Vec<Option<u64>> {
    (1..).take(RuleCounter::ALL.len()).map(|count| Some(count * SECONDS)).collect()
}

#[test]
fn every_event_counter_appears_in_fleet_document() {
    let fleet = run(0);

    assert_eq!(fleet.listings, SECONDS);
    assert_eq!(fleet.shown(30), all_events());
}

#[test]
fn event_counts_accumulate_until_rule_is_reported() {
    let fleet = run(2 * ROOM);

    assert!(fleet.listings < SECONDS, "the rule was listed {} times", fleet.listings);
    assert_eq!(fleet.shown(30), all_events());
}

#[test]
fn event_counts_expire_after_one_minute() {
    assert!(run(0).shown(SECONDS + 60).iter().all(Option::is_none));
}
