//! The control service: recoveries, and the archive of versions that lost in merges.

use std::sync::Arc;

use tonic::{Request, Response, Status};
use tradewind_control::messages::admin_proto as words;
use tradewind_control::messages::commit_note::note_from_headers;
use tradewind_control::port::caller::Caller;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::head::Position;
use tradewind_monitor::fleet::followers::Follower;
use tradewind_proto::v1::control_service_server::ControlService;
use tradewind_proto::v1::{
    ArchivedRule, DiscardArchivedRequest, DiscardArchivedResponse, ListArchivedRequest,
    ListArchivedResponse, RecoverFailure, RecoverRequest, RecoverResponse, RecoveryNode,
    RestoreArchivedRequest, RestoreArchivedResponse,
};
use tradewind_replication::commits::recovery::{AcceptedLosses, Recovered};
use tradewind_replication::commits::write::{Intent, Write};
use tradewind_rules::documents::rollout_proto::without_rollout;

use super::Reply;
use super::checked_write::{Provenance, write_and_warn};
use super::permissions::CallerPermissions;
use super::rules::read_id;
use super::status::{self, WriteMethod};
use crate::command::DriverCommand;
use crate::fleet::state::FleetState;
use crate::recover::{Done, FailedRecovery};
use crate::shared::OrchestratorContext;
use crate::store::Store;
use crate::store::archive::Archived;
use crate::store::error::StoreError;
use crate::{command, recover};

pub(crate) struct ControlCalls {
    pub(crate) shared: ErasedArc<OrchestratorContext>,
    /// The token with which a recovery fetches ledgers from nodes.
    pub(crate) token: Option<Arc<str>>,
}

#[tonic::async_trait]
impl ControlService for ControlCalls {
    async fn recover(&self, request: Request<RecoverRequest>) -> Reply<RecoverResponse> {
        let RecoverRequest { from, new_fleet, accept_loss, dry_run } = request.into_inner();
        let consent = AcceptedLosses { new_fleet, loss: accept_loss };
        let request = command::RecoveryRequest { consent, dry_run };

        let done = recover::recover(&self.shared, &from, self.token.as_deref(), request).await;
        let Done { outcome, failures } = done.map_err(|failure| match failure {
            FailedRecovery::Recover(error) => status::not_recovered(&error),
            FailedRecovery::Driver(error) => status::failed(&error),
            FailedRecovery::TooManyNodes => Status::invalid_argument("too many nodes specified"),
        })?;

        let changes =
            outcome.recovered.filed.iter().take(MAX_LISTED_CHANGES).map(words::historic_rule);
        let failure = |(from, why): (String, String)| RecoverFailure { from, why };
        Ok(Response::new(RecoverResponse {
            position: Some((&outcome.position).into()),
            branch: Some((&outcome.recovered.branch).into()),
            rules: outcome.rules as u64,
            orphaned: outcome.recovered.archived().count() as u64,
            failures: failures.into_iter().map(failure).collect(),
            nodes: nodes(&self.shared.fleet, &outcome.recovered),
            changes: changes.collect(),
        }))
    }

    async fn list_archived(
        &self,
        request: Request<ListArchivedRequest>,
    ) -> Reply<ListArchivedResponse> {
        let reader = CallerPermissions::of(&request);
        let ListArchivedRequest { rule, page_size, page_token } = request.into_inner();
        let size = match page_size as usize {
            0 => MAX_PAGE_SIZE,
            size => size.min(MAX_PAGE_SIZE),
        };
        let only = match rule.as_str() {
            "" => None,
            rule => Some(read_id(rule)?),
        };

        let (begin, number) = page_token.rsplit_once('/').unwrap_or((&rule, "0"));
        let after = (begin.to_owned(), number.parse().unwrap_or(0));
        let read = move |store: &Store| store.archived((&after.0, after.1), size);
        let (mut versions, total) = self.read_store(read).await?;

        let full = versions.len() == size;
        versions.retain(|one| only.as_ref().is_none_or(|rule| one.filed.record.id == *rule));
        let has_next_page = full && versions.len() == size;
        let last = if has_next_page { versions.last() } else { None };
        let next_page_token = last
            .map_or_else(String::new, |last| format!("{}/{}", last.filed.record.id, last.number));

        let versions = versions.iter().map(|archived| archived_rule(archived, &reader)).collect();
        Ok(Response::new(ListArchivedResponse { versions, next_page_token, total }))
    }

    async fn restore_archived(
        &self,
        request: Request<RestoreArchivedRequest>,
    ) -> Reply<RestoreArchivedResponse> {
        let caller = request.extensions().get::<Caller>().cloned().unwrap_or(Caller::Trusted);
        let note = caller.sign(note_from_headers(request.metadata().as_ref()));
        let RestoreArchivedRequest { rule, number } = request.into_inner();
        let id = read_id(&rule)?;

        // Find the archived version. Number 0 selects the newest.
        let wanted = id.clone();
        let archived = self.read_store(move |store| store.archived_of(&wanted)).await?;
        let mut named =
            archived.into_iter().rev().filter(|one| number == 0 || one.number == number);
        let named = named
            .next()
            .ok_or_else(|| Status::not_found(format!("archived version of rule {id} not found")))?;

        // Write it again, if the caller may.
        let body = without_rollout(named.filed.record.body);
        let intents = vec![Intent { id: id.clone(), body, expected: None, version: None }];
        let claim = CallerPermissions::new(Some(caller))
            .check_write(&self.shared.records, &intents)
            .await?;

        let write = Write { intents, note, ..Write::default() };
        let written = write_and_warn(
            &self.shared.records,
            &self.shared.fleet,
            write,
            Provenance::Known,
            claim,
        )
        .await;
        let (answer, warnings) =
            written.map_err(|error| status::refused(&error, WriteMethod::Put))?;

        // Remove it from the archive.
        self.discard(id, Some(named.number)).await?;

        let mut response = words::put_response(&answer);
        words::add_warnings(response.result.as_mut_slice(), warnings);
        Ok(Response::new(RestoreArchivedResponse {
            result: response.result,
            position: response.position,
        }))
    }

    async fn discard_archived(
        &self,
        request: Request<DiscardArchivedRequest>,
    ) -> Reply<DiscardArchivedResponse> {
        let permissions = CallerPermissions::of(&request);
        let DiscardArchivedRequest { rule, number } = request.into_inner();
        let id = read_id(&rule)?;
        let number = (number > 0).then_some(number);

        // Require the same permissions as for restoring these versions.
        let wanted = id.clone();
        let named = self.read_store(move |store| store.discardable(&wanted, number)).await?;
        let changes = named.iter().map(|one| (id.clone(), one.record.body.data().cloned()));
        permissions.check_changes(&self.shared.records, changes.collect()).await?;

        let discarded = self.discard(id, number).await?;
        Ok(Response::new(DiscardArchivedResponse { discarded }))
    }
}

impl ControlCalls {
    /// Discards one archived version of a rule, or all of them if `number` is `None`. Returns how
    /// many were discarded.
    async fn discard(&self, rule: RuleId, number: Option<u64>) -> Result<u64, Status> {
        let discarded =
            self.shared.records.ask(|reply| DriverCommand::Discard(rule, number, reply)).await;
        let discarded = discarded.and_then(|discarded| discarded);
        discarded.map_err(|error| status::refused(&error, WriteMethod::Delete))
    }

    /// Reads the store on a blocking thread.
    async fn read_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Store) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, Status> {
        let store = self.shared.records.store.clone();
        let done = tokio::task::spawn_blocking(move || work(&store)).await;
        done.map_err(|_| Status::internal("failed to read the rule archive"))?.map_err(|error| {
            tracing::error!(%error, "archive operation failed");
            Status::internal("failed to read the rule archive")
        })
    }
}

/// Lists the known nodes, and marks those that hold rules which the recovery did not receive.
fn nodes(fleet: &FleetState, recovered: &Recovered) -> Vec<RecoveryNode> {
    let followers = fleet.followers();
    let mut nodes: Vec<RecoveryNode> = followers.iter().map(recovery_node).collect();

    for (node, position) in &recovered.lacking {
        let position: Option<&Position> = Some(position);
        match nodes.iter_mut().find(|row| row.node == node.as_str()) {
            Some(row) => {
                row.lacking = true;
                row.position = position.map(Into::into);
            }
            None => nodes.push(RecoveryNode {
                node: node.to_string(),
                position: position.map(Into::into),
                connected: false,
                lacking: true,
            }),
        }
    }
    nodes
}

fn recovery_node(follower: &Follower) -> RecoveryNode {
    // A node with a failing disk holds newer rules than it has stored.
    let reported = follower.report.as_ref().and_then(|report| report.accepted.max(report.active));
    let held = reported.or_else(|| follower.hello.head.map(|head| head.position()));
    RecoveryNode {
        node: follower.hello.node.to_string(),
        position: held.as_ref().map(Into::into),
        connected: follower.stream.is_some(),
        lacking: false,
    }
}

fn archived_rule(archived: &Archived, reader: &CallerPermissions) -> ArchivedRule {
    let mut version = words::historic_rule(&archived.filed);
    if let Some(rule) = &mut version.rule {
        reader.hide(rule);
    }
    ArchivedRule { number: archived.number, version: Some(version) }
}

/// The maximum number of changed rules in a response to `Recover`.
const MAX_LISTED_CHANGES: usize = 1_000;
/// The maximum number of archived versions on one page.
const MAX_PAGE_SIZE: usize = 1_000;
