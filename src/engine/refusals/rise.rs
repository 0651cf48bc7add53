//! Decides whether a change has locked out the clients of a rule.
//!
//! More refusals alone prove nothing, because a scanner adds any number of them. Clients are locked
//! out if served requests have turned into refused ones: the refused share has risen, and the served
//! requests have fallen by more than chance explains. Where there are no earlier requests to compare
//! with, nearly all requests must be refused, and their clients must not look like a scanner.
//! A change after which the rule went on serving its clients is never blamed.

use std::ops::Range;
use std::time::Duration;

use tradewind_model::moment::Moment;
use tradewind_model::reports::refusal::RefusalCause;

use super::changes::Change;
use super::history::{Ongoing, Period, RuleHistory};
use crate::detector::{Incident, NEARLY_ALL, second};

/// By how much the refused share has to rise.
pub(crate) const RISE_MIN: f64 = 0.2;
/// Each sign-in begins with a 401, so these refusals only matter if few sign-ins follow.
const NO_CREDENTIALS_SHARE_MIN: f64 = 0.8;
/// Fewer public addresses may be a scanner, or a client that was banned on purpose.
const MANY_CLIENTS: u32 = 8;
/// The times before a rise with which it may be compared. Traffic drifts, so the baseline is the
/// shortest one with enough served requests.
const BASELINE_SECONDS: [u64; 3] = [60, 200, 600];
const BASELINE_SERVED_ENOUGH: f64 = 200.0;
/// Fewer requests are no baseline.
const BASELINE_REQUESTS_MIN: f64 = 3.0;
/// The time in which a change reaches all nodes. Requests that are served later speak for the change.
const SETTLING_TIME: Duration = Duration::from_secs(10);
/// A new rate limit also admits requests until its burst is used up.
const LIMIT_SETTLING_TIME: Duration = Duration::from_secs(120);
/// This many served requests between a change and the refusals clear the change. Fewer are enough if
/// nearly all requests are refused now, because it is then unlikely that they were served by chance.
const CLEARING_REQUESTS: f64 = 20.0;
const CLEARING_REQUESTS_IF_NEARLY_ALL: f64 = 5.0;
/// A change from before the start of this process may have served clients unseen, so it is only blamed
/// for this long.
const UNOBSERVED_AGE_MAX: Duration = Duration::from_secs(300);
/// The loss of served requests that chance does not explain, in standard deviations.
const DEVIATIONS: f64 = 4.0;
/// Locked-out clients retry, so they send up to this many times their usual requests.
const RETRY_FACTOR: f64 = 3.0;
/// How long requests at the usual rate have to be refused if they are too few for statistics.
const QUIET_SECONDS_MIN: f64 = 60.0;

/// A change after which clients are refused.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rise<'v> {
    pub(crate) change: Change<'v>,
    /// The second in which the refusals began.
    pub(crate) onset: u64,
    /// The refused share before; none if there were too few requests.
    pub(crate) share_before: Option<f64>,
}

/// The requests of a rule around a change.
struct Comparison<'o> {
    cause: RefusalCause,
    ongoing: &'o Ongoing,
    /// Before the refusals began.
    before: Period,
    /// Since they began.
    during: Period,
    /// The start of `during`, no longer than `before`. Traffic drifts, so a loss that appears only
    /// much later says nothing about the onset.
    at_first: Period,
    /// Since the change reached the summaries.
    since_change: Period,
}

/// The change that has led to these refusals, if there is one. `changes` has the newest first. A
/// change that came when the clients were already refused is skipped, like a repair that did not work.
pub(crate) fn find_rise<'v>(
    history: &RuleHistory,
    cause: RefusalCause,
    ongoing: &Ongoing,
    changes: &[Change<'v>],
    now: Moment,
) -> Option<Rise<'v>> {
    if cause == RefusalCause::NoCredentials && ongoing.share() < NO_CREDENTIALS_SHARE_MIN {
        return None;
    }
    let end = second(now);
    let mut without_baseline = None;
    for (place, change) in changes.iter().enumerate().filter(|(_, change)| change.is_suspect(cause))
    {
        let changed = second(now - change.after.age);
        let onset = history.onset(changed..end, ongoing.recent.refused_share() / 2.0);
        let effective = effective_from(history, change, now);
        let is_after_next = changes[..place].iter().any(|it| onset >= second(now - it.after.age));
        if is_after_next && history.period(effective..onset).served() >= CLEARING_REQUESTS
            || is_cleared(history, cause, ongoing, change, onset, now)
        {
            break;
        }
        // In a quick series of changes, only the first one has a baseline.
        let previous = changes.get(place + 1).map_or(0, |it| effective_from(history, it, now));
        let before = baseline(history, previous, onset);
        let comparison = Comparison {
            cause,
            ongoing,
            before,
            during: history.period(onset..end),
            at_first: first_part(history, onset..end, &before),
            since_change: history.period(effective..end),
        };
        let rise = Rise { change: *change, onset, share_before: None };
        if comparison.before.requests < BASELINE_REQUESTS_MIN {
            if comparison.refuses_real_clients(change) {
                without_baseline.get_or_insert(rise);
            }
        } else if comparison.has_lost_clients() || comparison.has_served_nobody() {
            // The last second before the onset may already have some of the new refusals.
            let earlier = baseline(history, previous, changed);
            let is_enough = earlier.requests >= BASELINE_REQUESTS_MIN;
            return Some(Rise { share_before: is_enough.then(|| earlier.refused_share()), ..rise });
        }
    }
    without_baseline
}

/// The change after which a smaller part of the clients is refused than `find_rise` can prove. A ban of
/// a few addresses is probably intended.
pub(crate) fn find_partial_rise<'v>(
    incident: &Incident,
    cause: RefusalCause,
    ongoing: &Ongoing,
    changes: &[Change<'v>],
    now: Moment,
) -> Option<Rise<'v>> {
    let is_routine = matches!(cause, RefusalCause::NoCredentials | RefusalCause::RateLimit);
    let is_main_reason = ongoing.refused * 2.0 >= ongoing.recent.refused;
    let is_cause =
        |it: &&Change<'_>| it.is_suspect(cause) && it.is_within(&incident.causes(0), now);
    let change = *changes.iter().find(is_cause)?;
    let rise = Rise { change, onset: incident.since, share_before: Some(incident.share_before) };
    (!is_routine && is_main_reason && are_real_clients(ongoing)).then_some(rise)
}

/// Whether the rule has served its clients with this change in force, or may have done so before this
/// process started. That also clears all earlier changes.
fn is_cleared(
    history: &RuleHistory,
    cause: RefusalCause,
    ongoing: &Ongoing,
    change: &Change<'_>,
    onset: u64,
    now: Moment,
) -> bool {
    let Some(age) = change.time_in_force() else { return false };
    let settling =
        if cause == RefusalCause::RateLimit { LIMIT_SETTLING_TIME } else { SETTLING_TIME };
    let is_nearly_all = ongoing.share() >= NEARLY_ALL;
    let enough = if is_nearly_all { CLEARING_REQUESTS_IF_NEARLY_ALL } else { CLEARING_REQUESTS };
    age > now.since(Moment::START).max(UNOBSERVED_AGE_MAX)
        || history.period(second(now + settling - age)..onset).served() >= enough
}

/// The second since which a rule that was serving has lost nearly all of its served requests to these
/// refusals, whether or not there was a change.
pub(crate) fn find_lockout(
    history: &RuleHistory,
    cause: RefusalCause,
    ongoing: &Ongoing,
    now: Moment,
) -> Option<u64> {
    let end = second(now);
    let onset = history.onset(0..end, NEARLY_ALL);
    let (before, during) = (baseline(history, 0, onset), history.period(onset..end));
    let is_nearly_all = ongoing.recent.served_rate() <= before.served_rate() * (1.0 - NEARLY_ALL);
    let at_first = first_part(history, onset..end, &before);
    let comparison = Comparison { cause, ongoing, before, during, at_first, since_change: during };
    let has_baseline = before.requests >= BASELINE_REQUESTS_MIN;
    (has_baseline && is_nearly_all && comparison.has_lost_clients()).then_some(onset)
}

/// The requests before `onset`, from `earliest` on at most.
fn baseline(history: &RuleHistory, earliest: u64, onset: u64) -> Period {
    let mut period = Period::default();
    for seconds in BASELINE_SECONDS {
        period = history.period(earliest.max(onset.saturating_sub(seconds))..onset);
        if period.served() >= BASELINE_SERVED_ENOUGH {
            break;
        }
    }
    period
}

/// The requests at the start of these seconds, for as long as the baseline lasted.
fn first_part(history: &RuleHistory, seconds: Range<u64>, baseline: &Period) -> Period {
    history.period(seconds.start..seconds.end.min(seconds.start + baseline.seconds as u64))
}

/// The first second whose summaries have only requests from after a change.
pub(crate) fn effective_from(history: &RuleHistory, change: &Change<'_>, now: Moment) -> u64 {
    let delay = Duration::from_secs(1 + history.summary_seconds);
    second(now + delay - change.after.age)
}

/// Whether refused clients are unlike a scanner: they are many, or they are in a private network,
/// where one address can be a load balancer with everybody behind it.
pub(crate) fn are_real_clients(ongoing: &Ongoing) -> bool {
    ongoing.clients.at_least() >= MANY_CLIENTS || ongoing.clients.has_private()
}

impl Comparison<'_> {
    /// Whether served requests have turned into refused ones, and still do.
    fn has_lost_clients(&self) -> bool {
        let Comparison { ongoing, before, during, at_first, .. } = self;
        let has_risen = ongoing.recent.refused_share() >= before.refused_share() + RISE_MIN
            || ongoing.share() >= NEARLY_ALL;
        let usual = before.served_rate();
        // The clients of a rate limit have been counted, and a few abusive ones do not get here.
        let is_limit = self.cause == RefusalCause::RateLimit;
        let is_lost = |period: &Period| {
            let lost = usual - period.served_rate();
            let added = period.refused / period.seconds.max(1.0);
            if is_limit || are_real_clients(ongoing) {
                lost >= added.min(usual) / 2.0
            } else {
                lost >= usual * NEARLY_ALL
            }
        };
        let expected = usual * during.seconds;
        // The usual rate is an estimate, too, and a worse one if the baseline is short.
        let variance = expected * before.dispersion() * (1.0 + during.seconds / before.seconds);
        let is_significant = expected - during.served() > DEVIATIONS * variance.sqrt();
        let has_baseline_served = before.refused_share() < NEARLY_ALL;
        has_risen
            && is_lost(at_first)
            && is_lost(during)
            && is_lost(&ongoing.recent)
            && (is_limit || is_significant)
            && has_baseline_served
    }

    /// Whether a rule that served its clients has not served one since the change. This needs few
    /// requests, so it finds the clients of a quiet rule.
    fn has_served_nobody(&self) -> bool {
        let Comparison { ongoing, before, during, since_change, .. } = self;
        // A second in which exactly half were refused still lies before the onset.
        if since_change.served() >= 0.5 || before.refused_share() > 0.5 {
            return false;
        }
        let is_usual_traffic = during.seconds >= QUIET_SECONDS_MIN
            && during.refused <= RETRY_FACTOR * before.served_rate() * during.seconds;
        let is_sign_in = self.cause == RefusalCause::NoCredentials;
        is_usual_traffic || are_real_clients(ongoing) && !is_sign_in
    }

    /// The judgement without a baseline: the rule had no requests, or this process has just started.
    fn refuses_real_clients(&self, change: &Change<'_>) -> bool {
        // The author of a new rule or password tries it out, and is refused on purpose.
        let may_be_trial = change.creates_rule() || self.cause == RefusalCause::NoCredentials;
        let clients = self.ongoing.clients;
        // Scanners find a new host within minutes, from many addresses, and `access` is meant for them.
        // A site without hosts is the exception, because forgotten hosts are the usual mistake.
        let outline = change.after.outline.as_ref();
        let covers_all_hosts = outline.is_some_and(|it| it.is_site && it.hosts.is_empty());
        let may_be_scanners = self.cause == RefusalCause::Access && !covers_all_hosts;
        let are_many = clients.at_least() >= MANY_CLIENTS && !may_be_scanners;
        self.ongoing.share() >= NEARLY_ALL && (are_many || clients.has_private() && !may_be_trial)
    }
}
