//! The service for the problem journal, silences and the test of `--notify`.

use std::time::Duration;

use serde::Deserialize;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tonic::{Request, Response, Status};
use tradewind_control::messages::fleet::document::problems::Silence;
use tradewind_control::messages::not_stored::NotStored;
use tradewind_control::messages::paging::SilenceScope;
use tradewind_control::port::caller::{Caller, Right};
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_proto::convert::Field;
use tradewind_proto::v1::problem_service_server::ProblemService;
use tradewind_proto::v1::{
    ListProblemsRequest, ListProblemsResponse, ListSilencesRequest, ListSilencesResponse,
    SetSilenceRequest, SetSilenceResponse, TestNotificationRequest, TestNotificationResponse,
};

use super::fleet::read_node;
use super::permissions::CallerPermissions;
use super::rules::read_id;
use super::{Reply, status};
use crate::on_call::state::SilenceError;
use crate::on_call::webhook::Undelivered;
use crate::shared::OrchestratorContext;

/// How long a change of a silence waits for the disk.
const SAVE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct ProblemCalls {
    pub(super) shared: ErasedArc<OrchestratorContext>,
}

/// A `SetSilenceRequest`, or the query of `POST /v1/silences`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct SilenceChange {
    scope: String,
    name: String,
    duration_ms: u64,
    #[serde(default)]
    reason: String,
}

#[tonic::async_trait]
impl ProblemService for ProblemCalls {
    async fn list_problems(
        &self,
        request: Request<ListProblemsRequest>,
    ) -> Reply<ListProblemsResponse> {
        let OrchestratorContext { on_call, clock, .. } = &*self.shared;
        let problems = on_call.history(request.get_ref().period_ms, clock.wall().0).to_wire();
        Ok(Response::new(ListProblemsResponse { problems }))
    }

    async fn set_silence(&self, request: Request<SetSilenceRequest>) -> Reply<SetSilenceResponse> {
        let caller = request.extensions().get::<Caller>().cloned().unwrap_or(Caller::Trusted);
        let SetSilenceRequest { scope, name, duration_ms, reason, author } = request.into_inner();
        let change = SilenceChange { scope, name, duration_ms, reason };
        let silence = set_silence(&self.shared, change, &author, &caller).await?;
        Ok(Response::new(SetSilenceResponse { silence: Some(silence.to_wire()) }))
    }

    async fn list_silences(&self, _: Request<ListSilencesRequest>) -> Reply<ListSilencesResponse> {
        let silences = self.shared.on_call.silences(self.shared.clock.wall().0).to_wire();
        Ok(Response::new(ListSilencesResponse { silences }))
    }

    async fn test_notification(
        &self,
        _: Request<TestNotificationRequest>,
    ) -> Reply<TestNotificationResponse> {
        match self.shared.on_call.send_test(&self.shared.cluster.name).await {
            Some(Ok(())) => Ok(Response::new(TestNotificationResponse {})),
            Some(Err(error)) => Err(status::with_next(&error.to_string(), Undelivered::NEXT)),
            None => Err(status::with_next(
                "no notification webhook is configured on this orchestrator",
                "start the orchestrator with --notify URL",
            )),
        }
    }
}

/// Begins, replaces or ends a silence, if the caller may. If the change cannot be stored, it takes
/// effect, but this returns an error.
pub(crate) async fn set_silence(
    shared: &ErasedArc<OrchestratorContext>,
    request: SilenceChange,
    author: &str,
    caller: &Caller,
) -> Result<Silence, Status> {
    check_subject(shared, &request, caller)?;

    let SilenceChange { scope, name, duration_ms, reason } = request;
    let author = caller.sign(CommitNote::new(author, "")).author().to_owned();
    let since = shared.clock.wall().0;
    let silence =
        Silence { scope, name, since, until: since.saturating_add(duration_ms), reason, author };

    shared.on_call.set_silence(silence.clone()).map_err(|error| match error {
        SilenceError::NotFound => Status::not_found(error.to_string()),
        SilenceError::TooMany => Status::resource_exhausted(error.to_string()),
        SilenceError::TooLong | SilenceError::BadText => {
            Status::invalid_argument(error.to_string())
        }
    })?;

    let Silence { scope, name, reason, author, .. } = &silence;
    tracing::info!(scope, name, duration_ms, reason, author, "changed a silence");

    let shared = shared.clone();
    let saving = timeout(SAVE_TIMEOUT, spawn_blocking(move || shared.on_call.save()));
    let Ok(Ok(saved)) = saving.await else {
        return Err(status::not_stored(&NotStored::unfinished()));
    };
    saved.map_err(|error| status::not_stored(&error))?;
    Ok(silence)
}

/// Checks that the caller may silence the subject. A limited operator may silence only its own
/// rules, and a new silence for a rule or node requires that it exists.
fn check_subject(
    shared: &OrchestratorContext,
    request: &SilenceChange,
    caller: &Caller,
) -> Result<(), Status> {
    let is_new = request.duration_ms > 0;
    match SilenceScope::parse(&request.scope) {
        None => return Err(Status::invalid_argument("the scope must be problem, rule or node")),
        Some(SilenceScope::Rule) => {
            let id = read_id(&request.name)?;
            let view = shared.records.view();
            CallerPermissions::new(Some(caller.clone())).check_access(&view.ledger, &id)?;
            if is_new && view.ledger.record(&id).is_none() {
                return Err(status::no_rule(&id));
            }
        }
        Some(_) if !caller.has(Right::Operate) => {
            return Err(Status::permission_denied(format!(
                "{caller} may only silence its own rules; use --rule"
            )));
        }
        Some(SilenceScope::Node) => {
            let node = read_node(&request.name)?;
            if is_new && shared.fleet.followers().get(&node).is_none() {
                return Err(status::no_node(&node));
            }
        }
        Some(SilenceScope::Problem) => {}
    }
    Ok(())
}
