//! The dashboard's equivalents of `tradewind rollback`, `drain --region` and `maintenance`. They
//! make the same checks and require the same permissions as those commands.

use axum::Extension;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, State};
use axum::response::Response;
use http::StatusCode;
use serde::Deserialize;
use serde_json::json;
use tradewind_control::messages::fleet::region_drain::RegionStates;
use tradewind_control::messages::fleet::selection::FleetSelection;
use tradewind_control::messages::rules::maintenance;
use tradewind_control::messages::rules::maintenance::{DEFAULT_BODY, same_host};
use tradewind_control::port::caller::Caller;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_control::port::problem;
use tradewind_model::ids::Revision;
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_model::ledger::record::{Body, Record};
use tradewind_model::readiness::drain_rule_id;
use tradewind_replication::commits::write::{Intent, Write};
use tradewind_rules::documents::document::{ParsedRule, rule_data_from_json, rule_data_to_json};
use tradewind_rules::documents::rollout_proto::without_rollout;
use tradewind_rules::documents::version::RuleVersion;

use crate::command::DriverError;
use crate::earlier_rules::{ChangedSince, ChangedSinceQuery, RuleAtRevision, changed_since};
use crate::fleet_document;
use crate::host_claim::HostClaim;
use crate::service::checked_write::{Provenance, write_and_warn};
use crate::service::permissions::CallerPermissions;
use crate::shared::OrchestratorContext;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Reason {
    message: String,
}

/// Commits a write if the caller may make it.
pub(super) async fn write(
    shared: &OrchestratorContext,
    caller: &Caller,
    intents: Vec<Intent>,
    message: &str,
) -> Response {
    match CallerPermissions::new(Some(caller.clone())).check_write(&shared.records, &intents).await
    {
        Ok(claim) => commit(shared, intents, claim, note(caller, message)).await,
        Err(refusal) => problem::response(StatusCode::FORBIDDEN, "forbidden", refusal.message()),
    }
}

pub(super) fn note(caller: &Caller, message: &str) -> CommitNote {
    CommitNote::new(caller.author().unwrap_or("page"), message)
}

/// Commits a write whose permissions have been checked.
pub(super) async fn commit(
    shared: &OrchestratorContext,
    intents: Vec<Intent>,
    claim: Option<Box<HostClaim>>,
    note: CommitNote,
) -> Response {
    let write = Write { intents, note, ..Write::default() };
    match write_and_warn(&shared.records, &shared.fleet, write, Provenance::Known, claim).await {
        Ok((answer, warnings)) => {
            let version = answer.results.first().map(|result| result.version);
            let mut body = json!({ "version": version });
            if !warnings.is_empty() {
                body["warnings"] = warnings.into_iter().map(|(_, text)| text).collect();
            }
            problem::json(StatusCode::OK, &body)
        }
        Err(DriverError::Forbidden(why)) => {
            problem::response(StatusCode::FORBIDDEN, "forbidden", &why)
        }
        Err(error) => not_done(&error.to_string()),
    }
}

/// Undoes a commit as one new commit, unless one of its rules has changed since.
pub(super) async fn undo(
    State(shared): State<ErasedArc<OrchestratorContext>>,
    Path(revision): Path<String>,
    Extension(caller): Extension<Caller>,
) -> Response {
    let Ok(revision @ 1..) = revision.parse::<u64>() else {
        return problem::bad_query("the revision must be a positive integer");
    };

    // Find the rules that the commit changed, and their earlier state.
    let since = ChangedSinceQuery {
        revision: Revision(revision - 1),
        prefix: String::new(),
        next_only: true,
        after: String::new(),
    };
    let records = shared.records.clone();
    let read = move || changed_since(&records, &since, (usize::MAX, usize::MAX));
    let Ok(Ok((changed, _))) = tokio::task::spawn_blocking(read).await else {
        let detail = "failed to read the rule history from the store";
        return problem::response(StatusCode::INTERNAL_SERVER_ERROR, "store_failed", detail);
    };

    // Plan a write that restores each rule.
    let mut intents = Vec::new();
    for ChangedSince { current, earlier } in changed {
        let id = current.id;
        if current.revision.0 > revision {
            return not_done(&format!(
                "rule {id} has changed since that revision; roll back the rules individually"
            ));
        }

        let body = match earlier {
            RuleAtRevision::Rule(record) => without_rollout(record.body),
            RuleAtRevision::NoRule => Body::Retired,
            RuleAtRevision::Forgotten => {
                return not_done(&format!(
                    "the previous version of rule {id} is no longer in the history"
                ));
            }
        };
        let expected = Some(if current.body.is_retired() { 0 } else { current.version.get() });
        intents.push(Intent { id, body, expected, version: None });
    }

    if intents.is_empty() {
        return not_done(&format!("revision {revision} has no changes that can be undone"));
    }
    write(&shared, &caller, intents, &format!("undo revision {revision}")).await
}

pub(super) async fn drain(
    State(shared): State<ErasedArc<OrchestratorContext>>,
    Path(region): Path<String>,
    Extension(caller): Extension<Caller>,
    query: Result<Query<Reason>, QueryRejection>,
) -> Response {
    let Ok(Query(Reason { message })) = query else { return problem::bad_query(ONLY_MESSAGE) };

    // List the nodes, from which the state of each region is derived.
    let nodes = FleetSelection { list: "nodes".to_owned(), ..FleetSelection::default() };
    let source = shared.clone();
    let make = move || fleet_document::make(&source, &nodes, source.clock.now());
    let Ok(document) = tokio::task::spawn_blocking(make).await else {
        let detail = "failed to list nodes";
        return problem::response(StatusCode::INTERNAL_SERVER_ERROR, "internal", detail);
    };

    // Check that the region exists, and that another one stays in service.
    let drained = shared.records.drained_regions().into_iter().map(|it| it.drain.region);
    let regions = RegionStates::new(&document, &drained.collect::<Vec<_>>());
    let region = match regions.find(&region) {
        Ok(region) => region,
        Err(why) => {
            return problem::response(StatusCode::NOT_FOUND, "no_such_region", &why.to_string());
        }
    };
    if let Err(why) = regions.check_another_serves(region) {
        return not_done(&format!("{why}; return another region to service first"));
    }

    // Write the rule that drains the region.
    let Some(id) = drain_rule_id(region) else {
        return not_done(
            "this region name is not valid in a rule; drain the region's nodes individually",
        );
    };
    let data = json!({ "drain": { "region": region, "message": message } });
    match rule_data_from_json(id.as_str(), &data) {
        Ok(rule) => write(&shared, &caller, vec![intent(rule)], &message).await,
        Err(problems) => problem::bad_query(&problems.to_string()),
    }
}

pub(super) async fn undrain(
    State(shared): State<ErasedArc<OrchestratorContext>>,
    Path(region): Path<String>,
    Extension(caller): Extension<Caller>,
) -> Response {
    let is_drained = shared.records.drained_regions().iter().any(|it| it.is(&region));
    match drain_rule_id(&region) {
        Some(id) if is_drained => {
            let intent = Intent { id, body: Body::Retired, expected: None, version: None };
            write(&shared, &caller, vec![intent], "end the drain").await
        }
        _ => not_done(&format!("region {region} is not drained")),
    }
}

pub(super) async fn begin_maintenance(
    State(shared): State<ErasedArc<OrchestratorContext>>,
    Path(host): Path<String>,
    Extension(caller): Extension<Caller>,
    query: Result<Query<Reason>, QueryRejection>,
) -> Response {
    let Ok(Query(Reason { message })) = query else { return problem::bad_query(ONLY_MESSAGE) };

    // An existing maintenance rule may have a custom response, which must not be overwritten.
    if shared.records.hosts_in_maintenance().iter().any(|(held, _)| same_host(&host, held)) {
        return not_done(&format!("{host} is already in maintenance"));
    }

    match maintenance::rule(&host, &json!({ "status": 503, "body": DEFAULT_BODY })) {
        Ok(rule) => write(&shared, &caller, vec![intent(rule)], &message).await,
        Err(_) => {
            let detail = format!(
                "invalid host {host:?}: expected a name such as shop.example.com, \
                     *.example.com or *"
            );
            problem::response(StatusCode::BAD_REQUEST, "bad_host", &detail)
        }
    }
}

pub(super) async fn end_maintenance(
    State(shared): State<ErasedArc<OrchestratorContext>>,
    Path(host): Path<String>,
    Extension(caller): Extension<Caller>,
) -> Response {
    let ledger = shared.records.view().ledger.clone();
    let rules = ledger.records().filter(|record| record.is_live_rule());
    let intents: Vec<Intent> =
        rules.filter_map(|record| remove_from_maintenance(record, &host)).collect();

    if intents.is_empty() {
        return not_done(&format!("{host} is not in maintenance"));
    }
    write(&shared, &caller, intents, "end the maintenance").await
}

/// Returns the write that removes `host` from a maintenance rule, or deletes the rule with its last
/// host. Returns `None` unless the record is a maintenance rule for `host`.
fn remove_from_maintenance(record: &Record, host: &String) -> Option<Intent> {
    let data = record.body.data()?;
    if !RuleVersion::oldest(data).maintenance_hosts()?.iter().any(|held| same_host(host, held)) {
        return None;
    }

    let data = rule_data_to_json(data).ok()?;
    let rest = maintenance::without_hosts(record.id.as_str(), &data, std::slice::from_ref(host));
    let body = rest.ok()?.map_or(Body::Retired, Body::Live);

    let expected = Some(record.version.get());
    Some(Intent { id: record.id.clone(), body, expected, version: None })
}

fn intent(rule: ParsedRule) -> Intent {
    Intent { id: rule.id, body: Body::Live(rule.data), expected: None, version: None }
}

fn not_done(why: &str) -> Response {
    problem::response(StatusCode::CONFLICT, "not_done", why)
}

const ONLY_MESSAGE: &str = "invalid query: the only supported parameter is message";
