//! Sends the heartbeats of a `sync`, and registers its source so that orchestrators expect them.
//!
//! A process registers its source only after it has run for the heartbeat timeout, so a short
//! manual run is never reported as missing. Registering is one commit; heartbeats write nothing.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use tradewind_client::api::{Acknowledgement, ClientWrite, HeartbeatClient};
use tradewind_client::failure::CommandFailure;
use tradewind_control::messages::sync_source::marker_rule;
use tradewind_model::protocol::sync_source::{Heartbeat, Marker, SyncReport};

use super::health::SyncActivity;
use super::prefix::{PrefixWriter, SharedPrefix};

/// The sender of the heartbeats for one prefix.
pub struct HeartbeatSender {
    prefix: SharedPrefix,
    client: HeartbeatClient,
    started: Instant,
    /// Whether this process has written the heartbeat marker with its own name and timeout.
    has_registered: bool,
    /// The last error that was logged.
    logged: String,
}

impl HeartbeatSender {
    pub fn new(prefix: &PrefixWriter) -> HeartbeatSender {
        let prefix = prefix.shared().clone();
        let client = HeartbeatClient::new(prefix.client.clone());
        HeartbeatSender {
            prefix,
            client,
            started: Instant::now(),
            has_registered: false,
            logged: String::new(),
        }
    }

    /// Sends heartbeats until `following` ends. A final heartbeat carries its failure, so that
    /// `tradewind check` can report why the process has exited.
    pub async fn send_during(
        mut self,
        following: impl Future<Output = CommandFailure>,
    ) -> CommandFailure {
        if !self.prefix.sends_heartbeats {
            return following.await;
        }

        let failure = tokio::select! {
            failure = following => failure,
            never = self.send_periodically() => match never {},
        };

        self.prefix.health.record_failure(SyncActivity::Process, &failure);
        let heartbeat = self.heartbeat();
        // An error is ignored, because the failure is printed anyway.
        drop(self.client.send(&heartbeat).await);
        failure
    }

    async fn send_periodically(&mut self) -> ! {
        let interval = (self.prefix.source.timeout / HEARTBEATS_PER_TIMEOUT).min(MAX_INTERVAL);
        let pause = interval.min(MIN_PAUSE);
        let mut changes = self.prefix.health.changes();

        loop {
            // Wait for the interval to pass, or for the health to change, as it does after the
            // first update.
            drop(timeout(interval - pause, changes.changed()).await);
            match self.send().await {
                Ok(()) => self.logged.clear(),
                Err(failure) => self.log(&failure),
            }
            sleep(pause).await;
        }
    }

    async fn send(&mut self) -> Result<(), CommandFailure> {
        let heartbeat = self.heartbeat();
        match self.client.send(&heartbeat).await? {
            Acknowledgement::NotOwner => Ok(()),
            Acknowledgement::Registered if self.has_registered => Ok(()),
            _ if self.started.elapsed() < self.prefix.source.timeout => Ok(()),
            Acknowledgement::Registered | Acknowledgement::Unregistered => self.register().await,
        }
    }

    /// Writes the heartbeat marker. An unchanged marker causes no commit.
    async fn register(&mut self) -> Result<(), CommandFailure> {
        let SharedPrefix { client, text, source, .. } = &self.prefix;
        let marker = marker_rule(Marker::Heartbeat, text, source);
        let marker =
            marker.ok_or_else(|| CommandFailure::failed("invalid heartbeat marker rule"))?;
        let writes = [ClientWrite::new(marker.id, Some(marker.data))];

        // Limit the wait, so that a hanging store at the orchestrator cannot hold up the
        // heartbeats.
        let written = timeout(REGISTER_TIMEOUT, client.apply(&writes, false)).await;
        written
            .map_err(|_| CommandFailure::failed("timed out writing the heartbeat marker rule"))??;
        self.has_registered = true;
        Ok(())
    }

    fn heartbeat(&self) -> SyncReport {
        let SharedPrefix { text, source, health, .. } = &self.prefix;
        let heartbeat =
            Heartbeat { prefix: text.clone(), source: source.clone(), failure: health.failure() };
        SyncReport { heartbeat, warnings: health.warnings(), balancer: health.balancer() }
    }

    fn log(&mut self, failure: &CommandFailure) {
        let why = failure.summary();
        if why != self.logged {
            tracing::warn!(
                why,
                "heartbeat failed, so `tradewind check` cannot report the state of this process"
            );
            self.logged = why;
        }
    }
}

/// The number of heartbeats per timeout, so that several can be lost before a source is reported as
/// missing.
const HEARTBEATS_PER_TIMEOUT: u32 = 6;
/// The longest interval between heartbeats, which keeps the dashboard current when the timeout is
/// long.
const MAX_INTERVAL: Duration = Duration::from_secs(10);
/// The shortest pause between heartbeats, which limits their rate while the health keeps changing.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const REGISTER_TIMEOUT: Duration = Duration::from_secs(5);
