//! A client for an etcd cluster, which tries the next member when one fails or refuses.
//!
//! Every request may reach etcd twice, so callers send idempotent requests or compare revisions.
//! Invariant: an error shows whether the request may have taken effect.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use std::{fmt, io};

use http::Uri;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_rustls::TlsConnector;
use tonic::metadata::MetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status, Streaming};
use tower::service_fn;
use tradewind_control::messages::grpc_status::was_not_sent;
use tradewind_control::port::own_address::source_towards;
use tradewind_platform::tls::client_files::ClientFiles;
use tradewind_proto::etcd::kv_client::KvClient;
use tradewind_proto::etcd::lease_client::LeaseClient;
use tradewind_proto::etcd::watch_client::WatchClient;
use tradewind_proto::etcd::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest, RangeRequest, TxnRequest,
    TxnResponse, WatchCreateRequest, WatchRequest, WatchResponse, watch_request,
};

use super::address::EtcdOptions;
use super::authentication::{Authentication, Token};
use crate::connecting::{Connected, dial};

pub(super) struct EtcdClient {
    members: Vec<(String, Channel)>,
    /// The member that answered last.
    current: AtomicUsize,
    authentication: Authentication,
}

/// Why a request to etcd has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum EtcdError {
    /// No member could be reached, or none has a majority. Nothing was done.
    #[error("etcd has no majority or is unreachable: {0}")]
    Unreachable(String),
    /// A request was sent, but got no response. It may have been applied, or may still be applied
    /// later.
    #[error("etcd has no majority or is unreachable: {0}")]
    Unanswered(String),
    /// All members refused. Nothing was done.
    #[error("etcd refused the request: {0}")]
    Refused(String),
}

/// How a request to one member has failed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MemberFailure {
    /// The member refused the request, but another member may accept it. Nothing was done.
    Refused,
    /// Nothing was done, and the same member may answer later.
    NotDone,
    /// The request may or may not have taken effect.
    Lost,
}

impl EtcdClient {
    pub(super) fn new(options: &EtcdOptions) -> Result<EtcdClient, EtcdError> {
        let refused = |error: &dyn fmt::Display| EtcdError::Refused(error.to_string());
        let tls = options
            .has_tls
            .then(|| ClientFiles::new(options.ca.as_slice(), options.certificate.as_deref()));
        let tls = tls.transpose().map_err(|error| refused(&error))?.map(Arc::new);

        let members = options
            .members
            .iter()
            .map(|member| Ok((member.clone(), lazy_channel(member, tls.clone())?)));
        let members: Result<_, tonic::transport::Error> = members.collect();

        Ok(EtcdClient {
            members: members.map_err(|error| refused(&error))?,
            current: AtomicUsize::new(rand::random_range(0..options.members.len())),
            authentication: Authentication::new(options.user.clone()),
        })
    }

    /// Sends a transaction until a member answers or `within` is over.
    pub(super) async fn transact(
        &self,
        request: TxnRequest,
        within: Duration,
    ) -> Result<TxnResponse, EtcdError> {
        self.call(within, |channel, token| {
            let request = with_metadata(request.clone(), token);
            async move { with_size_limits(KvClient::new(channel)).txn(request).await }
        })
        .await
    }

    /// Creates a lease with this time to live, and returns its id.
    pub(super) async fn grant(&self, seconds: i64) -> Result<i64, EtcdError> {
        let granted = self.call(BACKGROUND_TIMEOUT, |channel, token| async move {
            let request = LeaseGrantRequest { ttl: seconds, id: 0 };
            LeaseClient::new(channel).lease_grant(with_metadata(request, token)).await
        });
        Ok(granted.await?.id)
    }

    /// Extends a lease; `false` if it has expired.
    pub(super) async fn keep(&self, lease: i64) -> Result<bool, EtcdError> {
        let kept = self.call(BACKGROUND_TIMEOUT, |channel, token| async move {
            let requests = tokio_stream::once(LeaseKeepAliveRequest { id: lease });
            let request = with_metadata(requests, token);
            let mut answers = LeaseClient::new(channel).lease_keep_alive(request).await?;
            let answer = answers.get_mut().message().await?;
            Ok(tonic::Response::new(answer.is_some_and(|answer| answer.ttl > 0)))
        });
        kept.await
    }

    pub(super) async fn revoke(&self, lease: i64) -> Result<(), EtcdError> {
        let revoked = self.call(ATTEMPT_TIMEOUT, |channel, token| async move {
            let request = LeaseRevokeRequest { id: lease };
            LeaseClient::new(channel).lease_revoke(with_metadata(request, token)).await
        });
        revoked.await.map(drop)
    }

    /// Streams all changes to a range of keys, beginning at `start_revision`.
    pub(super) async fn watch(
        &self,
        key: Vec<u8>,
        range_end: Vec<u8>,
        start_revision: i64,
    ) -> Result<Streaming<WatchResponse>, EtcdError> {
        let create =
            WatchCreateRequest { key: key.into(), range_end: range_end.into(), start_revision };
        let create = WatchRequest {
            request_union: Some(watch_request::RequestUnion::CreateRequest(create)),
        };

        self.call(BACKGROUND_TIMEOUT, |channel, token| {
            // The request stream stays open, because closing it would end the watch.
            let requests = tokio_stream::StreamExt::chain(
                tokio_stream::once(create.clone()),
                tokio_stream::pending(),
            );
            let request = with_metadata(requests, token);
            async move {
                let mut client =
                    WatchClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
                client.watch(request).await
            }
        })
        .await
    }

    /// Returns the local IP address of the route to etcd. A member on another machine is preferred.
    pub(super) async fn own_address(&self) -> io::Result<IpAddr> {
        let mut own = Err(io::ErrorKind::NetworkUnreachable.into());
        for (member, _) in &self.members {
            let found = match tokio::net::lookup_host(member).await {
                Ok(addresses) => addresses.filter_map(|at| source_towards(at.ip())).next(),
                Err(error) => {
                    own = own.or(Err(error));
                    continue;
                }
            };
            match found {
                Some(ip) if !ip.is_loopback() => return Ok(ip),
                Some(ip) => own = Ok(ip),
                None => {}
            }
        }
        own
    }

    /// Whether the keys can still be read as they were at a revision.
    pub(super) async fn has_revision(
        &self,
        key: Vec<u8>,
        revision: i64,
    ) -> Result<bool, EtcdError> {
        let range = RangeRequest { key: key.into(), revision, count_only: true, ..<_>::default() };
        let read = self.call(BACKGROUND_TIMEOUT, |channel, token| {
            let request = with_metadata(range.clone(), token);
            async move {
                match KvClient::new(channel).range(request).await {
                    // The revision is compacted, or does not exist yet.
                    Err(status) if status.code() == Code::OutOfRange => {
                        Ok(tonic::Response::new(false))
                    }
                    read => read.map(|_| tonic::Response::new(true)),
                }
            }
        });
        read.await
    }

    /// Sends a request to one member after another, until one answers, all refuse or `within` is
    /// over.
    async fn call<T, F>(
        &self,
        within: Duration,
        send: impl Fn(Channel, Token) -> F,
    ) -> Result<T, EtcdError>
    where
        F: Future<Output = Result<tonic::Response<T>, Status>>,
    {
        let until = Instant::now() + within;
        // The last failure of each member is kept for the error message.
        let mut failures: Vec<Option<(MemberFailure, String)>> = vec![None; self.members.len()];
        let mut is_lost = false;

        loop {
            let index = self.current.load(Relaxed) % self.members.len();
            let (outcome, why) = match self.attempt(index, until, &send).await {
                Ok(answer) => return Ok(answer),
                Err(failure) => failure,
            };

            // Record the failure.
            is_lost |= outcome == MemberFailure::Lost;
            failures[index] = Some((outcome, format!("{}: {why}", self.members[index].0)));

            let next = (index + 1) % self.members.len();
            // Switch to the next member, unless a concurrent request has already switched.
            let _ = self.current.compare_exchange(index, next, Relaxed, Relaxed);

            // Give up if all members refuse, or if the time is up.
            let refuses = |one: &Option<(MemberFailure, String)>| {
                one.as_ref().is_some_and(|(outcome, _)| *outcome == MemberFailure::Refused)
            };
            let all_refuse = failures.iter().all(refuses);
            if all_refuse || Instant::now() + RETRY_INTERVAL >= until {
                let mut why: Vec<String> =
                    failures.into_iter().flatten().map(|one| one.1).collect();
                why.dedup_by(|one, other| one == other);
                let why = why.join("; ");
                return Err(match (is_lost, all_refuse) {
                    (true, _) => EtcdError::Unanswered(why),
                    (false, true) => EtcdError::Refused(why),
                    (false, false) => EtcdError::Unreachable(why),
                });
            }

            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Sends a request to one member.
    async fn attempt<T, F>(
        &self,
        index: usize,
        until: Instant,
        send: &impl Fn(Channel, Token) -> F,
    ) -> Result<T, (MemberFailure, String)>
    where
        F: Future<Output = Result<tonic::Response<T>, Status>>,
    {
        let channel = &self.members[index].1;
        let token = timeout_at(until, self.authentication.token(channel)).await;
        let token =
            token.map_err(|_| (MemberFailure::NotDone, "authentication timed out".to_owned()))?;

        // Never report a failed authentication as `Lost`. The request itself was not sent yet, so
        // it cannot have taken effect.
        let token = token.map_err(|status| match outcome_of(&status) {
            MemberFailure::Lost => (MemberFailure::NotDone, explained(&status)),
            outcome => (outcome, explained(&status)),
        })?;

        let deadline = until.min(Instant::now() + ATTEMPT_TIMEOUT);
        match timeout_at(deadline, send(channel.clone(), token.clone())).await {
            Ok(Ok(answer)) => Ok(answer.into_inner()),
            Ok(Err(status)) if self.authentication.invalidates_token(&status, &token) => {
                Err((MemberFailure::NotDone, status.message().to_owned()))
            }
            Ok(Err(status)) => Err((outcome_of(&status), explained(&status))),
            Err(_) => Err((MemberFailure::Lost, "no response".to_owned())),
        }
    }
}

/// Creates a channel to one member, which connects on first use.
fn lazy_channel(
    member: &str,
    tls: Option<Arc<ClientFiles>>,
) -> Result<Channel, tonic::transport::Error> {
    let endpoint = Endpoint::from_shared(format!("http://{member}"))?
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(ATTEMPT_TIMEOUT)
        .keep_alive_while_idle(true);
    let connector = service_fn(move |uri| connect(tls.clone(), uri));
    Ok(endpoint.connect_with_connector_lazy(connector))
}

fn with_size_limits(client: KvClient<Channel>) -> KvClient<Channel> {
    client.max_decoding_message_size(MAX_MESSAGE_BYTES).max_encoding_message_size(MAX_MESSAGE_BYTES)
}

/// Wraps a message in a request with the token and the `hasleader` flag. The flag makes a member
/// without a majority fail at once.
fn with_metadata<T>(message: T, token: Token) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
    if let Some(token) = token {
        request.metadata_mut().insert("token", token);
    }
    request
}

/// Classifies the error of a request to one member.
fn outcome_of(status: &Status) -> MemberFailure {
    let code = status.code();
    let message = status.message();
    if std::error::Error::source(status).is_none() {
        // A status without a source comes from the member, not from the transport.
        let is_early = ["no leader", "too many requests"].iter().any(|why| message.contains(why));
        return match code {
            _ if is_early => MemberFailure::NotDone,
            Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled => MemberFailure::Lost,
            Code::Unknown if message.contains("timed out") => MemberFailure::Lost,
            _ => MemberFailure::Refused,
        };
    }

    if !was_not_sent(status) {
        // The connection broke.
        return MemberFailure::Lost;
    }
    if explained(status).contains(BAD_CERTIFICATE) {
        MemberFailure::Refused
    } else {
        MemberFailure::NotDone
    }
}

fn explained(status: &Status) -> String {
    let mut text = status.message().to_owned();
    let mut source = std::error::Error::source(status);
    while let Some(cause) = source {
        text = cause.to_string();
        source = cause.source();
    }

    match text.as_str() {
        text if text.contains(BAD_CERTIFICATE) => {
            format!("{text}; pass the etcd CA certificate with --etcd-ca")
        }
        text if text.contains("broken pipe") || text.contains("connection reset") => format!(
            "{text}; if etcd uses TLS, the URL must start with etcds:// and --etcd-certificate \
             may be required"
        ),
        "etcdserver: mvcc: database space exceeded" => format!(
            "{text}; compact and defragment etcd, raise --quota-backend-bytes, then disarm the \
             alarm"
        ),
        "etcdserver: user name is empty" => format!("{text}; set --etcd-user"),
        "etcdserver: permission denied" => {
            format!("{text}; --etcd-user must have read and write access to the --store prefix")
        }
        "" => status.code().description().to_owned(),
        _ => text,
    }
}

async fn connect(tls: Option<Arc<ClientFiles>>, uri: Uri) -> Connected {
    let (host, stream) = dial(&uri).await?;
    let Some(tls) = tls else { return Ok(TokioIo::new(Box::new(stream))) };

    // The files are reloaded, so that each new connection uses a renewed certificate.
    if let Err(error) = tls.reload() {
        tracing::warn!(%error, "failed to reload the etcd certificate files; keeping the previous ones");
    }

    let name = ServerName::try_from(host).map_err(io::Error::other)?;
    let stream = TlsConnector::from(tls.current().any.clone()).connect(name, stream).await?;
    Ok(TokioIo::new(Box::new(stream)))
}

/// The error text of rustls for a certificate that it rejects.
const BAD_CERTIFICATE: &str = "invalid peer certificate";
/// The time limit of a request to one member.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(1_200);
/// The time limit of a background request, across all members.
const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause between two attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// The interval of HTTP/2 pings, which detect a member that has vanished without closing the
/// connection.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// The size limit of a gRPC message, which must hold several entries of the log.
const MAX_MESSAGE_BYTES: usize = 64 << 20;

#[cfg(test)]
mod tests {
    use tonic::ConnectError;

    use super::*;

    #[test]
    fn classifies_etcd_errors_as_refused_unsent_or_lost() {
        let connecting = |why: &str| {
            Status::from_error(Box::new(ConnectError(Box::new(io::Error::other(why.to_owned())))))
        };
        for (status, expected) in [
            (
                Status::failed_precondition("etcdserver: rpc not supported for learner"),
                MemberFailure::Refused,
            ),
            (connecting("invalid peer certificate: UnknownIssuer"), MemberFailure::Refused),
            (connecting("connection refused"), MemberFailure::NotDone),
            (Status::unavailable("etcdserver: no leader"), MemberFailure::NotDone),
            (Status::unavailable("etcdserver: request timed out"), MemberFailure::Lost),
            (
                Status::from_error(Box::new(io::Error::other("connection reset"))),
                MemberFailure::Lost,
            ),
        ] {
            assert!(outcome_of(&status) == expected, "{status}");
        }
    }
}
