//! Turns the probes of one server, or the reports of its relays, into the results of an election.

use std::time::Duration;

use tradewind_model::moment::Moment;
use tradewind_model::words;

use self::CheckResult::{Pass, Silent, Unknown};

words! {
    /// What a health check shows about a role. A region has the first result that any of its servers
    /// has. Nodes save the strings.
    #[derive(Default)]
    pub enum CheckResult {
        /// The check passes.
        Pass = "pass",
        /// The server states another role.
        Other = "other",
        /// The check has no result yet.
        #[default]
        Unknown = "unknown",
        /// The server responds with an error, which a stopped database and a replica may both cause.
        Error = "error",
        /// The server does not respond.
        Silent = "silent",
    }
}

/// One probe of this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleProbe {
    /// The server has responded, or has refused the connection.
    Shows(CheckResult),
    /// The probe has timed out, which a lost packet can cause.
    TimedOut,
    /// The server is too busy to state its role.
    Busy,
}

/// What a relay knows about a server. Among several relays, the least report counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RoleReport {
    /// The server passes, and has taken the role by a promotion.
    Promoted,
    /// Any other result.
    Shows(CheckResult),
}

/// A result, and when it was last confirmed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Observation {
    /// The result.
    pub result: CheckResult,
    /// When this node began the probe or the poll.
    pub(super) asked: Moment,
    pub(super) answered: Moment,
    /// How much older than `asked` the probe behind a relay's report can be.
    pub(super) lag: Duration,
    pub(super) promotion: Promotion,
}

/// Whether a pass is a promotion. A node misses results between two reports, so it relies on the
/// relay.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Promotion {
    RuledOut,
    /// It is one if the previous result was another role.
    #[default]
    Possible,
    /// The relay has seen one since its last report.
    Reported,
}

/// The present result of one server, and what is needed to follow it.
#[derive(Clone, Copy, Debug, Default)]
pub struct ResultHistory {
    last: Observation,
    /// The probes since the last pass.
    failures: u32,
    /// The probes in a row that have timed out.
    timeouts: u32,
    /// Whether a relay has reported a promotion during the present pass.
    is_promoted: bool,
}

impl Observation {
    /// The result of a member with the servers of both observations.
    pub(super) fn merge(self, other: Observation) -> Observation {
        let rank = |it: &Observation| (it.result, std::cmp::Reverse(it.asked));
        let mut merged = std::cmp::min_by_key(self, other, rank);
        merged.answered = self.answered.max(other.answered);

        if merged.result > Unknown {
            // Any of the servers may have recovered since its probe.
            merged.asked = self.asked.min(other.asked);
        }
        if self.result == other.result {
            merged.promotion = self.promotion.max(other.promotion);
        }
        // The promotion of one server among others is not news about a member that already passed.
        merged.promotion = merged.promotion.min(Promotion::Possible);
        merged
    }
}

impl ResultHistory {
    /// The present result.
    pub fn observation(&self) -> Observation {
        self.last
    }

    /// When the result was last confirmed.
    pub fn updated(&self) -> Moment {
        self.last.answered
    }

    /// Records a probe that ran from `asked` to `answered`.
    ///
    /// It takes `fall` failures to end a pass, and `fall` timeouts to end another result. One error
    /// ends `Other`, because a replica that restarts may come back as an empty primary.
    pub fn record_probe(&mut self, probe: RoleProbe, fall: u32, asked: Moment, answered: Moment) {
        let count = |count: u32, goes_on| if goes_on { count.saturating_add(1) } else { 0 };
        self.failures = count(self.failures, probe != RoleProbe::Shows(Pass));
        self.timeouts = count(self.timeouts, probe == RoleProbe::TimedOut);

        let before = self.last.result;
        let result = match probe {
            RoleProbe::Shows(result) => result,
            RoleProbe::Busy if before != Unknown => before,
            RoleProbe::Busy | RoleProbe::TimedOut => Silent,
        };
        let is_confirmed = match before {
            _ if before == result => true,
            Unknown => true,
            Pass => self.failures >= fall,
            _ => probe != RoleProbe::TimedOut || self.timeouts >= fall,
        };

        if is_confirmed {
            self.last = Observation { result, asked, answered, ..Observation::default() };
        }
    }

    /// Records the report of a poll that ran from `asked` to `answered`. The relay's last probe may
    /// have begun `lag` earlier.
    pub fn record_report(
        &mut self,
        report: RoleReport,
        lag: Duration,
        asked: Moment,
        answered: Moment,
    ) {
        // A promotion is news only if this node saw the state before it. Otherwise a later one may
        // have replaced it.
        let is_news = !self.is_promoted && self.last.result == Pass;
        let (result, promotion) = match report {
            RoleReport::Shows(Unknown) => return,
            RoleReport::Shows(result) => (result, Promotion::RuledOut),
            RoleReport::Promoted if is_news => (Pass, Promotion::Reported),
            RoleReport::Promoted => (Pass, Promotion::Possible),
        };

        self.is_promoted = result == Pass && (self.is_promoted || report == RoleReport::Promoted);
        self.last = Observation { result, asked, answered, lag, promotion };
    }
}
