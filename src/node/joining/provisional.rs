//! The task of a provisional node, which no orchestrator has certified yet. It polls a seed node
//! for rules, and joins as soon as an orchestrator answers.
//!
//! The engine verifies a seed's data like data from any other peer. The task sends two small
//! requests a second to one seed, and makes about one connection attempt a second to each
//! orchestrator.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::sync::{mpsc, oneshot, watch};
use tradewind_identity::grant::BadToken;
use tradewind_model::ids::PeerAddr;
use tradewind_model::ledger::head::Position;
use tradewind_platform::os::service;
use tradewind_replication::effects::{Input, Pulled};

use super::current_token::CurrentToken;
use super::progress::JoinProgress;
use super::{orchestrators, seeds};
use crate::blocking::run_blocking;
use crate::certificates::fleet::SealingKeys;
use crate::joined::Joined;
use crate::message::DriverMessage;
use crate::peers::seed_client::{SeedClient, SeedError, SeedStatus};
use crate::subscriber::joining::CallError;
use crate::view::NodeView;

/// How often the seed is polled for changes. Neighbours gossip at the same rate during an outage.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The pause between two searches for a seed.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a failure that is likely to recur.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The parts of a provisional node that its background task uses.
pub(crate) struct Provisional {
    pub(crate) joined: Joined,
    /// The URLs of `--seed`.
    pub(crate) seeds: Vec<String>,
    pub(crate) view: Arc<ArcSwap<NodeView>>,
    pub(crate) driver: mpsc::Sender<DriverMessage>,
    pub(crate) sealing_keys: SealingKeys,
}

struct ProvisionalTask {
    node: Provisional,
    token: CurrentToken,
    client: SeedClient,
    progress: JoinProgress,
}

impl Provisional {
    /// Runs until the node has a certificate, is refused, or ends.
    pub(crate) async fn run(self, mut ended: watch::Receiver<bool>) {
        let Some(token) = self.joined.first_token.clone() else { return };
        tracing::warn!(
            node = %self.joined.identity.name,
            "this node is provisional until an orchestrator issues its certificate; it serves \
             traffic with rules from a seed node, but has no neighbours, cannot use relays and \
             does not accept writes"
        );
        service::notify("STATUS=provisional: waiting for a certificate from an orchestrator");

        let task = ProvisionalTask {
            token: CurrentToken::new(&self.joined, token),
            client: SeedClient::new(self.joined.tls.clone()),
            progress: JoinProgress::default(),
            node: self,
        };
        let outcome = tokio::select! {
            outcome = task.join() => outcome,
            why = task.follow_seeds() => Err(why),
            never = task.report() => match never {},
            _ = ended.wait_for(|ended| *ended) => return,
        };

        match outcome {
            Ok(()) => {
                task.send(DriverMessage::input(Input::Certified)).await;
                service::notify("STATUS=");
                tracing::info!(
                    "received a certificate from an orchestrator; this node is now a full member \
                     of the fleet"
                );
            }
            Err(why) => task.node.joined.refuse(why),
        }
    }
}

impl ProvisionalTask {
    /// Resolves when the node has a certificate, or with the reason why it will never get one.
    async fn join(&self) -> Result<(), String> {
        let joined = &self.node.joined;
        let mut logged = String::new();
        loop {
            let why = match orchestrators::join(joined, &self.token, Some(&self.progress)).await {
                Ok(chain) => match joined.certify(&joined.key_pair(), chain, joined.key) {
                    Ok(()) => return Ok(()),
                    Err(why) => why,
                },
                // A running node whose token has expired keeps serving, and waits for a new token.
                Err(CallError::Refused(why)) if !why.starts_with(BadToken::Expired.as_str()) => {
                    return Err(why);
                }
                Err(error) => error.to_string(),
            };

            if why != logged {
                tracing::warn!(
                    %why,
                    "failed to obtain a certificate; this node remains provisional"
                );
                logged.clone_from(&why);
            }
            self.progress.at_orchestrators(why);
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Follows a seed, and finds another when it fails. Resolves only if a seed reports the token
    /// as revoked.
    async fn follow_seeds(&self) -> String {
        if self.node.seeds.is_empty() {
            self.progress
                .at_seeds("cannot receive rule updates because no --seed is configured".to_owned());
            return std::future::pending().await;
        }

        let mut has_warned = false;
        loop {
            // Find a seed, and follow it until it fails.
            let token = self.token.read().text;
            let found = seeds::find(&self.node.seeds, &self.client, &token, self.position()).await;
            let why = match found {
                Ok(seed) => {
                    tracing::info!(%seed, "receiving updates from a seed node");
                    self.progress.at_seeds(format!("receiving updates from seed {seed}"));
                    has_warned = false;
                    match self.follow(seed).await {
                        SeedError::Revoked(why) => return format!("seed {seed}: {why}"),
                        why => format!("seed {seed}: {why}"),
                    }
                }
                Err(SeedError::Revoked(why)) => return why,
                Err(why) => why.to_string(),
            };

            // Report the failure, and pause before the next search.
            if !has_warned {
                has_warned = true;
                tracing::warn!(
                    %why,
                    "failed to fetch updates from a seed node; keeping the last known rules"
                );
            }
            self.progress.at_seeds(format!("not receiving updates from any seed node ({why})"));
            tokio::time::sleep(SEARCH_INTERVAL).await;
        }
    }

    /// Polls one seed for changes until a request fails.
    async fn follow(&self, seed: PeerAddr) -> SeedError {
        let mut known = None;
        loop {
            match self.update(seed, known.as_ref()).await {
                Ok(status) => known = Some(status),
                Err(error) => return error,
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Reads what has changed at the seed since it had the status `known`.
    async fn update(
        &self,
        seed: PeerAddr,
        known: Option<&SeedStatus>,
    ) -> Result<SeedStatus, SeedError> {
        let token = self.token.read().text;
        let status = self.client.status(seed, &token, self.position()).await?;

        // The keys come first, so that certificates are served as soon as their records arrive.
        if known.is_none_or(|known| known.sealing_keys != status.sealing_keys) {
            let keys = self.client.sealing_keys(seed, &token).await?;
            run_blocking(|| self.node.sealing_keys.replace(keys));
        }

        let is_behind = || self.position() < Some(status.position());
        if is_behind() || known.is_none_or(|known| known.overrides != status.overrides) {
            self.pull(seed, &token, self.position()).await?;
        }
        if is_behind() {
            // The engine has refused the incremental changes, so try the whole ledger.
            self.pull(seed, &token, None).await?;
        }

        if is_behind() {
            tokio::time::sleep(RETRY_INTERVAL).await;
            return Err(SeedError::Unavailable(
                "the seed node's rule ledger failed verification".to_owned(),
            ));
        }
        Ok(status)
    }

    /// Pulls the ledger and the overrides from a seed, and waits until the rules are active. The
    /// engine receives both together, so that no rule is served without the protection that an
    /// override adds.
    async fn pull(
        &self,
        from: PeerAddr,
        token: &str,
        since: Option<Position>,
    ) -> Result<(), SeedError> {
        let ledger = self.client.ledger(from, token, since).await?;
        let pulled = Pulled { overrides: self.client.overrides(from, token).await?, ..ledger };
        self.send(DriverMessage::input(Input::Seeded { from, pulled })).await;

        let (done, settled) = oneshot::channel();
        self.send(DriverMessage::Settled(done)).await;
        // Waiting fails only while the node shuts down.
        let _ = settled.await;
        Ok(())
    }

    /// Keeps the status of the node up to date.
    async fn report(&self) -> ! {
        let mut reported = String::new();
        loop {
            let text = format!("provisional: {}", self.progress.text());
            if text != reported {
                self.send(DriverMessage::Provisional(text.as_str().into())).await;
                reported = text;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn position(&self) -> Option<Position> {
        self.node.view.load().status.accepted
    }

    async fn send(&self, message: DriverMessage) {
        // The driver may have ended.
        let _ = self.node.driver.send(message).await;
    }
}
