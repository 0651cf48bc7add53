//! The rollout service, which starts, lists, pauses, resumes and aborts staged rollouts.

use std::collections::BTreeSet;
use std::time::Duration;

use tonic::{Code, Request, Response, Status};
use tradewind_control::messages::admin_proto as words;
use tradewind_control::messages::commit_note::note_from_headers;
use tradewind_control::port::caller::Caller;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_model::reports::traffic::{RequestStats, Requests};
use tradewind_model::rule::rollout::{Rollout, RolloutState, Stage, Unclear};
use tradewind_monitor::rollout::stats::Group as Nodes;
use tradewind_proto::v1::rollout_service_server::RolloutService;
use tradewind_proto::v1::{
    ControlRolloutRequest, ControlRolloutResponse, ListRolloutsRequest, ListRolloutsResponse,
    RequestCounts, RolloutComparison, RolloutGroup, RolloutStatus, StageRulesRequest,
    StageRulesResponse,
};
use tradewind_replication::commits::write::Write;
use tradewind_rules::documents::rollout_proto::read_unclear;
use tradewind_rules::syntax::quantity::parse_duration;

use super::Reply;
use super::checked_write::{Provenance, write_and_warn};
use super::permissions::CallerPermissions;
use super::rules::{RuleCalls, WriteContext, read_large};
use super::status::{self, WriteMethod};
use crate::fleet::state::FleetState;
use crate::records::LedgerRecords;
use crate::rollouts::controller::{old_body, with_rollout, write};
use crate::rollouts::start;
use crate::rollouts::start::{RolloutPlan, plan};
use crate::rollouts::status::{RunningRollout, under_way};
use crate::store::recent_changes::RecentChange;

pub(crate) struct RolloutCalls {
    pub(crate) records: ErasedArc<LedgerRecords>,
    pub(crate) fleet: ErasedArc<FleetState>,
    pub(crate) rules: RuleCalls,
}

#[tonic::async_trait]
impl RolloutService for RolloutCalls {
    async fn stage_rules(&self, request: Request<StageRulesRequest>) -> Reply<StageRulesResponse> {
        let rules = &self.rules;
        let mut writer = rules.writer(&request);

        // Parse and validate the request.
        let state = rules.read_state(&writer);
        let read = |request: StageRulesRequest| {
            let wanted = read_request(&request);
            (wanted, words::write_from_apply(request.apply.unwrap_or_default(), state))
        };
        let (wanted, write) = read_large(request, read).await?;

        let wanted = wanted?;
        self.refuse_unknown_regions(&wanted.stages)?;
        let mut write = write.map_err(|problems| status::invalid(&problems))?;
        write.note = writer.note.clone();

        // Plan the first stage, and write it.
        let mut attempts = 0;
        loop {
            attempts += 1;

            let RolloutPlan { write: planned, started } =
                self.plan_rollout(&write, &wanted).await?;

            let context = WriteContext {
                note: writer.note.clone(),
                trace: writer.trace.take(),
                caller: writer.caller.clone(),
                provenance: writer.provenance,
            };
            match rules.write(Ok(planned), context, WriteMethod::Apply).await {
                // A running rollout may have advanced since the plan was made, so plan again.
                Err(status) if status.code() == Code::Aborted && attempts < MAX_ATTEMPTS => {}
                Err(status) => return Err(status),
                Ok(applied) => {
                    let (rollout, ids) = started.unwrap_or_default();
                    return Ok(Response::new(StageRulesResponse {
                        applied: Some(applied),
                        rollout,
                        rules: ids.iter().map(ToString::to_string).collect(),
                    }));
                }
            }
        }
    }

    async fn list_rollouts(
        &self,
        request: Request<ListRolloutsRequest>,
    ) -> Reply<ListRolloutsResponse> {
        let name = request.into_inner().name;
        Ok(Response::new(ListRolloutsResponse { rollouts: self.list(&name).await }))
    }

    async fn control_rollout(
        &self,
        request: Request<ControlRolloutRequest>,
    ) -> Reply<ControlRolloutResponse> {
        let caller = request.extensions().get::<Caller>().cloned();
        let caller_note = note_from_headers(request.metadata().as_ref());
        let caller_note = match &caller {
            Some(caller) => caller.sign(caller_note),
            None => caller_note,
        };
        let ControlRolloutRequest { name, action } = request.into_inner();

        // Find the rollout, and check that the caller may change its rules.
        let now = self.records.clock.now();
        let ledger = self.records.view().ledger.clone();
        let group = self.records.rollouts.find(&ledger, &name, now);
        let group =
            group.ok_or_else(|| Status::not_found(format!("rollout {name:?} not found")))?;

        let changes = group.0.iter().map(|staged| (staged.id.clone(), None)).collect();
        let claim = CallerPermissions::new(caller).check_changes(&self.records, changes).await?;

        // Describe the action in the commit note.
        let done = match action.as_str() {
            "pause" => "paused",
            "resume" => "resumed",
            "abort" => "aborted",
            _ => return Err(Status::invalid_argument("the action must be pause, resume or abort")),
        };

        let why = caller_note.message();
        let why = if why.is_empty() { String::new() } else { format!(": {why}") };
        let text = format!("rollout {} {done}{why}", group.rollout().id);
        let note = CommitNote::new(caller_note.author(), &text);

        // An abort restores the old versions. The other actions only set or clear `paused`.
        let paused = action == "pause";
        let write = match done {
            "aborted" => write(&group, note, old_body),
            _ => write(&group, note, |staged| {
                with_rollout(staged, |rollout| Rollout { paused, ..rollout.clone() })
            }),
        };

        let written =
            write_and_warn(&self.records, &self.fleet, write, Provenance::Known, claim).await;
        let (answer, warnings) =
            written.map_err(|error| status::refused(&error, WriteMethod::Apply))?;

        let rollout = self.list(&group.rollout().id).await.into_iter().next();
        let position = Some((&answer.position).into());
        let warnings = warnings.iter().map(|(id, text)| format!("{id}: {text}")).collect();
        Ok(Response::new(ControlRolloutResponse { rollout, position, warnings }))
    }
}

impl RolloutCalls {
    /// Plans the first stage of a rollout on a blocking thread.
    async fn plan_rollout(
        &self,
        write: &Write,
        wanted: &start::StagingRequest,
    ) -> Result<RolloutPlan, Status> {
        let records = self.records.clone();
        let fleet = self.fleet.clone();
        let requested = write.clone();
        let settings = wanted.clone();
        let planning =
            tokio::task::spawn_blocking(move || plan(&records, &fleet, &requested, &settings));
        let planned =
            planning.await.map_err(|_| Status::internal("failed to plan the rollout stages"))?;
        planned.map_err(|error| Status::invalid_argument(error.to_string()))
    }

    /// Refuses a stage that names a region without nodes. A misspelt region would otherwise be
    /// ignored.
    fn refuse_unknown_regions(&self, stages: &[Stage]) -> Result<(), Status> {
        let known: BTreeSet<String> =
            self.fleet.followers().iter().map(|one| one.hello.region.clone()).collect();
        let is_unknown = |region: &str| !known.iter().any(|one| one.eq_ignore_ascii_case(region));

        for stage in stages {
            if let Stage::Region(region) = stage
                && is_unknown(region)
            {
                let known: Vec<String> = known.into_iter().filter(|one| !one.is_empty()).collect();
                let detail = format!(
                    "no nodes found in region {region}; known regions: {}",
                    known.join(", ")
                );
                return Err(Status::invalid_argument(detail));
            }
        }
        Ok(())
    }

    /// Lists the running rollouts and those that ended in the last hour, newest first. A non-empty
    /// `name` selects by rollout id or rule id.
    async fn list(&self, name: &str) -> Vec<RolloutStatus> {
        let now = self.records.clock.now();
        let mut listed: Vec<RolloutStatus> =
            under_way(&self.records, &self.fleet, now).await.iter().map(running).collect();
        listed.sort_by_key(|one| std::cmp::Reverse(one.began_ms));
        let changes = self.records.recent_changes();
        listed.extend(changes.iter().filter_map(|change| ended(change)));

        let is_meant =
            |one: &RolloutStatus| one.id == name || one.rules.iter().any(|rule| rule == name);
        if !name.is_empty() {
            listed.retain(is_meant);
        }
        listed
    }
}

fn read_request(request: &StageRulesRequest) -> Result<start::StagingRequest, Status> {
    let stage = |text: &String| {
        Stage::parse(text).ok_or_else(|| {
            let detail = format!(
                "invalid stage {text:?}: expected `node`, a percentage such as 10%, a region \
                     name or `regions`"
            );
            Status::invalid_argument(detail)
        })
    };
    let stages = request.stages.iter().map(stage).collect::<Result<_, _>>()?;

    let stage_time = match request.stage_time.as_str() {
        "" => DEFAULT_STAGE_TIME,
        text => parse_duration(text)
            .map_err(|_| Status::invalid_argument("stage_time must be a duration such as 1m"))?,
    };

    let unclear = match request.unclear.as_str() {
        "" => Unclear::Wait,
        text => read_unclear(text).ok_or_else(|| {
            Status::invalid_argument(
                "`unclear` must be `wait`, `continue=DURATION` or `revert=DURATION`, for example \
                 `revert=30m`",
            )
        })?,
    };

    Ok(start::StagingRequest { by_prefix: request.by_prefix, stages, stage_time, unclear })
}

fn running(status: &RunningRollout) -> RolloutStatus {
    let RunningRollout { group, situation, included, .. } = status;
    let rollout = group.rollout();
    let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    let compared = situation.rules.iter().map(|(rule, groups)| RolloutComparison {
        rule: rule.to_string(),
        new: Some(nodes(&groups.new)),
        old: Some(nodes(&groups.old)),
    });

    RolloutStatus {
        id: rollout.id.clone(),
        rules: group.0.iter().map(|staged| staged.id.to_string()).collect(),
        state: status.state().as_str().to_owned(),
        detail: status.detail(),
        stages: rollout.stages.iter().map(Stage::to_string).collect(),
        stage: rollout.stage().unwrap_or_default(),
        stage_number: count(rollout.begun),
        began_ms: rollout.began.0,
        changed_ms: group.0.iter().map(|staged| staged.changed.0).max().unwrap_or(0),
        author: rollout.author.clone(),
        message: rollout.message.clone(),
        nodes_new: count(*included),
        nodes_old: count(situation.members.len() - included),
        comparisons: compared.collect(),
        unclear: status.is_unclear(),
    }
}

fn nodes(group: &Nodes) -> RolloutGroup {
    let quantile = |of: &RequestStats, share| of.latencies.quantile(share).unwrap_or(0.0);
    let counts = |Requests { answered, failed }| RequestCounts { answered, failed };
    RolloutGroup {
        nodes: u32::try_from(group.nodes).unwrap_or(u32::MAX),
        requests: Some(counts(group.now.requests)),
        p50_ms: quantile(&group.now, 0.5),
        p99_ms: quantile(&group.now, 0.99),
        requests_before: Some(counts(group.before.requests)),
        p50_ms_before: quantile(&group.before, 0.5),
        p99_ms_before: quantile(&group.before, 0.99),
    }
}

/// Returns the rollout that a commit has ended, by parsing a commit message such as `rollout r1
/// reverted: …`.
fn ended(change: &RecentChange) -> Option<RolloutStatus> {
    let message = change.note.message();
    let (id, rest) = message.strip_prefix("rollout ")?.split_once(' ')?;
    let (state, detail) = rest.split_once(": ").unwrap_or((rest, ""));

    let state = RolloutState::parse(state)?;
    state.has_ended().then(|| RolloutStatus {
        id: id.to_owned(),
        rules: change.rules.iter().map(|rule| rule.id.to_string()).collect(),
        state: state.as_str().to_owned(),
        detail: detail.to_owned(),
        changed_ms: change.at.0,
        author: change.note.author().to_owned(),
        ..RolloutStatus::default()
    })
}

/// How often the start of a rollout is attempted. An attempt fails if a running rollout of the same
/// rules advances at that moment.
const MAX_ATTEMPTS: usize = 3;
/// The default time limit of a stage.
const DEFAULT_STAGE_TIME: Duration = Duration::from_mins(1);
