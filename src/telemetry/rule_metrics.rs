//! The counters of one rule: requests by protocol, method and status, attempts by target and
//! result.
//!
//! The traffic threads update the counters with relaxed additions, without a lock or a look-up.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU16, AtomicU32, AtomicU64};
use std::sync::{Arc, Mutex, OnceLock};

use http::Version;
use tradewind_model::lock::Locked;
use tradewind_model::reports::cache_traffic::CacheResult;
use tradewind_model::reports::clients::ClientSample;
use tradewind_model::reports::hedges::HedgeResult;
use tradewind_model::reports::latencies::Latencies;
use tradewind_model::reports::outcome_counts::{Outcomes, Symptom};
use tradewind_model::reports::refusal::SiteRequests;
use tradewind_model::reports::rule_counts::{RuleCounter, RuleCounts};
use tradewind_model::reports::traffic::{Attempts, RequestStats};
use tradewind_model::rule::TargetAddress;

use super::request_record::PASSED_TLS;
use crate::counters::cache::CacheCounters;
use crate::counters::delegated::DelegatedRequests;
use crate::counters::exchanges::Exchanges;
use crate::counters::protection::{LimitedClients, SiteCounters};
use crate::counters::status::StatusCounters;
use crate::counters::symptom::SymptomCounters;
use crate::metric_text;

pub trait HasRuleCounters: Debug + Send + Sync {
    fn counters(&self) -> &RuleCounters;
}

/// The counters of one rule, which are kept across the rule's versions.
///
/// Nearly all requests are successful GETs at the rule's first target. Their counters come last, so
/// that they share one cache line.
#[derive(Debug, Default)]
#[repr(C)]
pub struct RuleCounters {
    targets: Box<Mutex<CountedTargets>>,
    others: OnceLock<Box<ExtraCounters>>,
    /// The most recent status of 500 or above.
    failed_with: AtomicU16,
    /// The number of answered requests that summaries have already reported. It has only 32 bits
    /// and wraps around, to leave room for `ended`.
    summarized: AtomicU32,
    /// The counts of GET requests over HTTP/1.1, which are all that most rules receive. Those with
    /// a 2xx status are counted in `served` instead.
    usual: Classes,
    first: TargetCounters,
    served: AtomicU64,
    /// The requests that have ended since the last summary.
    ended: AtomicU64,
}

/// Counters that few rules need.
#[derive(Debug, Default)]
struct ExtraCounters {
    requests: [[Classes; METHODS.len()]; 2],
    /// The counts for HTTP/3 requests, `passthrough` connections and `tcp` connections, in that
    /// order.
    rare: [OnceLock<Box<[Classes; METHODS.len()]>>; 3],
    /// Attempts at previous targets of the rule.
    attempts: [AtomicU64; OUTCOMES.len()],
    /// The latencies and traffic of the targets without their own histogram.
    exchanges: OnceLock<Arc<Exchanges>>,
    /// The latencies and traffic of the rule's previous targets. Without them, the sum over all
    /// targets would fall with each deployment.
    previous_exchanges: OnceLock<Box<Exchanges>>,
    statuses: StatusCounters,
    site: SiteCounters,
    symptoms: SymptomCounters,
    /// The event counts since the start.
    events: [AtomicU64; RuleCounter::ALL.len()],
    /// The event counts that summaries have already reported.
    summarized_events: [AtomicU64; RuleCounter::ALL.len()],
    limited: OnceLock<Box<LimitedClients>>,
    cache: OnceLock<Box<CacheCounters>>,
    delegated: OnceLock<Box<DelegatedRequests>>,
}

/// Request counts by status class, from 1xx to 5xx.
type Classes = [AtomicU64; CLASSES];

/// The targets of a rule that have counters, in the order of their addresses.
#[derive(Debug, Default)]
struct CountedTargets {
    list: Vec<CountedTarget>,
    /// Whether the rule has more than `SHOWN_TARGETS` targets.
    are_many: bool,
    /// Whether `RuleCounters::first` has been assigned to a target. It is never given to another
    /// target, because an attempt at a removed target may still be running and would be counted
    /// there.
    first_taken: bool,
}

#[derive(Debug)]
struct CountedTarget {
    address: Arc<TargetAddress>,
    at: CountedAt,
    /// The counts that summaries have already reported; `None` before the first attempt.
    summarized: Option<Box<(Attempts, Latencies)>>,
}

/// Where a target's counters are stored: inside `RuleCounters`, or in their own allocation.
#[derive(Clone, Debug)]
pub enum CountedAt {
    Rule,
    Own(Arc<TargetCounters>),
}

/// The counters of one rule's target.
#[derive(Debug, Default)]
pub struct TargetCounters {
    /// The target's latencies and traffic. They are allocated at the first response, because most
    /// rules of a large rule set have no traffic.
    exchanges: OnceLock<Arc<Exchanges>>,
    outcomes: [AtomicU64; OUTCOMES.len()],
}

/// How an attempt ended, as a metric label.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttemptEnd {
    /// A 5xx or a broken connection.
    Failure,
    /// No connection.
    ConnectError,
    /// No response head in time.
    Timeout,
    /// The client cancelled the request.
    Aborted,
    /// A response head below 500.
    Success,
}

/// A snapshot of the counts of one rule, or their sum over several rules.
#[derive(Clone, Debug, Default)]
pub(super) struct Sums {
    requests: [[[u64; CLASSES]; METHODS.len()]; PROTOCOLS.len()],
    pub(super) attempts: [u64; OUTCOMES.len()],
    pub(super) cache: [u64; CacheResult::ALL.len()],
    pub(super) events: RuleCounts,
    pub(super) symptoms: [u64; Symptom::ALL.len()],
    pub(super) statuses: BTreeMap<u16, u64>,
}

const CLASSES: usize = 5;
/// The number of targets above which a rule reports one histogram for all of its targets.
const SHOWN_TARGETS: usize = 16;
/// The index of the status class 2xx.
const SERVED: usize = 1;
/// The index of the class for statuses of 500 and above.
const FAILED: usize = 4;
const METHODS: [&str; 8] = ["GET", "HEAD", "POST", "PUT", "DELETE", "PATCH", "OPTIONS", "other"];
/// The labels for client protocols. HTTP/1.0 is reported as HTTP/1.1.
const PROTOCOLS: [&str; 5] = ["http/1.1", "http/2", "http/3", "tls", "tcp"];
const CLASS_NAMES: [&str; CLASSES] = ["1xx", "2xx", "3xx", "4xx", "5xx"];
const OUTCOMES: [&str; 5] = ["failure", "connect_error", "timeout", "aborted", "success"];

impl RuleCounters {
    /// Counts a request whose response has begun.
    pub fn request(&self, protocol: Version, method: &str, status: u16) {
        let row = METHODS.iter().position(|known| *known == method).unwrap_or(METHODS.len() - 1);
        let class = self.class_of(status);

        let count = match (protocol, row, class) {
            (Version::HTTP_3, ..) => &self.others().rare[0].get_or_init(Box::default)[row][class],
            (PASSED_TLS, ..) => &self.others().rare[1].get_or_init(Box::default)[row][class],
            (Version::HTTP_2, ..) => &self.others().requests[1][row][class],
            (_, 0, SERVED) => &self.served,
            (_, 0, _) => &self.usual[class],
            _ => &self.others().requests[0][row][class],
        };
        count.fetch_add(1, Relaxed);
    }

    pub fn tcp_connection(&self, status: u16) {
        let [.., without_method] = &**self.others().rare[2].get_or_init(Box::default);
        without_method[self.class_of(status)].fetch_add(1, Relaxed);
    }

    /// Returns the index of a status's class, and records a status of 500 or above in
    /// `failed_with`.
    #[inline]
    fn class_of(&self, status: u16) -> usize {
        let class = usize::from((status / 100).saturating_sub(1)).min(FAILED);
        if class == FAILED {
            self.failed_with.store(status, Relaxed);
        }
        class
    }

    pub fn attempt(&self, at: &CountedAt, end: AttemptEnd) {
        self.at(at).outcomes[end as usize].fetch_add(1, Relaxed);
    }

    /// The latencies and the traffic of a target.
    pub fn exchanges<'a>(&'a self, at: &'a CountedAt) -> &'a Exchanges {
        self.at(at).exchanges.get_or_init(Arc::default)
    }

    fn at<'a>(&'a self, at: &'a CountedAt) -> &'a TargetCounters {
        match at {
            CountedAt::Rule => &self.first,
            CountedAt::Own(own) => own,
        }
    }

    /// The attempts at a target since the last call, with their latencies, if there were any.
    pub fn take_attempts(&self, address: &TargetAddress) -> Option<(Attempts, Latencies)> {
        let mut targets = self.targets.locked();
        let position = targets.position(address).ok()?;
        let CountedTarget { at, summarized, .. } = &mut targets.list[position];

        let [failed, unconnected, timed_out, _, succeeded] = self.counts(at);
        let attempts = Attempts { succeeded, failed, unconnected, timed_out };
        if attempts == summarized.as_ref().map_or(Attempts::default(), |it| it.0) {
            return None;
        }

        let latencies = self.own_exchanges(at).map(|held| held.latencies()).unwrap_or_default();
        let before =
            std::mem::replace(&mut **summarized.get_or_insert_default(), (attempts, latencies));
        Some((attempts.since(before.0), latencies.since(&before.1)))
    }

    pub(super) fn statuses(&self) -> &StatusCounters {
        &self.others().statuses
    }

    /// The counters for the rule's unsuccessful requests.
    pub fn symptoms(&self) -> &SymptomCounters {
        &self.others().symptoms
    }

    /// Whether a request that begins now is sampled.
    #[inline]
    pub fn claims_sample(&self) -> bool {
        self.others.get().is_some_and(|others| others.symptoms.claims_sample())
    }

    /// The outcomes of all requests so far.
    pub fn outcomes(&self) -> Outcomes {
        let wrong = self.others.get().map(|others| others.symptoms.read()).unwrap_or_default();
        Outcomes { requests: wrong.requests + self.total(), ..wrong }
    }

    /// Returns the outcomes since the last call. Only the task that builds summaries may call this.
    pub fn take_outcomes(&self) -> Outcomes {
        #[allow(clippy::cast_possible_truncation, reason = "only the difference counts")]
        let total = self.total() as u32;
        let answered = u64::from(total.wrapping_sub(self.summarized.swap(total, Relaxed)));
        let wrong = self.others.get().map(|others| others.symptoms.take()).unwrap_or_default();
        Outcomes { requests: wrong.requests + answered, ..wrong }
    }

    /// Counts a request that has ended. If the request went wrong, count its `Symptom` first.
    pub fn ended(&self) {
        self.ended.fetch_add(1, Relaxed);
    }

    /// Returns the number of requests that have ended since the last call.
    pub fn take_ended(&self) -> u64 {
        // Skip the swap for an idle rule. Most rules of a large rule set are idle, and a load is
        // cheaper.
        if self.ended.load(Relaxed) == 0 { 0 } else { self.ended.swap(0, Relaxed) }
    }

    /// Counts an event of the rule.
    pub fn count(&self, counter: RuleCounter) {
        self.count_many(counter, 1);
    }

    pub fn count_many(&self, counter: RuleCounter, count: u64) {
        self.others().events[counter as usize].fetch_add(count, Relaxed);
    }

    /// Returns the events since the last call. Only the task that builds summaries may call this.
    pub fn take_events(&self) -> RuleCounts {
        let Some(others) = self.others.get() else { return RuleCounts::default() };
        let pairs = others.events.iter().zip(&others.summarized_events);
        RuleCounts::from_counts(pairs.map(|(total, summarized)| {
            let total = total.load(Relaxed);
            total - summarized.swap(total, Relaxed)
        }))
    }

    /// The counters for the requests that this site applies to.
    pub fn site(&self) -> &SiteCounters {
        &self.others().site
    }

    /// The requests that this site has applied to since the last call, if there were any.
    pub fn take_site_requests(&self) -> Option<SiteRequests> {
        Some(self.others.get()?.site.take()).filter(|requests| *requests != SiteRequests::default())
    }

    /// The sample of the clients that the rule's rate limits check.
    pub fn limited_clients(&self) -> &LimitedClients {
        self.others().limited.get_or_init(Box::default)
    }

    /// The clients that rate limits have checked since the last call.
    pub fn take_limited_clients(&self) -> ClientSample {
        let limited = self.others.get().and_then(|others| others.limited.get());
        limited.map(|clients| clients.take()).unwrap_or_default()
    }

    /// The rule's cache counters, which are created on first use.
    pub fn cache(&self) -> &CacheCounters {
        self.others().cache.get_or_init(Box::default)
    }

    /// The rule's cache counters, if any of its requests has used the cache.
    pub fn used_cache(&self) -> Option<&CacheCounters> {
        self.others.get()?.cache.get().map(Box::as_ref)
    }

    /// The counters for requests that internal rules have served, which are created on first use.
    pub fn delegated(&self) -> &DelegatedRequests {
        self.others().delegated.get_or_init(Box::default)
    }

    /// The counters of `delegated`, if there has been any such request.
    pub fn used_delegated(&self) -> Option<&DelegatedRequests> {
        self.others.get()?.delegated.get().map(Box::as_ref)
    }

    /// Whether the rule has had any request.
    pub fn has_requests(&self) -> bool {
        self.outcomes().requests > 0 || self.used_delegated().is_some()
    }

    /// Returns the most recent status of 500 or above since the last call, or 0 if there was none.
    pub fn take_failed_with(&self) -> u16 {
        self.failed_with.swap(0, Relaxed)
    }

    /// The counter that most requests write, for prefetching.
    pub fn usually_written(&self) -> &AtomicU64 {
        &self.served
    }

    fn others(&self) -> &ExtraCounters {
        self.others.get_or_init(Box::default)
    }

    /// Whether the rule has never needed its `ExtraCounters`. If so, a `total` of zero means that
    /// nothing has been counted, except for attempts of requests that are still running.
    pub(super) fn has_only_usual_counts(&self) -> bool {
        self.others.get().is_none()
    }

    /// The number of requests answered so far.
    pub(super) fn total(&self) -> u64 {
        let others = self.others.get().into_iter();
        let others = others.flat_map(|others| others.classes());
        let rest = others.chain([&self.usual]).flatten().chain([&self.served]);
        rest.map(|count| count.load(Relaxed)).sum()
    }

    /// Drops the counters of targets that the rule no longer has, and keeps their counts in its
    /// sums. `count` is the new number of targets, and `includes` tests whether an address is among
    /// them.
    pub fn set_targets(&self, count: usize, includes: impl Fn(&TargetAddress) -> bool) {
        let mut targets = self.targets.locked();
        targets.are_many = count > SHOWN_TARGETS;

        for CountedTarget { at, .. } in targets.list.extract_if(.., |it| !includes(&it.address)) {
            for (count, sum) in self.counts(&at).into_iter().zip(&self.others().attempts) {
                sum.fetch_add(count, Relaxed);
            }
            if let Some(own) = self.own_exchanges(&at) {
                self.others().previous_exchanges.get_or_init(Box::default).merge(own);
            }
        }
    }

    /// Finds or creates the counters of a target. If the rule has many targets, only `histograms`
    /// of them get their own histogram, and the others share one.
    pub fn target(&self, address: &Arc<TargetAddress>, histograms: usize) -> CountedAt {
        let mut targets = self.targets.locked();
        let position = match targets.position(address) {
            Ok(position) => return targets.list[position].at.clone(),
            Err(position) => position,
        };

        let at = if targets.first_taken {
            let mut counters = TargetCounters::default();
            let taken = || targets.list.iter().filter(|it| !self.shares_exchanges(&it.at)).count();
            if targets.are_many && taken() >= histograms {
                let shared = self.others().exchanges.get_or_init(Arc::default);
                counters.exchanges = shared.clone().into();
            }
            CountedAt::Own(Arc::new(counters))
        } else {
            targets.first_taken = true;
            CountedAt::Rule
        };

        targets.list.reserve_exact(1);
        targets.list.insert(
            position,
            CountedTarget { address: address.clone(), at: at.clone(), summarized: None },
        );
        at
    }

    /// Adds the latencies and the responses of the `wanted` targets that have their own histogram.
    pub fn add_stats(&self, stats: &mut RequestStats, wanted: impl Fn(&TargetAddress) -> bool) {
        let targets = self.targets.locked();
        for target in targets.list.iter().filter(|target| wanted(&target.address)) {
            if let Some(exchanges) = self.own_exchanges(&target.at) {
                exchanges.add_to(stats);
            }
        }
    }

    /// The latencies and the traffic of the targets without their own histogram.
    pub fn shared_exchanges(&self) -> Option<&Arc<Exchanges>> {
        self.others.get()?.exchanges.get()
    }

    fn shares_exchanges(&self, at: &CountedAt) -> bool {
        let both = self.at(at).exchanges.get().zip(self.shared_exchanges());
        both.is_some_and(|(held, shared)| Arc::ptr_eq(held, shared))
    }

    fn own_exchanges<'a>(&'a self, at: &'a CountedAt) -> Option<&'a Arc<Exchanges>> {
        let exchanges = self.at(at).exchanges.get()?;
        if self.shares_exchanges(at) { None } else { Some(exchanges) }
    }

    fn counts(&self, at: &CountedAt) -> [u64; OUTCOMES.len()] {
        self.at(at).counts()
    }

    /// Returns each target's attempt counts, by outcome.
    pub(super) fn attempts(&self) -> Vec<(Arc<TargetAddress>, [u64; OUTCOMES.len()])> {
        let targets = self.targets.locked();
        targets.list.iter().map(|it| (it.address.clone(), self.counts(&it.at))).collect()
    }

    /// Returns the latencies and traffic of each target that has ever responded. If there are many
    /// targets or `together` is set, they are merged into one entry named `_all`.
    pub(super) fn exchanges_by_target(&self, together: bool) -> Vec<(String, Arc<Exchanges>)> {
        let targets = self.targets.locked();
        let held = targets.list.iter().filter_map(|CountedTarget { address, at, .. }| {
            Some((address.to_string(), self.own_exchanges(at)?.clone()))
        });

        let together = together && targets.first_taken;
        if !together && !targets.are_many && self.shared_exchanges().is_none() {
            return held.collect();
        }

        let all = Exchanges::default();
        for (_, exchanges) in held {
            all.merge(&exchanges);
        }
        if let Some(shared) = self.shared_exchanges() {
            all.merge(shared);
        }
        if let Some(previous) = self.others.get().and_then(|others| others.previous_exchanges.get())
        {
            all.merge(previous);
        }

        vec![("_all".to_string(), Arc::new(all))]
    }

    /// All counts, previous targets included.
    pub(super) fn sums(&self) -> Sums {
        let mut sums = Sums::default();
        self.add_to(&mut sums);
        sums
    }

    /// Adds all of the rule's counts to `sums`. For most rules, this reads only a few counters.
    pub(super) fn add_to(&self, sums: &mut Sums) {
        add_counts(&mut sums.requests[0][0], &self.usual);
        sums.requests[0][0][SERVED] += self.served.load(Relaxed);

        // Hold the lock to the end. Otherwise a target that is removed meanwhile could be counted
        // twice, once here and once as a previous target.
        let targets = self.targets.locked();
        for target in &targets.list {
            add_counts(&mut sums.attempts, &self.at(&target.at).outcomes);
        }
        if let Some(others) = self.others.get() {
            others.add_to(sums);
        }
    }
}

fn add_counts(sums: &mut [u64], counts: &[AtomicU64]) {
    for (sum, count) in sums.iter_mut().zip(counts) {
        *sum += count.load(Relaxed);
    }
}

impl CountedTargets {
    fn position(&self, address: &TargetAddress) -> Result<usize, usize> {
        self.list.binary_search_by(|held| (*held.address).cmp(address))
    }
}

impl ExtraCounters {
    fn add_to(&self, sums: &mut Sums) {
        let rare = self.rare.iter().map(|it| it.get().map(Box::as_ref));
        for (sums, rows) in sums.requests.iter_mut().zip(self.requests.iter().map(Some).chain(rare))
        {
            if let Some(rows) = rows {
                add_counts(sums.as_flattened_mut(), rows.as_flattened());
            }
        }
        add_counts(&mut sums.attempts, &self.attempts);
        add_counts(&mut sums.events.0, &self.events);

        for (sum, count) in sums.symptoms.iter_mut().zip(self.symptoms.read().symptoms) {
            *sum += count;
        }
        for (status, count) in self.statuses.read() {
            *sums.statuses.entry(status).or_default() += count;
        }
        if let Some(cache) = self.cache.get() {
            for (sum, count) in sums.cache.iter_mut().zip(cache.requests().by_result) {
                *sum += count;
            }
        }
    }

    /// The requests by status, over all protocols and methods.
    fn classes(&self) -> impl Iterator<Item = &Classes> {
        let rare = self.rare.iter().filter_map(OnceLock::get).flat_map(|rows| rows.iter());
        self.requests.iter().flatten().chain(rare)
    }
}

impl Sums {
    /// Combines each count with the matching count in `by`, using the operation `how`.
    pub(super) fn change(&mut self, by: &Sums, how: fn(u64, u64) -> u64) {
        let requests = self.requests.as_flattened_mut().as_flattened_mut();
        let theirs = by.requests.as_flattened().as_flattened();
        let all = requests
            .iter_mut()
            .chain(&mut self.attempts)
            .chain(&mut self.cache)
            .chain(&mut self.symptoms)
            .chain(&mut self.events.0);
        let theirs = theirs
            .iter()
            .chain(&by.attempts)
            .chain(&by.cache)
            .chain(&by.symptoms)
            .chain(&by.events.0);

        for (mine, by) in all.zip(theirs) {
            *mine = how(*mine, *by);
        }
        for (status, by) in &by.statuses {
            let mine = self.statuses.entry(*status).or_default();
            *mine = how(*mine, *by);
        }
    }
}

impl TargetCounters {
    fn counts(&self) -> [u64; OUTCOMES.len()] {
        std::array::from_fn(|outcome| self.outcomes[outcome].load(Relaxed))
    }
}

pub(super) fn write_requests(name: &str, rule: &str, sums: &Sums, out: &mut String) {
    for (protocol, rows) in PROTOCOLS.iter().zip(&sums.requests) {
        for (method, counts) in METHODS.iter().zip(rows) {
            for (class, count) in CLASS_NAMES.iter().zip(counts).filter(|(_, count)| **count > 0) {
                let labels = [
                    ("rule", rule),
                    ("method", method),
                    ("code_class", class),
                    ("protocol", protocol),
                ];
                metric_text::sample(name, &labels, count, out);
            }
        }
    }
}

pub(super) fn write_hedges(name: &str, rule: &str, sums: &Sums, out: &mut String) {
    let counts = HedgeResult::ALL.map(|result| (result, sums.events[result.counter()]));
    for (result, count) in counts.into_iter().filter(|(_, count)| *count > 0) {
        metric_text::sample(name, &[("rule", rule), ("result", result.as_str())], count, out);
    }
}

pub(super) fn write_attempts(
    name: &str,
    rule: &str,
    target: &str,
    counts: [u64; OUTCOMES.len()],
    out: &mut String,
) {
    for (outcome, count) in OUTCOMES.iter().zip(counts).filter(|(_, count)| *count > 0) {
        let labels = [("rule", rule), ("target", target), ("outcome", outcome)];
        metric_text::sample(name, &labels, count, out);
    }
}

#[cfg(test)]
mod tests {
    use tradewind_model::rule::Scheme;

    use super::*;

    impl RuleCounters {
        /// Sets the targets, and returns where each is counted.
        pub(crate) fn targets(&self, all: Vec<Arc<TargetAddress>>) -> Vec<CountedAt> {
            self.set_targets(all.len(), |address| all.iter().any(|one| **one == *address));
            all.iter().map(|address| self.target(address, 3)).collect()
        }
    }

    fn target(port: u16) -> Arc<TargetAddress> {
        Arc::new(TargetAddress { scheme: Scheme::Http, host: "a".into(), port, via: None })
    }

    #[test]
    fn shared_latency_histogram_does_not_double_count_targets() {
        let rule = RuleCounters::default();
        let all = rule.targets((0..20).map(target).collect());
        for at in &all {
            rule.attempt(at, AttemptEnd::Success);
            rule.exchanges(at).responded(std::time::Duration::from_millis(5));
        }
        let count = |latencies: Latencies| latencies.0.iter().sum::<u64>();
        assert!(all.iter().all(|at| rule.counts(at)[AttemptEnd::Success as usize] == 1));
        assert_eq!(
            all.iter()
                .filter_map(|at| rule.own_exchanges(at))
                .map(|own| count(own.latencies()))
                .sum::<u64>(),
            3
        );
        assert_eq!(count(rule.exchanges_by_target(false)[0].1.latencies()), 20);
        rule.targets(vec![target(99)]);
        assert_eq!(count(rule.exchanges_by_target(true)[0].1.latencies()), 20, "it never falls");
    }

    #[test]
    fn late_attempts_are_not_attributed_to_replacement_target() {
        let rule = RuleCounters::default();
        let first = rule.targets(vec![target(1)]).remove(0);
        let both = rule.targets(vec![target(2), target(1)]);
        rule.attempt(&first, AttemptEnd::Success);
        rule.attempt(&both[1], AttemptEnd::Timeout);
        rule.attempt(&both[0], AttemptEnd::Success);
        assert_eq!(rule.attempts(), [(target(1), [0, 0, 1, 0, 1]), (target(2), [0, 0, 0, 0, 1])]);
        rule.targets(vec![target(3)]);
        rule.attempt(&first, AttemptEnd::Success);
        rule.attempt(&both[0], AttemptEnd::Success);
        assert_eq!(rule.attempts(), [(target(3), [0; OUTCOMES.len()])]);
    }
}
