//! The metrics of requests and connections, and their Prometheus text.
//!
//! A request costs a few relaxed additions, and no look-up of a series. Each thread has its own
//! counters, which are summed when they are read. Only the busiest rules have their own series.
//! Hosts are never a label.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard};

use tradewind_model::ids::RuleId;
use tradewind_model::lock::Locked;
use tradewind_model::reports::refusal::{Refusals, StatusClasses};
use tradewind_model::reports::rule_counts::RuleCounter;
use tradewind_model::reports::tenants::TenantTable;

use super::counters::mirror::MirrorCounters;
use super::counters::tunnel::TunnelCounters;
use super::counters::tunnel_clients::TunnelClients;
use crate::counters::cache::ReasonCounts;
use crate::counters::exchanges::Exchanges;
use crate::cuts::Cuts;
use crate::gauge::Gauge;
use crate::histogram::{FROM_50_MICROSECONDS, Histogram, SingleWriterCounter};
use crate::metric_text::declare;
use crate::refusals::{NodeRefusals, ThreadRefusals};
use crate::request_record::StickyResult;
pub use crate::rule_metrics::{AttemptEnd, CountedAt, HasRuleCounters, RuleCounters};
use crate::rule_metrics::{Sums, write_attempts, write_hedges, write_requests};
use crate::{counters, histogram, metric_text};

/// How detailed the metrics are.
#[derive(Clone, Copy, Debug, Default)]
pub struct MetricOptions {
    /// Whether the targets of a rule share one histogram.
    pub histograms_by_rule: bool,
    /// Whether responses are also counted by their exact status.
    pub status_codes: bool,
}

/// The metrics of one node.
#[derive(Debug, Default)]
pub struct RequestMetrics {
    pub in_flight: Gauge,
    pub connections: Gauge,
    /// Idle connections that hold no buffer.
    pub idle_connections: Gauge,
    /// Distant addresses for which the node keeps a spare connection if it has no other idle one.
    pub warm_addresses: Gauge,
    /// Requests refused because of load shedding.
    pub shed: AtomicU64,
    /// Connections closed because too many were open.
    pub refused_connections: AtomicU64,
    /// The outcomes of client connections, for summaries.
    pub connection_outcomes: super::counters::connection::ConnectionCounters,
    /// Spans that the collector did not accept.
    pub spans_dropped: Arc<AtomicU64>,
    /// Connections from load balancers that sent no PROXY header.
    pub missing_proxy_headers: AtomicU64,
    pub spliced_bytes: AtomicU64,
    pub failed_handshakes: AtomicU64,
    /// Requests relayed for other nodes. The sending node includes them in its own request counts.
    pub relayed: AtomicU64,
    /// Bytes that this node has carried between two other regions.
    pub detour_bytes: AtomicU64,
    /// Responses that could not use the best compression encoder for lack of memory.
    pub compression_shortages: AtomicU64,
    /// Responses that the cache did not store.
    pub unstored: ReasonCounts,
    pub cuts: Cuts,
    pub tunnels: TunnelCounters,
    pub tunnel_clients: TunnelClients,
    pub mirrors: MirrorCounters,
    options: MetricOptions,
    tallies: Mutex<Vec<Arc<ThreadMetrics>>>,
    /// Requests that no rule matched, and those refused before routing.
    pub unrouted: RuleCounters,
    rules: Mutex<ReportedRules>,
    refusals: Mutex<NodeRefusals>,
}

/// The counters of one traffic thread. They have their own cache lines, to avoid false sharing.
#[derive(Debug)]
#[repr(align(128))]
pub struct ThreadMetrics {
    /// Requests with a response, in the order of `StatusClasses`.
    by_status: [SingleWriterCounter; 4],
    pub duration: Histogram<14>,
    pub overhead: Histogram<11>,
    pub refusals: ThreadRefusals,
    /// The usage of tenants since the last traffic summary.
    pub tenants: Mutex<TenantTable>,
    /// Responses of rules with a sticky cookie, in the order of `StickyResult`.
    pub sticky: [SingleWriterCounter; 3],
    /// Connections to targets that are idle now.
    pub idle_target_connections: SingleWriterCounter,
    /// Idle connections to targets that were closed because there were too many.
    pub evicted_target_connections: SingleWriterCounter,
    /// Requests that have waited for a new connection.
    pub connection_waits: SingleWriterCounter,
}

/// The counters of all rules, and the series in which each rule is reported.
#[derive(Debug, Default)]
struct ReportedRules {
    all: BTreeMap<RuleId, (Arc<dyn HasRuleCounters>, RuleSeries)>,
    /// A wrapping offset for the `_other` series, which sums all rules without their own series.
    /// The offset keeps that sum from falling when a rule leaves it, which Prometheus would take
    /// for a counter reset.
    apart: Sums,
}

type CountedRule = (RuleId, Arc<dyn HasRuleCounters>);

/// The series in which a rule was last reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RuleSeries {
    None,
    Own,
    Other,
}

/// The OpenTelemetry boundaries for HTTP durations, in seconds.
const DURATION_BOUNDS: [f64; 14] =
    [0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1.0, 2.5, 5.0, 7.5, 10.0];
/// The number of busiest rules that get their own series.
const BUSIEST: usize = 100;

impl Default for ThreadMetrics {
    fn default() -> ThreadMetrics {
        ThreadMetrics {
            by_status: Default::default(),
            duration: Histogram::new(&DURATION_BOUNDS),
            overhead: Histogram::new(&FROM_50_MICROSECONDS),
            refusals: ThreadRefusals::default(),
            tenants: Mutex::default(),
            sticky: Default::default(),
            idle_target_connections: SingleWriterCounter::default(),
            evicted_target_connections: SingleWriterCounter::default(),
            connection_waits: SingleWriterCounter::default(),
        }
    }
}

impl ThreadMetrics {
    /// Counts a request whose response has begun.
    pub fn answered(&self, status: u16) {
        self.by_status[StatusClasses::place(status)].add(1);
    }
}

impl ReportedRules {
    /// The busiest rules, which have series of their own, and the sums of all others.
    fn shown(&mut self) -> (Vec<CountedRule>, Sums) {
        // Find the number of requests that a rule needs to be among the busiest.
        let totals: Vec<u64> = self.all.values().map(|(rule, _)| rule.counters().total()).collect();
        let mut order = totals.clone();
        let threshold = if order.len() > BUSIEST {
            *order.select_nth_unstable_by(BUSIEST - 1, |a, b| b.cmp(a)).1
        } else {
            0
        };
        // Rules that are exactly at the threshold fill the remaining places.
        let mut free_places = BUSIEST - totals.iter().filter(|total| **total > threshold).count();

        // Give each rule its own series, or add it to `_other`.
        let mut own = Vec::new();
        let mut other = Sums::default();
        for ((id, (rule, series)), total) in self.all.iter_mut().zip(totals) {
            let is_busy = total > threshold || total == threshold && free_places > 0;
            free_places -= usize::from(is_busy && total == threshold);
            let now = if is_busy { RuleSeries::Own } else { RuleSeries::Other };

            // Adjust the offset when a rule leaves or enters `_other`, so that the series does not
            // jump.
            match (std::mem::replace(series, now), now) {
                (RuleSeries::Other, RuleSeries::Own) => {
                    self.apart.change(&rule.counters().sums(), u64::wrapping_add);
                }
                (RuleSeries::Own, RuleSeries::Other) => {
                    self.apart.change(&rule.counters().sums(), u64::wrapping_sub);
                }
                _ => {}
            }

            match now {
                RuleSeries::Own => own.push((id.clone(), rule.clone())),
                _ if total == 0 && rule.counters().has_only_usual_counts() => {}
                _ => rule.counters().add_to(&mut other),
            }
        }

        other.change(&self.apart, u64::wrapping_add);
        (own, other)
    }
}

impl RequestMetrics {
    pub fn new(options: MetricOptions) -> RequestMetrics {
        RequestMetrics { options, ..RequestMetrics::default() }
    }

    /// Counts a rule's response by its exact status, if the option `status_codes` is set.
    #[inline]
    pub fn count_status(&self, rule: &RuleCounters, status: u16) {
        if self.options.status_codes {
            rule.statuses().count(status);
        }
    }

    /// Creates and registers the counters for a traffic thread.
    pub fn tally(&self) -> Arc<ThreadMetrics> {
        let tally = Arc::<ThreadMetrics>::default();
        self.tallies.locked().push(tally.clone());
        tally
    }

    /// The sums over all threads.
    fn together(&self) -> ThreadMetrics {
        let sum = ThreadMetrics::default();
        for tally in &*self.tallies.locked() {
            for (total, count) in sum.by_status.iter().zip(&tally.by_status) {
                total.add(count.get());
            }
            for (total, count) in sum.sticky.iter().zip(&tally.sticky) {
                total.add(count.get());
            }

            sum.idle_target_connections.add(tally.idle_target_connections.get());
            sum.evicted_target_connections.add(tally.evicted_target_connections.get());
            sum.connection_waits.add(tally.connection_waits.get());
            sum.duration.merge(&tally.duration);
            sum.overhead.merge(&tally.overhead);
        }
        sum
    }

    /// The number of requests answered since the start.
    pub fn answered(&self) -> u64 {
        self.by_status().total()
    }

    /// The number of requests answered since the start, by status class.
    pub fn by_status(&self) -> StatusClasses {
        StatusClasses(self.together().by_status.each_ref().map(SingleWriterCounter::get))
    }

    /// The refusals since the last call, each with the rule that the requests were for.
    pub fn take_refusals(&self) -> Vec<(Option<RuleId>, Refusals)> {
        self.collected_refusals().take()
    }

    /// The rules that have refused credentials since the last call, each with the last reason.
    pub fn take_auth_failures(&self) -> Vec<(RuleId, String)> {
        self.collected_refusals().take_auth_failures()
    }

    /// Moves the usage of tenants since the last call to `table`.
    pub fn take_tenants(&self, table: &mut TenantTable) {
        for tally in &*self.tallies.locked() {
            let counted = std::mem::take(&mut *tally.tenants.locked());
            table.merge(&counted);
        }
    }

    /// Collects the new refusals of all threads, and returns the node's totals.
    fn collected_refusals(&self) -> MutexGuard<'_, NodeRefusals> {
        let mut refusals = self.refusals.locked();
        for tally in &*self.tallies.locked() {
            refusals.collect(&tally.refusals);
        }
        refusals
    }

    /// Registers a rule's counters, so that they appear in the metrics.
    pub fn count(&self, id: RuleId, counted: Arc<dyn HasRuleCounters>) {
        let mut rules = self.rules.locked();
        rules.all.insert(id, (counted, RuleSeries::None));
    }

    /// Removes the series of a deleted rule.
    pub fn forget(&self, id: &RuleId) {
        self.collected_refusals().forget(id);
        let mut rules = self.rules.locked();
        if let Some((rule, RuleSeries::Other)) = rules.all.remove(id) {
            rules.apart.change(&rule.counters().sums(), u64::wrapping_add);
        }
    }

    /// Writes all metrics as Prometheus text.
    pub fn write(&self, out: &mut String) {
        let (own, other) = self.rules.locked().shown();

        // Write the metrics by rule. `_other` sums the less busy rules, and `_none` covers requests
        // without a rule.
        let name = "tradewind_requests_total";
        declare(name, "counter", "Requests served.", out);
        for (id, rule) in &own {
            write_requests(name, id.as_str(), &rule.counters().sums(), out);
        }
        write_requests(name, "_other", &other, out);
        write_requests(name, "_none", &self.unrouted.sums(), out);

        let name = "tradewind_responses_total";
        declare(
            name,
            "counter",
            "Responses by status code (requires --metrics-status-codes).",
            out,
        );
        for (id, rule) in &own {
            counters::status::write(name, id.as_str(), &rule.counters().sums().statuses, out);
        }
        counters::status::write(name, "_other", &other.statuses, out);
        counters::status::write(name, "_none", &self.unrouted.sums().statuses, out);

        let name = "tradewind_unsuccessful_requests_total";
        declare(name, "counter", "Requests that failed from the client's perspective.", out);
        let counted =
            own.iter().map(|(id, rule)| (id.as_str(), rule.counters().outcomes().symptoms));
        for (rule, counts) in counted
            .chain([("_other", other.symptoms), ("_none", self.unrouted.outcomes().symptoms)])
        {
            counters::symptom::write(name, rule, &counts, out);
        }

        let name = "tradewind_upstream_attempts_total";
        declare(name, "counter", "Request attempts sent to targets.", out);
        for (id, rule) in &own {
            for (address, counts) in rule.counters().attempts() {
                write_attempts(name, id.as_str(), &address.to_string(), counts, out);
            }
        }
        write_attempts(name, "_other", "_other", other.attempts, out);
        write_exchanges(&own, self.options, out);

        let name = "tradewind_hedged_requests_total";
        declare(name, "counter", "Slow requests eligible for hedging, by result.", out);
        for (id, rule) in &own {
            write_hedges(name, id.as_str(), &rule.counters().sums(), out);
        }
        write_hedges(name, "_other", &other, out);
        write_events(&own, &other, out);

        let name = "tradewind_cache_requests_total";
        declare(name, "counter", "Requests to rules with caching enabled, by cache result.", out);
        for (id, rule) in &own {
            counters::cache::write_results(name, id.as_str(), &rule.counters().sums().cache, out);
        }
        counters::cache::write_results(name, "_other", &other.cache, out);

        self.unstored.write(out);
        self.cuts.write(out);
        self.tunnels.write(out);
        self.mirrors.write(out);
        self.collected_refusals().write(out);

        // Write the metrics that are summed over the traffic threads.
        let together = self.together();
        write_target_connections(&together, out);
        let ThreadMetrics { duration, overhead, sticky, .. } = together;
        write_sticky(&sticky, out);

        let help =
            "Time from receiving the request headers to sending the last byte of the response.";
        histogram::write("tradewind_request_duration_seconds", help, &[(&[], &duration)], out);
        let help = "Time until the response headers are sent, excluding time spent waiting for the \
            target.";
        histogram::write("tradewind_proxy_overhead_seconds", help, &[(&[], &overhead)], out);

        self.write_totals(out);
    }

    /// Writes the gauges and counters that have no labels.
    fn write_totals(&self, out: &mut String) {
        let gauges = [
            ("tradewind_requests_in_flight", &self.in_flight, "Requests currently in flight."),
            ("tradewind_connections", &self.connections, "Open client connections."),
            (
                "tradewind_connections_resting",
                &self.idle_connections,
                "Idle client connections that have released their buffers.",
            ),
            (
                "tradewind_warm_addresses",
                &self.warm_addresses,
                "Distant addresses that get a spare connection when they have no idle one.",
            ),
        ];
        for (name, gauge, help) in gauges {
            metric_text::value(name, "gauge", help, gauge.get(), out);
        }

        let counters = [
            (
                "tradewind_requests_shed_total",
                &self.shed,
                "Requests refused because the request or memory limit was reached.",
            ),
            (
                "tradewind_connections_refused_total",
                &self.refused_connections,
                "Connections refused because the connection limit was reached.",
            ),
            (
                "tradewind_proxy_headers_missing_total",
                &self.missing_proxy_headers,
                "Connections from load balancers that did not send a PROXY header.",
            ),
            (
                "tradewind_spliced_bytes_total",
                &self.spliced_bytes,
                "Body bytes forwarded with splice.",
            ),
            (
                "tradewind_tls_handshakes_failed_total",
                &self.failed_handshakes,
                "Failed client TLS handshakes.",
            ),
            (
                "tradewind_detour_bytes_total",
                &self.detour_bytes,
                "Bytes that this relay forwarded between two other regions.",
            ),
            (
                "tradewind_relayed_requests_total",
                &self.relayed,
                "Requests relayed from other nodes to targets in this region.",
            ),
            (
                "tradewind_compression_memory_shortages_total",
                &self.compression_shortages,
                "Responses sent with reduced or no compression because memory was low.",
            ),
            (
                "tradewind_trace_spans_dropped_total",
                &*self.spans_dropped,
                "Trace spans dropped because the collector did not accept them.",
            ),
        ];
        for (name, counter, help) in counters {
            metric_text::value(name, "counter", help, counter.load(Relaxed), out);
        }
    }
}

fn write_target_connections(sum: &ThreadMetrics, out: &mut String) {
    let name = "tradewind_target_connections_idle";
    let help = "Idle connections to targets.";
    metric_text::value(name, "gauge", help, sum.idle_target_connections.get(), out);

    let name = "tradewind_target_connections_evicted_total";
    let help = "Idle target connections closed because the idle connection limit was reached.";
    metric_text::value(name, "counter", help, sum.evicted_target_connections.get(), out);

    let name = "tradewind_target_connection_waits_total";
    let help = "Requests that waited for a new connection to a target, relay or cache parent.";
    metric_text::value(name, "counter", help, sum.connection_waits.get(), out);
}

fn write_sticky(counts: &[SingleWriterCounter; 3], out: &mut String) {
    let labels = StickyResult::ALL.iter().map(|result| [("result", result.as_str())]);
    let samples = labels.zip(counts.iter().map(SingleWriterCounter::get));
    let help = "Target responses for rules with a sticky cookie.";
    metric_text::samples("tradewind_sticky_requests_total", "counter", help, samples, out);
}

/// Writes the event counters that have a metric of their own, for the rules that have had such events.
fn write_events(rules: &[CountedRule], other: &Sums, out: &mut String) {
    let metrics = [
        (
            RuleCounter::Overflows,
            "tradewind_overflow_requests_total",
            "Requests sent to a later priority or region step because targets were at their capacity.",
        ),
        (
            RuleCounter::CrossZoneBytes,
            "tradewind_cross_zone_bytes_total",
            "Body bytes exchanged with targets in other availability zones.",
        ),
        (
            RuleCounter::Dispatches,
            "tradewind_dispatched_requests_total",
            "Requests dispatched to an internal rule.",
        ),
        (
            RuleCounter::Replays,
            "tradewind_replayed_requests_total",
            "Requests resent because a target asked for a replay.",
        ),
    ];
    let own = rules.iter().map(|(id, rule)| (id.as_str(), rule.counters().sums().events));
    let all = Vec::from_iter(own.chain([("_other", other.events)]));

    for (counter, name, help) in metrics {
        let counted = all.iter().filter(|(_, events)| events[counter] > 0);
        let series = counted.map(|(rule, events)| ([("rule", *rule)], events[counter]));
        metric_text::samples(name, "counter", help, series, out);
    }
}

/// Writes the latencies and bytes of each target of these rules.
fn write_exchanges(rules: &[CountedRule], options: MetricOptions, out: &mut String) {
    let name = "tradewind_target_response_seconds";
    let help =
        "Time from receiving the request headers to receiving the target's response headers.";
    declare(name, "histogram", help, out);
    for (rule, target, exchanges) in target_series(rules, options.histograms_by_rule) {
        exchanges.write(name, &[("rule", rule), ("target", &target)], out);
    }

    let series = target_series(rules, false);
    let counters = [
        ("tradewind_request_body_bytes_total", "Request body bytes received from clients."),
        ("tradewind_response_body_bytes_total", "Response body bytes sent to clients."),
    ];
    for (direction, (name, help)) in counters.into_iter().enumerate() {
        let bytes = series.iter().map(|(rule, target, of)| {
            ([("rule", *rule), ("target", target.as_str())], of.bytes()[direction])
        });
        metric_text::samples(name, "counter", help, bytes, out);
    }
}

/// Returns the rule, name and counters of each target. With `together`, a rule's targets are
/// merged.
fn target_series(rules: &[CountedRule], together: bool) -> Vec<(&str, String, Arc<Exchanges>)> {
    let mut series = Vec::new();
    for (id, rule) in rules {
        for (target, exchanges) in rule.counters().exchanges_by_target(together) {
            series.push((id.as_str(), target, exchanges));
        }
    }
    series
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use http::Version;
    use tradewind_model::rule::{Scheme, TargetAddress};

    use super::*;

    impl HasRuleCounters for RuleCounters {
        fn counters(&self) -> &RuleCounters {
            self
        }
    }

    #[test]
    fn metrics_aggregate_low_traffic_rules_under_other_label() {
        let metrics = RequestMetrics::default();
        for number in 0..BUSIEST + 20 {
            let rule: Arc<RuleCounters> = Arc::default();
            metrics.count(RuleId::parse(&format!("r{number}")).unwrap(), rule.clone());
            let target = Arc::new(TargetAddress {
                scheme: Scheme::Http,
                host: "a".into(),
                port: 1,
                via: None,
            });
            for _ in 0..=usize::from(number < BUSIEST) {
                rule.request(Version::HTTP_11, "GET", 200);
                let counted_at = rule.targets(vec![target.clone()]);
                rule.attempt(&counted_at[0], AttemptEnd::Success);
            }
        }

        let mut shown = String::new();
        metrics.write(&mut shown);

        let lines = |start: &str| shown.lines().filter(|line| line.starts_with(start)).count();
        assert_eq!(lines("tradewind_requests_total{"), BUSIEST + 1);
        assert_eq!(lines("tradewind_upstream_attempts_total{"), BUSIEST + 1);
        let other = "tradewind_requests_total{rule=\"_other\",method=\"GET\",code_class=\"2xx\",\
                     protocol=\"http/1.1\"} 20";
        assert!(shown.contains(other), "{shown}");
        let other = "{rule=\"_other\",target=\"_other\",outcome=\"success\"} 20";
        assert!(shown.contains(other), "{shown}");
    }

    /// Prometheus treats a decrease as a counter reset, and would add the whole value again.
    #[test]
    fn aggregated_rule_counters_never_decrease() {
        let metrics = RequestMetrics::default();
        let id = |number: usize| RuleId::parse(&format!("r{number}")).unwrap();
        let target = |port| {
            Arc::new(TargetAddress { scheme: Scheme::Http, host: "a".into(), port, via: None })
        };
        let rules: Vec<Arc<RuleCounters>> = (0..=BUSIEST).map(|_| Arc::default()).collect();
        let ask = |number: usize, times| {
            let counted_at = rules[number].targets(vec![target(1)]);
            for _ in 0..times {
                rules[number].request(Version::HTTP_2, "POST", 200);
                rules[number].attempt(&counted_at[0], AttemptEnd::Success);
            }
        };
        for (number, rule) in rules.iter().enumerate() {
            metrics.count(id(number), rule.clone());
            ask(number, if number == 0 { 1 } else { 10 + number });
        }
        let other = || {
            let mut shown = String::new();
            metrics.write(&mut shown);
            let of = |name: &str| {
                let start = format!("{name}{{rule=\"_other\"");
                let line = shown.lines().find(|line| line.starts_with(&start)).unwrap();
                line.rsplit_once(' ').unwrap().1.parse::<u64>().unwrap()
            };
            [of("tradewind_requests_total"), of("tradewind_upstream_attempts_total")]
        };
        assert_eq!(other(), [1, 1]);

        ask(0, 20);
        assert_eq!(other(), [21, 21], "rule 0 replaces rule 1 among the busiest");
        ask(1, 1);
        assert_eq!(other(), [22, 22]);

        rules[1].targets(vec![target(2)]);
        assert_eq!(other(), [22, 22], "with another target");

        metrics.forget(&id(1));
        assert_eq!(other(), [22, 22], "after removing an aggregated rule");
        metrics.forget(&id(2));
        assert_eq!(other(), [22, 22], "after removing a rule with its own series");
    }

    #[test]
    fn request_metrics_are_summed_across_threads() {
        let metrics = RequestMetrics::default();
        let threads: Vec<_> = (1..=3)
            .map(|took| {
                let tally = metrics.tally();
                std::thread::spawn(move || {
                    tally.answered(200);
                    tally.duration.observe(Duration::from_secs(took));
                })
            })
            .collect();
        threads.into_iter().for_each(|thread| thread.join().unwrap());
        assert_eq!(metrics.answered(), 3);
        let mut shown = String::new();
        metrics.write(&mut shown);
        for line in ["bucket{le=\"1\"} 1", "bucket{le=\"2.5\"} 2", "sum 6", "count 3"] {
            let line = format!("tradewind_request_duration_seconds_{line}\n");
            assert!(shown.contains(&line), "{line}{shown}");
        }
    }
}
