//! The rule service: writes go to the driver, reads are served from the published view.

mod list;
mod watch;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;

use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinError;
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};
use tradewind_control::messages::admin_proto as words;
use tradewind_control::messages::commit_note::{is_restoring, note_from_headers};
use tradewind_control::port::background;
use tradewind_control::port::bodies::HeldBody;
use tradewind_control::port::caller::Caller;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_model::ids::{Revision, RuleId};
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_model::ledger::record::Record;
use tradewind_model::moment::WallTime;
use tradewind_model::record_kind::RecordKind;
use tradewind_proto::v1 as proto;
use tradewind_proto::v1::rule_service_server::RuleService;
use tradewind_proto::v1::{
    ApplyRulesRequest, ApplyRulesResponse, ChangedRule, DeleteRuleRequest, DeleteRuleResponse,
    FindNeverMatchingRequest, FindNeverMatchingResponse, GetRuleHistoryRequest,
    GetRuleHistoryResponse, GetRuleRequest, GetRuleResponse, ListRecentChangesRequest,
    ListRecentChangesResponse, ListRulesChangedSinceRequest, ListRulesChangedSinceResponse,
    ListRulesRequest, ListRulesResponse, NeverMatchingRule, PutRuleRequest, PutRuleResponse,
    ValidateRulesRequest, ValidateRulesResponse, WatchRulesRequest,
};
use tradewind_replication::commits::sequencer::Write;
use tradewind_replication::commits::write::Outcome;
use tradewind_replication::commits::write_error::{FaultKind, WriteError};
use tradewind_rules::documents::rollout_proto::rollout_of;
use tradewind_rules::syntax::problems::Problems;
use tradewind_rules::syntax::read_state::ReadState;
use tradewind_telemetry::tracer::Tracer;

use self::watch::{WatchSession, Watched};
use super::Reply;
use super::checked_write::{Provenance, write_and_warn};
use super::permissions::CallerPermissions;
use super::status::{self, WriteMethod};
use super::write_trace::WriteTrace;
use crate::command::DriverError;
use crate::earlier_rules::{ChangedSince, ChangedSinceQuery, RuleAtRevision, changed_since};
use crate::fleet::state::FleetState;
use crate::indexes::staged_rules::{RolloutRules, RuleInRollout};
use crate::records::LedgerRecords;
use crate::store::error::StoreError;
use crate::store::history::{HistoryCursor, HistoryEntry};
use crate::store::recent_changes::{Period, RecentChange};

/// Reads and writes the fleet's rules.
#[derive(Clone)]
pub(crate) struct RuleCalls {
    pub(crate) records: ErasedArc<LedgerRecords>,
    pub(crate) fleet: ErasedArc<FleetState>,
    pub(crate) tracer: Option<Arc<Tracer>>,
    /// Limits the number of concurrent `WatchRules` streams.
    pub(crate) watchers: Arc<Semaphore>,
    pub(crate) stopping: CancellationToken,
}

/// The context of a write: its commit note, its trace and its caller.
pub(super) struct WriteContext {
    pub(super) note: CommitNote,
    pub(super) trace: Option<WriteTrace>,
    pub(super) caller: Option<Caller>,
    pub(super) provenance: Provenance,
}

impl RuleCalls {
    pub(super) async fn write(
        &self,
        write: Result<Write, Problems>,
        writer: WriteContext,
        method: WriteMethod,
    ) -> Result<ApplyRulesResponse, Status> {
        self.try_write(write, writer, method)
            .await?
            .map_err(|error| status::refused(&error, method))
    }

    /// Commits a write. The outer error means that the request is invalid or forbidden, and the
    /// inner error comes from the commit driver.
    async fn try_write(
        &self,
        write: Result<Write, Problems>,
        writer: WriteContext,
        method: WriteMethod,
    ) -> Result<Result<ApplyRulesResponse, DriverError>, Status> {
        let WriteContext { note, trace, caller, provenance } = writer;
        let write = write.map_err(|problems| status::invalid(&problems))?;
        let claim =
            CallerPermissions::new(caller).check_write(&self.records, &write.intents).await?;

        // Remember the running rollouts, to report those that this write ends.
        let author = note.author().to_owned();
        let write = Write { note, ..write };
        let rollouts = self.records.rollouts_under_way();

        // Commit, and finish the trace whatever the result.
        let result = write_and_warn(&self.records, &self.fleet, write, provenance, claim).await;
        if let Some(trace) = trace {
            let traced =
                result.as_ref().map(|(answer, _)| answer).map_err(|it| status::refused(it, method));
            trace.finish(method, &author, &traced);
        }
        let (answer, warnings) = match result {
            Ok(written) => written,
            Err(error) => return Ok(Err(error)),
        };

        let mut response = words::apply_response(&answer);
        words::add_warnings(&mut response.results, warnings);
        let view = self.records.view();
        note_ended_rollouts(&mut response, &rollouts, &view.ledger);
        if let Some(position) = &mut response.position {
            position.fleet = words::fleet_number(view.ledger.head().cluster);
        }
        Ok(Ok(response))
    }

    pub(super) fn writer<T>(&self, request: &Request<T>) -> WriteContext {
        let metadata = request.metadata();
        let trace = WriteTrace::begin(self.tracer.clone(), metadata);
        let caller = request.extensions().get::<Caller>().cloned();
        let said = note_from_headers(metadata.as_ref());
        let note = match &caller {
            Some(caller) => caller.sign(said),
            None => said,
        };
        let provenance =
            if is_restoring(metadata) { Provenance::Known } else { Provenance::Composed };
        WriteContext { note, trace, caller, provenance }
    }

    /// The state for parsing the rules of a write.
    pub(super) fn read_state(&self, writer: &WriteContext) -> ReadState {
        match writer.provenance {
            Provenance::Composed => self.records.read_state(),
            Provenance::Known => ReadState::of_stored_rules(),
        }
    }
}

/// A rule without the password hashes that its reader may not see.
fn visible_rule(record: &Record, reader: &CallerPermissions) -> proto::StoredRule {
    let mut rule = words::stored_rule(record);
    reader.hide(&mut rule);
    rule
}

#[tonic::async_trait]
impl RuleService for RuleCalls {
    async fn put_rule(&self, request: Request<PutRuleRequest>) -> Reply<PutRuleResponse> {
        let writer = self.writer(&request);
        let write = words::write_from_put(request.into_inner(), self.read_state(&writer));
        let ApplyRulesResponse { mut results, position } =
            self.write(write, writer, WriteMethod::Put).await?;
        Ok(Response::new(PutRuleResponse { result: results.pop(), position }))
    }

    async fn apply_rules(&self, request: Request<ApplyRulesRequest>) -> Reply<ApplyRulesResponse> {
        let writer = self.writer(&request);
        let state = self.read_state(&writer);
        // A whole configuration takes seconds to parse, which must not block a thread that serves
        // streams.
        let write = read_large(request, |request| words::write_from_apply(request, state)).await?;
        self.write(write, writer, WriteMethod::Apply).await.map(Response::new)
    }

    async fn delete_rule(&self, request: Request<DeleteRuleRequest>) -> Reply<DeleteRuleResponse> {
        let writer = self.writer(&request);
        let request = request.into_inner();
        let write = words::write_from_delete(request.clone());

        let response = match self.try_write(write, writer, WriteMethod::Delete).await? {
            Ok(ApplyRulesResponse { mut results, position }) => {
                DeleteRuleResponse { result: results.pop(), position }
            }
            Err(DriverError::Write(WriteError::Faults(faults)))
                if request.allow_missing
                    && matches!(
                        faults.first().kind,
                        FaultKind::NotFound | FaultKind::Mismatch { current: 0, .. }
                    ) =>
            {
                let head = *self.records.view().ledger.head();
                let outcome = Outcome::Unchanged.as_str().to_owned();
                DeleteRuleResponse {
                    result: Some(proto::RuleResult {
                        id: request.id,
                        outcome,
                        ..Default::default()
                    }),
                    position: Some(words::position_in(head.cluster, head.position())),
                }
            }
            Err(error) => return Err(status::refused(&error, WriteMethod::Delete)),
        };
        Ok(Response::new(response))
    }

    async fn get_rule(&self, request: Request<GetRuleRequest>) -> Reply<GetRuleResponse> {
        let reader = CallerPermissions::of(&request);
        let id = read_id(&request.into_inner().id)?;
        let view = self.records.view();
        match view.ledger.record(&id) {
            Some(record) if record.is_live_rule() => {
                Ok(Response::new(GetRuleResponse { rule: Some(visible_rule(record, &reader)) }))
            }
            _ => Err(status::no_rule(&id)),
        }
    }

    async fn list_rules(&self, request: Request<ListRulesRequest>) -> Reply<ListRulesResponse> {
        let reader = CallerPermissions::of(&request);
        list::page(&self.records.view(), request.get_ref(), &reader).map(Response::new)
    }

    type WatchRulesStream = Pin<Box<dyn Stream<Item = Watched> + Send>>;

    async fn watch_rules(
        &self,
        request: Request<WatchRulesRequest>,
    ) -> Reply<Self::WatchRulesStream> {
        let reader = CallerPermissions::of(&request);

        let permit = self.watchers.clone().try_acquire_owned();
        let permit = permit
            .map_err(|_| Status::resource_exhausted("too many clients are watching the rules"))?;
        let watch =
            WatchSession::begin(request.into_inner(), reader, &self.records.published).await?;

        let (tx, rx) = mpsc::channel(1);
        let records = self.records.clone();
        let stopping = self.stopping.clone();
        background::spawn(async move {
            let _permit = permit;
            tokio::select! {
                _ = watch.run(&records.published, &tx) => {}
                () = tx.closed() => {}
                () = stopping.cancelled() => {}
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(rx))))
    }

    async fn validate_rules(
        &self,
        request: Request<ValidateRulesRequest>,
    ) -> Reply<ValidateRulesResponse> {
        let state = self.records.read_state();
        read_large(request, |request| words::validate(request, state)).await.map(Response::new)
    }

    async fn find_never_matching(
        &self,
        request: Request<FindNeverMatchingRequest>,
    ) -> Reply<FindNeverMatchingResponse> {
        let wanted: BTreeSet<String> = request.into_inner().rules.into_iter().collect();
        let found =
            self.records.never_matching.clone().refresh(self.records.published.clone()).await;
        let found = found.ok_or_else(|| Status::internal("failed to compare the rules"))?;

        let is_wanted = |id: &RuleId| wanted.is_empty() || wanted.contains(id.as_str());
        let rules = found
            .iter()
            .filter(|(id, _)| is_wanted(id))
            .map(|(id, by)| NeverMatchingRule { id: id.to_string(), by: by.to_string() });
        Ok(Response::new(FindNeverMatchingResponse { rules: rules.collect() }))
    }

    async fn get_rule_history(
        &self,
        request: Request<GetRuleHistoryRequest>,
    ) -> Reply<GetRuleHistoryResponse> {
        let reader = CallerPermissions::of(&request);
        let request = request.into_inner();
        let id = read_id(&request.id)?;
        let after = match request.page_token.as_str() {
            "" => None,
            token => Some(token.parse().map_err(|_| {
                Status::invalid_argument(
                    "invalid page_token: expected a token from a previous response",
                )
            })?),
        };

        let store = self.records.store.clone();
        let wanted = id.clone();
        let read = tokio::task::spawn_blocking(move || store.history(&wanted)).await;
        let entries = read_history(read)?;
        if entries.is_empty() || id.kind() == RecordKind::Certificate {
            return Err(status::no_rule(&id));
        }

        let mut page = history_page(&entries, after, request.page_size);
        let rules = page.versions.iter_mut().filter_map(|version| version.rule.as_mut());
        for rule in rules {
            reader.hide(rule);
        }
        Ok(Response::new(page))
    }

    async fn list_rules_changed_since(
        &self,
        request: Request<ListRulesChangedSinceRequest>,
    ) -> Reply<ListRulesChangedSinceResponse> {
        let reader = CallerPermissions::of(&request);
        let ListRulesChangedSinceRequest { revision, prefix, next_only, page_token } =
            request.into_inner();
        let newest = self.records.view().ledger.head().revision.0;
        if revision > newest {
            return Err(Status::out_of_range(format!(
                "revision out of range: the latest revision is {newest}"
            )));
        }

        let since = ChangedSinceQuery {
            revision: Revision(revision),
            prefix,
            next_only,
            after: page_token,
        };
        let records = self.records.clone();
        let read = move || changed_since(&records, &since, (MAX_PAGE_SIZE, PAGE_BYTES));
        let read = tokio::task::spawn_blocking(read).await;
        let (changed, next_page_token) = read_history(read)?;

        let mut rules: Vec<_> = changed.iter().map(earlier_rule).collect();
        let earlier = rules.iter_mut().filter_map(|rule| rule.earlier.as_mut());
        for rule in earlier {
            reader.hide(rule);
        }
        Ok(Response::new(ListRulesChangedSinceResponse { rules, next_page_token }))
    }

    async fn list_recent_changes(
        &self,
        request: Request<ListRecentChangesRequest>,
    ) -> Reply<ListRecentChangesResponse> {
        let ListRecentChangesRequest { since_ms, page_token } = request.into_inner();
        let Some(since) = since_ms.map(WallTime) else {
            let changes = self.records.recent_changes();
            let changes = changes.iter().map(|change| change_message(change)).collect();
            return Ok(Response::new(ListRecentChangesResponse { changes, next_page_token: None }));
        };

        let before = (!page_token.is_empty()).then(|| page_token.parse().map(Revision)).transpose();
        let before = before.map_err(|_| Status::invalid_argument("invalid page token"))?;

        let (changes, next) =
            read_history(self.records.stored_changes(Period { since, before }).await)?;
        Ok(Response::new(ListRecentChangesResponse {
            changes: changes.iter().map(change_message).collect(),
            next_page_token: Some(next.map(|next| next.to_string()).unwrap_or_default()),
        }))
    }
}

fn read_history<T>(read: Result<Result<T, StoreError>, JoinError>) -> Result<T, Status> {
    let failed = || Status::internal("failed to read the rule history");
    read.map_err(|_| failed())?.map_err(|error| {
        tracing::error!(%error, "failed to read a rule's history");
        failed()
    })
}

fn earlier_rule(changed: &ChangedSince) -> proto::EarlierRule {
    let ChangedSince { current, earlier } = changed;
    let is_live = !current.body.is_retired();
    proto::EarlierRule {
        id: current.id.to_string(),
        version: if is_live { current.version.get() } else { 0 },
        revision: current.revision.0,
        earlier: match earlier {
            RuleAtRevision::Rule(record) => Some(words::stored_rule(record)),
            RuleAtRevision::NoRule | RuleAtRevision::Forgotten => None,
        },
        is_forgotten: *earlier == RuleAtRevision::Forgotten,
    }
}

/// Sets `ended_rollout` in the result of each rule whose rollout this write has ended.
fn note_ended_rollouts(response: &mut ApplyRulesResponse, before: &[RolloutRules], after: &Ledger) {
    if before.is_empty() {
        return;
    }

    let staged = before.iter().flat_map(|group| &group.0);
    let staged: BTreeMap<&str, &Arc<RuleInRollout>> =
        staged.map(|staged| (staged.id.as_str(), staged)).collect();

    for result in
        response.results.iter_mut().filter(|one| one.outcome != Outcome::Unchanged.as_str())
    {
        let Some(previous) = staged.get(result.id.as_str()) else { continue };
        let current = after.record(&previous.id).and_then(|record| rollout_of(record.body.data()?));
        let goes_on = current.is_some_and(|current| current.id == previous.data.rollout.id);
        result.ended_rollout = !goes_on && result.previous_version == previous.version.get();
    }
}

/// Returns a page of the versions that are older than `after`. A client that sends no page size may
/// not paginate, so its page has no byte limit.
fn history_page(
    entries: &[HistoryEntry],
    after: Option<HistoryCursor>,
    page_size: u32,
) -> GetRuleHistoryResponse {
    let (size, most_bytes) = match page_size as usize {
        0 => (MAX_PAGE_SIZE, usize::MAX),
        size => (size.min(MAX_PAGE_SIZE), PAGE_BYTES),
    };

    let rest = entries.iter().filter(|entry| after.is_none_or(|after| entry.cursor < after));
    let mut rest = rest.peekable();
    let mut bytes = 0;
    let mut page = GetRuleHistoryResponse::default();

    while let Some(entry) = rest.next() {
        bytes += entry.filed.record.size();
        page.versions.push(words::historic_rule(&entry.filed));
        if page.versions.len() >= size || bytes >= most_bytes {
            page.next_page_token =
                rest.peek().map_or_else(String::new, |_| entry.cursor.to_string());
            break;
        }
    }
    page
}

fn change_message(change: &RecentChange) -> proto::RecentChange {
    let rules = change.rules.iter().map(|rule| ChangedRule {
        id: rule.id.to_string(),
        previous_version: rule.from,
        version: rule.to,
    });

    proto::RecentChange {
        position: Some((&change.position).into()),
        changed_ms: change.at.0,
        author: change.note.author().to_owned(),
        message: change.note.message().to_owned(),
        rules: rules.collect(),
        rules_total: change.rules_total as u64,
    }
}

/// Parses a possibly large request on a blocking thread. The request's share of the memory budget
/// stays reserved until parsing ends, even if the caller disconnects.
pub(super) async fn read_large<R: Send + 'static, T: Send + 'static>(
    request: Request<R>,
    read: impl FnOnce(R) -> T + Send + 'static,
) -> Result<T, Status> {
    let reading = tokio::task::spawn_blocking(move || {
        let _held = request.extensions().get::<HeldBody>().cloned();
        read(request.into_inner())
    });
    reading.await.map_err(|_| Status::internal("failed to read the rules"))
}

pub(super) fn read_id(text: &str) -> Result<RuleId, Status> {
    words::read_rule_id(text).map_err(|problems| status::invalid(&problems))
}

/// The maximum number of rules or versions on one page.
const MAX_PAGE_SIZE: usize = 1_000;
/// The size at which a page ends. It is well below the 4 MiB that gRPC clients accept in one
/// message by default.
const PAGE_BYTES: usize = 1 << 20;
