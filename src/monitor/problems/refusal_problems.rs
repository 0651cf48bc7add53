//! The refusals that need attention: a rise after a commit, authentication that no longer accepts its
//! clients, and a rate limit that refuses most clients.
//!
//! Each rule is judged by itself, so a busy rule does not hide a quiet one. The rules that one site
//! refuses for one reason are reported together. Only requests after the last relevant change are
//! evidence, so a problem ends with the commit that undoes its cause.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use tradewind_model::ids::{Revision, RuleId};
use tradewind_model::moment::Moment;
use tradewind_model::reports::fault_locations::{Dimension, Senders};
use tradewind_model::reports::outcome_counts::Symptom;
use tradewind_model::reports::refusal::{
    AUDIENCE_NOT_CONFIGURED, CERTIFICATE_EXPIRED, RefusalCause, RefusalReason,
};

use super::auth_problems::auth_problems;
use crate::detector::{Incident, MIN_ACTIVE_SECONDS, MIN_BASELINE, NEARLY_ALL, RECENT_BAD, second};
use crate::fleet::node_state::Severity;
use crate::fleet::problem::{ClauseRole, Finding, NextStep, named};
use crate::fleet::problem_kind::ProblemKind;
use crate::refusals::changes::{BLAME_PERIOD, Versions, relevant_changes};
use crate::refusals::history::{Ongoing, RuleHistory};
use crate::refusals::rise::{
    NO_CREDENTIALS_SHARE_MIN, Rise, are_real_clients, effective_from, find_rise, is_routine,
};
use crate::traffic::fleet_traffic::FleetTraffic;

/// The share of all refusals that one reason needs to explain an incident.
const MAIN_REASON_SHARE: f64 = 0.5;
/// How long after its commit a rise in refusals is an error. After that the refusals are probably
/// intended, and the rise is a warning until `BLAME_PERIOD` ends.
pub(crate) const ERROR_PERIOD: Duration = Duration::from_mins(30);
/// At this share of refused requests, the refused clients are examined even if no rise was
/// detected.
const SHARE_MIN: f64 = 0.2;
/// A rate limit must refuse at least this many clients to be reported as refusing most clients.
const LIMITED_CLIENTS_MIN: usize = 4;

/// The refusals of one rule's requests that need attention.
struct Judged<'a> {
    rule: &'a RuleId,
    /// The rule or site whose settings cause the refusals.
    subject: &'a RuleId,
    cause: RefusalCause,
    ongoing: Ongoing,
    incident: Option<Incident>,
    verdict: RefusalVerdict<'a>,
}

#[derive(Clone, Copy)]
enum RefusalVerdict<'a> {
    /// A commit has locked clients out.
    Rise(Rise<'a>),
    /// Authentication has refused previously accepted clients since the given second, and no commit
    /// is the cause.
    CredentialsRefused(u64),
    /// A rate limit refuses most clients.
    MostClientsLimited,
    /// A rate limit refuses the only clients, which have private addresses.
    OnlyClientLimited,
    /// Refusals have replaced served requests since the given second, and no commit is the cause.
    Loss(u64),
    /// Nearly all requests are refused, and no recent commit is the cause.
    NearlyAll,
}

/// Returns the rules and sites whose versions `refusal_problems` needs. The refusing rules and
/// sites come first, most suspicious first, followed by the rules whose requests they refuse.
///
/// `refusal_problems` also uses the versions of their auth services.
pub fn suspects(traffic: &FleetTraffic, now: Moment) -> Vec<RuleId> {
    let mut suspects: Vec<(&RuleId, f64)> = Vec::new();
    for (rule, history, reason) in traffic.refusal_reasons() {
        let ongoing = history.ongoing(reason, 0..second(now), RECENT_BAD);
        let share = ongoing.filter(|it| it.refused >= MIN_BASELINE).map(|it| it.share());
        let share = share.or_else(|| Some(history.incident(second(now))?.share));
        if let Some((subject, share)) = subject(rule, reason).zip(share) {
            suspects.extend([(subject, share), (rule, share - 1.0)]);
        }
    }

    suspects.sort_by(|one, other| other.1.total_cmp(&one.1));
    let mut seen = BTreeSet::new();
    suspects.into_iter().filter(|(id, _)| seen.insert(*id)).map(|(id, _)| id.clone()).collect()
}

/// Returns the refusals that need attention, worst first. No commit is blamed if `versions` is
/// empty.
pub fn refusal_problems(traffic: &FleetTraffic, versions: &Versions, now: Moment) -> Vec<Finding> {
    let reasons = traffic.refusal_reasons();
    let mut findings: Vec<Judged<'_>> = reasons
        .filter_map(|(rule, history, reason)| judge(traffic, rule, history, reason, versions, now))
        .collect();
    findings.sort_by_key(|it| (it.severity(), Reverse(it.ongoing.refused as u64)));

    let mut groups: BTreeMap<(&RuleId, ProblemKind, Option<Revision>), Vec<usize>> =
        BTreeMap::new();
    for (index, finding) in findings.iter().enumerate() {
        let key = (finding.subject, finding.kind(), finding.revision());
        groups.entry(key).or_default().push(index);
    }
    let mut groups: Vec<Vec<usize>> = groups.into_values().collect();
    groups.sort();

    let problems = groups.iter().map(|indexes| {
        let group: Vec<&Judged<'_>> = indexes.iter().map(|index| &findings[*index]).collect();
        problem(&group, traffic, now)
    });
    problems.collect()
}

/// Returns the rule or site whose settings can cause these refusals, or `None` if the node refuses
/// by itself.
fn subject<'a>(rule: &'a RuleId, reason: &'a RefusalReason) -> Option<&'a RuleId> {
    if reason.cause == RefusalCause::NoRule { Some(rule) } else { reason.by.as_ref() }
}

fn judge<'a>(
    traffic: &FleetTraffic,
    rule: &'a RuleId,
    history: &RuleHistory,
    reason: &'a RefusalReason,
    versions: &'a Versions,
    now: Moment,
) -> Option<Judged<'a>> {
    let subject = subject(rule, reason)?;
    // `refused_clients` reports the tenants that a queue refuses.
    let cause = Some(reason.cause).filter(|it| *it != RefusalCause::FairShare)?;
    let changes = relevant_changes(versions, rule, subject, cause);
    let from = changes.first().map_or(0, |newest| effective_from(history, newest, now));
    let incident = history.incident(second(now));

    // Find the ongoing refusals since the last relevant change.
    let is_large = |it: &Ongoing| {
        it.refused >= MIN_BASELINE
            && it.active_seconds >= MIN_ACTIVE_SECONDS
            && it.share() >= SHARE_MIN
    };
    let recent = history.ongoing(reason, from..second(now), RECENT_BAD).filter(is_large);

    // If only some clients are refused, use the whole incident, because the recent requests are too
    // few to show the reason and the number of clients. For routine refusals, only the current share
    // matters.
    let partial = incident.filter(|it| it.share < NEARLY_ALL && !is_routine(cause));
    let whole = partial
        .and_then(|it| history.ongoing(reason, from.max(it.since)..second(now), f64::INFINITY));
    let ongoing =
        whole.filter(|whole| whole.refused >= whole.all_refused * MAIN_REASON_SHARE).or(recent)?;

    // Check whether these refusals have replaced served requests. Ignore those that are probably
    // intended: a ban of a few addresses, sign-in prompts, and refusals that have lasted an hour.
    let is_ban = !are_real_clients(&ongoing)
        && changes.first().is_some_and(|it| it.after.age < BLAME_PERIOD);
    let is_sign_in =
        cause == RefusalCause::NoCredentials && ongoing.share() < NO_CREDENTIALS_SHARE_MIN;
    let is_reason =
        !is_ban && !is_sign_in && ongoing.refused >= ongoing.all_refused * MAIN_REASON_SHARE;
    let loss = incident
        .filter(|it| is_reason && it.is_lasting_loss() && now.since(it.began()) < BLAME_PERIOD);
    let loss = loss.map(|it| RefusalVerdict::Loss(it.since));

    // Judge the refusals regardless of any commit.
    let without_commit = match cause {
        // A limit that stops a few clients works as intended, even if a commit has just added it.
        RefusalCause::RateLimit => Some(judge_limit(&ongoing, loss)?),
        RefusalCause::NoCredentials => None,
        _ => judge_lockout(cause, &ongoing, incident),
    };

    // Look for a commit that has caused the refusals.
    let senders = traffic
        .watch(rule)
        .and_then(|it| it.locator.locate(Symptom::Refused, second(now)).senders());
    let rise = find_rise(
        (history, incident.as_ref()),
        senders == Some(Senders::Many),
        cause,
        &ongoing,
        &changes,
        now,
    )
    .map(RefusalVerdict::Rise);

    // Choose among the verdicts, preferring one that names a commit.
    let verdict = match (rise, without_commit) {
        // The limit remains an error for as long as it refuses most clients.
        (Some(RefusalVerdict::Rise(rise)), Some(RefusalVerdict::MostClientsLimited))
            if rise.change.after.age >= ERROR_PERIOD =>
        {
            RefusalVerdict::MostClientsLimited
        }
        (None, Some(RefusalVerdict::NearlyAll)) => loss.unwrap_or(RefusalVerdict::NearlyAll),
        (rise, without_commit) => rise.or(without_commit).or(loss)?,
    };

    Some(Judged { rule, subject, cause, ongoing, incident, verdict })
}

/// Returns a verdict if nearly all requests of real clients are refused.
fn judge_lockout<'a>(
    cause: RefusalCause,
    ongoing: &Ongoing,
    incident: Option<Incident>,
) -> Option<RefusalVerdict<'a>> {
    // An expired certificate is evidence even from one client: a rule may serve a single partner,
    // and scanners send no certificates.
    let has_expired = ongoing.auth_failure.as_deref() == Some(CERTIFICATE_EXPIRED);
    if ongoing.share() < NEARLY_ALL || !(are_real_clients(ongoing) || has_expired) {
        return None;
    }

    let lockout = incident.filter(|incident| incident.is_certain && incident.lost >= NEARLY_ALL);
    Some(match (cause, lockout) {
        (RefusalCause::Authentication, Some(lockout)) => {
            RefusalVerdict::CredentialsRefused(lockout.since)
        }
        _ => RefusalVerdict::NearlyAll,
    })
}

/// Judges the refusals of a rate limit. Counts clients rather than requests, because one abusive
/// client can send most of the requests.
fn judge_limit<'a>(
    ongoing: &Ongoing,
    loss: Option<RefusalVerdict<'a>>,
) -> Option<RefusalVerdict<'a>> {
    let refused = ongoing.limited.refused();
    let clients = ongoing.limited.clients();
    if refused >= LIMITED_CLIENTS_MIN {
        return if refused * 2 > clients { Some(RefusalVerdict::MostClientsLimited) } else { loss };
    }

    (refused == clients && ongoing.clients.has_private())
        .then_some(RefusalVerdict::OnlyClientLimited)
}

/// Builds one problem from findings with the same subject and kind. `group` is sorted worst first.
fn problem(group: &[&Judged<'_>], traffic: &FleetTraffic, now: Moment) -> Finding {
    let first = group[0];
    let Judged { subject, cause, .. } = *first;
    let (share, requests) = refused_requests(group);

    // Word the problem and its next step according to the worst verdict.
    let mut clauses = Vec::new();
    let (mut text, next) = match &first.verdict {
        RefusalVerdict::Rise(rise) => {
            let text = rise_text(subject, cause, &requests, rise, &mut clauses);
            if let Some(address) = shared_address(subject, cause, traffic, now) {
                let cause = format!("all clients appear to have the address {address}");
                clauses.push((ClauseRole::Cause, cause));
            }
            (text, rise.change.undo_step())
        }
        _ if cause == RefusalCause::Authentication
            && first.ongoing.auth_failure.as_deref() == Some(AUDIENCE_NOT_CONFIGURED) =>
        {
            audience_texts(subject, &requests)
        }
        RefusalVerdict::CredentialsRefused(_) => {
            credentials_texts(subject, &requests, traffic, now, &mut clauses)
        }
        RefusalVerdict::MostClientsLimited | RefusalVerdict::OnlyClientLimited => limit_texts(
            first,
            &requests,
            shared_address(subject, cause, traffic, now),
            &mut clauses,
        ),
        RefusalVerdict::NearlyAll | RefusalVerdict::Loss(_) if cause == RefusalCause::NoRule => (
            format!("{requests} no longer match any rule"),
            NextStep::advise("if this is unintended", format!("tradewind rule history {subject}")),
        ),
        RefusalVerdict::NearlyAll | RefusalVerdict::Loss(_) => (
            format!("{subject} refuses {requests}: {}", cause_text(cause)),
            NextStep::advise(
                "to see the affected clients",
                format!("tradewind tap --rule {subject}"),
            ),
        ),
    };

    // Add why authentication fails, and which filter answers.
    if let Some(reason) = &first.ongoing.auth_failure {
        text.push_str(&format!(" (auth_failure {reason})"));
    }

    let watch = traffic.watch(first.rule);
    let location =
        watch.map(|it| it.locator.locate(Symptom::Refused, second(now))).unwrap_or_default();
    if let Some((filter, status)) =
        location.value(Dimension::Filter).zip(location.value(Dimension::Status))
    {
        clauses.push((ClauseRole::Evidence, format!("{filter} returns {status}")));
    }

    // Build the finding.
    let mut found = Finding { clauses, ..Finding::new(first.severity(), first.kind(), text, next) }
        .with(ClauseRole::Place, location.clauses(&[]));
    found.harm = first.incident.map(|it| it.harm);
    found.share = Some(share);
    found.rule = Some(subject.clone());
    found.revision = first.revision();
    found.since = onset(&first.verdict);

    // Count the requests as affected only for an error, an uncertain rise or a loss. Other refusals
    // are probably intended.
    if first.severity() == Severity::Error
        || matches!(
            first.verdict,
            RefusalVerdict::Rise(Rise { is_certain: false, .. }) | RefusalVerdict::Loss(_)
        )
    {
        found.affected =
            group.iter().map(|it| it.ongoing.refused / it.ongoing.seconds.max(1.0)).sum();
    }

    found.located(&location).about(subject).with_rules(group.iter().map(|it| it.rule))
}

/// When the refusals began, if the verdict knows.
fn onset(verdict: &RefusalVerdict<'_>) -> Option<Moment> {
    match *verdict {
        RefusalVerdict::Rise(Rise { onset, .. })
        | RefusalVerdict::CredentialsRefused(onset)
        | RefusalVerdict::Loss(onset) => Some(Moment::START + Duration::from_secs(onset)),
        _ => None,
    }
}

/// Returns the share of refused requests, and a phrase such as `40 % of the requests for shop` or
/// `all of its requests`.
fn refused_requests(group: &[&Judged<'_>]) -> (f64, String) {
    let refused: f64 = group.iter().map(|it| it.ongoing.refused).sum();
    let requests: BTreeMap<&str, f64> =
        group.iter().map(|it| (it.rule.as_str(), it.ongoing.requests)).collect();
    let share = refused / requests.values().sum::<f64>();

    let Judged { rule, subject, cause, .. } = *group[0];
    let is_own = requests.len() == 1 && rule == subject && cause != RefusalCause::NoRule;
    let rules = named(&requests.into_keys().collect::<Vec<_>>(), "rules");
    let text = match (is_own, share > 0.995) {
        (true, true) => "all of its requests".to_owned(),
        (true, false) => format!("{:.0} % of its requests", share * 100.0),
        (false, true) => format!("all requests for {rules}"),
        (false, false) => format!("{:.0} % of requests for {rules}", share * 100.0),
    };
    (share, text)
}

fn rise_text(
    subject: &RuleId,
    cause: RefusalCause,
    requests: &str,
    rise: &Rise<'_>,
    clauses: &mut Vec<(ClauseRole, String)>,
) -> String {
    let since = rise.change.since_text();
    let outline = &rise.change.after.outline;

    // Describe a commit that changed the auth service.
    if rise.change.is_of_auth_service {
        let service = rise.change.id;
        let why = cause_text(cause);
        return format!(
            "{subject} refuses {requests} {since}, which changed its auth service {service}: {why}"
        );
    }

    // Describe a commit after which no rule matches the requests.
    let outline = match outline {
        Some(outline) if cause != RefusalCause::NoRule => outline,
        _ => {
            let what =
                if outline.is_some() { "changed its match conditions" } else { "deleted it" };
            return format!("{requests} get 404 (no rule matches) {since}, which {what}");
        }
    };

    // Otherwise the rule or site itself refuses them.
    let noun = outline.noun();
    let text = format!("{noun} {subject} refuses {requests} {since}: {}", cause_text(cause));
    if let Some(share) = rise.share_before {
        clauses.push((ClauseRole::Evidence, format!("{:.0} % were refused before", share * 100.0)));
    }
    if outline.is_site && outline.hosts.is_empty() {
        clauses.push((
            ClauseRole::Cause,
            "the site has no match.hosts, so it applies to every host".to_owned(),
        ));
    }

    text
}

/// The text and the next step for authentication that has stopped accepting its clients. A fault that
/// nodes report for the same rule or site is the probable cause.
fn credentials_texts(
    subject: &RuleId,
    requests: &str,
    traffic: &FleetTraffic,
    now: Moment,
    clauses: &mut Vec<(ClauseRole, String)>,
) -> (String, NextStep) {
    let text =
        format!("{subject} refuses {requests}: it no longer accepts the clients' credentials");

    let mut faults = auth_problems(traffic, now).into_iter();
    match faults.find(|fault| fault.rule.as_ref() == Some(subject)) {
        Some(fault) => {
            clauses.push((ClauseRole::Cause, format!("probable cause: {}", fault.what)));
            (text, fault.next.into())
        }
        None => (
            text,
            format!(
                "check the password file, the issuer, the auth service or the client \
                 certificates of {subject}; `auth_failure` in the access log shows why each \
                 request was refused"
            )
            .into(),
        ),
    }
}

/// The text and the next step for a `jwt` filter that refuses tokens because it has no audience.
fn audience_texts(subject: &RuleId, requests: &str) -> (String, NextStep) {
    let text = format!("{subject} refuses {requests}: its jwt filter does not name an audience");
    let next =
        format!("set `audience` in the jwt filter of {subject} to the aud claim of your tokens");
    (text, next.into())
}

/// The text and the next step for a rate limit that no commit is blamed for.
fn limit_texts(
    finding: &Judged<'_>,
    requests: &str,
    address: Option<IpAddr>,
    clauses: &mut Vec<(ClauseRole, String)>,
) -> (String, NextStep) {
    let subject = finding.subject;
    let whom = match finding.verdict {
        RefusalVerdict::MostClientsLimited => "most clients",
        _ => "every client address",
    };
    let text = format!("the rate limit of {subject} is throttling {whom} and refuses {requests}");

    let raise = "raise `rate` in the rateLimit filter and reapply the rule";
    clauses.extend(
        address
            .map(|it| (ClauseRole::Cause, format!("all clients appear to have the address {it}"))),
    );
    let advice = match address {
        Some(address) => format!(
            "if {address} is a load balancer, start the nodes with `--trusted-proxies \
                 {address}` or `--proxy-protocol {address}`; otherwise {raise}"
        ),
        None => raise.to_owned(),
    };
    (text, NextStep::advise(&advice, format!("tradewind get {subject}")))
}

/// Returns the client address if all requests that the rate limits of `subject` refuse come from
/// one address.
fn shared_address(
    subject: &RuleId,
    cause: RefusalCause,
    traffic: &FleetTraffic,
    now: Moment,
) -> Option<IpAddr> {
    let refused = traffic.nodes(now).flat_map(|(_, node)| &node.refused);
    let mut clients = refused.filter(|one| one.rule == *subject && !one.is_dry_run);
    let first = &clients.next()?.client;
    let is_shared = cause == RefusalCause::RateLimit && clients.all(|one| one.client == *first);
    if is_shared { first.parse().ok() } else { None }
}

fn cause_text(cause: RefusalCause) -> &'static str {
    match cause {
        RefusalCause::Access => "its access filter denies the requests",
        RefusalCause::NoCredentials => {
            "authentication is required, but the requests have no credentials"
        }
        RefusalCause::Authentication => "the clients' credentials are invalid",
        RefusalCause::RateLimit => "the requests exceed the rate limit",
        RefusalCause::ConcurrencyLimit => "they exceed its limits.maxInFlight or limits.queue",
        RefusalCause::BodyLimit => "they exceed its limits.maxRequestBody",
        RefusalCause::FairShare
        | RefusalCause::NoRule
        | RefusalCause::BadRequest
        | RefusalCause::Overload => cause.as_str(),
    }
}

impl Judged<'_> {
    fn severity(&self) -> Severity {
        match &self.verdict {
            RefusalVerdict::Rise(rise)
                if rise.is_certain && rise.change.after.age < ERROR_PERIOD =>
            {
                Severity::Error
            }
            RefusalVerdict::MostClientsLimited | RefusalVerdict::CredentialsRefused(_) => {
                Severity::Error
            }
            RefusalVerdict::Loss(_) if self.is_outage() => Severity::Error,
            RefusalVerdict::Rise(_)
            | RefusalVerdict::OnlyClientLimited
            | RefusalVerdict::Loss(_) => Severity::Warning,
            RefusalVerdict::NearlyAll => Severity::Notice,
        }
    }

    /// Whether many clients have suddenly lost nearly all of their good responses.
    fn is_outage(&self) -> bool {
        are_real_clients(&self.ongoing)
            && self.incident.is_some_and(|it| it.is_collapse() && it.lost >= NEARLY_ALL)
    }

    fn kind(&self) -> ProblemKind {
        match self.verdict {
            RefusalVerdict::Rise(_) | RefusalVerdict::Loss(_) => ProblemKind::RefusalsRose,
            RefusalVerdict::CredentialsRefused(_) => ProblemKind::CredentialsRefused,
            RefusalVerdict::MostClientsLimited | RefusalVerdict::OnlyClientLimited => {
                ProblemKind::LimitRefusesMost
            }
            RefusalVerdict::NearlyAll => ProblemKind::MostlyRefused,
        }
    }

    fn revision(&self) -> Option<Revision> {
        match &self.verdict {
            RefusalVerdict::Rise(rise) => Some(rise.change.after.revision),
            _ => None,
        }
    }
}

#[cfg(test)]
#[path = "../tests/refusals.rs"]
mod tests;
