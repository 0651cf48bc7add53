//! Runs a recovery at an operator's request: fetches the ledgers of nodes, and has the driver merge
//! them.
//!
//! Connected nodes send their ledgers over their streams. Nodes that the operator names are queried
//! at their peer ports. Each ledger is verified by its signature and fingerprint, and the engine
//! decides what to merge.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tradewind_control::messages::peer::pull::PullDecoder;
use tradewind_model::ids::NodeId;
use tradewind_model::ledger::delta::Delta;
use tradewind_model::limits;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::exchange::PullFrame;
use tradewind_platform::http_client::client::{HttpClient, HttpClientOptions, HttpError};
use tradewind_platform::http_client::dialer::HttpDialer;
use tradewind_replication::commits::recovery::{OfferedLedger, RecoverError, named_ledger};

use super::command::{DriverCommand, DriverError, RecoveryOutcome, RecoveryRequest};
use super::shared::OrchestratorContext;

/// The result of a successful recovery.
pub(crate) struct Done {
    pub(crate) outcome: RecoveryOutcome,
    /// The named nodes that supplied no ledger, each with the reason.
    pub(crate) failures: Vec<(String, String)>,
}

/// Why nothing was recovered. Nothing was touched.
pub(crate) enum FailedRecovery {
    /// The engine refused.
    Recover(RecoverError),
    /// The driver did not answer.
    Driver(DriverError),
    /// More nodes are named than one recovery can query.
    TooManyNodes,
}

/// Why a node's ledger could not be fetched or verified.
#[derive(Debug, thiserror::Error)]
enum PullError {
    #[error("is not a valid peer port URL")]
    Url,
    #[error("did not respond: {0}")]
    Request(HttpError),
    #[error("returned {0}")]
    Status(http::StatusCode),
    #[error("sent an incomplete response: {0}")]
    Body(hyper::Error),
    #[error("sent an invalid response: {0}")]
    Wire(tradewind_proto::error::WireError),
    #[error("has no ledger")]
    NoLedger,
    #[error("its ledger {0}")]
    Refused(tradewind_model::ledger::delta::Refusal),
    #[error("did not respond in time")]
    Late,
}

/// Merges the ledgers of the followers and of the nodes at the URLs in `from`, so that writes are
/// accepted again.
pub(crate) async fn recover(
    shared: &OrchestratorContext,
    from: &[String],
    token: Option<&str>,
    request: RecoveryRequest,
) -> Result<Done, FailedRecovery> {
    if from.len() > limits::RECOVER_FROM {
        return Err(FailedRecovery::TooManyNodes);
    }

    let ((offers, failures), ()) =
        tokio::join!(pull_all(from, token), wait_for_followers(shared, from.is_empty()));

    let outcome = shared.records.ask(|reply| DriverCommand::Recover(offers, request, reply)).await;
    let outcome = outcome.and_then(|outcome| outcome).map_err(FailedRecovery::Driver)?;
    let outcome = outcome.map_err(FailedRecovery::Recover)?;
    Ok(Done { outcome, failures })
}

/// Waits for followers to send their ledgers. If they are the only source (`only_these`), first
/// gives them time to reconnect.
async fn wait_for_followers(shared: &OrchestratorContext, only_these: bool) {
    if shared.records.view().fence.is_none() {
        return;
    }

    if only_these {
        let start = Instant::from(shared.clock.instant(Moment::START));
        sleep_until(start + shared.fleet.beacon_interval * RECONNECT_BEACON_INTERVALS).await;
    }

    let until = Instant::now() + if only_these { FOLLOWER_TIMEOUT } else { SHORT_FOLLOWER_TIMEOUT };
    let mut freed = shared.fleet.fetches.subscribe();
    while !shared.fleet.fetches.is_idle() {
        if timeout_at(until, freed.changed()).await.is_err() {
            return;
        }
    }
}

async fn pull_all(
    from: &[String],
    token: Option<&str>,
) -> (Vec<OfferedLedger>, Vec<(String, String)>) {
    let mut pulls = JoinSet::new();
    for url in from.iter().cloned() {
        let authorization = token.map(|token| format!("Bearer {token}"));
        pulls.spawn(async move {
            let pulled = timeout(PULL_TIMEOUT, pull(&url, authorization)).await;
            (url, pulled.unwrap_or(Err(PullError::Late)))
        });
    }

    let mut offers: Vec<OfferedLedger> = Vec::new();
    let mut failures = Vec::new();
    while let Some(pulled) = pulls.join_next().await {
        match pulled {
            Ok((_, Ok(offer))) => {
                let held = offers.iter().any(|held| held.ledger.head() == offer.ledger.head());
                if !held {
                    offers.push(offer);
                }

                // If there are too many ledgers, the one with the lowest position is dropped.
                offers.sort_by_key(|offer| std::cmp::Reverse(offer.ledger.position()));
                offers.truncate(limits::OFFERED_LEDGERS);
            }
            Ok((url, Err(why))) => failures.push((url, why.to_string())),
            Err(_) => {}
        }
    }
    (offers, failures)
}

async fn pull(url: &str, authorization: Option<String>) -> Result<OfferedLedger, PullError> {
    let uri = format!("{}/v1/configuration?since=0:0", url.trim_end_matches('/'));
    let mut request = http::Request::get(uri).header("accept", "application/x-protobuf");
    if let Some(authorization) = authorization {
        request = request.header("authorization", authorization);
    }
    let request = request.body(Bytes::new()).map_err(|_| PullError::Url)?;

    let client = HttpClient::new(HttpDialer::default(), HttpClientOptions::new(PULL_TIMEOUT));
    let response = client.send(request).await.map_err(PullError::Request)?;
    if response.status() != http::StatusCode::OK {
        return Err(PullError::Status(response.status()));
    }

    let name = response.headers().get("x-tradewind-node").and_then(|name| name.to_str().ok());
    let from = name.and_then(NodeId::parse);
    let delta = read_ledger(response.into_body()).await?;
    let ledger = tokio::task::spawn_blocking(move || named_ledger(&delta));
    let ledger = ledger.await.map_err(|_| PullError::Late)?.map_err(PullError::Refused)?;
    Ok(OfferedLedger { from, ledger })
}

/// Reads the first delta of a response body, which holds the whole ledger. The rest is not read.
async fn read_ledger(mut body: hyper::body::Incoming) -> Result<Delta, PullError> {
    let mut decoder = PullDecoder::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(PullError::Body)?;
        let Ok(bytes) = frame.into_data() else { continue };
        decoder.feed(&bytes);
        while let Some(frame) = decoder.next().map_err(PullError::Wire)? {
            if let PullFrame::Delta(delta) = frame {
                return Ok(delta);
            }
        }
    }
    Err(PullError::NoLedger)
}

/// The number of beacon intervals after a start within which nodes reconnect.
const RECONNECT_BEACON_INTERVALS: u32 = 6;
/// How long followers may take to send their ledgers, if the operator has named no nodes.
const FOLLOWER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long followers may take to send their ledgers, if named nodes are queried too.
const SHORT_FOLLOWER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long one named node may take for a whole ledger.
const PULL_TIMEOUT: Duration = Duration::from_mins(1);
