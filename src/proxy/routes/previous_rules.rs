//! Remembers for an hour which requests a rule matched before it was deleted or its `match` was
//! changed.
//!
//! Only requests without a matching rule are looked up here. This separates clients that a change
//! has locked out from scanners, which request hosts and paths that never had a rule.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tradewind_matching::matcher::MatchInput;
use tradewind_matching::table::{Route, Table};
use tradewind_model::ids::RuleId;
use tradewind_model::moment::WallTime;
use tradewind_model::rule::Rule;
use tradewind_model::rule::ports::RulePorts;

/// How long a version is remembered after it was replaced.
const RETENTION: Duration = Duration::from_hours(1);
/// The maximum number of remembered rule versions.
const VERSIONS_MAX: usize = 1_000;
/// The memory limit for the regular expressions of previous versions. A version that does not fit
/// is not remembered.
const EXPRESSION_BYTES: usize = 4 << 20;

/// A snapshot of the previous rule versions, in which requests are looked up. Cloning it is cheap.
#[derive(Clone)]
pub(crate) struct PreviousRules(Table<PreviousVersion>);

/// The mutable state from which the control side makes snapshots of `PreviousRules`.
pub(super) struct PreviousRulesState {
    rules: PreviousRules,
    /// The keys in the table, the oldest first. They are serial numbers, because a rule can have
    /// several previous versions.
    keys: VecDeque<RuleId>,
    serial: u64,
}

#[derive(Debug)]
struct PreviousVersion {
    rule: RuleId,
    replaced: Instant,
}

impl PreviousRules {
    /// The rule that would have matched this request.
    pub(crate) fn find(&self, request: &MatchInput<'_>) -> Option<&RuleId> {
        if self.0.is_empty() {
            return None;
        }
        let matched = self.0.first_wanted(request, &|it| it.route.payload.is_recent())?;
        Some(&matched.route.payload.rule)
    }
}

impl PreviousRulesState {
    pub(super) fn new() -> PreviousRulesState {
        let mut table = Table::new(rand::random());
        table.limit_expressions(EXPRESSION_BYTES);
        PreviousRulesState { rules: PreviousRules(table), keys: VecDeque::new(), serial: 0 }
    }

    /// The versions for the next snapshot.
    pub(super) fn rules(&self) -> PreviousRules {
        self.rules.clone()
    }

    /// Remembers a version that `next` has replaced, unless both match the same requests. `None`
    /// means that the rule was deleted.
    pub(super) fn replaced<T>(
        &mut self,
        previous: &Route<T>,
        had_requests: bool,
        next: Option<&Rule>,
    ) {
        let is_same = next.is_some_and(|next| {
            RulePorts::of(next) == RulePorts::of(&previous.rule)
                && next.hosts == previous.rule.hosts
                && next.alternatives == previous.rule.alternatives
        });
        if is_same
            || previous.is_site()
            || previous.is_maintenance()
            || previous.rule.internal.is_some()
        {
            return;
        }

        // Forget the expired versions.
        let table = &mut self.rules.0;
        while let Some(oldest) = self.keys.front() {
            if table.route(oldest).is_some_and(|route| route.payload.is_recent()) {
                break;
            }
            table.remove(oldest);
            self.keys.pop_front();
        }

        let is_full = self.keys.len() >= VERSIONS_MAX;
        if is_full && !had_requests {
            // Only a rule that had requests may displace another version from a full table.
            return;
        }

        // Add the version under a new serial number.
        self.serial += 1;
        let key = RuleId::parse(&self.serial.to_string()).expect("digits are a valid id");
        // Make newer versions look older, because the table prefers the older of two equal rules.
        let created = WallTime(u64::MAX - self.serial);
        let version = PreviousVersion { rule: previous.id.clone(), replaced: Instant::now() };
        let route = Route::compile(key.clone(), previous.rule.clone(), created, |_| version);
        if route.and_then(|route| table.try_insert(Arc::new(route))).is_err() {
            return;
        }

        self.keys.push_back(key);
        if is_full && let Some(oldest) = self.keys.pop_front() {
            table.remove(&oldest);
        }
    }
}

impl PreviousVersion {
    fn is_recent(&self) -> bool {
        self.replaced.elapsed() < RETENTION
    }
}
