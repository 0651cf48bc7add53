//! The HTTP client for the peer ports of other nodes, with one method for each endpoint.
//!
//! It uses HTTP/1.1 with persistent connections, and follows no redirects. Every call has a timeout
//! and a limit on the size of the response. If the cluster has a shared token, requests are signed
//! with it, which can take an extra request to fetch the peer's challenge. The callers decide which
//! peer to ask.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Body;
use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{Method, Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper_util::client::legacy::connect::capture_connection;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tradewind_control::connect::connector::Connector;
use tradewind_control::messages::peer::json;
use tradewind_control::messages::peer::pull::PullDecoder;
use tradewind_control::messages::purges::batch_proto::{
    MAX_UPDATE_BYTES, decode_update, positions_text,
};
use tradewind_control::messages::stream::{traffic_proto, usage_proto};
use tradewind_control::port::own_address::OwnAddress;
use tradewind_control::port::signature::{NODE_HEADER, PeerCredentials, Signer};
use tradewind_identity::sealing::SealingKey;
use tradewind_identity::tls::CertifiedPeer;
use tradewind_model::ids::{NodeId, PeerAddr, RuleId, Version};
use tradewind_model::ledger::record;
use tradewind_model::protocol::digest::{Digest, DigestReply};
use tradewind_model::protocol::exchange::PullFrame;
use tradewind_model::protocol::follow::RelayNode;
use tradewind_model::protocol::peer::PeerCard;
use tradewind_model::protocol::purge::PurgePositions;
use tradewind_model::protocol::purge_batch::PurgeUpdate;
use tradewind_model::reports::latency::LatencyInfoRow;
use tradewind_model::reports::summary::TrafficSummary;
use tradewind_model::rule::TargetAddress;
use tradewind_model::rule::rate_limit::{BucketLevel, UsageReport};
use tradewind_platform::http_client::client::{HttpClient, HttpClientOptions, HttpError};
use tradewind_platform::http_client::whole_body;
use tradewind_proto::error::WireError;
use tradewind_replication::effects::{PullWhat, Pulled};
use tradewind_replication::times::TIMES;
use tradewind_rules::documents::document::rule_data_from_json;

use super::bytes::{PeerBytes, TransferDirection};

/// Media type of pulled bodies.
pub(crate) const PROTOBUF: &str = "application/x-protobuf";
/// The response header with the responding node's region.
pub(crate) const REGION_HEADER: &str = "x-tradewind-region";

/// The response header with a traffic summary's sequence number, which prevents counting a summary
/// twice.
pub(crate) const SUMMARY_HEADER: &str = "x-tradewind-summary";

const JSON: &str = "application/json";
/// The largest response to a digest or a request for neighbours.
const REPLY_BYTES: usize = 1 << 20;
/// The largest latency table.
const LATENCY_BYTES: usize = 8 << 20;
/// The largest list of bucket levels. It holds all buckets of a node, at up to 50 bytes each.
const LEVELS_BYTES: usize = 8 << 20;
/// The timeout for fetching bucket levels, which allows for sending a full list between continents.
const LEVELS_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest pull: the ledger of a large fleet.
const PULL_BYTES: usize = 1 << 30;
/// The most rules in one pull from a peer that implements only the minimal, unsigned protocol.
const MAX_PLAIN_RULES: usize = 64;
/// The limit on attempts for one signed request. The first fetches the peer's challenge, the second
/// may find that the peer has forgotten it, and the third uses a new one.
const MAX_ATTEMPTS: usize = 3;

#[derive(Clone)]
pub(crate) struct PeerClient {
    client: HttpClient<Connector>,
    pub(crate) signer: Signer,
    own: OwnAddress,
    bytes: PeerBytes,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum PeerError {
    /// The connection could not be established, or broke.
    #[error("the peer is unreachable")]
    Unreachable,
    #[error("the request to the peer timed out")]
    Late,
    /// A response with a status other than success.
    #[error("the peer returned {0}")]
    Status(StatusCode),
    /// A response that is malformed or too large.
    #[error("the peer's response is malformed: {0}")]
    Unreadable(&'static str),
}

/// A response extension with the time at which the last attempt was sent. Round trips are measured
/// from this time, to exclude the handshakes and earlier attempts that only fetched a challenge.
#[derive(Clone, Copy)]
struct SentAt(Instant);

impl PeerClient {
    pub(crate) fn new(
        connector: Connector,
        signer: Signer,
        own: OwnAddress,
        bytes: PeerBytes,
    ) -> PeerClient {
        // Use the timeout of a pull, which is the longest call. The other calls set shorter ones
        // themselves.
        let options =
            HttpClientOptions { idle_connections: 2, ..HttpClientOptions::new(TIMES.pull_request) };
        PeerClient { client: HttpClient::new(connector, options), signer, own, bytes }
    }

    /// Sends a digest, after setting its sender to the address at which `to` reaches this node.
    /// Returns the reply and the round trip.
    pub(crate) async fn digest(
        &self,
        to: PeerAddr,
        mut digest: Digest,
    ) -> Result<(DigestReply, Duration), PeerError> {
        digest.from.address = self.own.towards(to.0).map_or(digest.from.address, PeerAddr);
        let body = Bytes::from(json::digest_to_json(&digest));

        let call = async {
            let response =
                self.call(Method::POST, to, "/v1/configuration-update", JSON, body).await?;
            let sent = sent_at(&response);
            let bytes = read_body(response, REPLY_BYTES).await?;
            let reply = json::reply_from_json(&bytes, &digest)?;
            Ok((reply, sent.elapsed()))
        };
        within(TIMES.peer_request, call).await
    }

    /// Pulls ledger changes, overrides or plain rules from a peer.
    pub(crate) async fn pull(&self, from: PeerAddr, what: &PullWhat) -> Result<Pulled, PeerError> {
        let path = match what {
            PullWhat::Ledger(position) => {
                let (epoch, revision) = position.map_or((0, 0), |at| (at.epoch.0, at.revision.0));
                format!("/v1/configuration?since={epoch}:{revision}")
            }
            PullWhat::Overrides(ids) => {
                let ids: Vec<String> = ids.iter().map(|id| format!("rule={id}")).collect();
                format!("/v1/configuration?{}", ids.join("&"))
            }
            PullWhat::Plain(ids) => return self.pull_plain(from, ids).await,
        };

        let call = async { read_pulled(self.get(from, &path, PROTOBUF).await?).await };
        within(TIMES.pull_request, call).await
    }

    /// Fetches rules one by one from a peer that implements only the minimal, unsigned protocol.
    async fn pull_plain(&self, from: PeerAddr, ids: &[RuleId]) -> Result<Pulled, PeerError> {
        let mut pulled = Pulled::default();
        for id in ids.iter().take(MAX_PLAIN_RULES) {
            let rule = within(TIMES.peer_request, self.plain_rule(from, id)).await?;
            pulled.plain.extend(rule.map(|(version, body)| (id.clone(), version, body)));
        }
        Ok(pulled)
    }

    async fn plain_rule(
        &self,
        from: PeerAddr,
        id: &RuleId,
    ) -> Result<Option<(Version, record::Body)>, PeerError> {
        let path = format!("/v1/configuration/{id}");
        let response = self.send(Method::GET, from, &path, JSON, Bytes::new()).await?;
        let status = response.status();
        let bytes = read_body(response, tradewind_model::limits::RULE_BYTES * 2).await?;

        let json: serde_json::Value =
            serde_json::from_slice(&bytes).map_err(|_| PeerError::Unreadable("rule"))?;
        let Some(version) = json["version"].as_u64().and_then(Version::new) else {
            return Ok(None);
        };

        match status {
            StatusCode::OK => {
                let parsed = rule_data_from_json(id.as_str(), &json["data"])
                    .map_err(|_| PeerError::Unreadable("data"))?;
                Ok(Some((version, record::Body::Live(parsed.data))))
            }
            StatusCode::NOT_FOUND if json["retired"] == true => {
                Ok(Some((version, record::Body::Retired)))
            }
            other => Err(PeerError::Status(other)),
        }
    }

    /// Fetches a peer's neighbours. Also returns the peer's own name, region and address, and the
    /// round trip.
    pub(crate) async fn neighbours(
        &self,
        from: PeerAddr,
    ) -> Result<(Vec<PeerCard>, Option<PeerCard>, Duration), PeerError> {
        let call = async {
            let response = self.get(from, "/v1/neighbours?short=true", JSON).await?;
            let sent = sent_at(&response);

            let headers = response.headers();
            let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
            // Take the name from the peer's certificate, because a header can state any name.
            let certified = response.extensions().get::<CertifiedPeer>();
            let name = certified.map(|peer| &*peer.identity.name).or_else(|| header(NODE_HEADER));
            let node = name.and_then(NodeId::parse);
            let region = header(REGION_HEADER).unwrap_or_default().to_string();
            let card = node.map(|node| PeerCard { address: from, node: Some(node), region });

            let bytes = read_body(response, REPLY_BYTES).await?;
            let list = json::neighbour_list_from_json(&bytes)?;
            Ok((list.into_iter().map(|listed| listed.card).collect(), card, sent.elapsed()))
        };
        within(TIMES.peer_request, call).await
    }

    /// Fetches the relays that a peer can reach, including the peer itself if it is a relay.
    pub(crate) async fn relays(&self, from: PeerAddr) -> Result<Vec<RelayNode>, PeerError> {
        let call = async {
            let response = self.get(from, "/v1/relays", JSON).await?;
            Ok(json::relay_list_from_json(&read_body(response, REPLY_BYTES).await?)?)
        };
        within(TIMES.peer_request, call).await
    }

    /// Fetches how far a peer has applied each purge log, and one page of its purge batches after
    /// `since`.
    pub(crate) async fn purges(
        &self,
        from: PeerAddr,
        since: &PurgePositions,
    ) -> Result<PurgeUpdate, PeerError> {
        let path = format!("/v1/purges?since={}", positions_text(since));
        let call = async {
            let response = self.get(from, &path, PROTOBUF).await?;
            Ok(decode_update(&read_body(response, MAX_UPDATE_BYTES).await?)?)
        };
        within(TIMES.pull_request, call).await
    }

    /// Fetches a peer's list of cache parents.
    pub(crate) async fn parents(&self, from: PeerAddr) -> Result<Vec<RelayNode>, PeerError> {
        let call = async {
            let response = self.get(from, "/v1/parents", JSON).await?;
            Ok(json::parent_list_from_json(&read_body(response, REPLY_BYTES).await?)?)
        };
        within(TIMES.peer_request, call).await
    }

    /// Fetches a peer's latency estimates for the `named` targets, or for all targets if `named` is
    /// empty.
    pub(crate) async fn latency_info(
        &self,
        from: PeerAddr,
        named: &[Arc<TargetAddress>],
    ) -> Result<Vec<LatencyInfoRow>, PeerError> {
        let mut path = "/v1/latency-info".to_owned();
        for (number, target) in named.iter().enumerate() {
            let url = utf8_percent_encode(&target.to_string(), NON_ALPHANUMERIC).to_string();
            path += &format!("{}target={url}", if number == 0 { '?' } else { '&' });
        }

        let call = async {
            let response = self.get(from, &path, JSON).await?;
            let bytes = read_body(response, LATENCY_BYTES).await?;
            Ok(json::latency_info_from_json(&bytes)?)
        };
        within(TIMES.peer_request, call).await
    }

    /// Fetches a peer's latest traffic summary, with its sequence number.
    pub(crate) async fn traffic_summary(
        &self,
        from: PeerAddr,
    ) -> Result<(u64, TrafficSummary), PeerError> {
        let call = async {
            let response = self.get(from, "/v1/traffic", PROTOBUF).await?;
            let number = response.headers().get(SUMMARY_HEADER);
            let number = number.and_then(|number| number.to_str().ok()?.parse().ok());
            let number = number.ok_or(PeerError::Unreadable(SUMMARY_HEADER))?;

            let bytes = read_body(response, REPLY_BYTES).await?;
            Ok((number, traffic_proto::decode(&bytes)?))
        };
        within(TIMES.peer_request, call).await
    }

    /// Fetches the keys that decrypt the private keys of the fleet's certificates.
    pub(crate) async fn sealing_keys(&self, from: PeerAddr) -> Result<Vec<SealingKey>, PeerError> {
        let call =
            async { read_sealing_keys(self.get(from, "/v1/sealing-keys", JSON).await?).await };
        within(TIMES.peer_request, call).await
    }

    /// Sends usage reports of shared rate limits to a peer, and returns the peer's reports.
    pub(crate) async fn usage(
        &self,
        to: PeerAddr,
        reports: &[UsageReport],
    ) -> Result<Vec<UsageReport>, PeerError> {
        let call = async {
            let body = usage_proto::encode(reports);
            let response = self.call(Method::POST, to, "/v1/usage", PROTOBUF, body).await?;
            Ok(usage_proto::decode(&read_body(response, REPLY_BYTES).await?)?)
        };
        within(TIMES.peer_request, call).await
    }

    /// Fetches a peer's bucket levels for shared rate limits.
    pub(crate) async fn bucket_levels(
        &self,
        from: PeerAddr,
    ) -> Result<Vec<BucketLevel>, PeerError> {
        let call = async {
            let response = self.get(from, "/v1/usage", PROTOBUF).await?;
            Ok(usage_proto::decode_levels(&read_body(response, LEVELS_BYTES).await?)?.0)
        };
        within(LEVELS_TIMEOUT, call).await
    }

    async fn get(
        &self,
        from: PeerAddr,
        path: &str,
        accept: &'static str,
    ) -> Result<Response<Body>, PeerError> {
        self.call(Method::GET, from, path, accept, Bytes::new()).await
    }

    async fn call(
        &self,
        method: Method,
        peer: PeerAddr,
        path: &str,
        accept: &'static str,
        body: Bytes,
    ) -> Result<Response<Body>, PeerError> {
        let response = self.send(method, peer, path, accept, body).await?;
        if response.status().is_success() {
            Ok(response)
        } else {
            Err(PeerError::Status(response.status()))
        }
    }

    /// Sends a request and returns the response, whatever its status. Retries if the peer requires
    /// different credentials.
    async fn send(
        &self,
        method: Method,
        peer: PeerAddr,
        path: &str,
        accept: &'static str,
        body: Bytes,
    ) -> Result<Response<Body>, PeerError> {
        let mut left = MAX_ATTEMPTS;
        loop {
            left -= 1;

            // Build and sign the request.
            let credentials = self.signer.credentials(peer);
            // Without credentials, the request only fetches a challenge and needs no body.
            let sends_body = credentials != PeerCredentials::Unknown;
            let content = if sends_body { body.clone() } else { Bytes::new() };
            self.bytes.count(path, TransferDirection::Out, &content);
            let mut request = request(&method, peer, path, accept, content.clone())?;
            let covered = (&method, peer, path);
            self.signer.apply(&credentials, covered, &content, request.headers_mut());

            let (response, sent) = self.send_timed(request).await?;

            // Retry the request if the peer has asked for other credentials.
            let status = response.status();
            let again = self.signer.learn(peer, &credentials, status, response.headers());
            let is_answer = status != StatusCode::UNAUTHORIZED && (sends_body || body.is_empty());
            if again && !is_answer && left > 0 {
                // The body is read to its end, so that the connection can be reused.
                read_body(response, REPLY_BYTES).await?;
                continue;
            }

            let mut response =
                response.map(|body| self.bytes.watch(path, TransferDirection::In, body));
            response.extensions_mut().insert(sent);
            return Ok(response);
        }
    }

    /// Sends one request. Also returns when its connection was ready.
    async fn send_timed(
        &self,
        mut request: Request<Bytes>,
    ) -> Result<(Response<Body>, SentAt), PeerError> {
        let mut connection = capture_connection(&mut request);
        let mut sent = SentAt(Instant::now());
        let connecting = async {
            drop(connection.wait_for_connection_metadata().await);
            sent = SentAt(Instant::now());
            std::future::pending().await
        };

        let response = tokio::select! {
            biased;
            response = self.client.send(request) => response,
            never = connecting => never,
        };
        match response {
            Ok(response) => Ok((response.map(Body::new), sent)),
            Err(HttpError::Timeout) => Err(PeerError::Late),
            Err(_) => Err(PeerError::Unreachable),
        }
    }
}

fn request(
    method: &Method,
    peer: PeerAddr,
    path: &str,
    accept: &'static str,
    body: Bytes,
) -> Result<Request<Bytes>, PeerError> {
    let request = Request::builder().method(method).uri(format!("{peer}{path}"));
    let mut request = request.header(ACCEPT, accept);
    if !body.is_empty() {
        // Every endpoint uses the same media type for its request and its response.
        request = request.header(CONTENT_TYPE, accept);
    }
    request.body(body).map_err(|_| PeerError::Unreadable("address"))
}

/// Reads and decodes the protobuf response to a pull.
pub(super) async fn read_pulled(response: Response<Body>) -> Result<Pulled, PeerError> {
    let protobuf = response
        .headers()
        .get(CONTENT_TYPE)
        .is_some_and(|kind| kind.as_bytes() == PROTOBUF.as_bytes());
    if !protobuf {
        return Err(PeerError::Unreadable("content type"));
    }

    // Decode the body as it arrives, up to the size limit.
    let mut body = response.into_body();
    let mut decoder = PullDecoder::new();
    let mut pulled = Pulled::default();
    let mut read = 0;
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|_| PeerError::Unreachable)?;
        let Some(bytes) = frame.data_ref() else { continue };
        read += bytes.len();
        if read > PULL_BYTES {
            return Err(PeerError::Unreadable("length"));
        }

        decoder.feed(bytes);
        while let Some(frame) = decoder.next()? {
            match frame {
                PullFrame::Link(link) => pulled.links.push(link),
                PullFrame::Delta(delta) => pulled.delta = Some(delta),
                PullFrame::Beacon(beacon) => pulled.beacon = Some(beacon),
                PullFrame::Override(offered) => pulled.overrides.push(offered),
                PullFrame::Current => {}
            }
        }
    }

    decoder.finish()?;
    Ok(pulled)
}

pub(super) async fn read_sealing_keys(
    response: Response<Body>,
) -> Result<Vec<SealingKey>, PeerError> {
    let bytes = read_body(response, REPLY_BYTES).await?;
    let keys: Vec<String> =
        serde_json::from_slice(&bytes).map_err(|_| PeerError::Unreadable("keys"))?;
    Ok(keys.iter().filter_map(|key| SealingKey::parse(key)).collect())
}

fn sent_at(response: &Response<Body>) -> Instant {
    response.extensions().get::<SentAt>().map_or_else(Instant::now, |sent| sent.0)
}

pub(super) async fn read_body(response: Response<Body>, most: usize) -> Result<Bytes, PeerError> {
    whole_body::read(response.into_body(), most).await.map_err(|_| PeerError::Unreadable("body"))
}

pub(super) async fn within<T>(
    deadline: Duration,
    call: impl Future<Output = Result<T, PeerError>>,
) -> Result<T, PeerError> {
    tokio::time::timeout(deadline, call).await.map_err(|_| PeerError::Late)?
}

impl From<WireError> for PeerError {
    fn from(error: WireError) -> PeerError {
        PeerError::Unreadable(error.field())
    }
}
