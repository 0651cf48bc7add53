//! Decides which change has locked out the clients of a rule, and whether those are real clients.
//!
//! The detector reports whether served requests have turned into refused ones, and since when.
//! Without earlier requests it has no verdict. In that case, a change is blamed only if nearly all
//! requests are refused, and the clients do not look like a scanner.

use std::time::Duration;

use tradewind_model::moment::Moment;
use tradewind_model::reports::refusal::RefusalCause;

use super::changes::{SuspectChange, blamed, first_untried};
use super::history::{Ongoing, RuleHistory};
use crate::detector::{Incident, MIN_SILENCE, NEARLY_ALL, second};

/// The share of requests at which refusals for missing credentials matter. It is high because each
/// sign-in begins with a 401.
pub(crate) const NO_CREDENTIALS_SHARE_MIN: f64 = 0.8;
/// The number of public addresses at which refused clients are considered real. Fewer may be a
/// scanner, or clients that were banned on purpose.
const MANY_CLIENTS: u32 = 8;
/// How long after its commit a new rate limit may begin to refuse requests. The delay arises
/// because the limit admits them until its burst is used up.
const LIMIT_DELAY_SECONDS: u64 = 110;
/// How long a change from before the start of this process can be blamed. The rule may have served
/// clients after the change, without this process observing it.
const UNOBSERVED_AGE_MAX: Duration = Duration::from_mins(5);

/// A change after which clients are refused.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rise<'v> {
    pub(crate) change: SuspectChange<'v>,
    /// The second in which the refusals began.
    pub(crate) onset: u64,
    /// The share of refused requests before the change. `None` if there were too few requests.
    pub(crate) share_before: Option<f64>,
    /// Whether the change is certainly the cause. If false, a scanner may have started at the same
    /// time.
    pub(crate) is_certain: bool,
}

/// Finds the change that has caused the refusals, if any. `changes` is sorted newest first.
/// `are_many` is true if no single client has a large share of the refusals.
pub(crate) fn find_rise<'v>(
    (history, incident): (&RuleHistory, Option<&Incident>),
    are_many: bool,
    cause: RefusalCause,
    ongoing: &Ongoing,
    changes: &[SuspectChange<'v>],
    now: Moment,
) -> Option<Rise<'v>> {
    if cause == RefusalCause::NoCredentials && ongoing.share() < NO_CREDENTIALS_SHARE_MIN {
        return None;
    }

    // Collect the suspects. Exclude a change that undid an earlier one and has a newer change after
    // it, even if no request has confirmed that repair.
    let repairs =
        changes.get(1..).unwrap_or_default().array_windows().filter(|[a, b]| a.undoes(b, cause));
    let repairs: Vec<_> = repairs.map(|it| it[0].after.revision).collect();
    let is_suspect =
        |it: &&SuspectChange<'_>| it.is_suspect(cause) && !repairs.contains(&it.after.revision);
    let suspects: Vec<SuspectChange<'v>> = changes.iter().filter(is_suspect).copied().collect();

    // Blame the change that fits the detector's incident, if real clients are refused. For a rate
    // limit, the caller has already checked the clients.
    let is_limit = cause == RefusalCause::RateLimit;
    let of_incident = |incident: &Incident| {
        // A ban of a few addresses is probably intended, unless they were all the clients.
        let are_all = incident.is_certain
            && incident.lost >= NEARLY_ALL
            && incident.since >= history.first + MIN_SILENCE;
        let delay = if is_limit { LIMIT_DELAY_SECONDS } else { 0 };
        let change = blamed(&suspects, (incident, delay), history.last_served, now)?;

        let Incident { since: onset, share_before, is_certain, .. } = *incident;
        (is_limit || are_all || are_many || are_real_clients(ongoing)).then_some(Rise {
            change,
            onset,
            share_before: Some(share_before),
            is_certain: is_certain || are_many,
        })
    };

    // Combine that with the change that can be blamed without an incident.
    let unproven = without_verdict(history, cause, ongoing, &suspects, now);
    match incident.filter(|it| it.is_certain || !is_routine(cause)).and_then(of_incident) {
        Some(rise) => Some(Rise { is_certain: rise.is_certain || unproven.is_some(), ..rise }),
        None => unproven.map(|change| {
            let onset = change.second(now).unwrap_or(0).max(history.first);
            Rise { change, onset, share_before: None, is_certain: true }
        }),
    }
}

/// Finds a change without the detector's help: the change since which the rule has refused real
/// clients and served none.
fn without_verdict<'v>(
    history: &RuleHistory,
    cause: RefusalCause,
    ongoing: &Ongoing,
    suspects: &[SuspectChange<'v>],
    now: Moment,
) -> Option<SuspectChange<'v>> {
    if ongoing.share() < NEARLY_ALL {
        return None;
    }

    // Skip changes from long before this process started, whose effect it has not observed.
    let observed = now.since(Moment::START).max(UNOBSERVED_AGE_MAX);
    let is_seen =
        |change: &&SuspectChange<'_>| change.time_active().is_none_or(|age| age <= observed);
    let mut suspects = suspects.iter().filter(is_seen);
    let is_sign_in = cause == RefusalCause::NoCredentials;

    // If the rule used to serve, blame the first change since its last served request.
    if history.has_served {
        if is_sign_in || !are_real_clients(ongoing) {
            return None;
        }
        return first_untried(&Vec::from_iter(suspects.copied()), history.last_served, now);
    }

    // Otherwise blame the last change before its first request, if the clients seem real.
    let change = *suspects.find(|it| it.second(now) <= Some(history.first))?;
    // The author of a new rule or password tries it out, and is refused on purpose.
    let may_be_trial = change.creates_rule() || is_sign_in;

    // Many clients prove nothing for `access`, because scanners find a new host within minutes and
    // the filter is meant for them. A site without hosts is still suspected, because forgetting the
    // hosts is a common mistake.
    let outline = change.after.outline.as_ref();
    let covers_all_hosts = outline.is_some_and(|it| it.is_site && it.hosts.is_empty());
    let may_be_scanners = cause == RefusalCause::Access && !covers_all_hosts;

    let are_many = ongoing.clients.at_least() >= MANY_CLIENTS && !may_be_scanners;
    (are_many || ongoing.clients.has_private() && !may_be_trial).then_some(change)
}

/// Whether healthy traffic has such refusals too, so that a rise needs stronger evidence.
pub(crate) fn is_routine(cause: RefusalCause) -> bool {
    matches!(cause, RefusalCause::RateLimit | RefusalCause::NoCredentials)
}

/// The first second whose summaries have only requests from after a change.
pub(crate) fn effective_from(
    history: &RuleHistory,
    change: &SuspectChange<'_>,
    now: Moment,
) -> u64 {
    let delay = Duration::from_secs(1 + history.summary_seconds);
    second(now + delay - change.after.age)
}

/// Whether refused clients are unlike a scanner: they are many, or they are in a private network,
/// where one address can be a load balancer with all clients behind it.
pub(crate) fn are_real_clients(ongoing: &Ongoing) -> bool {
    ongoing.clients.at_least() >= MANY_CLIENTS || ongoing.clients.has_private()
}
