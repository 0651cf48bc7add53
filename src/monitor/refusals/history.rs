//! Records the recently served and refused requests of a rule, and their clients, across all nodes.
//!
//! Times are the seconds in which summaries arrived.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use tradewind_model::ids::RuleId;
use tradewind_model::reports::clients::{ClientSample, ClientSet};
use tradewind_model::reports::refusal::{RefusalCause, RefusalReason, Refusals, RuleRefusals};

use crate::detector::{Detector, Incident, MIN_BASELINE, MIN_SILENCE, NEARLY_ALL};

/// How many seconds with requests are kept for each rule.
const MAX_STEPS: usize = 30;
/// The maximum number of refusal reasons that are kept per rule and second.
const REASONS_MAX: usize = 16;
/// Refusals have ended after a pause of `MIN_SILENCE` plus this many average gaps between requests.
const SILENCE_GAPS: u64 = 8;

#[derive(Clone, Debug, Default)]
pub(crate) struct RuleHistory {
    /// One step for each second with requests, oldest first.
    steps: VecDeque<RefusalSecond>,
    /// Detects a rise in refusals. It has counted all steps except the newest.
    pub(crate) detector: Detector,
    /// The time that the last summary covered, rounded to whole seconds and at least 1.
    pub(crate) summary_seconds: u64,
    /// The first second with requests.
    pub(crate) first: u64,
    pub(crate) last_served: Option<u64>,
    /// Whether there was a second in which the rule did not refuse nearly all requests.
    pub(crate) has_served: bool,
    /// The latest reason for which authentication refused credentials.
    auth_failure: Option<String>,
}

/// The requests of one second.
#[derive(Clone, Debug, Default)]
struct RefusalSecond {
    second: u64,
    served: u64,
    refused: u64,
    /// The refusals by reason, and the clients that rate limits have checked.
    details: Option<Box<(Vec<Refusals>, ClientSample)>>,
}

/// The ongoing refusals of a rule for one reason.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ongoing {
    /// The length of the period that these counts cover.
    pub(crate) seconds: f64,
    /// All requests of the rule.
    pub(crate) requests: f64,
    /// The requests that were refused for any reason.
    pub(crate) all_refused: f64,
    /// The requests that were refused for this reason.
    pub(crate) refused: f64,
    /// The number of seconds with a refusal for this reason.
    pub(crate) active_seconds: u32,
    pub(crate) clients: ClientSet,
    /// The latest reason for which authentication refused credentials.
    pub(crate) auth_failure: Option<String>,
    /// The clients that rate limits have checked.
    pub(crate) limited: ClientSample,
}

impl RuleHistory {
    /// Counts the requests of a summary that has refusals. `window` is the time that the summary
    /// covers.
    pub(crate) fn add(&mut self, rule: &RuleRefusals, window: Duration, second: u64) {
        self.summary_seconds = (window.as_secs_f64().round() as u64).max(1);
        self.count(second, rule.answered + rule.unmatched(), rule.refused());
        self.add_details(rule);
    }

    pub(crate) fn add_admitted(&mut self, requests: u64, second: u64) {
        if requests > 0 {
            self.count(second, requests, 0);
        }
    }

    pub(crate) fn set_auth_failure(&mut self, reason: &str) {
        self.auth_failure = Some(reason.to_owned());
    }

    /// The reasons for which the rule had refusals lately.
    pub(crate) fn reasons(&self) -> BTreeSet<&RefusalReason> {
        self.steps.iter().flat_map(RefusalSecond::causes).map(|one| &one.reason).collect()
    }

    /// The rule or site whose `limits.maxInFlight` or `limits.queue` refuses requests in this second.
    pub(crate) fn full_limit(&self, second: u64) -> Option<&RuleId> {
        let recent = self.steps.iter().filter(|it| it.second + MIN_SILENCE >= second);
        let mut reasons = recent.flat_map(RefusalSecond::causes).map(|refusals| &refusals.reason);
        reasons.find(|reason| reason.cause == RefusalCause::ConcurrencyLimit)?.by.as_ref()
    }

    /// Returns the rise in refusals that is ongoing at `second`, if any.
    pub(crate) fn incident(&self, second: u64) -> Option<Incident> {
        let mut detector = self.detector.clone();
        self.steps.back()?.count_in(&mut detector);
        detector.incident(second)
    }

    /// Sums the latest refusals for `reason` in the seconds `within`. Returns `None` if the
    /// refusals have ended.
    ///
    /// The sum goes back until it covers `enough` requests and at least five seconds, so that a
    /// quiet rule is judged like a busy one.
    pub(crate) fn ongoing(
        &self,
        reason: &RefusalReason,
        within: Range<u64>,
        enough: f64,
    ) -> Option<Ongoing> {
        let mut ongoing = Ongoing::default();
        let mut seconds = Vec::new();
        let mut last_refusal = None;

        // Sum the seconds from the newest backwards.
        for step in self.steps.iter().rev().filter(|step| step.second < within.end) {
            // Sample the rate-limited clients from all seconds, even before `within`. A few seconds
            // would contain all of the busiest clients but few of the others.
            if let Some(details) = &step.details {
                ongoing.limited.merge(&details.1);
            }

            let has_enough = seconds.len() as f64 >= MIN_BASELINE && ongoing.requests >= enough;
            if has_enough || step.second < within.start {
                continue;
            }

            seconds.push(step.second);
            ongoing.requests += (step.served + step.refused) as f64;
            ongoing.all_refused += step.refused as f64;
            if let Some(refusals) = step.causes().iter().find(|one| one.reason == *reason) {
                ongoing.refused += refusals.requests as f64;
                ongoing.active_seconds += 1;
                ongoing.clients.merge(refusals.clients);
                last_refusal.get_or_insert(step.second);
            }
        }

        if reason.cause == RefusalCause::Authentication {
            ongoing.auth_failure.clone_from(&self.auth_failure);
        }

        // Treat the refusals as ended after a pause that is long for this rule's traffic.
        let last = *seconds.first()?;
        let first = *seconds.last()?;
        ongoing.seconds = (within.end - first) as f64;
        let gap = (last - first) / (seconds.len() as u64 - 1).max(1);
        (within.end - last_refusal? <= MIN_SILENCE + SILENCE_GAPS * gap).then_some(ongoing)
    }

    fn count(&mut self, second: u64, requests: u64, refused: u64) {
        match self.steps.back() {
            Some(last) if last.second >= second => {}
            Some(last) => {
                last.count_in(&mut self.detector);
                self.has_served |=
                    (last.refused as f64) < NEARLY_ALL * (last.served + last.refused) as f64;
                self.steps.drain(..self.steps.len().saturating_sub(MAX_STEPS - 1));
                self.steps.push_back(RefusalSecond { second, ..RefusalSecond::default() });
            }
            None => {
                self.first = second;
                self.steps = [RefusalSecond { second, ..RefusalSecond::default() }].into();
            }
        }

        let Some(step) = self.steps.back_mut() else { return };
        step.served += requests.saturating_sub(refused);
        step.refused += refused;
        self.last_served = self.last_served.max((requests > refused).then_some(second));
    }

    fn add_details(&mut self, rule: &RuleRefusals) {
        let Some(step) = self.steps.back_mut() else { return };
        let (causes, limited) = &mut **step.details.get_or_insert_default();
        limited.merge(&rule.limited);
        for refusals in &rule.causes {
            refusals.add_to(causes);
        }
        causes.truncate(REASONS_MAX);
    }
}

impl RefusalSecond {
    fn causes(&self) -> &[Refusals] {
        self.details.as_ref().map_or(&[], |details| &details.0)
    }

    /// Passes this step's requests to `detector`. Each sign-in begins with a 401, which is only a
    /// bad request if no served request follows.
    fn count_in(&self, detector: &mut Detector) {
        let sign_ins =
            self.causes().iter().filter(|it| it.reason.cause == RefusalCause::NoCredentials);
        let followed = sign_ins.map(|it| it.requests).sum::<u64>().min(self.served);
        let bad = self.refused.saturating_sub(followed);
        detector.count(self.second, self.served + bad, bad);
    }
}

impl Ongoing {
    /// The share of the rule's recent requests that is refused for this reason.
    pub(crate) fn share(&self) -> f64 {
        (self.refused / self.requests.max(1.0)).min(1.0)
    }
}
