//! Asks the CA when each certificate should be renewed (RFC 9773).
//!
//! Certificates with an exposed private key are skipped. The CA does not know about the exposure,
//! so its response would postpone their replacement.

use std::collections::BTreeMap;
use std::time::Duration;

use instant_acme::Error;
use tradewind_model::ledger::certificate::{CertificateRecord, ManagedName};
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_model::moment::{WallTime, millis};

use super::issued::identifier;
use super::reconciler::CertificateReconciler;
use super::replacement::restore_postponed;
use super::writing::{put, write};
use crate::indexes::certificate_records::HeldName;

const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);

/// Fetches the renewal window of each certificate at least once a day, until the orchestrator
/// stops.
pub(super) async fn follow_windows(reconciler: &CertificateReconciler) {
    let settings = &reconciler.authority.settings;
    let mut next: BTreeMap<String, WallTime> = BTreeMap::new();
    loop {
        let mut names = reconciler.names();
        if names.values().any(|held| held.state.value.revoke)
            && let Err(error) = restore_postponed(&reconciler.records).await
        {
            tracing::warn!(%error, "failed to schedule replacement of possibly compromised \
                                    certificate keys");
        }

        names.retain(|_, held| {
            let state = &held.state.value;
            held.certificate.is_some() && !state.revoke && state.issued_by == settings.directory
        });
        next.retain(|name, _| names.contains_key(name));

        for (name, held) in names {
            let now = reconciler.records.clock.wall();
            if next.get(&name).is_some_and(|at| *at > now) {
                continue;
            }
            let again = ask_window(reconciler, &name, &held).await.unwrap_or(DAY);
            next.insert(name, WallTime(now.0 + millis(again.clamp(HOUR, DAY))));
        }

        tokio::time::sleep(settings.pace.look).await;
    }
}

/// Stores a renewal time within the window that the CA suggests; returns when to ask again. Nothing is
/// stored if the name has changed since `held` was read, for example because its key was exposed.
async fn ask_window(
    reconciler: &CertificateReconciler,
    name: &str,
    held: &HeldName,
) -> Option<Duration> {
    let leaf = held.certificate.as_ref()?.value.chain.first()?;
    let account = reconciler.account_or_log().await?;
    let (window, again) = match account.renewal_info(&identifier(leaf)?).await {
        Ok((information, again)) => (information.suggested_window, again),
        Err(Error::Unsupported(_)) => return None,
        Err(error) => {
            tracing::debug!(name, %error, "failed to get renewal information from the CA");
            return Some(HOUR);
        }
    };

    // Keep the planned time if it is in the window or due at once, or if the window is empty.
    let at = |time: i64| WallTime(u64::try_from(time).unwrap_or(0).saturating_mul(1_000));
    let start = at(window.start.unix_timestamp());
    let end = at(window.end.unix_timestamp());
    let state = &held.state.value;
    if end <= start || (start..=end).contains(&state.renew) || state.renew.0 == 0 {
        return Some(again);
    }

    // Store a random time within the window.
    let renew = WallTime(rand::random_range(start.0..=end.0));
    tracing::info!(name, "the CA suggested a different renewal time");
    let state = CertificateRecord::Name(ManagedName { renew, ..state.clone() });
    let note = CommitNote::new("", &format!("reschedule the certificate renewal for {name}"));
    match write(&reconciler.records, vec![put(&state, held.state.version)], note).await {
        Ok(true) => Some(again),
        // The record has changed meanwhile, so the CA is asked again soon.
        Ok(false) => Some(HOUR),
        Err(error) => {
            tracing::warn!(name, %error, "failed to store the certificate renewal time");
            Some(HOUR)
        }
    }
}
