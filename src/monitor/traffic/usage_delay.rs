//! Detects delayed usage reports, and subtracts the amount by which the buckets have refilled
//! during the delay.
//!
//! A frozen process or an interrupted connection delivers the reports of many seconds at once.
//! Counting them as one burst would refuse clients that have kept to their limit.
//!
//! The module is pure, and never compares the clocks of different machines. A report is late if it
//! took longer than the sender's fastest earlier report.

use std::collections::BTreeMap;
use std::time::Duration;

use tradewind_model::ids::NodeId;
use tradewind_model::limits::FOLLOWERS;
use tradewind_model::moment::Moment;
use tradewind_model::rule::rate_limit::{REPORT_DELAY_MAX, Usage, UsageReport};

/// The delays of the messages of one process.
#[derive(Clone, Debug, Default)]
pub struct SenderDelay {
    /// The sender's uptime in its fastest message, and when that message arrived.
    fastest: Option<(Duration, Moment)>,
    /// The time since which all messages have been late.
    late_since: Option<Moment>,
}

/// The delays of the reports of all nodes, each with the start time of the node's process.
#[derive(Clone, Debug, Default)]
pub struct NodeDelays(BTreeMap<NodeId, (u64, SenderDelay)>);

impl SenderDelay {
    /// Reduces the usage in a late message. `uptime` is the sender's uptime when it sent the
    /// message.
    pub fn discount(&mut self, usage: &mut [Usage], uptime: Duration, now: Moment) {
        let Some(delay) = self.excess_delay(uptime, now) else { return };
        for usage in usage {
            let repaid = delay.as_nanos() / usage.limit.interval().as_nanos().max(1);
            let repaid = u32::try_from(repaid).unwrap_or(u32::MAX);
            usage.passed = usage.passed.saturating_sub(repaid);
            usage.tried = usage.tried.saturating_sub(repaid);
        }
    }

    /// How much longer than usual a message has taken, if that is more than buckets tolerate.
    fn excess_delay(&mut self, uptime: Duration, now: Moment) -> Option<Duration> {
        let (sent, arrived) = *self.fastest.get_or_insert((uptime, now));
        let delay = now.since(arrived + uptime.saturating_sub(sent));
        if delay.is_zero() {
            self.fastest = Some((uptime, now));
        }

        if delay > REPORT_DELAY_MAX {
            let late_since = *self.late_since.get_or_insert(now);
            if now.since(late_since) < BACKLOG_DURATION_MAX {
                return Some(delay);
            }
            // Accept the delay as the new normal. It has lasted too long for a backlog, so the
            // clocks have drifted apart or the sender was suspended.
            self.fastest = Some((uptime, now));
        }

        self.late_since = None;
        None
    }
}

impl NodeDelays {
    /// Drops the entry of a node that has left the fleet.
    pub fn forget(&mut self, node: &NodeId) {
        self.0.remove(node);
    }

    /// Corrects a report if it is late. A report without an uptime stays as it is.
    pub fn discount(&mut self, report: &mut UsageReport, now: Moment) {
        let Some(uptime) = report.uptime() else { return };
        if self.0.len() >= FOLLOWERS {
            self.0.clear();
        }

        let (started, sender) = self.0.entry(report.node.clone()).or_default();
        if *started != report.started {
            *started = report.started;
            *sender = SenderDelay::default();
        }
        sender.discount(&mut report.usage, uptime, now);
    }
}

/// The time in which a receiver works through a backlog of messages.
const BACKLOG_DURATION_MAX: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use tradewind_model::rule::rate_limit::{BucketId, RateLimit};

    use super::*;

    /// How many of five requests, at a limit of one a second, still count on arrival.
    fn counted(delays: &mut NodeDelays, started: u64, number: u64, arrival_ms: u64) -> u32 {
        let limit = RateLimit { count: 1, window: Duration::from_secs(1), burst: 5 };
        let usage = vec![Usage { bucket: BucketId([0; 16]), limit, passed: 5, tried: 5 }];
        let mut report = UsageReport { node: NodeId::parse("a").unwrap(), started, number, usage };
        delays.discount(&mut report, Moment::START + Duration::from_millis(arrival_ms));
        report.usage[0].passed
    }

    #[test]
    fn late_rate_limit_usage_is_discounted_by_its_delay() {
        let delays = &mut NodeDelays::default();
        assert_eq!(counted(delays, 1_000, 1_000, 50), 5);
        assert_eq!(counted(delays, 1_000, 2_000, 2_000), 5, "ordinary jitter changes nothing");
        assert_eq!(counted(delays, 1_000, 3_000, 30_050), 0);
        assert_eq!(counted(delays, 1_000, 28_000, 30_050), 2);
        assert_eq!(counted(delays, 1_000, 31_000, 30_050), 5);
    }

    #[test]
    fn usage_is_accepted_after_sender_clock_stalls_or_restarts() {
        let delays = &mut NodeDelays::default();
        counted(delays, 1_000, 1_000, 0);
        assert_eq!(counted(delays, 1_000, 2_000, 60_000), 0);
        assert_eq!(counted(delays, 1_000, 4_000, 62_000), 5);
        assert_eq!(counted(delays, 1_000, 5_000, 63_000), 5);
        assert_eq!(counted(delays, 90_000, 90_100, 99_000), 5, "a new process");
    }

    #[test]
    fn usage_reports_without_timestamps_are_never_discounted() {
        let delays = &mut NodeDelays::default();
        assert_eq!(counted(delays, 1_000, 1, 0), 5);
        assert_eq!(counted(delays, 1_000, 2, 60_000), 5);
    }
}
