//! Client of the orchestrator's gRPC services, with plain values in place of generated types.

mod certificates;
mod control;
mod encoded_page;
mod fleet;
mod groups;
mod heartbeats;
mod identity;
mod outage;
mod problems;
mod purges;
mod rollouts;
mod rules;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::{Channel, Endpoint};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;
use tonic_types::StatusExt;
use tradewind_control::messages::commit_note::{add_note, mark_restoring};
use tradewind_control::messages::grpc_status::{NOT_GRPC, is_not_grpc};
use tradewind_control::messages::not_stored::REASON_NOT_STORED;
use tradewind_identity::stream::is_other_cluster;
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_model::ledger::head::Position;
use tradewind_platform::http_client::client::root_cause;
use tradewind_proto::v1 as proto;
// Commands display these generated types without converting them.
pub use tradewind_proto::v1::{
    NodeRejection, NodeStatus, RejectedRule, Report, RequestCounts, RolloutComparison,
    RolloutGroup, RolloutStatus,
};

pub use self::certificates::{CertificateList, CertificateRow, UploadRow};
pub use self::control::{RecoverRequest, Recovery};
pub use self::fleet::{AwaitedRules, FleetStatus, Propagation};
pub use self::groups::{ForgottenGroup, GroupTokenRequest, RevokedGroup};
pub use self::heartbeats::{Acknowledgement, HeartbeatClient};
pub use self::identity::{Revoked, TokenRequest, TokenRow};
pub use self::rollouts::{Staging, Started};
pub use self::rules::{
    AppliedCommit, ClientWrite, FetchedRule, ListedCommit, RuleChangedSince, of_later_release,
};
use crate::bearer::Bearer;
use crate::credential::{after_refusal, connector};
use crate::failure::CommandFailure;
use crate::http::{check_url, without_scheme_of_tls};
use crate::output;

/// A client of an orchestrator. It fails over to another orchestrator if a write gets no response.
#[derive(Clone)]
pub struct OrchestratorClient {
    connection: Arc<ArcSwap<OrchestratorConnection>>,
    token: Bearer,
    note: CommitNote,
    is_restoring: bool,
    /// The URLs of all orchestrators. Empty if there is only one.
    others: Arc<[String]>,
}

struct OrchestratorConnection {
    channel: Channel,
    url: String,
}

impl OrchestratorClient {
    pub async fn connect(
        url: &str,
        token: Option<&str>,
    ) -> Result<OrchestratorClient, CommandFailure> {
        let url = &without_scheme_of_tls(url, token);
        let endpoint = endpoint(url)?;

        let connecting = endpoint.connect_with_connector(connector(token));
        let channel = connecting.await.map_err(|error| {
            let why = root_cause(&error);
            let next = if is_other_cluster(&error) {
                "connect to an orchestrator in the token's fleet, or pass a different token with \
                 --token-file FILE"
            } else {
                NO_ORCHESTRATOR_ADVICE
            };
            CommandFailure::failed(format!("failed to connect to the orchestrator at {url}"))
                .evidence(why)
                .next(next)
        })?;

        OrchestratorClient::on_channel(channel, url.clone(), token)
    }

    fn on_channel(
        channel: Channel,
        url: String,
        token: Option<&str>,
    ) -> Result<OrchestratorClient, CommandFailure> {
        if token.is_some_and(|token| authorization(token).is_none()) {
            let cause = "the token contains characters that are invalid in an HTTP header";
            return Err(CommandFailure::usage(cause));
        }

        let connection = OrchestratorConnection { channel, url };
        Ok(OrchestratorClient {
            connection: Arc::new(ArcSwap::from_pointee(connection)),
            token: Bearer::new(token),
            note: CommitNote::default(),
            is_restoring: false,
            others: Arc::default(),
        })
    }

    /// Connects to the first of these orchestrators that answers.
    pub async fn connect_any(
        urls: &[String],
        token: Option<&str>,
    ) -> Result<OrchestratorClient, CommandFailure> {
        let [first, rest @ ..] = urls else {
            return Err(CommandFailure::usage("--orchestrator requires a URL"));
        };
        if rest.is_empty() {
            return OrchestratorClient::connect(first, token).await;
        }

        let mut failures = Vec::new();
        for url in urls {
            match OrchestratorClient::connect_answering(url, token).await {
                Ok(client) => return Ok(OrchestratorClient { others: urls.into(), ..client }),
                Err(failure) if failure.is_usage() => return Err(failure),
                Err(failure) => failures.push(format!("  {url}: {}", failure.reason())),
            }
        }

        Err(CommandFailure::failed("failed to connect to any orchestrator")
            .evidence(output::lines(failures))
            .next(NO_ORCHESTRATOR_ADVICE))
    }

    /// Connects and runs a health check. The timeout is short, because the caller can try another
    /// orchestrator.
    async fn connect_answering(
        url: &str,
        token: Option<&str>,
    ) -> Result<OrchestratorClient, CommandFailure> {
        let answering = async {
            let client = OrchestratorClient::connect(url, token).await?;
            let check = HealthCheckRequest { service: String::new() };
            let checked = HealthClient::new(client.channel()).check(check).await;
            let failed =
                |status: tonic::Status| CommandFailure::failed(status.message().to_owned());
            checked.map(|_| client).map_err(failed)
        };

        let answered = tokio::time::timeout(PROBE_TIMEOUT, answering).await;
        answered.unwrap_or_else(|_| Err(CommandFailure::failed("timed out waiting for a response")))
    }

    fn channel(&self) -> Channel {
        self.connection.load().channel.clone()
    }

    /// Makes this client, its clones and its node clients reload their token from `file`.
    pub fn follow_token_file(&self, file: &Path) {
        self.token.follow(file);
    }

    /// Switches to another responding orchestrator of the same cluster. Returns whether one was
    /// found.
    async fn fail_over(&self, cluster: &[u8]) -> bool {
        let token = self.token.current();
        let current = self.connection.load().url.clone();
        let is_other = |url: &&String| without_scheme_of_tls(url, token.as_deref()) != current;

        for url in self.others.iter().filter(is_other) {
            let Ok(other) = OrchestratorClient::connect_answering(url, token.as_deref()).await
            else {
                continue;
            };
            if other.cluster().await.as_deref() == Some(cluster) {
                self.connection.store(other.connection.load_full());
                return true;
            }
        }

        false
    }

    /// Attaches the author and the reason in `note` to each write.
    pub fn with_note(self, note: CommitNote) -> OrchestratorClient {
        OrchestratorClient { note, ..self }
    }

    /// Marks each write as restoring rules that were stored before, so that it is not refused as
    /// unsafe.
    pub fn restoring(self) -> OrchestratorClient {
        OrchestratorClient { is_restoring: true, ..self }
    }

    fn request<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        if let Some(value) = self.token.current().as_deref().and_then(authorization) {
            request.metadata_mut().insert("authorization", value);
        }
        request.set_timeout(REQUEST_TIMEOUT);
        request
    }

    /// Builds a request that also carries the commit note.
    fn write_request<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = self.request(message);
        add_note(request.metadata_mut(), &self.note);
        if self.is_restoring {
            mark_restoring(request.metadata_mut());
        }
        request
    }

    /// Awaits a response, and converts an error into a `CommandFailure` whose message begins with `what`.
    async fn ask<T>(
        &self,
        what: &str,
        answer: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    ) -> Result<T, CommandFailure> {
        let answer = answer.await.map(tonic::Response::into_inner);
        answer.map_err(|status| self.failed(what, &status))
    }

    /// Converts a gRPC error into a failure whose message begins with `what`.
    fn failed(&self, what: &str, status: &tonic::Status) -> CommandFailure {
        // Collect evidence from the details of the status.
        let details = status.get_error_details();
        let mut lines: Vec<String> = Vec::new();
        if let Some(bad) = details.bad_request() {
            let violations = bad.field_violations.iter();
            lines.extend(violations.map(|one| format!("  {}: {}", one.field, one.description)));
        }
        if let Some(failed) = details.precondition_failure() {
            let violations = failed.violations.iter();
            lines.extend(violations.map(|one| format!("  {}: {}", one.subject, one.description)));
            return CommandFailure::failed(format!("{what}: {}", status.message()))
                .evidence(output::lines(lines));
        }

        let info = details.error_info();
        if let Some(version) = info.and_then(|info| info.metadata.get("current_version")) {
            lines.push(format!("  the current version is v{version}"));
        }

        // Choose the exit code and the advice by the kind of error.
        let cause = format!("{what}: {}", status.message());
        let url = &self.connection.load().url;
        let failure = match status.code() {
            tonic::Code::Unimplemented if status.message().is_empty() => {
                CommandFailure::failed(format!(
                    "{what}: not supported by this orchestrator version; upgrade the orchestrator"
                ))
            }
            _ if is_not_grpc(status) => {
                CommandFailure::failed(format!("{what}: {url} is not an orchestrator"))
                    .evidence(NOT_GRPC)
            }
            _ if info.is_some_and(|info| info.reason == "NODES_TOO_OLD") => {
                CommandFailure::usage(cause)
            }
            // The change has taken effect, so the message must not begin with `what`.
            _ if info.is_some_and(|info| info.reason == REASON_NOT_STORED) => {
                CommandFailure::failed(status.message())
            }
            tonic::Code::InvalidArgument => CommandFailure::configuration(cause),
            tonic::Code::Unauthenticated => {
                CommandFailure::failed(cause).next(after_refusal(self.token.current().as_deref()))
            }
            tonic::Code::PermissionDenied => CommandFailure::denied(cause).next(
                "ask an operator to create a token with the required role, prefix or host \
                 (`tradewind token NAME`)",
            ),
            // A status with a source is a transport error, and does not come from the orchestrator.
            _ if std::error::Error::source(status).is_some() => {
                CommandFailure::failed(format!("{what}: the orchestrator at {url} did not respond"))
                    .evidence(root_cause(status))
                    .next(NO_ORCHESTRATOR_ADVICE)
            }
            tonic::Code::Unavailable => {
                CommandFailure::failed(cause).next(format!("check the orchestrator at {url}"))
            }
            _ => CommandFailure::failed(cause),
        };

        // Prefer the orchestrator's own advice.
        let next = info.and_then(|info| info.metadata.get("next"));
        let failure = match next {
            Some(next) => failure.next(next),
            None => failure,
        };
        if lines.is_empty() { failure } else { failure.evidence(output::lines(lines)) }
    }
}

fn authorization(token: &str) -> Option<MetadataValue<Ascii>> {
    MetadataValue::try_from(format!("Bearer {token}")).ok()
}

fn endpoint(url: &str) -> Result<Endpoint, CommandFailure> {
    check_url(url, "http://HOST:7400")?;
    let endpoint = Endpoint::from_shared(url.to_owned());
    let endpoint = endpoint.map_err(|error| CommandFailure::usage(format!("{url}: {error}")))?;
    Ok(endpoint.connect_timeout(CONNECT_TIMEOUT))
}

/// Collects all entries of a paginated list. `page` takes a page token, and returns the entries and
/// the next token.
async fn all_pages<T, F>(page: impl Fn(String) -> F) -> Result<Vec<T>, CommandFailure>
where
    F: Future<Output = Result<(Vec<T>, String), CommandFailure>>,
{
    let mut all = Vec::new();
    let mut token = String::new();
    loop {
        let (entries, next) = page(token).await?;
        all.extend(entries);
        if next.is_empty() {
            return Ok(all);
        }
        token = next;
    }
}

pub fn position(message: Option<&proto::Position>) -> Option<Position> {
    message.and_then(|at| Position::try_from(at).ok())
}

/// The advice when no orchestrator can be reached.
pub const NO_ORCHESTRATOR_ADVICE: &str = "start an orchestrator with `tradewind orchestrator`, \
    or select a different one with --orchestrator URL";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The time allowed for connecting and a health check when another orchestrator can be tried.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);
