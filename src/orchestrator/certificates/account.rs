//! The fleet's account at the CA.
//!
//! One orchestrator creates the account, and all of them use it. It is a record of the ledger,
//! encrypted with a key that only orchestrators have. Its thumbprint is in clear text, because
//! nodes need it to answer HTTP-01 challenges.
//!
//! After a rotation of the cluster key, the account gets a new key in three steps. The new key is
//! stored as the next key, then sent to the CA, and then stored as the current key. Any
//! orchestrator can repeat any of these steps.

use std::sync::Arc;

use instant_acme::{Account, Error, ExternalAccountKey, NewAccount};
use tokio::sync::Mutex;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_identity::sealing::SealingKey;
use tradewind_model::ledger::certificate::{AcmeAccount, CertificateRecord, ManagedName, Sealed};
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_model::lock::Locked;
use tradewind_model::moment::WallTime;

use super::authority_client::AuthorityClient;
use super::credentials::{AccountKey, AcmeCredentials};
use super::failed::{AcmeFailure, is_of_type, is_refusal};
use super::key_change::{KeyChange, change_key};
use super::nonce::with_fresh_nonce;
use super::replacement::{has_new_cluster_key, replace_after_rotation};
use super::writing::{put, write};
use crate::acme_settings::AcmeSettings;
use crate::acme_status::AcmeStatus;
use crate::identity::ClusterIdentity;
use crate::records::LedgerRecords;

/// Opens, creates and updates the fleet's ACME account.
pub(super) struct AccountManager {
    pub(super) settings: AcmeSettings,
    client: AuthorityClient,
    records: ErasedArc<LedgerRecords>,
    cluster: ErasedArc<ClusterIdentity>,
    status: Arc<AcmeStatus>,
    /// The account in use. The lock is held while an account is created, so that this orchestrator
    /// creates only one.
    open: Mutex<Option<OpenAccount>>,
    /// The thumbprint of an account that the CA does not know any more.
    lost: std::sync::Mutex<Option<String>>,
}

#[derive(Clone)]
struct OpenAccount {
    account: Account,
    /// The credentials in the ledger from which the account was opened.
    sealed: Sealed,
    /// Why the account's key could not be replaced after a rotation of the cluster key.
    key_change_failure: Option<AcmeFailure>,
}

impl AccountManager {
    pub(super) fn new(
        settings: AcmeSettings,
        records: ErasedArc<LedgerRecords>,
        cluster: ErasedArc<ClusterIdentity>,
        status: Arc<AcmeStatus>,
    ) -> Result<AccountManager, String> {
        let client = AuthorityClient::new(settings.authorities.as_deref())?;
        Ok(AccountManager {
            settings,
            client,
            records,
            cluster,
            status,
            open: Mutex::default(),
            lost: Default::default(),
        })
    }

    /// Returns the account, and creates it if there is none.
    pub(super) async fn account(&self) -> Result<Account, AcmeFailure> {
        Ok(self.open(&mut *self.open.lock().await).await?.account)
    }

    /// Whether the account needs an update, because it is not at the configured CA or has not
    /// caught up with a rotation of the cluster key.
    pub(super) fn is_outdated(&self, account: &AcmeAccount) -> bool {
        let is_current = |credentials: AcmeCredentials| credentials.next_keys.is_empty();
        let credentials = AcmeCredentials::open(&account.credentials, &self.cluster.keys);
        account.directory != self.settings.directory
            || has_new_cluster_key(account, &self.cluster)
            || self.is_of_previous_key(account)
            || !credentials.ok().flatten().is_some_and(is_current)
    }

    pub(super) async fn update(&self) -> Result<(), AcmeFailure> {
        let mut open = self.open.lock().await;
        open.take_if(|open| open.key_change_failure.is_some());
        self.open(&mut open).await?.key_change_failure.map_or(Ok(()), Err)
    }

    /// Converts an error of the CA into a failure. If the CA does not know the account, marks the
    /// account as lost.
    pub(super) fn failed(&self, error: &Error, account: &Account) -> AcmeFailure {
        if matches!(error, Error::Api(problem) if is_of_type(problem, "accountDoesNotExist")) {
            let thumbprint = Some(account.key_thumbprint().to_owned());
            *self.lost.locked() = thumbprint;
            return AcmeFailure::early(
                "the certificate authority no longer recognises the account; creating a new one",
            );
        }
        self.at_authority(error)
    }

    /// Creates or updates the account in the ledger, step by step, until it can be used.
    async fn open(&self, open: &mut Option<OpenAccount>) -> Result<OpenAccount, AcmeFailure> {
        loop {
            // Stop while this orchestrator may not write. With an outdated cluster key, for
            // example, it could not decrypt the account and would wrongly replace it.
            if let Some(fence) = &self.records.view().fence {
                return Err(AcmeFailure::early(format!(
                    "the orchestrator is not accepting writes: {fence}"
                )));
            }

            let Some(held) = self.records.certificates().account.map(|held| held.value) else {
                self.create(None).await?;
                continue;
            };
            if self.status.is_superseded(&self.settings, &held) {
                return Err(AcmeFailure::early(format!(
                    "the fleet has switched to the ACME directory {}",
                    held.directory
                )));
            }

            // After a rotation of the cluster key, first mark all certificates for replacement.
            if has_new_cluster_key(&held, &self.cluster) {
                let replaced = replace_after_rotation(&self.records, &self.cluster).await;
                replaced.map_err(|error| AcmeFailure::early(error.to_string()))?;
                continue;
            }

            // Reuse the open account if it is still valid. Otherwise take one step towards one that
            // is.
            let is_current = |open: &&OpenAccount| open.sealed == held.credentials;
            match open.as_ref().filter(is_current) {
                Some(open) if !self.is_lost(&held) => return Ok(open.clone()),
                _ => *open = self.next_step(&held).await?,
            }
            if let Some(open) = open.as_ref().filter(|open| open.key_change_failure.is_some()) {
                return Ok(open.clone());
            }
        }
    }

    /// Opens the account. If its record must change first, makes one change and returns `None`.
    async fn next_step(&self, held: &AcmeAccount) -> Result<Option<OpenAccount>, AcmeFailure> {
        let credentials = AcmeCredentials::open(&held.credentials, &self.cluster.keys)?;
        match credentials {
            None => self.create(Some(held)).await?,
            Some(_) if held.directory != self.settings.directory => self.create(Some(held)).await?,
            Some(mut credentials) if self.is_of_previous_key(held) => {
                let key =
                    AccountKey::generate().map_err(|error| AcmeFailure::late(error.to_string()));
                credentials.next_keys.push(key?);
                self.store(Some(held), &credentials, &held.thumbprint).await?;
            }
            Some(credentials) if !credentials.next_keys.is_empty() => {
                return self.replace_key(held, &credentials).await;
            }
            Some(_) if self.is_lost(held) => self.create(Some(held)).await?,
            Some(credentials) => {
                let account = self.restore(&credentials).await?;
                let sealed = held.credentials.clone();
                return Ok(Some(OpenAccount { account, sealed, key_change_failure: None }));
            }
        }

        Ok(None)
    }

    /// Changes the account to its next key, or creates a new account if the CA refuses the change.
    /// While neither is possible the old key is used, because certificates must still be renewed.
    async fn replace_key(
        &self,
        held: &AcmeAccount,
        credentials: &AcmeCredentials,
    ) -> Result<Option<OpenAccount>, AcmeFailure> {
        let changed = change_key(&self.client, credentials).await;
        let error = match changed.map_err(|error| self.at_authority(&error))? {
            KeyChange::Unchanged(error) => error,
            KeyChange::Changed(changed) => {
                let account = self.restore(&changed).await?;
                if self.store(Some(held), &changed, account.key_thumbprint()).await? {
                    tracing::info!("rotated the ACME account key");
                }
                return Ok(None);
            }
        };

        let mut failure = self.at_authority(&error);
        failure.why =
            format!("failed to replace the possibly compromised ACME account key: {}", failure.why);
        if is_refusal(&error) {
            let Err(refused) = self.create(Some(held)).await else { return Ok(None) };
            failure.why =
                format!("{}; creating a new account also failed: {}", failure.why, refused.why);
        }

        let account = self.restore(credentials).await?;
        let sealed = held.credentials.clone();
        Ok(Some(OpenAccount { account, sealed, key_change_failure: Some(failure) }))
    }

    async fn restore(&self, credentials: &AcmeCredentials) -> Result<Account, AcmeFailure> {
        let builder = Account::builder_with_http(Box::new(self.client.clone()));
        let restored = async { builder.from_credentials(credentials.to_library()?).await };
        restored.await.map_err(|error| self.at_authority(&error))
    }

    /// Creates an account that replaces `previous`, unless another orchestrator replaces it first.
    async fn create(&self, previous: Option<&AcmeAccount>) -> Result<(), AcmeFailure> {
        let AcmeSettings { directory, contacts, external_account, .. } = &self.settings;
        let contacts: Vec<String> =
            contacts.iter().map(|contact| format!("mailto:{contact}")).collect();
        let contact: Vec<&str> = contacts.iter().map(String::as_str).collect();
        let new = NewAccount {
            contact: &contact,
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        let external =
            external_account.as_ref().map(|(id, key)| ExternalAccountKey::new(id.clone(), key));

        let builder = || Account::builder_with_http(Box::new(self.client.clone()));
        let created =
            with_fresh_nonce!(builder().create(&new, directory.clone(), external.as_ref()).await);
        let (account, credentials) = created.map_err(|error| {
            let mut failed = self.at_authority(&error);
            if external.is_some() && is_refusal(&error) {
                failed.why.push_str(
                    " (if the --acme-account credentials have already been used, request new ones)",
                );
            }
            failed
        })?;

        let credentials = AcmeCredentials::from_library(&credentials);
        let credentials = credentials.map_err(|error| AcmeFailure::late(error.to_string()))?;
        if self.store(previous, &credentials, account.key_thumbprint()).await? {
            tracing::info!(%directory, "registered an account with the certificate authority");
        }
        Ok(())
    }

    /// Replaces the credentials of `previous` in the ledger. Returns `false` if another orchestrator
    /// has already replaced them.
    ///
    /// A conflict with any other write is retried. Giving up would lose the credentials, and the CA
    /// may not grant another account.
    async fn store(
        &self,
        previous: Option<&AcmeAccount>,
        credentials: &AcmeCredentials,
        thumbprint: &str,
    ) -> Result<bool, AcmeFailure> {
        let directory = &self.settings.directory;
        let sealed = credentials.seal(&self.cluster.keys)?;

        loop {
            let held = self.records.certificates();
            let current = held.account.as_ref().map(|held| &held.value);
            if current.map(|it| &it.credentials) != previous.map(|it| &it.credentials) {
                return Ok(false);
            }

            let generation = current.map_or(0, |current| current.generation);
            let account = AcmeAccount {
                thumbprint: thumbprint.to_owned(),
                directory: directory.clone(),
                generation,
                next_key: SealingKey::for_certificates(&self.cluster.keys.key, generation).id(),
                on_demand: self.settings.ask.is_some(),
                credentials: sealed.clone(),
            };

            // If the fleet moves to another CA, reset all names in the same write.
            let version = held.account.as_ref().map_or(0, |held| held.version);
            let mut intents = vec![put(&CertificateRecord::Account(account.clone()), version)];
            if current.is_some_and(|current| current.directory != *directory) {
                let states = held.names.into_values().map(|held| held.state);
                intents.extend(states.map(|state| put(&at_new_ca(state.value), state.version)));
            }

            let note = CommitNote::new("", "update the ACME account");
            let written = write(&self.records, intents, note).await;
            if written.map_err(|error| AcmeFailure::early(error.to_string()))? {
                // Call this only for its side effect: it records that the fleet now uses our CA. If
                // the CA changes later, another orchestrator must have changed it.
                self.status.is_superseded(&self.settings, &account);
                return Ok(true);
            }
        }
    }

    fn is_of_previous_key(&self, account: &AcmeAccount) -> bool {
        account.credentials.key != SealingKey::for_account(&self.cluster.keys.key).id()
    }

    fn is_lost(&self, account: &AcmeAccount) -> bool {
        let lost = self.lost.locked();
        lost.as_ref() == Some(&account.thumbprint)
    }

    fn at_authority(&self, error: &Error) -> AcmeFailure {
        AcmeFailure::at_authority(error, self.client.last_retry_after())
    }
}

/// Resets the state of a name when the fleet moves to another CA, because failures at the previous
/// CA no longer apply.
///
/// Writing the record back also stores its `issued_by` field, which a stored record may lack.
fn at_new_ca(mut state: ManagedName) -> CertificateRecord {
    if let Some(order) = &mut state.order {
        order.url.clear();
    }
    let failure = String::new();
    CertificateRecord::Name(ManagedName { failures: 0, failure, retry: WallTime(0), ..state })
}
