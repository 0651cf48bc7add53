//! The fleet's account at the CA.
//!
//! One orchestrator makes it, and all use it: it is a record of the ledger, sealed with a key that only
//! orchestrators have. Its thumbprint is in clear text, for the nodes.

use instant_acme::{Account, AccountCredentials, Error, ExternalAccountKey, NewAccount};
use tokio::sync::Mutex;

use super::authority_client::AuthorityClient;
use super::failed::{Failed, is_of_type};
use super::names::replace_all;
use super::nonce::with_fresh_nonce;
use super::writing::{put, write};
use crate::identity::sealing::SealingKey;
use crate::model::certificate::{AcmeAccount, CertificateRecord};
use crate::model::commit_note::CommitNote;
use crate::orchestrator::acme_settings::AcmeSettings;
use crate::orchestrator::identity::ClusterIdentity;
use crate::orchestrator::indexes::certificate_records::Versioned;
use crate::orchestrator::records::Records;

/// The CA, and the account there.
pub(super) struct Authority {
    pub(super) settings: AcmeSettings,
    client: AuthorityClient,
    /// The account in use. Locked while one is made, so that this orchestrator makes one only.
    open: Mutex<Option<Account>>,
    /// The thumbprint of an account that the CA does not know any more.
    lost: std::sync::Mutex<Option<String>>,
}

impl Authority {
    pub(super) fn new(settings: AcmeSettings) -> Result<Authority, String> {
        let client = AuthorityClient::new(settings.authorities.as_deref())?;
        Ok(Authority { settings, client, open: Mutex::default(), lost: Default::default() })
    }

    /// The account, which is made if there is none.
    pub(super) async fn account(
        &self,
        records: &Records,
        cluster: &ClusterIdentity,
    ) -> Result<Account, Failed> {
        let mut open = self.open.lock().await;
        loop {
            let held = records.certificates().account;
            let known = held.as_ref().filter(|held| self.is_usable(&held.value));
            let is_open = |account: &&Account| {
                known.is_some_and(|known| known.value.thumbprint == account.key_thumbprint())
            };
            if let Some(account) = open.as_ref().filter(is_open) {
                return Ok(account.clone());
            }
            let secret = known.and_then(|known| {
                let key = SealingKey::for_account(&cluster.keys.key);
                key.open(&known.value.credentials, ABOUT).ok()
            });
            // One that cannot be opened was made with an earlier cluster key.
            let account = match secret {
                Some(secret) => Some(self.restore(&secret).await?),
                None => self.create(records, cluster, held).await?,
            };
            if account.is_some() {
                *open = account;
            }
        }
    }

    /// Why something failed at the CA. Notices where it does not know the account.
    pub(super) fn failed(&self, error: &Error, account: &Account) -> Failed {
        if matches!(error, Error::Api(problem) if is_of_type(problem, "accountDoesNotExist")) {
            let thumbprint = Some(account.key_thumbprint().to_owned());
            *self.lost.lock().unwrap_or_else(std::sync::PoisonError::into_inner) = thumbprint;
            return Failed::early(
                "the certificate authority has forgotten the account: it is made again",
            );
        }
        Failed::at_authority(error, self.client.wait())
    }

    fn is_usable(&self, account: &AcmeAccount) -> bool {
        let lost = self.lost.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        account.directory == self.settings.directory && lost.as_ref() != Some(&account.thumbprint)
    }

    async fn restore(&self, secret: &[u8]) -> Result<Account, Failed> {
        let credentials: AccountCredentials = serde_json::from_slice(secret)
            .map_err(|error| Failed::late(format!("the stored account cannot be read: {error}")))?;
        let builder = Account::builder_with_http(Box::new(self.client.clone()));
        let restored = builder.from_credentials(credentials).await;
        restored.map_err(|error| Failed::at_authority(&error, self.client.wait()))
    }

    /// Makes an account, unless another orchestrator was faster.
    async fn create(
        &self,
        records: &Records,
        cluster: &ClusterIdentity,
        held: Option<Versioned<AcmeAccount>>,
    ) -> Result<Option<Account>, Failed> {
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
        let (account, credentials) =
            created.map_err(|error| Failed::at_authority(&error, self.client.wait()))?;
        let sealed = serde_json::to_vec(&credentials).map_err(|error| error.to_string());
        let sealed = sealed.and_then(|secret| {
            let key = SealingKey::for_account(&cluster.keys.key);
            key.seal(&secret, ABOUT).map_err(|error| error.to_string())
        });
        let generation = held.as_ref().map_or(0, |held| held.value.generation);
        let own_key = SealingKey::for_account(&cluster.keys.key).id();
        let is_of_former_key =
            held.as_ref().is_some_and(|held| held.value.credentials.key != own_key);
        let record = CertificateRecord::Account(AcmeAccount {
            thumbprint: account.key_thumbprint().to_owned(),
            directory: directory.clone(),
            generation,
            next_key: SealingKey::for_certificates(&cluster.keys.key, generation).id(),
            on_demand: self.settings.ask.is_some(),
            credentials: sealed.map_err(Failed::late)?,
        });
        let version = held.map_or(0, |held| held.version);
        let note = CommitNote::new("", "opened an account at the certificate authority");
        let written = write(records, vec![put(&record, version)], note).await;
        let written = written.map_err(|error| Failed::early(error.to_string()))?;
        if written {
            tracing::info!(%directory, "opened an account at the certificate authority");
            if is_of_former_key {
                let who = "who knows the former cluster key";
                let replaced = replace_all(records, cluster, "", who).await;
                replaced.map_err(|error| Failed::early(error.to_string()))?;
            }
        }
        Ok(written.then_some(account))
    }
}

/// What the account's credentials are sealed for.
const ABOUT: &str = "acme account";
