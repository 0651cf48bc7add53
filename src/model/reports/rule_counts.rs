//! The table of a rule's event counters.
//!
//! A row is all that a counter needs. Each node then counts it, reports it when the rule has its
//! turn, and the fleet document shows the sum over the last minute. Whole requests are counted by
//! `Outcomes` instead, because detectors compare them with each other.

use std::ops::{Index, IndexMut};

/// Defines `RuleCounter` from rows of the form `Variant = "key"`, each with a one-line comment.
macro_rules! rule_counters {
    ($(#[doc = $description:literal] $name:ident = $key:literal,)+) => {
        crate::words! {
            /// An event that nodes count for each rule. Its string is the key in the fleet document,
            /// where a dot puts it into a nested object.
            pub enum RuleCounter { $(#[doc = $description] $name = $key,)+ }
        }

        impl RuleCounter {
            /// What the counter counts, for the OpenAPI description.
            pub fn description(self) -> &'static str {
                match self { $(RuleCounter::$name => $description.trim_ascii()),+ }
            }
        }
    };
}

// The order is part of the wire format, so add new rows at the end.
rule_counters! {
    /// Late requests whose client got the response to the hedged copy.
    HedgesWon = "hedges.won",
    /// Late requests whose hedged copy was sent, but not used.
    HedgesLost = "hedges.lost",
    /// Late requests for which no hedged copy was sent.
    HedgesWithheld = "hedges.withheld",
    /// Attempts that followed a failed attempt of the same request.
    Retries = "retries",
    /// Requests that went to a later priority or region step, because targets were at their capacity.
    Overflows = "overflows",
    /// Bytes that nodes exchanged with targets in other availability zones.
    CrossZoneBytes = "crossZoneBytes",
    /// Requests that the rule dispatched to an internal rule.
    Dispatches = "dispatches",
    /// Requests that were resent because a target asked for a replay.
    Replays = "replays",
    /// Requests of `forwardAuth` that the rule's auth service denied with 401 or 403.
    AuthDenials = "authDenials",
    /// Requests that got a stale response because the target's response or its body stalled.
    StalledFetches = "stalledFetches",
}

/// A count for each `RuleCounter`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RuleCounts(pub [u64; RuleCounter::ALL.len()]);

impl RuleCounts {
    /// Reads counts in the order of the table. Missing counts are 0, and surplus ones are ignored.
    pub fn from_counts(counts: impl IntoIterator<Item = u64>) -> RuleCounts {
        let mut counts = counts.into_iter();
        RuleCounts(std::array::from_fn(|_| counts.next().unwrap_or(0)))
    }

    /// Adds the counts of `more`.
    pub fn add(&mut self, more: &RuleCounts) {
        for (sum, count) in self.0.iter_mut().zip(more.0) {
            *sum = sum.saturating_add(count);
        }
    }
}

impl Index<RuleCounter> for RuleCounts {
    type Output = u64;

    fn index(&self, counter: RuleCounter) -> &u64 {
        &self.0[counter as usize]
    }
}

impl IndexMut<RuleCounter> for RuleCounts {
    fn index_mut(&mut self, counter: RuleCounter) -> &mut u64 {
        &mut self.0[counter as usize]
    }
}
