//! Revokes replaced certificates whose private keys may be compromised.
//!
//! Such a certificate stays in the record of its name until the CA has answered, so neither a crash
//! nor an outage of the CA loses a revocation.

use bytes::Bytes;
use instant_acme::{Account, Error, RevocationReason, RevocationRequest};
use rustls::pki_types::CertificateDer;
use tradewind_model::ledger::certificate::CertificateRecord;
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_platform::tls::x509::X509;

use super::failed::{AcmeFailure, is_of_type, is_refusal};
use super::names;
use super::nonce::with_fresh_nonce;
use super::reconciler::{CertificateReconciler, retry_delay};
use super::writing::put;

/// Revokes replaced certificates in a loop, until the orchestrator stops.
pub(super) async fn revoke_replaced(reconciler: &CertificateReconciler) {
    let pace = reconciler.authority.settings.pace;
    let mut failures = 0;
    loop {
        let pause = match revoke_waiting(reconciler).await {
            Ok(()) => {
                failures = 0;
                pace.look
            }
            Err(failed) => {
                tracing::warn!(why = failed.why, "failed to revoke a replaced certificate");
                failures += 1;
                retry_delay(&failed, failures, pace)
            }
        };

        tokio::select! {
            () = reconciler.replaced.notified() => {}
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// Revokes all certificates that await revocation. Continues after a failure, and returns the first
/// error.
async fn revoke_waiting(reconciler: &CertificateReconciler) -> Result<(), AcmeFailure> {
    let mut names = reconciler.names();
    names.retain(|_, held| !held.state.value.to_revoke.is_empty());
    if names.is_empty() {
        return Ok(());
    }

    // Nodes must have the replacement first, so that clients never receive a revoked certificate.
    reconciler.wait_for_nodes().await;
    let account = reconciler.authority.account().await?;

    let mut result = Ok(());
    for (name, held) in names {
        for der in &held.state.value.to_revoke {
            result = result.and(revoke_and_forget(reconciler, &account, &name, der).await);
        }
    }
    result
}

async fn revoke_and_forget(
    reconciler: &CertificateReconciler,
    account: &Account,
    name: &str,
    der: &Bytes,
) -> Result<(), AcmeFailure> {
    let now = reconciler.records.clock.wall().0 / 1_000;
    if X509::parse(der).is_ok_and(|certificate| certificate.validity().1 > now) {
        match revoke(account, der).await {
            Ok(()) => tracing::info!(name, "revoked the replaced certificate"),
            Err(error) if is_refusal(&error) => tracing::warn!(
                name,
                %error,
                "the CA refused to revoke the replaced certificate; it remains valid until it \
                 expires"
            ),
            Err(error) => return Err(reconciler.authority.failed(&error, account)),
        }
    }

    let note = CommitNote::new("", &format!("stop tracking the replaced certificate for {name}"));
    let forgotten = names::change(&reconciler.records, name, note, |held| {
        let mut state = held.state.value.clone();
        state.to_revoke.retain(|other| other != der);
        vec![put(&CertificateRecord::Name(state), held.state.version)]
    });
    forgotten.await.map_err(|error| AcmeFailure::early(error.to_string()))
}

async fn revoke(account: &Account, der: &[u8]) -> Result<(), Error> {
    let certificate = CertificateDer::from(der);
    let reason = Some(RevocationReason::KeyCompromise);
    let request = RevocationRequest { certificate: &certificate, reason };
    match with_fresh_nonce!(account.revoke(&request).await) {
        Err(Error::Api(problem)) if is_of_type(&problem, "alreadyRevoked") => Ok(()),
        Err(Error::Api(problem)) if is_of_type(&problem, "badRevocationReason") => {
            let request = RevocationRequest { certificate: &certificate, reason: None };
            with_fresh_nonce!(account.revoke(&request).await)
        }
        result => result,
    }
}
