//! Plans the replacement of certificates whose private keys may be compromised.

use std::time::Duration;

use tradewind_identity::sealing::SealingKey;
use tradewind_model::ledger::certificate::{AcmeAccount, CertificateRecord, ManagedName};
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_model::moment::{WallTime, millis};
use tradewind_replication::commits::write::Intent;

use super::names::NameError;
use super::uploads::expose_all;
use super::writing::{put, write};
use crate::command::DriverError;
use crate::identity::ClusterIdentity;
use crate::indexes::certificate_records::HeldName;
use crate::records::LedgerRecords;

/// The time between two replacements. Let's Encrypt accepts 300 orders in three hours.
const ORDER_INTERVAL: Duration = Duration::from_secs(40);
/// How often a write is tried when it conflicts with concurrent writes.
const MAX_WRITE_ATTEMPTS: usize = 10;

/// The certificates whose private keys are compromised.
#[derive(Debug, Default)]
pub(crate) struct Exposed {
    /// The number of ordered certificates that will be replaced.
    pub(crate) replaced: usize,
    /// The uploaded certificates, which only their owners can replace.
    pub(crate) uploads: Vec<String>,
}

/// Replaces all ordered certificates and marks all uploads as exposed, because `who` has their
/// private keys. The new orders are spaced out to stay within the rate limits of CAs.
pub(crate) async fn replace_all(
    records: &LedgerRecords,
    cluster: &ClusterIdentity,
    author: &str,
    who: &str,
) -> Result<Exposed, NameError> {
    let note =
        CommitNote::new(author, &format!("replace certificates whose keys were exposed to {who}"));
    let replaced = replace_if(records, cluster, note, |_| true).await?;
    Ok(Exposed { replaced, uploads: expose_all(records, author, who).await? })
}

/// Whether the cluster key was rotated since the certificates were last marked for replacement.
pub(super) fn has_new_cluster_key(account: &AcmeAccount, cluster: &ClusterIdentity) -> bool {
    account.next_key != SealingKey::for_certificates(&cluster.keys.key, account.generation).id()
}

/// Replaces all certificates once after a rotation of the cluster key. This needs no CA.
pub(super) async fn replace_after_rotation(
    records: &LedgerRecords,
    cluster: &ClusterIdentity,
) -> Result<usize, NameError> {
    let note = CommitNote::new(
        "",
        "replace certificates whose keys were encrypted with the previous cluster key",
    );
    replace_if(records, cluster, note, |account| has_new_cluster_key(account, cluster)).await
}

/// Brings forward the replacement of certificates with exposed keys, if it is scheduled too late. A
/// stored record may postpone such a replacement to the CA's renewal window.
pub(super) async fn restore_postponed(records: &LedgerRecords) -> Result<(), DriverError> {
    let now = records.clock.wall();
    let mut exposed: Vec<HeldName> = records.certificates().names.into_values().collect();
    exposed.retain(|held| held.state.value.revoke);

    let latest = WallTime(now.0 + millis(ORDER_INTERVAL) * exposed.len() as u64);
    if exposed.iter().any(|held| held.state.value.renew > latest) {
        let note = CommitNote::new("", "replace certificates whose keys may be compromised");
        write(records, plan(exposed, now), note).await?;
    }
    Ok(())
}

async fn replace_if(
    records: &LedgerRecords,
    cluster: &ClusterIdentity,
    note: CommitNote,
    is_needed: impl Fn(&AcmeAccount) -> bool,
) -> Result<usize, NameError> {
    for _ in 0..MAX_WRITE_ATTEMPTS {
        let held = records.certificates();
        let Some(account) = held.account.filter(|held| is_needed(&held.value)) else {
            return Ok(0);
        };

        let generation = account.value.generation + 1;
        let next_key = SealingKey::for_certificates(&cluster.keys.key, generation).id();
        let changed = AcmeAccount { generation, next_key, ..account.value };

        let certified = held.names.into_values().filter(|held| held.certificate.is_some());
        let mut intents = plan(certified.collect(), records.clock.wall());
        let count = intents.len();
        intents.push(put(&CertificateRecord::Account(changed), account.version));
        if write(records, intents, note.clone()).await.map_err(NameError::Driver)? {
            return Ok(count);
        }
    }

    Err(NameError::Contested)
}

/// Schedules the replacement of these names' certificates, one every `ORDER_INTERVAL`. A renewal
/// that is due earlier keeps its time.
fn plan(mut names: Vec<HeldName>, now: WallTime) -> Vec<Intent> {
    names.sort_by_key(|held| held.state.value.renew);
    let planned = (0..).zip(names).map(|(before, HeldName { state, .. })| {
        let renew = state.value.renew.min(WallTime(now.0 + before * millis(ORDER_INTERVAL)));
        let marked = ManagedName { renew, retry: WallTime(0), revoke: true, ..state.value };
        put(&CertificateRecord::Name(marked), state.version)
    });
    planned.collect()
}
