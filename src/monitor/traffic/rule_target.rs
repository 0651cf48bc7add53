//! One target of one rule: when it last answered, which nodes have failed at it since, and how fast it is.

use std::collections::BTreeSet;
use std::time::Duration;

use tradewind_model::ids::{NodeId, RuleId, Version};
use tradewind_model::moment::Moment;
use tradewind_model::reports::traffic::{Attempts, RuleTraffic, TargetCondition, TargetTraffic};
use tradewind_replication::times::TIMES;

use super::medians::Medians;
use super::window::WINDOW;
use crate::detector::harm::Harm;
use crate::detector::{Detector, second};

/// How long a target remains unreachable without a new failed request or probe.
pub const EVIDENCE_TTL: Duration = Duration::from_secs(45);
/// A target that answered a node within this time is in use.
const MAX_ANSWER_AGE: Duration = Duration::from_millis(1_250);
/// Once this many nodes fail to reach a target, their reports are treated as confirmed.
const MAX_REPORTERS: usize = 16;
/// How long the history of a target's 4xx responses is kept after its last response.
const REJECTION_SECONDS: u64 = 90;

/// One target of one version of a rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RuleTargetKey {
    /// The id of the rule.
    pub rule: RuleId,
    /// The version of the rule. `None` for an overlay without a rule.
    pub version: Option<Version>,
    /// The index among the rule's targets.
    pub number: u32,
}

/// A target that answers no request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refused {
    /// When the target stopped answering.
    pub since: Moment,
    /// All attempts since the target stopped answering. Empty if only a health check has failed.
    pub attempts: Attempts,
    /// The target's condition in the latest report of a node.
    pub state: TargetCondition,
}

#[derive(Clone, Debug)]
pub(crate) struct RuleTarget {
    pub(crate) key: RuleTargetKey,
    pub(crate) medians: Medians,
    /// Watches the target's 4xx responses.
    pub(crate) rejections: Option<Detector>,
    pub(super) last_answer: Option<Moment>,
    /// When a request or a health check last failed. Reports of an ejection are ignored, because an
    /// ejection outlasts its cause.
    pub(super) last_failure: Option<Moment>,
    failures: Option<Box<TargetFailures>>,
    heard: Moment,
}

/// The failures of a target since its last answer.
#[derive(Clone, Debug)]
struct TargetFailures {
    refused: Refused,
    heard: Moment,
    /// The number of seconds with a failed attempt.
    active_seconds: u32,
    /// The nodes that have reported failures, at most `MAX_REPORTERS`.
    reporters: BTreeSet<NodeId>,
}

impl RuleTargetKey {
    pub(super) fn of(id: &RuleId, rule: &RuleTraffic, target: &TargetTraffic) -> RuleTargetKey {
        RuleTargetKey { rule: id.clone(), version: rule.version, number: target.number }
    }
}

impl RuleTarget {
    pub(super) fn new(key: RuleTargetKey, now: Moment) -> RuleTarget {
        RuleTarget {
            key,
            medians: Medians::default(),
            rejections: None,
            last_answer: None,
            last_failure: None,
            failures: None,
            heard: now,
        }
    }

    pub(super) fn add(&mut self, node: &NodeId, traffic: &TargetTraffic, now: Moment) {
        let TargetTraffic { attempts, state, .. } = *traffic;
        self.heard = now;

        // Clear the failures only if the target has responded and is still in use. A response alone
        // is not enough, because a target may respond in the second in which it dies.
        if state == TargetCondition::Used && attempts.succeeded > 0 {
            self.last_answer = Some(now);
            self.failures = None;
            return;
        }
        if state == TargetCondition::Used && attempts.total() == 0 {
            return;
        }

        // Add the report to the failures since the last answer.
        let failures = self.failures.get_or_insert_with(|| {
            let refused = Refused { since: now, attempts: Attempts::default(), state };
            Box::new(TargetFailures {
                refused,
                heard: now,
                active_seconds: 0,
                reporters: BTreeSet::new(),
            })
        });

        failures.refused.attempts.add(attempts);
        failures.refused.state = state;
        failures.heard = now;
        if failures.reporters.len() < MAX_REPORTERS {
            failures.reporters.insert(node.clone());
        }

        // Note the time only for a new failed attempt or health check, not for a continuing
        // ejection.
        if attempts.total() > 0 || state == TargetCondition::Down {
            failures.active_seconds += u32::from(self.last_failure.map(second) < Some(second(now)));
            self.last_failure = Some(now);
        }
    }

    /// Drops expired stats, and returns whether the target is still worth keeping.
    pub(super) fn prune(&mut self, now: Moment) -> bool {
        self.medians.prune(now);
        self.rejections.take_if(|it| it.last_second() + REJECTION_SECONDS < second(now));
        now.since(self.heard) < TIMES.traffic_retention || self.medians.has_lasting_slowness(now)
    }

    /// How the target fails, if it has answered no node lately.
    pub(crate) fn refused(&self, now: Moment) -> Option<Refused> {
        let failures = self.failures.as_ref()?;
        // Other nodes may still reach the target. They report their attempts once a second.
        let is_answered = self.last_answer.is_some_and(|at| now.since(at) < MAX_ANSWER_AGE);
        (!is_answered && now.since(failures.heard) < WINDOW).then_some(failures.refused)
    }

    /// The attempts that have failed since the last answer.
    pub(crate) fn harm(&self) -> Harm {
        let Some(TargetFailures { refused, active_seconds, .. }) = self.failures.as_deref() else {
            return Harm::default();
        };

        let last = self.last_failure.unwrap_or(refused.since).max(refused.since);
        Harm {
            requests: refused.attempts.unsuccessful() as f64,
            active_seconds: *active_seconds,
            duration: last.since(refused.since),
            last,
            is_of_strays: false,
        }
    }

    /// The nodes that have reported failures since the target's last answer. `None` without
    /// failures, or once there are `MAX_REPORTERS` such nodes.
    pub(super) fn reporters(&self) -> Option<&BTreeSet<NodeId>> {
        Some(&self.failures.as_ref()?.reporters).filter(|all| all.len() < MAX_REPORTERS)
    }
}
