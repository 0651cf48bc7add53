//! Single calls to orchestrators: forwarded writes and purges, the fleet document, and
//! certificates.
//!
//! Calls only go to the orchestrator that the node follows, so no write reaches another cluster.
//! Each new connection starts with a health check. If that fails, the write has certainly not been
//! sent.
//!
//! If a sent write gets no response, its outcome is unknown. It is then retried at the next
//! orchestrator that the node follows. The retry has the same write id, so the cluster applies the
//! write only once.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use tokio::task::JoinSet;
use tonic::Code;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::{Channel, Endpoint};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;
use tonic_types::StatusExt;
use tradewind_control::connect::connector::Connector;
use tradewind_control::messages::commit_note::add_note;
use tradewind_control::messages::fleet::outline::WantedDocument;
use tradewind_control::messages::fleet::selection::FleetSelection;
use tradewind_control::messages::peer::write_proto::{ForwardedResult, apply_request, read_apply};
use tradewind_control::messages::purges::request::PurgeRequest;
use tradewind_control::messages::purges::response::Purged;
use tradewind_identity::sealing::SealingKey;
use tradewind_model::ids::WriteId;
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_model::network::without_brackets;
use tradewind_proto::v1::certificate_service_client::CertificateServiceClient;
use tradewind_proto::v1::fleet_service_client::FleetServiceClient;
use tradewind_proto::v1::purge_service_client::PurgeServiceClient;
use tradewind_proto::v1::rule_service_client::RuleServiceClient;
use tradewind_proto::v1::{GetFleetRequest, GetSealingKeysRequest, RequestCertificateRequest};
use tradewind_replication::commits::write::Intent;

use super::failure::FollowFailure;
use super::membership::{Membership, OrchestratorUrl};

/// The timeout for connecting, including the health check.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of a purge, in addition to the time that it waits for the nodes.
const PURGE_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout for fetching the fleet document, and for the certificate calls. It can be short for
/// the document, which is fetched again a second later.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// The size limit for the fleet document.
const DOCUMENT_BYTES: usize = 8 << 20;
/// The size limit for a forwarded write, which is the largest configuration that the peer port
/// accepts.
const WRITE_BYTES: usize = 64 << 20;

/// A client for the orchestrators that the node knows, whether configured or announced.
#[derive(Clone)]
pub(crate) struct OrchestratorClients {
    configured: Arc<Vec<String>>,
    known: Arc<ArcSwap<Vec<Arc<str>>>>,
    token: Option<MetadataValue<Ascii>>,
    connector: Connector,
    membership: Membership,
    /// The URL and connection of the last purge, kept because programs may purge many times a
    /// second.
    purge_connection: Arc<ArcSwapOption<(String, Channel)>>,
}

/// The outcome of a forwarded write.
pub(crate) enum Forwarded {
    /// The write was committed.
    Done(ForwardedResult),
    /// An orchestrator refused the write.
    Refused(ForwardedRefusal),
    /// The write was sent but not answered, so it may have been committed.
    Unknown,
    /// No orchestrator with a working store could be reached, so nothing was written.
    Unreachable,
}

impl Forwarded {
    /// Interprets the outcome of a retry, after the first attempt had an unknown outcome.
    ///
    /// If the retry fails, the first attempt may still be committed, so the outcome stays
    /// `Unknown`. The exception is a refusal of the rules themselves, which applies to both
    /// attempts.
    fn after_unknown(self) -> Forwarded {
        use RefusalKind::{Invalid, NotFound, Precondition};
        match self {
            Forwarded::Done(result) => Forwarded::Done(result),
            Forwarded::Refused(refusal)
                if matches!(refusal.kind, Invalid | NotFound | Precondition) =>
            {
                Forwarded::Refused(refusal)
            }
            Forwarded::Refused(_) | Forwarded::Unknown | Forwarded::Unreachable => {
                Forwarded::Unknown
            }
        }
    }
}

/// Why an orchestrator refused a write.
pub(crate) struct ForwardedRefusal {
    pub(crate) kind: RefusalKind,
    pub(crate) message: String,
    /// Pairs of an invalid field and its problem.
    pub(crate) fields: Vec<(String, String)>,
    /// The current version of the rule, if a precondition on it failed.
    pub(crate) current: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RefusalKind {
    /// The rules are not valid.
    Invalid,
    /// A precondition does not hold.
    Precondition,
    /// The rule does not exist.
    NotFound,
    /// The orchestrator is fenced: it refuses all writes.
    Fenced,
    /// The node's token does not allow writes.
    Forbidden,
    /// The orchestrator is overloaded.
    Busy,
}

impl OrchestratorClients {
    pub(crate) fn new(
        configured: Vec<String>,
        token: Option<MetadataValue<Ascii>>,
        connector: Connector,
    ) -> OrchestratorClients {
        let known = configured.iter().map(|url| Arc::from(url.as_str())).collect();
        OrchestratorClients {
            configured: Arc::new(configured),
            known: Arc::new(ArcSwap::from_pointee(known)),
            token,
            connector,
            membership: Membership::new(),
            purge_connection: Arc::default(),
        }
    }

    /// Returns what is needed to open a stream to the orchestrator at `url`.
    pub(crate) fn at(
        &self,
        url: &str,
    ) -> (OrchestratorUrl, Option<MetadataValue<Ascii>>, Connector) {
        (self.membership.at(url), self.token.clone(), self.connector_for(url))
    }

    /// Whether no orchestrator is configured.
    pub(crate) fn is_empty(&self) -> bool {
        self.configured.is_empty()
    }

    pub(crate) fn known(&self) -> Arc<Vec<Arc<str>>> {
        self.known.load_full()
    }

    /// The URL of the orchestrator that the node follows now.
    pub(crate) fn followed(&self) -> Option<String> {
        self.membership.followed()
    }

    /// Replaces the known orchestrators with the engine's list.
    pub(crate) fn set_known<'a>(&self, urls: impl Iterator<Item = &'a Arc<str>> + Clone) {
        if !self.known.load().iter().eq(urls.clone()) {
            self.known.store(Arc::new(urls.cloned().collect()));
        }
    }

    /// Measures the connect time of the orchestrator at `url`.
    pub(crate) async fn measure(&self, url: &str) -> Result<Duration, FollowFailure> {
        let measured = self.connector_for(url).measure(url).await;
        measured.map_err(|error| FollowFailure::of_connection(&error))
    }

    fn connector_for(&self, url: &str) -> Connector {
        if self.configured.iter().any(|configured| configured == url) {
            return self.connector.clone();
        }
        self.connector.clone().for_named(self.are_on_loopback())
    }

    /// Whether a configured orchestrator is on loopback. Only then may announced orchestrators use
    /// loopback too.
    pub(crate) fn are_on_loopback(&self) -> bool {
        self.configured.iter().any(|url| is_on_loopback(url))
    }

    /// Sends the writes to the orchestrator that the node follows.
    pub(crate) async fn apply(
        &self,
        writes: &[Intent],
        id: &WriteId,
        note: &CommitNote,
    ) -> Forwarded {
        let Some((first, channel)) = self.connect_followed().await else {
            return Forwarded::Unreachable;
        };

        let outcome = self.apply_at(channel, writes, id, note).await;
        if !matches!(outcome, Forwarded::Unknown) || self.known.load().len() < 2 {
            return outcome;
        }

        // The outcome is unknown, so the write is retried if the node now follows another
        // orchestrator.
        match self.connect_followed().await {
            Some((next, channel)) if next != first => {
                self.apply_at(channel, writes, id, note).await.after_unknown()
            }
            _ => Forwarded::Unknown,
        }
    }

    async fn apply_at(
        &self,
        channel: Channel,
        writes: &[Intent],
        id: &WriteId,
        note: &CommitNote,
    ) -> Forwarded {
        let mut client = RuleServiceClient::new(channel)
            .max_encoding_message_size(WRITE_BYTES)
            .max_decoding_message_size(WRITE_BYTES);
        let Ok(message) = apply_request(writes, id) else { return Forwarded::Unknown };
        let mut request = self.request(message);
        add_note(request.metadata_mut(), note);

        let answered = tokio::time::timeout(WRITE_TIMEOUT, client.apply_rules(request)).await;
        match answered {
            Err(_) => Forwarded::Unknown,
            Ok(Ok(answer)) => match read_apply(answer.get_ref()) {
                Ok(result) => Forwarded::Done(result),
                Err(_) => Forwarded::Unknown,
            },
            Ok(Err(status)) => outcome_of_error(&status),
        }
    }

    /// Forwards purges to the orchestrator that the node follows. Returns `None` unless it confirms
    /// them.
    pub(crate) async fn purge(&self, request: &PurgeRequest) -> Option<Purged> {
        // Reuse the last connection, unless the purge waits for the nodes. Such a purge has a long
        // timeout, and would notice a dead connection too late.
        let kept = if request.wait.is_none() { self.purge_connection.load_full() } else { None };
        if let Some((url, channel)) = kept.as_deref()
            && self.followed().as_ref() == Some(url)
            && let Some(purged) = self.purge_at(channel.clone(), request).await
        {
            return Some(purged);
        }

        self.purge_connection.store(None);
        let (url, channel) = self.connect_followed().await?;
        self.purge_connection.store(Some(Arc::new((url, channel.clone()))));
        self.purge_at(channel, request).await
    }

    async fn purge_at(&self, channel: Channel, request: &PurgeRequest) -> Option<Purged> {
        let mut client = PurgeServiceClient::new(channel);
        let call = client.purge(self.request(request.forwarded()));
        let answer = tokio::time::timeout(PURGE_TIMEOUT + request.wait.unwrap_or_default(), call);

        match answer.await.ok()? {
            Ok(answer) => Purged::from_message(answer.into_inner()).ok(),
            Err(status) => {
                tracing::debug!(%status, "failed to forward a purge to the orchestrator");
                None
            }
        }
    }

    /// Fetches the document for `GET /v1/fleet`. Keeps the connection in `channel` for the next
    /// call.
    pub(crate) async fn fleet_document(
        &self,
        channel: &mut Option<Channel>,
        selection: &FleetSelection,
        wanted: WantedDocument,
    ) -> Option<String> {
        if channel.is_none() {
            *channel = self.connect_followed().await.map(|(_, channel)| channel);
        }

        let mut client =
            FleetServiceClient::new(channel.clone()?).max_decoding_message_size(DOCUMENT_BYTES);
        let mut request = self.request(GetFleetRequest::from(selection.clone()));
        wanted.write(request.metadata_mut());

        match tokio::time::timeout(QUERY_TIMEOUT, client.get_fleet(request)).await {
            Ok(Ok(answer)) => Some(answer.into_inner().document),
            _ => {
                *channel = None;
                None
            }
        }
    }

    /// Fetches the keys that decrypt the private keys of the fleet's certificates. Only nodes with
    /// a certificate receive them.
    pub(crate) async fn sealing_keys(&self) -> Option<Vec<SealingKey>> {
        let (_, channel) = self.connect_followed().await?;
        let mut client = CertificateServiceClient::new(channel);
        let asked = client.get_sealing_keys(self.request(GetSealingKeysRequest {}));
        let answer = tokio::time::timeout(QUERY_TIMEOUT, asked).await.ok()?.ok()?;
        Some(answer.get_ref().keys.iter().filter_map(|key| SealingKey::read(key)).collect())
    }

    /// Requests a certificate for `name`. Returns whether the orchestrator has agreed, or `None` if
    /// the call failed.
    pub(crate) async fn request_certificate(&self, name: &str) -> Option<bool> {
        let (_, channel) = self.connect_followed().await?;
        let mut client = CertificateServiceClient::new(channel);
        let request = self.request(RequestCertificateRequest { name: name.to_owned() });
        let answer = tokio::time::timeout(QUERY_TIMEOUT, client.request_certificate(request)).await;
        Some(answer.ok()?.ok()?.get_ref().agreed)
    }

    /// Connects to the orchestrator that the node follows. If that fails, waits until the node
    /// follows one again, provided that any orchestrator is reachable.
    async fn connect_followed(&self) -> Option<(String, Channel)> {
        if let Some(url) = self.membership.followed()
            && let Some(channel) = self.connect(&url).await
        {
            return Some((url, channel));
        }

        // Check that some orchestrator is reachable. Otherwise waiting for the next stream is
        // pointless.
        let candidates = self.membership.candidates(&self.known.load());
        let mut connecting = JoinSet::new();
        for url in candidates.iter().cloned() {
            let this = self.clone();
            connecting.spawn(async move { this.connect(&url).await.map(|channel| (url, channel)) });
        }
        let (reached, channel) = loop {
            if let Ok(Some(connected)) = connecting.join_next().await? {
                break connected;
            }
        };

        let url = self.membership.next_followed(&candidates).await?;
        let channel = if url == *reached { channel } else { self.connect(&url).await? };
        Some((url, channel))
    }

    async fn connect(&self, url: &str) -> Option<Channel> {
        let endpoint = Endpoint::from_shared(url.to_owned()).ok()?;
        let connecting = connect(&endpoint, self.connector_for(url));
        tokio::time::timeout(CONNECT_TIMEOUT, connecting).await.ok().flatten()
    }

    fn request<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("authorization", token.clone());
        }
        request
    }
}

/// Connects and sends a health check. A server that accepts the connection but does not answer the
/// check is treated as unreachable, which is safe because the write has not been sent yet.
async fn connect(endpoint: &Endpoint, connector: Connector) -> Option<Channel> {
    let channel = endpoint.connect_with_connector(connector).await.ok()?;
    let check = HealthCheckRequest { service: String::new() };
    HealthClient::new(channel.clone()).check(check).await.ok()?;
    Some(channel)
}

fn is_on_loopback(url: &str) -> bool {
    let uri = url.parse::<http::Uri>().ok();
    let host = uri.as_ref().and_then(http::Uri::host).unwrap_or_default();
    let literal = without_brackets(host).parse::<IpAddr>();
    literal.map_or(host.eq_ignore_ascii_case("localhost"), |ip| ip.to_canonical().is_loopback())
}

fn outcome_of_error(status: &tonic::Status) -> Forwarded {
    let details = status.get_error_details();
    // Treat an orchestrator that has lost its store as unreachable, because it has written nothing.
    if details.error_info().is_some_and(|info| info.reason == "STORE_UNAVAILABLE") {
        return Forwarded::Unreachable;
    }

    let kind = match status.code() {
        Code::InvalidArgument | Code::OutOfRange => RefusalKind::Invalid,
        Code::Aborted | Code::AlreadyExists => RefusalKind::Precondition,
        Code::NotFound => RefusalKind::NotFound,
        Code::FailedPrecondition => RefusalKind::Fenced,
        Code::Unauthenticated | Code::PermissionDenied => RefusalKind::Forbidden,
        Code::ResourceExhausted => RefusalKind::Busy,
        _ => return Forwarded::Unknown,
    };

    // Collect the invalid fields and the failed preconditions.
    let mut fields = Vec::new();
    if let Some(bad_request) = details.bad_request() {
        for violation in &bad_request.field_violations {
            fields.push((violation.field.clone(), violation.description.clone()));
        }
    }
    if let Some(failure) = details.precondition_failure() {
        for violation in &failure.violations {
            fields.push((format!("/{}", violation.subject), violation.description.clone()));
        }
    }

    let current = details
        .error_info()
        .and_then(|info| info.metadata.get("current_version"))
        .and_then(|version| version.parse().ok());

    Forwarded::Refused(ForwardedRefusal {
        kind,
        message: status.message().to_string(),
        fields,
        current,
    })
}
