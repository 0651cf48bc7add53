//! Makes one attempt to obtain the certificate of a name, and records the result.
//!
//! An attempt begins with a claim in the ledger, which prevents other orchestrators from ordering
//! for the same name. The claim expires, so nothing has to be released if an orchestrator is
//! killed.

use std::time::Duration;

use bytes::Bytes;
use instant_acme::Error;
use tradewind_identity::sealing::SealingKey;
use tradewind_model::backoff::Backoff;
use tradewind_model::ledger::certificate::{
    CertificateRecord, Challenge, FleetCertificate, ManagedName, NameOrigin, OrderUnderWay,
};
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_model::moment::{WallTime, millis};

use super::failed::{AcmeFailure, AcmeRetry};
use super::issued::Issued;
use super::names::{self, NameError, forget_unneeded};
use super::order::{self, Solver};
use super::permission::agrees;
use super::reconciler::CertificateReconciler;
use super::self_check::rehearse;
use super::writing::{put, write};
use crate::acme_settings::{AcmePace, AcmeSettings};
use crate::command::DriverError;
use crate::indexes::certificate_records::HeldName;

/// Orders the certificate of a name, unless another orchestrator does. Returns how long all names
/// should wait if the CA has reported a rate limit of the whole account.
pub(super) async fn attempt(reconciler: &CertificateReconciler, name: &str) -> Option<Duration> {
    if is_unwanted(reconciler, name).await {
        forget_unneeded(&reconciler.records, name).await;
        return None;
    }

    let held = match claim(reconciler, name).await {
        Ok(claimed) => claimed?,
        Err(error) => {
            tracing::debug!(name, %error, "failed to start a certificate order");
            tokio::time::sleep(reconciler.authority.settings.pace.look).await;
            return None;
        }
    };

    // Obtain the certificate, but give up before the claim expires and another orchestrator takes
    // over.
    let most = reconciler.authority.settings.pace.order * 9 / 10;
    let obtained = tokio::time::timeout(most, obtain(reconciler, name, &held)).await;
    let obtained = obtained.unwrap_or_else(|_| {
        Err(AcmeFailure::late(format!("the certificate was not issued within {most:?}")))
    });

    match obtained {
        Ok(issued) => {
            store_certificate(reconciler, name, &issued).await;
            None
        }
        Err(failed) => {
            tracing::warn!(name, why = %failed.why, "failed to obtain a certificate");
            note_failure(reconciler, name, held.state.value.challenge, &failed).await;
            failed.account_limit(name)
        }
    }
}

/// Whether the application of `--acme-ask` refuses the renewal of an on-demand certificate.
async fn is_unwanted(reconciler: &CertificateReconciler, name: &str) -> bool {
    let held = reconciler.records.certificates().names.remove(name);
    let is_renewal = held.is_some_and(|held| {
        held.state.value.origin == NameOrigin::Demand && held.certificate.is_some()
    });
    if !is_renewal {
        return false;
    }

    let settings = &reconciler.authority.settings;
    match &settings.ask {
        Some(url) => agrees(&settings.ask_dialer, url, name).await == Some(false),
        None => false,
    }
}

/// Records in the ledger that this orchestrator is ordering for the name. Returns `None` if the
/// name is no longer due, or another orchestrator has claimed it first.
async fn claim(
    reconciler: &CertificateReconciler,
    name: &str,
) -> Result<Option<HeldName>, DriverError> {
    let Some(held) = reconciler.records.certificates().names.remove(name) else { return Ok(None) };
    let now = reconciler.records.clock.wall();
    if reconciler.due(&held) > now {
        return Ok(None);
    }

    let url = held.state.value.order.as_ref().map_or_else(String::new, |order| order.url.clone());
    let until = WallTime(now.0 + millis(reconciler.authority.settings.pace.order));
    let order = Some(OrderUnderWay { by: reconciler.own.clone(), until, url });
    let state = ManagedName { order, ..held.state.value };

    let note = CommitNote::new("", &format!("order a certificate for {name}"));
    let intent = put(&CertificateRecord::Name(state), held.state.version);
    if !write(&reconciler.records, vec![intent], note).await? {
        return Ok(None);
    }
    Ok(reconciler.records.certificates().names.remove(name))
}

async fn obtain(
    reconciler: &CertificateReconciler,
    name: &str,
    held: &HeldName,
) -> Result<Issued, AcmeFailure> {
    let authority = &reconciler.authority;
    let settings = &authority.settings;
    let solver = solver(&held.state.value, settings)?;
    let account = authority.account().await?;
    let fail = |error: &Error| authority.failed(error, &account);

    if matches!(solver, Solver::Nodes) {
        // Nodes have to know the name and the account's current key before the CA asks them.
        reconciler.wait_for_nodes().await;
        if settings.rehearses && held.certificate.is_none() {
            rehearse(name, account.key_thumbprint(), settings.http_port).await?;
        }
    }

    // Resume an interrupted order, or begin a new one.
    let url = held.state.value.order.as_ref().map_or("", |order| &order.url);
    let resumed = if url.is_empty() { None } else { order::resume(&account, url).await };
    let mut order = match resumed {
        Some(order) => order,
        None => {
            let previous = leaf_from(held, &settings.directory);
            let profile = settings.profile.as_deref();
            let begun = order::begin(&account, name, profile, previous.map(|der| &der[..])).await;
            begun.map_err(|error| fail(&error))?
        }
    };

    note_order(reconciler, name, order.url()).await;
    order::prove(&mut order, name, solver, &fail).await?;
    order::finish(&mut order, name, &fail).await
}

/// Chooses how the challenge of a name is answered. Fails before any request to the CA if the name
/// needs a DNS hook and there is none.
fn solver<'a>(state: &ManagedName, settings: &'a AcmeSettings) -> Result<Solver<'a>, AcmeFailure> {
    match (state.challenge, &settings.dns_hook) {
        (Challenge::Http, _) => Ok(Solver::Nodes),
        (Challenge::Dns, Some(hook)) => Ok(Solver::DnsHook(hook)),
        (Challenge::Dns, None) => {
            let name = &state.name;
            let mut why = format!(
                "{name} uses the DNS challenge; start every orchestrator with --acme-dns-hook \
                 PROGRAM"
            );
            if !state.is_wildcard() {
                why = format!("{why}, or run: tradewind certificate add {name} --http");
            }
            Err(AcmeFailure::early(why))
        }
    }
}

/// The current certificate of a name, if the CA with this directory has issued it.
fn leaf_from<'a>(held: &'a HeldName, directory: &str) -> Option<&'a Bytes> {
    if held.state.value.issued_by != directory {
        return None;
    }
    held.certificate.as_ref()?.value.chain.first()
}

/// Stores the order's URL, so that another orchestrator can resume the order if this one is killed.
async fn note_order(reconciler: &CertificateReconciler, name: &str, url: &str) {
    change(reconciler, name, &format!("order a certificate for {name}"), |state| {
        let order = state.order.clone().map(|order| OrderUnderWay { url: url.to_owned(), ..order });
        ManagedName { order, ..state.clone() }
    })
    .await;
}

async fn note_failure(
    reconciler: &CertificateReconciler,
    name: &str,
    attempted: Challenge,
    failed: &AcmeFailure,
) {
    let now = reconciler.records.clock.wall();
    let pace = reconciler.authority.settings.pace;
    let held = reconciler.records.certificates().names.remove(name);
    let ends = held.and_then(|held| Some(held.certificate?.value.ends));

    change(reconciler, name, &format!("failed to obtain a certificate for {name}"), |state| {
        if state.challenge != attempted {
            // An operator has chosen the other challenge during this attempt. It is tried at once.
            return ManagedName { order: None, ..state.clone() };
        }

        let failures = state.failures.saturating_add(1);
        let left = ends.map(|ends| Duration::from_millis(ends.0.saturating_sub(now.0)));
        let retry = WallTime(now.0 + millis(backoff(failed.retry, failures, left, pace)));
        ManagedName { order: None, failures, failure: failed.why.clone(), retry, ..state.clone() }
    })
    .await;
}

/// Changes the state of a name, unless the name has been removed.
async fn change(
    reconciler: &CertificateReconciler,
    name: &str,
    why: &str,
    changed: impl Fn(&ManagedName) -> ManagedName,
) {
    let written = names::change(&reconciler.records, name, CommitNote::new("", why), |held| {
        let state = CertificateRecord::Name(changed(&held.state.value));
        vec![put(&state, held.state.version)]
    });
    if let Err(NameError::Driver(error)) = written.await {
        tracing::warn!(name, %error, "failed to store the certificate order's state");
    }
}

/// Stores a new certificate in the ledger, from which nodes receive it.
async fn store_certificate(reconciler: &CertificateReconciler, name: &str, issued: &Issued) {
    for _ in 0..MAX_WRITE_ATTEMPTS {
        let mut held = reconciler.records.certificates();
        // The name may have been removed in the meantime.
        let Some(previous) = held.names.remove(name) else { return };
        let Some(account) = held.account else { return };

        // Encrypt the private key.
        let key =
            SealingKey::for_certificates(&reconciler.cluster.keys.key, account.value.generation);
        let Ok(key) = key.seal(&issued.key, name) else {
            return tracing::error!(name, "failed to encrypt the certificate's private key");
        };
        let certificate = FleetCertificate {
            name: name.to_owned(),
            chain: issued.chain.clone(),
            key,
            begins: issued.begins,
            ends: issued.ends,
        };

        // Mark the order as complete. Queue the old certificate for revocation if its key is
        // exposed.
        let directory = &reconciler.authority.settings.directory;
        let is_exposed = previous.state.value.revoke;
        let mut to_revoke = previous.state.value.to_revoke.clone();
        if is_exposed {
            to_revoke.extend(leaf_from(&previous, directory).cloned());
        }
        let state = ManagedName {
            issued_by: directory.clone(),
            to_revoke,
            order: None,
            failures: 0,
            failure: String::new(),
            retry: WallTime(0),
            renew: jittered_renewal(name, &certificate),
            revoke: false,
            ..previous.state.value.clone()
        };

        // Write both records together, and start again after a conflict.
        let version = previous.certificate.as_ref().map_or(0, |held| held.version);
        let intents = vec![
            put(&CertificateRecord::Certificate(certificate), version),
            put(&CertificateRecord::Name(state), previous.state.version),
        ];
        let note = CommitNote::new("", &format!("store a new certificate for {name}"));

        match write(&reconciler.records, intents, note).await {
            Ok(false) => {}
            Ok(true) => {
                tracing::info!(name, "obtained a new certificate");
                if is_exposed && leaf_from(&previous, directory).is_none() {
                    tracing::warn!(
                        name,
                        "skipping revocation of the replaced certificate: issued by a different CA"
                    );
                } else if is_exposed {
                    reconciler.replaced.notify_one();
                }
                return;
            }
            // Give up and discard the certificate. The CA allows it to be ordered again.
            Err(error) => {
                return tracing::error!(name, %error, "failed to store the new certificate");
            }
        }
    }
}

/// Returns when a certificate is renewed, with a jitter that depends on its name. CAs limit the
/// orders within a few hours, so names that were added together must not be renewed together.
fn jittered_renewal(name: &str, certificate: &FleetCertificate) -> WallTime {
    let share = u64::from(blake3::hash(name.as_bytes()).as_bytes()[0]);
    let life = certificate.ends.0.saturating_sub(certificate.begins.0);
    WallTime(certificate.renewal().0.saturating_sub(life / 30 * share / 256))
}

/// Returns the delay after this many failures. The delay is shorter if the current certificate has
/// little time `left`.
fn backoff(retry: AcmeRetry, failures: u32, left: Option<Duration>, pace: AcmePace) -> Duration {
    let before = failures.saturating_sub(1);
    match retry {
        AcmeRetry::Soon => Backoff::new(pace.look, MAX_REHEARSAL_INTERVAL).pause(before),
        // Wait at least the usual backoff. A short `Retry-After` would otherwise make thousands of
        // names retry every minute.
        AcmeRetry::After(wait) => wait.max(backoff(AcmeRetry::Later, failures, left, pace)),
        AcmeRetry::Later => {
            let most = left.map_or(DAY, |left| (left / 8).clamp(pace.retry, DAY));
            Backoff::new(pace.retry, most).with_factor(5).pause(before)
        }
    }
}

/// How often a write is tried when it conflicts with concurrent writes.
const MAX_WRITE_ATTEMPTS: usize = 10;
/// The longest time between two checks of whether a name's DNS records point to the fleet yet.
const MAX_REHEARSAL_INTERVAL: Duration = Duration::from_mins(10);
const DAY: Duration = Duration::from_hours(24);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acme_backoff_grows_and_respects_retry_after() {
        let after = |retry, failures, left| backoff(retry, failures, left, AcmePace::default());
        let minutes = |count: u64| Duration::from_secs(60 * count);
        let first: Vec<Duration> = (1..=5).map(|n| after(AcmeRetry::Later, n, None)).collect();
        // Let's Encrypt allows five attempts an hour that fail.
        assert_eq!(first, [1, 5, 25, 125, 625].map(minutes));
        assert_eq!(after(AcmeRetry::Later, 6, None), DAY);
        assert_eq!(after(AcmeRetry::Later, u32::MAX, None), DAY);
        assert_eq!(after(AcmeRetry::Later, 9, Some(minutes(80))), minutes(10), "it expires soon");
        assert_eq!(after(AcmeRetry::Later, 9, Some(Duration::ZERO)), minutes(1));
        assert_eq!(after(AcmeRetry::Soon, 1, None), Duration::from_secs(30));
        assert_eq!(after(AcmeRetry::Soon, 99, None), minutes(10));
        assert_eq!(after(AcmeRetry::After(minutes(90)), 1, None), minutes(90));
        assert_eq!(after(AcmeRetry::After(minutes(1)), 3, None), minutes(25));
    }
}
