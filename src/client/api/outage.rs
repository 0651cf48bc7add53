//! Lets a long-running command detect the loss of its orchestrator, and reconnect.

use std::time::Duration;

use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use super::{OrchestratorClient, endpoint};
use crate::credential::connector;
use crate::failure::CommandFailure;
use crate::http::{Http, without_scheme_of_tls};

/// The timeout for an orchestrator's health check.
///
/// It is short, because pods stop serving within seconds, so changes to them must not wait for a
/// dead orchestrator. A false alarm costs little.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

impl OrchestratorClient {
    /// Creates a client for orchestrators that are currently unreachable. Its calls fail until an
    /// orchestrator responds.
    pub fn unconnected(
        urls: &[String],
        token: Option<&str>,
    ) -> Result<OrchestratorClient, CommandFailure> {
        let first =
            urls.first().ok_or_else(|| CommandFailure::usage("--orchestrator requires a URL"))?;
        let url = without_scheme_of_tls(first, token);
        let channel = endpoint(&url)?.connect_with_connector_lazy(connector(token));

        let mut client = OrchestratorClient::on_channel(channel, url, token)?;
        if urls.len() > 1 {
            client.others = urls.into();
        }
        Ok(client)
    }

    /// Whether the current orchestrator answers a health check in time.
    pub async fn is_answering(&self) -> bool {
        let mut health = HealthClient::new(self.channel());
        let check = health.check(HealthCheckRequest { service: String::new() });
        matches!(tokio::time::timeout(CHECK_TIMEOUT, check).await, Ok(Ok(_)))
    }

    /// Reconnects this client and its clones to the first orchestrator that responds. Returns
    /// whether one was found.
    pub async fn reconnect(&self) -> bool {
        let only = [self.connection.load().url.clone()];
        let urls = if self.others.is_empty() { &only[..] } else { &self.others[..] };
        let token = self.token.current();

        for url in urls {
            if let Ok(other) = OrchestratorClient::connect_answering(url, token.as_deref()).await {
                self.connection.store(other.connection.load_full());
                return true;
            }
        }

        false
    }

    /// A client of a node's peer port, with the same token.
    pub fn node(&self, url: &str) -> Http {
        Http::sharing(url, &self.token)
    }
}
