//! The client with which a provisional node reads from a seed. `peer_server::seed` is the answering
//! side.
//!
//! A provisional node has no certificate yet, so it authenticates with its join token. It polls the
//! seed's status, which shows when the ledger, the overrides or the sealing keys have to be fetched
//! again.
//!
//! Invariant: the token is only sent over TLS, to a server with an unexpired certificate of the
//! token's cluster. An expired certificate could come from a discarded disk, and the token would
//! allow its holder to renew it.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::{Request, Response};
use serde::{Deserialize, Serialize};
use tradewind_control::connect::connector::Connector;
use tradewind_identity::sealing::SealingKey;
use tradewind_identity::stream::is_other_cluster;
use tradewind_identity::tls::{CertifiedPeer, ControlTls};
use tradewind_model::ids::{Epoch, PeerAddr, Revision};
use tradewind_model::ledger::head::Position;
use tradewind_model::ledger::overrides::Override;
use tradewind_model::limits;
use tradewind_platform::http_client::client::{HttpClient, HttpClientOptions};
use tradewind_replication::effects::Pulled;
use tradewind_replication::times::TIMES;

use super::client::{PeerError, read_body, read_pulled, read_sealing_keys};

/// The error code with which a seed refuses a revoked token.
pub(crate) const TOKEN_REVOKED: &str = "token_revoked";
/// The error code for a token that has expired, or that was sent from outside its allowed networks.
pub(crate) const TOKEN_REFUSED: &str = "token_refused";
/// The error code for a token that the seed cannot verify.
pub(crate) const TOKEN_UNKNOWN: &str = "token_unknown";
/// The error code of a node that cannot act as a seed at present.
pub(crate) const NO_SEED: &str = "no_seed";
/// The size limit for a status or an error response.
const MAX_DOCUMENT_BYTES: usize = 16 << 10;

#[derive(Clone)]
pub(crate) struct SeedClient(HttpClient<Connector>);

/// The response to `GET /v1/seed/status`, which summarises a seed's state.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SeedStatus {
    pub(crate) epoch: u64,
    pub(crate) revision: u64,
    /// An opaque value that changes whenever the overrides change.
    pub(crate) overrides: String,
    /// An opaque value that changes whenever the sealing keys change.
    pub(crate) sealing_keys: String,
}

/// Why a request to a seed failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SeedError {
    /// The seed's ledger shows that the token is revoked.
    #[error("{0}")]
    Revoked(String),
    /// The token has expired, or may not be used from this address.
    #[error("{0}")]
    Refused(String),
    /// The token was not rejected for good, so another seed or a later request may succeed.
    #[error("{0}")]
    Unavailable(String),
}

impl SeedClient {
    /// Creates a client for the seeds of the cluster that `tls` trusts.
    pub(crate) fn new(tls: Arc<ControlTls>) -> SeedClient {
        let connector = Connector::new(None).with_tls(Some(tls), false).requiring(is_unexpired);
        let options =
            HttpClientOptions { idle_connections: 1, ..HttpClientOptions::new(TIMES.peer_request) };
        SeedClient(HttpClient::new(connector, options))
    }

    /// Fetches the seed's status. Fails if the seed's ledger is behind `position`.
    pub(crate) async fn status(
        &self,
        seed: PeerAddr,
        token: &str,
        position: Option<Position>,
    ) -> Result<SeedStatus, SeedError> {
        let response = self.get(seed, "status", token).await?;
        let body = within(TIMES.peer_request, read_body(response, MAX_DOCUMENT_BYTES)).await?;
        let status: SeedStatus =
            serde_json::from_slice(&body).map_err(|_| PeerError::Unreadable("status"))?;

        if Some(status.position()) < position {
            return Err(SeedError::Unavailable(
                "the seed node's rules are older than this node's".to_owned(),
            ));
        }
        Ok(status)
    }

    /// Fetches the changes of the ledger after `since`, or the whole ledger if `since` is `None`.
    pub(crate) async fn ledger(
        &self,
        seed: PeerAddr,
        token: &str,
        since: Option<Position>,
    ) -> Result<Pulled, SeedError> {
        let (epoch, revision) = since.map_or((0, 0), |at| (at.epoch.0, at.revision.0));
        let response = self.get(seed, &format!("ledger?since={epoch}:{revision}"), token).await?;
        within(TIMES.pull_request, read_pulled(response)).await
    }

    /// Fetches all of the seed's overrides, page by page.
    pub(crate) async fn overrides(
        &self,
        seed: PeerAddr,
        token: &str,
    ) -> Result<Vec<Override>, SeedError> {
        let mut all: Vec<Override> = Vec::new();
        loop {
            let after = all.last().map(|last| format!("?after={}", last.id)).unwrap_or_default();
            let response = self.get(seed, &format!("overrides{after}"), token).await?;
            let page = within(TIMES.pull_request, read_pulled(response)).await?.overrides;

            let is_last = page.len() < limits::PULL_RULES;
            all.extend(page);
            if is_last || all.len() >= limits::OVERRIDES {
                return Ok(all);
            }
        }
    }

    /// Fetches the keys that decrypt the private keys of the fleet's certificates.
    pub(crate) async fn sealing_keys(
        &self,
        seed: PeerAddr,
        token: &str,
    ) -> Result<Vec<SealingKey>, SeedError> {
        let response = self.get(seed, "sealing-keys", token).await?;
        within(TIMES.peer_request, read_sealing_keys(response)).await
    }

    async fn get(
        &self,
        seed: PeerAddr,
        path: &str,
        token: &str,
    ) -> Result<Response<Body>, SeedError> {
        let request = Request::get(format!("{seed}/v1/seed/{path}"));
        let request = request.header(AUTHORIZATION, format!("Bearer {token}")).body(Bytes::new());
        let request = request.map_err(|_| PeerError::Unreadable("address"))?;

        let response = self.0.send(request).await.map_err(|error| {
            SeedError::Unavailable(if is_other_cluster(&error) {
                "the seed node has no certificate from this fleet; it may still be provisional"
                    .to_owned()
            } else {
                error.to_string()
            })
        })?;
        let response = response.map(Body::new);
        if response.status().is_success() {
            return Ok(response);
        }

        let status = response.status().as_u16();
        let body = within(TIMES.peer_request, read_body(response, MAX_DOCUMENT_BYTES)).await?;
        Err(refusal(status, &body))
    }
}

impl SeedStatus {
    pub(crate) fn position(&self) -> Position {
        Position { epoch: Epoch(self.epoch), revision: Revision(self.revision) }
    }
}

impl From<PeerError> for SeedError {
    fn from(error: PeerError) -> SeedError {
        SeedError::Unavailable(error.to_string())
    }
}

/// Converts a seed's error response into a `SeedError`.
fn refusal(status: u16, body: &[u8]) -> SeedError {
    let problem: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    let detail = problem["detail"].as_str().unwrap_or_default().to_owned();

    match problem["code"].as_str().unwrap_or_default() {
        TOKEN_REVOKED => SeedError::Revoked(detail),
        TOKEN_REFUSED => SeedError::Refused(detail),
        TOKEN_UNKNOWN | NO_SEED => SeedError::Unavailable(detail),
        _ => SeedError::Unavailable(format!("the seed node returned {status}: {detail}")),
    }
}

async fn within<T>(
    timeout: Duration,
    read: impl Future<Output = Result<T, PeerError>>,
) -> Result<T, SeedError> {
    Ok(super::client::within(timeout, read).await?)
}

fn is_unexpired(server: &CertifiedPeer) -> Result<(), &'static str> {
    match server.expired {
        None => Ok(()),
        Some(_) => Err("the seed node's certificate has expired"),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn only_revocation_and_refusal_invalidate_token() {
        let of =
            |code: &str| refusal(401, format!(r#"{{"code":"{code}","detail":"x"}}"#).as_bytes());
        assert_matches!(of("unauthorized"), SeedError::Unavailable(_));
        assert_matches!(of(TOKEN_UNKNOWN), SeedError::Unavailable(_));
        assert_matches!(of(TOKEN_REVOKED), SeedError::Revoked(_));
        assert_matches!(of(TOKEN_REFUSED), SeedError::Refused(_));
        assert_matches!(refusal(502, b"<html>"), SeedError::Unavailable(_));
    }
}
