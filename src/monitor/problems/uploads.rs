//! Reports problems of uploaded certificates. The fleet cannot renew them, so an operator has to
//! act.

use std::collections::BTreeMap;

use tradewind_model::ledger::certificate::{FleetCertificate, MANUAL_SOURCE, Upload};
use tradewind_model::moment::WallTime;
use tradewind_model::reports::expiry::{is_ending, is_imminent};
use tradewind_model::text::suggested_command::SuggestedCommand;

use super::expiry::{expires, expiry_problem};
use crate::fleet::node_state::Severity;
use crate::fleet::problem::{Finding, NextStep, named};
use crate::fleet::problem_kind::ProblemKind;

/// The precedence of a certificate, as `(is not self-signed, expiry)`. Nodes serve the valid
/// certificate with the highest rank for a name.
type Rank = (bool, WallTime);

fn rank(upload: &Upload) -> Rank {
    (!upload.is_self_signed, upload.certificate.ends)
}

/// The highest rank of each name, among the certificates that `counts` accepts.
fn best_ranks<'a>(
    uploads: &[&'a Upload],
    ordered: &[&'a FleetCertificate],
    counts: impl Fn(&FleetCertificate) -> bool,
) -> BTreeMap<&'a str, Rank> {
    let uploads = uploads.iter().copied().map(|upload| (&upload.certificate, rank(upload)));
    let ordered = ordered.iter().copied().map(|issued| (issued, (true, issued.ends)));

    let mut best: BTreeMap<&str, Rank> = BTreeMap::new();
    for (certificate, rank) in uploads.chain(ordered).filter(|(it, _)| counts(it)) {
        let known = best.entry(&certificate.name).or_insert(rank);
        *known = rank.max(*known);
    }
    best
}

/// Warns about names for which a Kubernetes Secret is served instead of the operator's valid
/// certificate. Clients may not trust the Secret's issuer.
pub fn displaced_problem(
    uploads: &[&Upload],
    ordered: &[&FleetCertificate],
    now: WallTime,
) -> Option<Finding> {
    let is_valid = |it: &FleetCertificate| (it.begins..it.ends).contains(&now);
    let (manual, secrets): (Vec<&Upload>, Vec<&Upload>) =
        uploads.iter().copied().partition(|upload| upload.is_manual());
    let of_operator = best_ranks(&manual, ordered, is_valid);

    let displaces = |secret: &&Upload| {
        is_valid(&secret.certificate)
            && of_operator.get(secret.name()).is_some_and(|own| *own < rank(secret))
    };
    let line = |secret: &Upload| format!("{} from {}", secret.name(), secret.source);
    let lines: Vec<String> = secrets.into_iter().filter(displaces).map(line).collect();
    if lines.is_empty() {
        return None;
    }

    let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
    let text = format!(
        "a certificate from a Kubernetes Secret overrides the uploaded or ACME certificate for {}",
        named(&lines, "names")
    );
    let next = "remove the host from the object that references the Secret; to keep the Secret, \
                remove the overridden certificate instead: tradewind certificate remove NAME \
                --from SOURCE";
    Some(Finding::new(Severity::Warning, ProblemKind::CertificateDisplaced, text, next.to_owned()))
}

/// One problem for each uploaded certificate that expires soon or has expired. A name is left out if
/// another certificate, which may be among the `ordered` ones, is valid and takes precedence.
pub fn expiry_problems(
    uploads: &[&Upload],
    ordered: &[&FleetCertificate],
    now: WallTime,
) -> Vec<Finding> {
    // Group the expiring names by expiry and source.
    let best = best_ranks(uploads, ordered, |certificate| certificate.begins <= now);
    let mut ending: BTreeMap<(WallTime, bool, &str), Vec<&str>> = BTreeMap::new();
    for upload in uploads {
        let FleetCertificate { name, begins, ends, .. } = &upload.certificate;
        let is_superseded = best.get(name.as_str()).is_some_and(|best| *best > rank(upload));
        if !is_superseded && is_ending(*begins, *ends, now) {
            let key = (*ends, is_imminent(*begins, *ends, now), upload.source.as_str());
            ending.entry(key).or_default().push(name);
        }
    }

    // Describe each group, with advice that suits its source.
    let problem = |(ends, is_imminent, source): (WallTime, bool, &str), names: &[&str]| {
        let shown = named(names, "names");
        let when = expires(ends, now);
        let (from, next) = if source == MANUAL_SOURCE {
            (
                "certificate put",
                "renew the certificate, then run: tradewind certificate put FILE".into(),
            )
        } else {
            let next = NextStep::advise(
                "renew the certificate in the Secret; if `sync --secrets` no longer watches the Secret",
                SuggestedCommand::new("certificate remove").option("--from", source),
            );
            (source, next)
        };

        let text = format!("the certificate for {shown}, from {from}, {when}");
        expiry_problem(ProblemKind::CertificateExpires, text, next, ends <= now)
            .with_deadline(is_imminent)
            .about(names[0])
    };

    ending
        .iter()
        .flat_map(|(key, names)| Finding::each(names, |some| problem(*key, some)))
        .collect()
}

/// Warns that the private keys of the uploaded certificates for `names` may be exposed.
pub fn exposed_problem(names: &[&str]) -> Option<Finding> {
    if names.is_empty() {
        return None;
    }

    let text = format!(
        "a revoked node or a holder of a previous cluster key may have the private keys of the \
         uploaded certificates for {}",
        named(names, "names")
    );
    let next = "reissue the certificates with new private keys and revoke the old ones at the CA; \
                to list affected certificates";

    Some(Finding::new(
        Severity::Warning,
        ProblemKind::CertificatesExposed,
        text,
        NextStep::advise(next, "tradewind certificate list"),
    ))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tradewind_model::ledger::certificate::{Sealed, SealingKeyId};

    use super::*;
    use crate::problems::assessment::presentation::shown;

    const DAY: u64 = 86_400_000;

    fn upload(name: &str, source: &str, begins: u64, ends: u64) -> Upload {
        let certificate = FleetCertificate {
            name: name.to_owned(),
            chain: Vec::new(),
            key: Sealed { key: SealingKeyId([0; 8]), content: Bytes::new() },
            begins: WallTime(begins * DAY),
            ends: WallTime(ends * DAY),
        };
        Upload { certificate, source: source.to_owned(), generation: 0, is_self_signed: false }
    }

    #[test]
    fn warns_once_about_expiring_uploaded_certificate() {
        let [one, two] = ["a.example", "b.example"].map(|name| upload(name, "upload", 0, 90));
        let at = |day: u64| shown(&expiry_problems(&[&one, &two], &[], WallTime(day * DAY)));
        assert!(at(75).is_empty());
        let [soon] = &at(80)[..] else { panic!() };
        assert!(
            soon.text().contains("(a.example, b.example), from certificate put, expires in 10")
        );
        assert_eq!((soon.severity, at(91)[0].severity), (Severity::Warning, Severity::Error));
    }

    #[test]
    fn self_signed_secret_does_not_displace_uploaded_certificate() {
        let own = upload("a.example", "upload", 0, 90);
        let issued = upload("a.example", "k-secret/team/tls", 0, 3_650);
        let self_signed = Upload { is_self_signed: true, ..issued.clone() };
        let now = WallTime(80 * DAY);
        assert_eq!(expiry_problems(&[&own, &self_signed], &[], now).len(), 1);
        assert!(displaced_problem(&[&own, &self_signed], &[], now).is_none());
        let problem = displaced_problem(&[&own, &issued], &[], now).unwrap();
        assert!(problem.text().contains("a.example from k-secret/team/tls"), "{}", problem.text());
        assert!(displaced_problem(&[&issued], &[&own.certificate], now).is_some());
        assert!(displaced_problem(&[&issued], &[], now).is_none());
        assert!(displaced_problem(&[&own, &issued], &[], WallTime(91 * DAY)).is_none());
    }

    #[test]
    fn expiry_warning_clears_only_when_replacement_is_valid() {
        let old = upload("a.example", "k-secret/shop/tls", 0, 90);
        let now = WallTime(80 * DAY);
        let (valid, early) = (upload("a.example", "x", 70, 160), upload("a.example", "x", 85, 175));
        assert!(expiry_problems(&[&old, &valid], &[], now).is_empty());
        assert!(expiry_problems(&[&old], &[&valid.certificate], now).is_empty());
        let problems = expiry_problems(&[&old, &early], &[], now);
        assert!(problems[0].line().contains("remove --from k-secret/shop/tls"));
    }
}
