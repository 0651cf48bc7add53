//! Reports problems with the certificates that orchestrators order for the fleet.

use std::time::Duration;

use tradewind_model::ledger::certificate::{CA_UNAVAILABLE, FleetCertificate, ManagedName};
use tradewind_model::moment::WallTime;
use tradewind_model::reports::expiry::is_imminent;
use tradewind_model::text::plural::plural;

use crate::fleet::node_state::{Severity, span};
use crate::fleet::problem::{Finding, NextStep, named};
use crate::fleet::problem_kind::ProblemKind;

/// Returns a problem for each name whose certificate is missing or is not renewed in time. `orders`
/// is true if this orchestrator orders certificates.
pub fn certificate_problems<'a>(
    names: impl Iterator<Item = (&'a ManagedName, Option<&'a FleetCertificate>)>,
    orders: bool,
    now: WallTime,
) -> Vec<Finding> {
    // Report each name, but group those that wait for an unavailable CA.
    let mut problems = Vec::new();
    let mut replaced = 0;
    let mut waiting_for_ca = Vec::new();
    for (state, certificate) in names {
        replaced += usize::from(state.revoke);
        problems.extend(match certificate {
            None if state.failure.starts_with(CA_UNAVAILABLE) => {
                waiting_for_ca.push(state);
                None
            }
            None => missing(state, orders, now),
            Some(certificate) => late(state, certificate, now),
        });
    }
    problems.extend(Finding::each(&waiting_for_ca, |some| ca_unavailable(some, now)));

    // Add one notice for all certificates whose keys may be exposed.
    if replaced > 0 {
        let text = format!(
            "{} must still be replaced: private keys may be exposed to a revoked node or a holder \
             of a previous cluster key",
            plural(replaced, "certificate")
        );
        let next = NextStep::run("tradewind certificate list");
        problems.push(Finding::new(
            Severity::Notice,
            ProblemKind::CertificatesReplaced,
            text,
            next,
        ));
    }

    problems
}

/// Reports certificates that the CA at the ACME `directory` has not replaced yet.
pub fn of_other_ca<'a>(
    names: impl Iterator<Item = &'a ManagedName>,
    directory: &str,
) -> Option<Finding> {
    let other: Vec<&ManagedName> = names.filter(|name| name.is_of_other_ca(directory)).collect();
    let issuer = &other.first()?.issued_by;
    let names: Vec<&str> = other.iter().map(|state| state.name.as_str()).collect();

    let mut text = format!(
        "the certificate served for {} is still issued by {issuer} instead of {directory}",
        named(&names, "names")
    );
    let mut severity = Severity::Warning;
    if let Some(failed) = other.iter().find(|state| !state.failure.is_empty()) {
        text = format!("{text}; {}: {}", failed.name, failed.failure);
        severity = Severity::Error;
    }

    let next = NextStep::run("tradewind certificate list");
    Some(Finding::new(severity, ProblemKind::CertificatesOfPreviousCa, text, next))
}

/// Warns that the ACME account cannot be moved to another CA, or cannot get a new key.
pub fn account_failure(why: &str) -> Finding {
    let text = format!("failed to update the ACME account: {why}");
    let next = "check the CA and the --acme flags; the orchestrator will retry".to_owned();
    Finding::new(Severity::Warning, ProblemKind::AcmeAccount, text, next)
}

/// Warns that another orchestrator has moved the fleet from the CA `own` to the CA `of_fleet`.
pub fn superseded(own: &str, of_fleet: &str) -> Finding {
    let text = format!(
        "this orchestrator is not ordering certificates: it uses --acme {own}, but another \
         orchestrator has switched the fleet to {of_fleet}"
    );
    let next = "start all orchestrators with the same --acme".to_owned();
    Finding::new(Severity::Warning, ProblemKind::AcmeDiffers, text, next)
}

/// Reports the hosts for which `--acme-rules` orders no certificate. `causes` pairs each host with
/// the reason. The finding is only a notice, because skipping may be intended, as for a host behind
/// a CDN.
pub fn skipped_hosts(causes: &[(&str, &str)]) -> Option<Finding> {
    let (_, why) = causes.first()?;
    let hosts: Vec<&str> = causes.iter().map(|(host, _)| *host).collect();
    let text =
        format!("--acme-rules did not order a certificate for {}: {why}", named(&hosts, "hosts"));
    let next =
        "tradewind certificate list; after fixing the cause, run tradewind certificate add NAME";
    Some(Finding::new(Severity::Notice, ProblemKind::CertificatesSkipped, text, next.to_owned()))
}

/// The problem of names that have no certificate because the CA is down.
fn ca_unavailable(waiting: &[&ManagedName], now: WallTime) -> Finding {
    let first = waiting.iter().min_by_key(|state| state.retry).unwrap_or(&waiting[0]);
    let names: Vec<&str> = waiting.iter().map(|state| state.name.as_str()).collect();
    let text =
        format!("no certificate available for {}: {}", named(&names, "names"), first.failure);
    Finding::new(Severity::Error, ProblemKind::CertificateMissing, text, renewal_advice(first, now))
        .about(names[0])
}

fn missing(state: &ManagedName, orders: bool, now: WallTime) -> Option<Finding> {
    let name = &state.name;
    let problem = |text, next| {
        Finding::new(Severity::Error, ProblemKind::CertificateMissing, text, next).about(name)
    };

    if !state.failure.is_empty() {
        let text = format!("no certificate available for {name}: {}", state.failure);
        return Some(problem(text, renewal_advice(state, now)));
    }

    // Report a due order that has not been started. Any orchestrator that orders certificates would
    // start it within a second.
    let is_left = !orders && state.order.is_none() && state.retry <= now;
    is_left.then(|| {
        let text = format!("no orchestrator is ordering the certificate for {name}");
        problem(text, "start an orchestrator with --acme".into())
    })
}

fn late(state: &ManagedName, certificate: &FleetCertificate, now: WallTime) -> Option<Finding> {
    let name = &state.name;

    // If the renewal is not overdue, report only a failure to replace an exposed key.
    if !certificate.is_late(now) {
        return (state.revoke && !state.failure.is_empty()).then(|| {
            let why = &state.failure;
            let text = format!(
                "the private key for {name} may be exposed and has not been replaced: {why}"
            );
            Finding::new(
                Severity::Warning,
                ProblemKind::CertificateNotRenewed,
                text,
                renewal_advice(state, now),
            )
            .about(name)
        });
    }

    // Report the overdue renewal, as an error once the certificate has expired.
    let time = span(Duration::from_millis(certificate.ends.0.abs_diff(now.0)));
    let is_over = certificate.ends <= now;
    let when = if is_over { format!("expired {time} ago") } else { format!("expires in {time}") };
    let why = match state.failure.as_str() {
        "" => "no orchestrator has renewed it",
        failure => failure,
    };
    let text = format!("the certificate for {name} {when}: {why}");

    let severity = if is_over { Severity::Error } else { Severity::Warning };
    Some(
        Finding::new(
            severity,
            ProblemKind::CertificateNotRenewed,
            text,
            renewal_advice(state, now),
        )
        .with_deadline(is_imminent(certificate.begins, certificate.ends, now))
        .about(name),
    )
}

/// Advises the operator to correct the cause and then to renew the certificate.
fn renewal_advice(state: &ManagedName, now: WallTime) -> NextStep {
    let left = Duration::from_millis(state.retry.0.saturating_sub(now.0));
    let name = &state.name;
    let by_itself =
        if left.is_zero() { String::new() } else { format!(" (next attempt in {})", span(left)) };
    let correction = if state.failure.starts_with(CA_UNAVAILABLE) {
        "check that the CA set by --acme is up and reachable from the orchestrator (a private CA \
         needs --acme-ca)"
    } else {
        "fix the cause"
    };

    NextStep::advise(", then", format!("tradewind certificate renew {name}"))
        .within(correction, &by_itself)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tradewind_model::ledger::certificate::{NameOrigin, Sealed, SealingKeyId};

    use super::*;

    const DAY: u64 = 86_400_000;

    #[test]
    fn certificate_problems_explain_cause_and_next_step() {
        let name = |failure: &str| ManagedName {
            failure: failure.to_owned(),
            retry: WallTime(60 * DAY + 300_000),
            ..ManagedName::new("shop.example.com", NameOrigin::Operator)
        };
        let certificate = FleetCertificate {
            name: "shop.example.com".to_owned(),
            chain: Vec::new(),
            key: Sealed { key: SealingKeyId([0; 8]), content: Bytes::new() },
            begins: WallTime(0),
            ends: WallTime(90 * DAY),
        };

        let lines = |state: &ManagedName, certificate: Option<&FleetCertificate>, day: u64| {
            let names = [(state, certificate)].into_iter();
            let problems = certificate_problems(names, true, WallTime(day * DAY));
            problems.iter().map(|found| found.line()).collect::<Vec<_>>()
        };

        let elsewhere = name("it leads to 198.51.100.7, which is not a node");
        assert_eq!(lines(&name(""), None, 60), [""; 0], "it is being ordered");
        assert_eq!(
            lines(&elsewhere, None, 60),
            ["no certificate available for shop.example.com: it leads to 198.51.100.7, which is \
              not a node; next: fix the cause, then: tradewind certificate renew shop.example.com \
              (next attempt in 5 min)"]
        );
        assert_eq!(lines(&elsewhere, Some(&certificate), 70), [""; 0], "there is time");

        let exposed = ManagedName { revoke: true, ..elsewhere.clone() };
        let exposed = lines(&exposed, Some(&certificate), 10);
        assert!(
            exposed[0].contains("may be exposed and has not been replaced: it leads"),
            "{exposed:?}"
        );

        let late = lines(&elsewhere, Some(&certificate), 80);
        assert!(late[0].starts_with("the certificate for shop.example.com expires in 10 days: it"));

        let over = lines(&name(""), Some(&certificate), 92);
        assert!(over[0].contains("expired 2 days ago: no orchestrator has renewed it"), "{over:?}");
    }
}
