//! Adds, renews and removes the names for which the fleet orders certificates.

use tradewind_model::ledger::certificate::{
    CertificateRecord, Challenge, ManagedName, NameOrigin, certificate_id, name_id,
};
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_model::limits;
use tradewind_model::moment::WallTime;
use tradewind_model::rule::HostPattern;
use tradewind_rules::syntax::section::Normal;
use tradewind_rules::syntax::text::host_pattern;

use super::writing::{put, remove, write};
use crate::command::DriverError;
use crate::indexes::certificate_records::HeldName;
use crate::records::LedgerRecords;

/// Why a name cannot be changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NameError {
    /// The name cannot have a certificate; nothing was changed.
    #[error("{0}")]
    Invalid(String),
    /// The fleet does not manage the name.
    #[error("the fleet does not manage certificates for {0}")]
    Unknown(String),
    /// Every attempt conflicted with a concurrent write; nothing was changed.
    #[error("concurrent update conflict on these certificate names; try again")]
    Contested,
    #[error("{0}")]
    Driver(DriverError),
}

/// Checks that a CA can certify a name, and returns its normal form.
pub(crate) fn read_name(text: &str) -> Result<String, NameError> {
    let pattern = host_pattern(text).map_err(|error| {
        let hint = error.hint.as_ref().map_or_else(String::new, |hint| format!(" ({hint})"));
        NameError::Invalid(format!("{}{hint}", error.detail))
    })?;

    let (HostPattern::Exact(host) | HostPattern::Suffix(host)) = &pattern;
    let refuse = |why: &str| Err(NameError::Invalid(format!("{text} {why}")));
    if host.starts_with('[') || host.parse::<std::net::IpAddr>().is_ok() {
        return refuse("is an IP address; certificates can only be ordered for domain names");
    }
    if !host.contains('.') || host.contains('_') || host.ends_with(".localhost") {
        return refuse(
            "is not a public domain name, so certificate authorities cannot validate it",
        );
    }

    Ok(pattern.normal().into_owned())
}

/// Checks that a CA can certify a name, and returns its normal form or an error message.
pub fn certifiable_name(text: &str) -> Result<String, String> {
    read_name(text).map_err(|error| error.to_string())
}

/// Adds managed names, and returns the new ones. Failed orders of existing names are retried at
/// once.
pub(crate) async fn add(
    records: &LedgerRecords,
    names: &[String],
    origin: NameOrigin,
    author: &str,
) -> Result<Vec<String>, NameError> {
    add_with_challenge(records, names, origin, None, author).await
}

/// Adds managed names like `add`. A `challenge` applies to all these names from now on.
pub(crate) async fn add_with_challenge(
    records: &LedgerRecords,
    names: &[String],
    origin: NameOrigin,
    challenge: Option<Challenge>,
    author: &str,
) -> Result<Vec<String>, NameError> {
    for _ in 0..MAX_WRITE_ATTEMPTS {
        let held = records.certificates().names;
        let new: Vec<String> =
            names.iter().filter(|name| !held.contains_key(*name)).cloned().collect();
        if held.len() + new.len() > limits::MANAGED_NAMES {
            let most = limits::MANAGED_NAMES;
            return Err(NameError::Invalid(format!(
                "a fleet can manage certificates for at most {most} names"
            )));
        }

        // Update the known names, and create the new ones.
        let changed = names.iter().filter_map(|name| {
            let known = &held.get(name)?.state;
            let state = added_again(&known.value, origin, challenge);
            (state != known.value).then(|| put(&CertificateRecord::Name(state), known.version))
        });
        let added = new.iter().map(|name| {
            let mut state = ManagedName::new(name, origin);
            state.challenge = challenge.unwrap_or(state.challenge);
            put(&CertificateRecord::Name(state), 0)
        });
        let intents: Vec<_> = added.chain(changed).collect();
        if intents.is_empty() {
            return Ok(new);
        }

        let note = CommitNote::new(author, &format!("certificates for {}", names.join(", ")));
        if write(records, intents, note).await.map_err(NameError::Driver)? {
            return Ok(new);
        }
    }
    Err(NameError::Contested)
}

/// Returns the state of an existing name that is added again. A certificate that is not yet due for
/// renewal is kept.
fn added_again(
    known: &ManagedName,
    origin: NameOrigin,
    challenge: Option<Challenge>,
) -> ManagedName {
    let mut state = known.clone();
    if state.retry.0 > 0 {
        state.retry = WallTime(0);
        state.failure.clear();
        // Mark the name as due, so that `certificate add` waits for the new certificate instead of
        // reporting the old one.
        state.renew = WallTime(0);
    }

    if let Some(challenge) = challenge.filter(|challenge| *challenge != known.challenge) {
        state.challenge = challenge;
        // Reset the backoff, because it was caused by the previous type of challenge.
        state.failures = 0;
        // Take over the origin too. A name that came from a rule would otherwise be removed with
        // that rule, and the chosen challenge would be lost.
        state.origin = origin;
    }

    state
}

/// Orders the next certificate of a name now.
pub(crate) async fn renew(
    records: &LedgerRecords,
    name: &str,
    author: &str,
) -> Result<(), NameError> {
    let note = CommitNote::new(author, &format!("renew the certificate for {name}"));
    change(records, name, note, |held| {
        let state = ManagedName {
            renew: WallTime(0),
            retry: WallTime(0),
            failure: String::new(),
            ..held.state.value.clone()
        };
        vec![put(&CertificateRecord::Name(state), held.state.version)]
    })
    .await
}

/// Removes a name and its certificate, which is then neither served nor renewed.
pub(crate) async fn forget(
    records: &LedgerRecords,
    name: &str,
    author: &str,
) -> Result<(), NameError> {
    let note = CommitNote::new(author, &format!("stop managing certificates for {name}"));
    change(records, name, note, |held| {
        let certificate = held.certificate.as_ref();
        let certificate = certificate.map(|one| remove(certificate_id(name), one.version));
        [remove(name_id(name), held.state.version)].into_iter().chain(certificate).collect()
    })
    .await
}

/// Replaces the records of a name, and retries after conflicts with concurrent writes.
pub(super) async fn change(
    records: &LedgerRecords,
    name: &str,
    note: CommitNote,
    intents: impl Fn(&HeldName) -> Vec<tradewind_replication::commits::write::Intent>,
) -> Result<(), NameError> {
    for _ in 0..MAX_WRITE_ATTEMPTS {
        let held = records.certificates().names.remove(name);
        let held = held.ok_or_else(|| NameError::Unknown(name.to_owned()))?;
        if write(records, intents(&held), note.clone()).await.map_err(NameError::Driver)? {
            return Ok(());
        }
    }
    Err(NameError::Contested)
}

/// Forgets a name that is no longer needed. After a failure, the next check of the name tries
/// again.
pub(super) async fn forget_unneeded(records: &LedgerRecords, name: &str) {
    if let Err(error) = forget(records, name, "").await {
        tracing::debug!(name, %error, "failed to remove an unused certificate name");
    }
}

/// How often a write is tried when it conflicts with concurrent writes.
const MAX_WRITE_ATTEMPTS: usize = 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn domain_keeps_challenge_type_until_another_is_chosen() {
        let certified =
            ManagedName { renew: WallTime(9), ..ManagedName::new("a.example", NameOrigin::Rule) };
        let by_dns = added_again(&certified, NameOrigin::Operator, Some(Challenge::Dns));
        assert_eq!((by_dns.challenge, by_dns.origin), (Challenge::Dns, NameOrigin::Operator));
        assert_eq!(by_dns.renew, certified.renew, "its certificate is not replaced early");
        assert_eq!(added_again(&by_dns, NameOrigin::Rule, None), by_dns);
        let by_http = added_again(&by_dns, NameOrigin::Operator, Some(Challenge::Http));
        assert_eq!(by_http.challenge, Challenge::Http);
    }

    #[test]
    fn adding_failed_domain_again_retries_it_immediately() {
        let failed = ManagedName {
            failures: 6,
            failure: "it leads elsewhere".to_owned(),
            retry: WallTime(9),
            renew: WallTime(5),
            ..ManagedName::new("a.example", NameOrigin::Rule)
        };
        for (challenge, failures) in
            [(None, 6), (Some(Challenge::Http), 6), (Some(Challenge::Dns), 0)]
        {
            let state = added_again(&failed, NameOrigin::Operator, challenge);
            assert_eq!((state.retry, state.renew), (WallTime(0), WallTime(0)));
            assert_eq!((state.failure.as_str(), state.failures), ("", failures));
        }
    }

    #[test]
    fn rejects_hostnames_that_cannot_get_certificates() {
        for (text, name) in [
            ("Shop.Example.com.", "shop.example.com"),
            ("*.example.com", "*.example.com"),
            ("xn--bcher-kva.example", "xn--bcher-kva.example"),
        ] {
            assert_eq!(read_name(text).unwrap(), name);
        }
        for (text, cause) in [
            ("10.0.0.1", "is an IP address"),
            ("[2001:db8::1]", "is an IP address"),
            ("localhost", "not a public domain name"),
            ("shop", "not a public domain name"),
            ("*.shop", "not a public domain name"),
            ("a.*.example.com", "only allowed as a leading"),
            ("shop.example.com:443", "did you mean"),
            ("https://shop.example.com/", "shop.example.com"),
        ] {
            let why = read_name(text).unwrap_err().to_string();
            assert!(why.contains(cause), "{why}");
        }
    }
}
