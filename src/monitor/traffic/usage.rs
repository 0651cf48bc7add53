//! Collects and distributes the nodes' usage of shared rate limits.
//!
//! The module is pure. Invariant: a report is counted once, even if it arrives over several paths.

use std::collections::{BTreeMap, VecDeque};

use tradewind_model::ids::NodeId;
use tradewind_model::limits::{FOLLOWERS, REPORT_BUCKETS, REPORTS_BUCKETS, USAGE_BUCKETS};
use tradewind_model::rule::rate_limit::{BucketId, RateLimit, Usage, UsageReport};

/// Remembers the last report of each node, so that no report is counted twice.
#[derive(Clone, Debug, Default)]
pub struct SeenReports(BTreeMap<NodeId, (u64, u64)>);

/// The usage in several reports, summed by bucket.
#[derive(Clone, Debug, Default)]
pub struct UsageSums {
    all: BTreeMap<BucketId, (RateLimit, u32, u32)>,
    /// The number of admitted requests that were left out because there was no room for their
    /// buckets.
    dropped: u64,
    of_nodes: BTreeMap<NodeId, BTreeMap<BucketId, (u32, u32)>>,
}

/// Reports that a node without an orchestrator passes on to its neighbours.
#[derive(Clone, Debug, Default)]
pub struct UsageGossip {
    seen: SeenReports,
    waiting: Vec<UsageReport>,
    /// The number of buckets in the waiting reports of other nodes.
    waiting_buckets: usize,
    /// The number of admitted requests in reports that were dropped for lack of room.
    dropped: u64,
    /// This node's latest reports, which are kept for neighbours without an orchestrator.
    own: VecDeque<UsageReport>,
}

impl SeenReports {
    /// Marks the report as seen, and returns whether it was new.
    pub fn is_new(&mut self, report: &UsageReport) -> bool {
        let number = (report.started, report.number);
        if self.0.get(&report.node).is_some_and(|last| *last >= number) {
            return false;
        }

        if self.0.len() >= FOLLOWERS {
            self.0.clear();
        }
        self.0.insert(report.node.clone(), number);
        true
    }

    /// Drops the entry of a node that has left the fleet.
    pub fn forget(&mut self, node: &NodeId) {
        self.0.remove(node);
    }
}

impl UsageSums {
    /// Adds a report that has not been counted before.
    pub fn add(&mut self, report: UsageReport) {
        let own = self.of_nodes.entry(report.node).or_default();
        for Usage { bucket, limit, passed, tried } in report.usage {
            if self.all.len() >= COLLECTED_BUCKETS && !self.all.contains_key(&bucket) {
                self.dropped += u64::from(passed);
                continue;
            }

            let (_, all_passed, all_tried) = self.all.entry(bucket).or_insert((limit, 0, 0));
            let (own_passed, own_tried) = own.entry(bucket).or_default();
            for (sum, more) in
                [(all_passed, passed), (all_tried, tried), (own_passed, passed), (own_tried, tried)]
            {
                *sum = sum.saturating_add(more);
            }
        }
    }

    /// Keeps as many buckets as fit into a message, preferring buckets that have used the largest
    /// share of their burst. Returns the number of admitted requests that are left out.
    pub fn keep_heaviest(&mut self) -> u64 {
        if self.all.len() > USAGE_BUCKETS {
            let mut all: Vec<_> = std::mem::take(&mut self.all).into_iter().collect();
            let part = |(limit, passed, _): &(RateLimit, u32, u32)| {
                f64::from(*passed) / f64::from(limit.burst)
            };
            all.select_nth_unstable_by(USAGE_BUCKETS, |(_, a), (_, b)| part(b).total_cmp(&part(a)));

            let left_out = all.drain(USAGE_BUCKETS..);
            self.dropped += left_out.map(|(_, (_, passed, _))| u64::from(passed)).sum::<u64>();
            self.all = all.into_iter().collect();
        }
        self.dropped
    }

    /// Whether nothing was reported.
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Returns the usage of all nodes except `node`.
    pub fn without(&self, node: &NodeId) -> Vec<Usage> {
        let own = self.of_nodes.get(node);
        let others = self.all.iter().map(|(bucket, (limit, passed, tried))| {
            let own = own.and_then(|own| own.get(bucket)).copied().unwrap_or_default();
            let passed = passed.saturating_sub(own.0);
            let tried = tried.saturating_sub(own.1);
            Usage { bucket: *bucket, limit: *limit, passed, tried }
        });
        others.filter(|usage| usage.tried > 0).take(USAGE_BUCKETS).collect()
    }
}

impl UsageGossip {
    /// Queues another node's report for forwarding. Returns whether the report was new.
    pub fn heard(&mut self, report: &UsageReport) -> bool {
        if !self.seen.is_new(report) {
            return false;
        }

        // Leave room for the node's own report, which goes into the same message.
        let buckets = self.waiting_buckets + report.usage.len();
        if self.waiting.len() < MAX_QUEUED_REPORTS && buckets + REPORT_BUCKETS <= REPORTS_BUCKETS {
            self.waiting_buckets = buckets;
            self.waiting.push(report.clone());
        } else {
            self.dropped += report.usage.iter().map(|usage| u64::from(usage.passed)).sum::<u64>();
        }
        true
    }

    /// Queues a report of this node. Also marks it as seen, because neighbours will send it back.
    pub fn say(&mut self, report: UsageReport) {
        self.seen.is_new(&report);
        self.own.push_back(report.clone());
        if self.own.len() > MAX_OWN_REPORTS {
            self.own.pop_front();
        }
        self.waiting.push(report);
    }

    /// The number of nodes whose reports have been seen, including this one.
    pub fn reporting_nodes(&self) -> usize {
        self.seen.0.len()
    }

    /// Takes the queued reports, which are to be sent to the neighbours.
    pub fn take(&mut self) -> Vec<UsageReport> {
        self.waiting_buckets = 0;
        std::mem::take(&mut self.waiting)
    }

    /// How many admitted requests of other nodes were not passed on, for lack of room.
    pub fn dropped(&self) -> u64 {
        self.dropped
    }

    /// The last reports of this node itself.
    pub fn own(&self) -> Vec<UsageReport> {
        self.own.iter().cloned().collect()
    }
}

/// The maximum number of buckets from which an orchestrator chooses the most used. This fits the
/// full reports of 128 nodes.
const COLLECTED_BUCKETS: usize = 128 * REPORT_BUCKETS;
/// The maximum number of queued reports, which fits half a second of reports from 100 neighbours.
const MAX_QUEUED_REPORTS: usize = 512;
/// How many of its own reports a node keeps for neighbours that ask. They cover one second.
const MAX_OWN_REPORTS: usize = 10;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn report(node: &str, number: u64, passed: u32) -> UsageReport {
        let limit = RateLimit { count: 10, window: Duration::from_secs(1), burst: 10 };
        let usage = vec![Usage { bucket: BucketId([7; 16]), limit, passed, tried: passed * 2 }];
        UsageReport { node: NodeId::parse(node).unwrap(), started: 1, number, usage }
    }

    #[test]
    fn rate_limit_usage_excludes_own_and_duplicate_reports() {
        let (mut seen, mut sums) = (SeenReports::default(), UsageSums::default());
        for one in [report("a", 1, 3), report("a", 1, 3), report("b", 1, 4), report("a", 2, 1)] {
            if seen.is_new(&one) {
                sums.add(one);
            }
        }
        let passed = |node: &str| {
            let others = sums.without(&NodeId::parse(node).unwrap());
            others.first().map(|usage| (usage.passed, usage.tried))
        };
        assert_eq!(
            (passed("a"), passed("b"), passed("c")),
            (Some((4, 8)), Some((4, 8)), Some((8, 16)))
        );
        assert!(seen.is_new(&UsageReport { started: 2, ..report("a", 1, 1) }), "it began anew");
    }

    /// A report with as many buckets as fit, each with one request.
    fn full_report(node: u8) -> UsageReport {
        let mut full = report(&format!("n{node}"), 1, 1);
        let usage = |number: usize| {
            let mut id = [0; 16];
            id[1] = node;
            id[8..].copy_from_slice(&(number as u64).to_le_bytes());
            Usage { bucket: BucketId(id), ..full.usage[0] }
        };
        full.usage = (0..REPORT_BUCKETS).map(usage).collect();
        full
    }

    #[test]
    fn only_heaviest_rate_limit_buckets_are_forwarded() {
        let mut sums = UsageSums::default();
        (0..10).for_each(|node| sums.add(full_report(node)));
        sums.add(report("last", 1, 5));
        assert_eq!(sums.keep_heaviest(), (10 * REPORT_BUCKETS + 1 - USAGE_BUCKETS) as u64);
        let sent = sums.without(&NodeId::parse("other").unwrap());
        assert_eq!(sent.len(), USAGE_BUCKETS);
        assert!(sent.iter().any(|usage| usage.passed == 5));
    }

    #[test]
    fn usage_gossip_respects_receiver_size_limit() {
        let mut gossip = UsageGossip::default();
        assert!((0..100).all(|node| gossip.heard(&full_report(node))));
        gossip.say(full_report(100));
        let sent: usize = gossip.take().iter().map(|report| report.usage.len()).sum();
        assert_eq!(sent, REPORTS_BUCKETS);
        assert_eq!(gossip.dropped(), (101 * REPORT_BUCKETS - sent) as u64);
    }

    #[test]
    fn usage_gossip_forwards_each_report_once() {
        let mut gossip = UsageGossip::default();
        gossip.say(report("a", 1, 1));
        assert!(!gossip.heard(&report("a", 1, 1)), "a neighbour sends it back");
        assert!(gossip.heard(&report("b", 1, 1)) && !gossip.heard(&report("b", 1, 1)));
        assert_eq!((gossip.take().len(), gossip.take().len(), gossip.own().len()), (2, 0, 1));
    }
}
