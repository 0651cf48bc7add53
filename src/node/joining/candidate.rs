//! Joins a node to its fleet before it starts, through an orchestrator or through a seed.
//!
//! Invariant: the data directory is not changed before the token was accepted.

use std::path::PathBuf;
use std::time::Duration;

use super::current_token::CurrentToken;
use super::error::JoinError;
use super::progress::JoinProgress;
use super::{orchestrators, seeds};
use crate::disk;
use crate::join_token::SignedToken;
use crate::joined::{Chain, Joined};
use crate::peers::seed_client::{SeedClient, SeedError};
use crate::subscriber::joining::CallError;

/// How long a group member tries only the orchestrators before it also asks seed nodes. A seed is
/// the second choice, because a node that it admits has no neighbours, relays or cache.
const SEED_DELAY: Duration = Duration::from_secs(5);
/// The pause between two searches for a seed.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
/// How often the node checks the token's expiry by its own clock. The first check also waits this
/// long, to let an orchestrator respond first, because its clock takes precedence.
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(2);
pub(super) const EXPIRED: &str = "the token has expired according to this machine's clock";

/// A node that wants to join.
pub struct JoinCandidate {
    /// The membership, which is provisional and unstored until the node has joined.
    pub joined: Joined,
    token: CurrentToken,
    data: PathBuf,
    /// Whether the directory has the state of another machine.
    is_copy: bool,
}

impl JoinCandidate {
    pub(super) fn new(joined: Joined, token: SignedToken, data: PathBuf) -> JoinCandidate {
        JoinCandidate { token: CurrentToken::new(&joined, token), joined, data, is_copy: false }
    }

    /// Marks the data directory as copied from another machine, so that joining resets it.
    pub(super) fn on_copied_disk(self) -> JoinCandidate {
        JoinCandidate { is_copy: true, ..self }
    }

    /// Tries to join at each orchestrator once.
    pub async fn join_once(&self) -> Result<(), JoinError> {
        self.finish(orchestrators::join(&self.joined, &self.token, None).await)
    }

    /// Tries until an orchestrator has certified the node, a seed has admitted it, or the token is
    /// refused.
    pub(super) async fn join(
        &self,
        seeds: &[String],
        progress: &JoinProgress,
    ) -> Result<(), JoinError> {
        tokio::select! {
            answer = orchestrators::join(&self.joined, &self.token, Some(progress)) => {
                self.finish(answer)
            }
            admitted = self.ask_seeds(seeds, progress) => {
                admitted?;
                self.prepare_directory()?;
                self.joined.save().map_err(JoinError::Failed)
            }
            () = self.expired() => Err(JoinError::Refused(EXPIRED.to_owned())),
        }
    }

    fn finish(&self, answer: Result<Chain, CallError>) -> Result<(), JoinError> {
        let chain = answer.map_err(|error| match error {
            CallError::Unavailable(why) => JoinError::Failed(why),
            refusal => JoinError::Refused(refusal.to_string()),
        })?;

        self.prepare_directory()?;
        let joined = &self.joined;
        joined.certify(&joined.key_pair(), chain, joined.key).map_err(JoinError::Failed)?;
        tracing::info!(node = %joined.identity.name, "joined the fleet");
        Ok(())
    }

    /// Resolves when a seed has accepted or refused the token. Never resolves for a node without a
    /// group or without seeds.
    async fn ask_seeds(&self, urls: &[String], progress: &JoinProgress) -> Result<(), JoinError> {
        if urls.is_empty() || self.joined.group().is_none() {
            return std::future::pending().await;
        }

        tokio::time::sleep(SEED_DELAY).await;
        let client = SeedClient::new(self.joined.tls.clone());
        loop {
            match seeds::find(urls, &client, &self.token.read().text, None).await {
                Ok(_) => return Ok(()),
                Err(SeedError::Unavailable(why)) => progress.not_admitted(why),
                Err(refusal) => return Err(JoinError::Refused(refusal.to_string())),
            }
            tokio::time::sleep(SEARCH_INTERVAL).await;
        }
    }

    async fn expired(&self) {
        loop {
            tokio::time::sleep(EXPIRY_CHECK_INTERVAL).await;
            if self.token.read().has_expired() {
                return;
            }
        }
    }

    /// Resets a copied data directory. This must happen before the new membership is written, so
    /// that the directory is still recognised as a copy after a crash between the two steps.
    fn prepare_directory(&self) -> Result<(), JoinError> {
        if !self.is_copy {
            return Ok(());
        }
        disk::reset(&self.data).map_err(|error| {
            let data = self.data.display();
            JoinError::Failed(format!("failed to delete the copied state in {data}: {error}"))
        })
    }
}
