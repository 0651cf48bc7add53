//! Turns the probes of one server, or the reports of its relays, into the results of an election.

use std::cmp::Reverse;
use std::time::Duration;

use tradewind_model::moment::Moment;
use tradewind_model::words;

use self::CheckResult::{Error, Other, Pass, Silent, Unknown};

words! {
    /// What a health check shows about a role. A region has the first result that any of its servers
    /// has. Nodes save the strings.
    #[derive(Default)]
    pub enum CheckResult {
        /// The check passes.
        Pass = "pass",
        /// The check has no result yet.
        #[default]
        Unknown = "unknown",
        /// The server responds with an error, which a stopped database and a replica may both cause.
        Error = "error",
        /// The server does not respond.
        Silent = "silent",
        /// The server states another role. This comes last, because one server of a region may always
        /// do so, and must not speak for the others while their database is down.
        Other = "other",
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

/// What a relay knows about a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
    /// When this node saw the server being promoted, if it has passed ever since.
    pub(super) promoted: Option<Moment>,
    /// A relay reports a pass without a promotion. This node may have missed results in between.
    pub(super) denies_promotion: bool,
    /// Whether several servers have contributed.
    pub(super) is_merged: bool,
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

impl RoleReport {
    /// Among the reports of several relays or addresses, the one with the lowest rank counts.
    pub fn rank(self) -> u8 {
        match self {
            RoleReport::Promoted => 0,
            RoleReport::Shows(Pass) => 1,
            RoleReport::Shows(Other) => 2,
            RoleReport::Shows(Error) => 3,
            RoleReport::Shows(Silent) => 4,
            RoleReport::Shows(Unknown) => 5,
        }
    }
}

impl Observation {
    /// The result of a member with the servers of both observations.
    pub(super) fn merge(self, other: Observation) -> Observation {
        let best = std::cmp::min_by_key(self, other, |it| (it.result, Reverse(it.asked)));
        Observation {
            // Unless one passes, any of the servers may have begun to since its probe.
            asked: if best.result == Pass { best.asked } else { self.asked.min(other.asked) },
            answered: self.answered.max(other.answered),
            promoted: self.promoted.max(other.promoted),
            is_merged: true,
            ..best
        }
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
            let promoted = self.promoted(result, before == Other, answered);
            self.last = Observation { result, asked, answered, promoted, ..Observation::default() };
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
        let result = match report {
            RoleReport::Shows(Unknown) => return,
            RoleReport::Shows(result) => result,
            RoleReport::Promoted => Pass,
        };

        // A promotion is news only if this node saw the state before it. Otherwise a later one may
        // have replaced it.
        let is_promoted = report == RoleReport::Promoted;
        let is_news = is_promoted && !self.is_promoted && matches!(self.last.result, Pass | Other);
        self.is_promoted = result == Pass && (self.is_promoted || is_promoted);

        self.last = Observation {
            result,
            asked,
            answered,
            lag,
            promoted: self.promoted(result, is_news, answered),
            denies_promotion: !is_promoted,
            is_merged: false,
        };
    }

    /// The value of `Observation::promoted` after a result.
    fn promoted(&self, result: CheckResult, is_promotion: bool, now: Moment) -> Option<Moment> {
        is_promotion.then_some(now).or(self.last.promoted).filter(|_| result == Pass)
    }
}
