//! Handles rule writes at a node: `POST` and `DELETE` under `/v1/configuration`.
//!
//! Every handler calls `respond`, which checks the whole write before anything changes. The write
//! then takes one of three paths:
//!
//! - It is forwarded to an orchestrator, if one is reachable.
//! - Otherwise this node stores it as *overrides*, which spread by gossip.
//! - With `?scope=node`, it sets *overlays*, which apply only at this node and expire.
//!
//! The response is sent once the rules are active at this node, or reports why they are not.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{FromRequestParts, Path, State};
use axum::response::Response;
use http::StatusCode;
use http::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use http::request::Parts;
use rand::RngExt;
use serde_json::{Map, Value, json};
use tokio::sync::oneshot;
use tradewind_control::messages::commit_note::note_from_headers;
use tradewind_control::messages::problem_document::ProblemDocument;
use tradewind_control::port::caller::Caller;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_control::port::host_permissions::refuse_changes;
use tradewind_control::port::problem;
use tradewind_identity::grant::Grant;
use tradewind_model::ids::{RuleId, Version, WriteId};
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_model::ledger::head::Position;
use tradewind_model::ledger::record::Body;
use tradewind_model::ledger::rule_set::RuleSet;
use tradewind_model::ledger::writer::WriterKey;
use tradewind_model::limits;
use tradewind_monitor::protection_warnings::Warning;
use tradewind_replication::commits::write::Intent;
use tradewind_replication::effects::{Expected, OverrideWrite, WriteRefused};
use tradewind_rules::documents::by_id::{JsonRulesError, read_rule, read_rules};
use tradewind_rules::documents::document::ParsedRule;
use tradewind_rules::documents::port_claims::PortConflict;
use tradewind_rules::documents::rollout_proto::{rollout_of, versions};
use tradewind_rules::syntax::quantity::parse_duration;
use tradewind_rules::syntax::read_state::ReadState;

use super::super::activation::RuleState;
use super::super::blocking::run_blocking;
use super::super::message::DriverMessage;
use super::super::subscriber::writes::{Forwarded, RefusalKind};
use super::idempotency::{self, IdempotencyLookup};
use super::preconditions::WriteCondition;
use super::protection::{check_ready_rules, check_safety, port_conflict, prepare_overrides};
use super::refusals::{not_allowed_here, not_json, refuse, refused_by_orchestrator, unreadable};
use super::state::PeerState;

/// The options of a write, from the request's query and headers.
pub(super) struct WriteOptions {
    pub dry_run: bool,
    /// The time to live, if the write sets overlays (`?scope=node`).
    overlay: Option<Duration>,
    condition: WriteCondition,
    /// The client's `Idempotency-Key`, or a random id if it sent none.
    id: WriteId,
    /// Whether the client sent an `Idempotency-Key`.
    has_key: bool,
    /// The author and the message of the commit.
    note: CommitNote,
    caller: Caller,
    /// The request's `Authorization` header, whose token may sign overrides.
    authorization: Option<HeaderValue>,
}

/// A write that did not succeed, with the response for the client.
enum WriteFailure {
    /// Nothing was changed.
    Refused(Response),
    /// The orchestrator did not respond, so the write may still have been applied.
    Unknown(Response),
}

/// The status and body of the response to a successful write.
type Made = (StatusCode, Value);

/// `POST /v1/configuration`: writes several rules atomically.
pub(super) async fn write_rules(
    State(server): State<ErasedArc<PeerState>>,
    options: WriteOptions,
    body: Bytes,
) -> Response {
    match read(&body, |text| read_rules(text, &mut read_state(&server), override_write)) {
        Ok(writes) => respond(&server, writes, options).await,
        Err(document) => problem::answer(&document),
    }
}

/// `POST /v1/configuration/{rule}`: writes one rule.
pub(super) async fn write_rule(
    State(server): State<ErasedArc<PeerState>>,
    Path(rule): Path<String>,
    options: WriteOptions,
    body: Bytes,
) -> Response {
    let read_one = |text: &str| {
        let rules = read_rule(&rule, text, &mut read_state(&server))?;
        Ok(rules.into_iter().map(override_write).collect())
    };
    match read(&body, read_one) {
        Ok(writes) => respond(&server, writes, options).await,
        Err(document) => problem::answer(&document),
    }
}

/// `DELETE /v1/configuration/{rule}`: retires one rule.
pub(super) async fn delete(
    State(server): State<ErasedArc<PeerState>>,
    Path(rule): Path<String>,
    options: WriteOptions,
) -> Response {
    let Some(id) = RuleId::parse(&rule) else {
        let detail = format!("rule {rule:?} not found on this node");
        return problem::response(StatusCode::NOT_FOUND, "no_such_rule", &detail);
    };

    let write = OverrideWrite {
        id,
        body: Body::Retired,
        version: None,
        expected: Expected::Anything,
        requires: Vec::new(),
    };
    respond(&server, vec![write], options).await
}

impl<S: Sync> FromRequestParts<S> for WriteOptions {
    type Rejection = Response;

    async fn from_request_parts(head: &mut Parts, _: &S) -> Result<WriteOptions, Response> {
        let caller = head.extensions.get::<Caller>().cloned().unwrap_or(Caller::Nobody);
        let options = WriteOptions::read(head.uri.query(), &head.headers, caller);
        options.map_err(|document| problem::answer(&document))
    }
}

impl WriteOptions {
    fn read(
        query: Option<&str>,
        headers: &HeaderMap,
        caller: Caller,
    ) -> Result<WriteOptions, Box<ProblemDocument>> {
        let bad = |name: &str, detail: &str| {
            let what = format!("{name}: {detail}; nothing was changed");
            let document = problem::of(StatusCode::BAD_REQUEST, "bad_request", &what);
            Box::new(document.error(name, "invalid", detail))
        };

        // Parse the query.
        let mut dry_run = false;
        let mut ttl = None;
        let mut node_only = false;
        for pair in query.unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
            match pair.split_once('=').unwrap_or((pair, "")) {
                ("dry_run", "true") => dry_run = true,
                ("dry_run", "false") => {}
                ("scope", "node") => node_only = true,
                ("ttl", text) => {
                    let text = percent_encoding::percent_decode_str(text).decode_utf8_lossy();
                    let time = parse_duration(&text)
                        .map_err(|_| bad("?ttl", "expected a duration such as 10m"))?;
                    ttl = Some(time);
                }
                (name, _) => {
                    return Err(bad(&format!("?{name}"), "unknown parameter or invalid value"));
                }
            }
        }

        // An overlay needs both `scope=node` and a `ttl`.
        let overlay = match (node_only, ttl) {
            (true, Some(ttl)) if !ttl.is_zero() && ttl <= limits::OVERLAY_TTL => Some(ttl),
            (true, _) => return Err(bad("?ttl", "scope=node requires a ttl of at most 720h")),
            (false, Some(_)) => return Err(bad("?ttl", "ttl requires scope=node")),
            (false, None) => None,
        };

        let condition =
            WriteCondition::read(headers).map_err(|(name, detail)| bad(name, &detail))?;
        if overlay.is_some() && condition != WriteCondition::Nothing {
            return Err(bad("?scope", "scope=node cannot be combined with conditional headers"));
        }

        // Use the client's idempotency key as the write's id, or else a random one.
        let keys: Vec<_> = headers.get_all("idempotency-key").iter().collect();
        let random = format!("{:032x}", rand::rng().random::<u128>());
        let key = match keys[..] {
            [] => &random,
            [key] => key.to_str().unwrap_or_default().trim_matches('"'),
            _ => return Err(bad("Idempotency-Key", "must not be specified more than once")),
        };
        let id = WriteId::parse(key)
            .ok_or_else(|| bad("Idempotency-Key", "must be 1 to 128 visible ASCII characters"))?;

        let has_key = !keys.is_empty();
        let note = caller.sign_at_node(note_from_headers(headers));
        let authorization = headers.get(AUTHORIZATION).cloned();
        Ok(WriteOptions { dry_run, overlay, condition, id, has_key, note, caller, authorization })
    }

    /// Returns the key that signs overrides in the caller's name, if the caller's token contains
    /// one.
    fn writer(&self) -> Option<WriterKey> {
        let Caller::Known(identity) = &self.caller else { return None };
        let (_, token) = self.authorization.as_ref()?.to_str().ok()?.split_once(' ')?;
        Grant::parse(token).filter(|grant| grant.identity == *identity)?.writer()
    }
}

/// Creates the parser state for a write, which can recognise rule data that this node already has.
fn read_state(server: &PeerState) -> ReadState {
    let view = server.view.load_full();
    ReadState::of_write(Arc::new(move |id, data| {
        view.status.rule_set.serving(id).is_some_and(|held| versions(&held.data).contains(data))
    }))
}

/// Parses a request body as rules. Uses `run_blocking` if parsing may be slow.
fn read(
    body: &[u8],
    reading: impl FnOnce(&str) -> Result<Vec<OverrideWrite>, JsonRulesError>,
) -> Result<Vec<OverrideWrite>, Box<ProblemDocument>> {
    let text = std::str::from_utf8(body).map_err(|error| Box::new(not_json(&error.to_string())))?;
    let text = text.trim_prefix('\u{feff}');

    // Even a short regular expression may take milliseconds to compile.
    let is_quick = text.len() <= QUICK_BYTES && !text.contains("regex");
    let read = if is_quick { reading(text) } else { run_blocking(|| reading(text)) };
    read.map_err(|error| unreadable(&error))
}

/// Checks the writes of a caller whose token is limited to some hosts. Returns the reason if they
/// must be refused.
fn refused_hosts(server: &PeerState, writes: &[OverrideWrite], caller: &Caller) -> Option<String> {
    let identity = caller.limited_to_hosts()?;
    let changes = writes.iter().map(|write| (write.id.clone(), write.body.data().cloned()));
    let changes: Vec<_> = changes.collect();

    let view = server.view.load_full();
    let set = &view.status.rule_set;
    // Check against the whole rule set. The route table lacks rejected rules and rules for other
    // nodes, which also own hosts.
    run_blocking(|| {
        let stored = set.ids().into_iter().filter_map(|id| {
            let data = set.effective(&id)?.body.data()?.clone();
            Some((id, data))
        });
        let overlays = set.overlays.iter().map(|(id, overlay)| (id.clone(), overlay.data.clone()));
        refuse_changes(identity, &changes, stored.chain(overlays))
    })
}

fn override_write(parsed: ParsedRule) -> OverrideWrite {
    let ParsedRule { id, data, version, expected_version, .. } = parsed;
    OverrideWrite {
        id,
        body: Body::Live(data),
        version,
        expected: expected_version.map_or(Expected::Anything, |it| Expected::Version(it, None)),
        requires: Vec::new(),
    }
}

/// Authorises and performs a write, and builds its response. A retry with the same
/// `Idempotency-Key` receives the original response.
async fn respond(
    server: &ErasedArc<PeerState>,
    writes: Vec<OverrideWrite>,
    options: WriteOptions,
) -> Response {
    if let Some(response) = permission_refusal(server, &writes, &options) {
        return response;
    }

    if options.dry_run {
        let ids: Vec<&str> = writes.iter().map(|write| write.id.as_str()).collect();
        return problem::json(StatusCode::OK, &json!({ "dryRun": true, "valid": ids }));
    }

    // Claim the idempotency key, unless an earlier request has used it.
    let mut attempt = None;
    if options.has_key {
        let hash = idempotency::hash(&writes, options.overlay);
        match idempotency::look_up(&server.bodies.answers, &options.id, hash) {
            IdempotencyLookup::New(new) => attempt = Some(new),
            IdempotencyLookup::Done(status, body) => return problem::json(status, &body),
            IdempotencyLookup::UnderWay => {
                let detail = "a write with this Idempotency-Key is still in progress; retry later";
                return problem::response(StatusCode::CONFLICT, "write_under_way", detail);
            }
            IdempotencyLookup::OtherWrite => {
                let detail = "nothing was changed because this Idempotency-Key was already used \
                    for a different write; use a new key";
                let status = StatusCode::UNPROCESSABLE_ENTITY;
                return problem::response(status, "idempotency_key_reused", detail);
            }
        }
    }

    let made = match options.overlay {
        Some(ttl) => set_overlays(server, writes, ttl).await,
        None => {
            let in_rollouts = in_rollouts(server, &writes);
            let made = write(server, writes, &options).await;
            made.map(|(status, body)| (status, note_ended_rollouts(body, &in_rollouts)))
        }
    };

    // Record the outcome for retries.
    match (made, attempt) {
        (Ok((status, body)), attempt) => {
            if let Some(attempt) = attempt {
                attempt.applied(status, &body);
            }
            problem::json(status, &body)
        }
        (Err(WriteFailure::Refused(response)), Some(attempt)) => {
            attempt.refused();
            response
        }
        // Dropping the attempt records its outcome as unknown.
        (Err(WriteFailure::Refused(response) | WriteFailure::Unknown(response)), _) => response,
    }
}

/// Returns the error response if the caller or this node is not allowed to make the writes.
fn permission_refusal(
    server: &PeerState,
    writes: &[OverrideWrite],
    options: &WriteOptions,
) -> Option<Response> {
    if server.view.load().is_provisional {
        let detail = "this node is provisional and does not accept writes until an orchestrator \
            issues its certificate; send the write to another node";
        return Some(problem::response(StatusCode::SERVICE_UNAVAILABLE, "provisional", detail));
    }

    if let Some(refused) = writes.iter().find(|write| !options.caller.may_write(write.id.as_str()))
    {
        let detail = format!("{} may not write rule {}", options.caller, refused.id);
        return Some(problem::response(StatusCode::FORBIDDEN, "forbidden", &detail));
    }
    if let Some(why) = refused_hosts(server, writes, &options.caller) {
        return Some(problem::response(StatusCode::FORBIDDEN, "forbidden", &why));
    }

    // Check the node's certificate too, because an orchestrator refuses rules that the node may not
    // write. Overlays are exempt, because they never reach an orchestrator.
    if options.overlay.is_none()
        && let Some(joined) = &server.joined
        && let Some(refused) = writes.iter().find(|write| !joined.may_write(write.id.as_str()))
    {
        return Some(not_allowed_here(&server.node, &refused.id));
    }

    None
}

/// Returns the ids of the written rules that are currently in a rollout.
fn in_rollouts(server: &PeerState, writes: &[OverrideWrite]) -> Vec<RuleId> {
    let set = &server.view.load().status.rule_set;
    let ids = writes.iter().map(|write| &write.id);
    let rollout = |id: &RuleId| rollout_of(set.effective(id)?.body.data()?);
    ids.filter(|id| rollout(id).is_some()).cloned().collect()
}

/// Sets `endedRollout` in the result of each rule whose rollout the write has ended.
fn note_ended_rollouts(mut body: Value, in_rollouts: &[RuleId]) -> Value {
    for id in in_rollouts {
        if let Some(result) = body["results"].get_mut(id.as_str()) {
            result["endedRollout"] = Value::Bool(true);
        }
    }
    body
}

/// Forwards the writes to an orchestrator, or stores them as overrides if none is reachable.
async fn write(
    server: &ErasedArc<PeerState>,
    mut writes: Vec<OverrideWrite>,
    options: &WriteOptions,
) -> Result<Made, WriteFailure> {
    // Turn the request's condition into an expected version for each rule. It takes precedence over
    // `expectedVersion` in the body.
    let set = server.view.load().status.rule_set.clone();
    if options.condition != WriteCondition::Nothing {
        for write in &mut writes {
            let current = set.effective(&write.id);
            let expected = options.condition.expected(current.as_ref());
            write.expected = expected.ok_or_else(|| {
                let current = current.map(|rule| rule.version);
                refusal(&WriteRefused::Precondition(write.id.clone(), current))
            })?;
        }
    }

    // Refuse a version that is too low, unless this may be the retry of a successful write.
    let too_low = version_too_low(&writes, &set);
    if let Some(refused) = &too_low
        && !options.has_key
    {
        return Err(refusal(refused));
    }

    let forwarded = to_forward(&writes, &set);
    match server.orchestrators.apply(&forwarded, &options.id, &options.note).await {
        Forwarded::Done(result) => {
            let rules: Vec<(RuleId, Version)> =
                result.rules.into_iter().map(|(id, version, _)| (id, version)).collect();
            let (status, body) = await_activation(server, &rules, Some(result.position)).await;
            Ok((status, with_warnings(body, result.warnings)))
        }
        Forwarded::Refused(refused) => Err(match too_low {
            // The write was not a retry, so its version really is too low.
            Some(too_low) if refused.kind == RefusalKind::Precondition => refusal(&too_low),
            _ => WriteFailure::Refused(refused_by_orchestrator(&refused)),
        }),
        Forwarded::Unknown => {
            let detail = "the orchestrator did not respond, so the outcome of the write is \
                          unknown; retry with the same Idempotency-Key to find out";
            let status = StatusCode::GATEWAY_TIMEOUT;
            let document = problem::of(status, "outcome_unknown", detail);
            let document = document.with("writeId", options.id.as_str());
            Err(WriteFailure::Unknown(problem::answer(&document)))
        }
        Forwarded::Unreachable => write_without_orchestrator(server, writes, options).await,
    }
}

/// Checks the writes, stores them as overrides, and waits until they are active or rejected.
async fn write_without_orchestrator(
    server: &PeerState,
    mut writes: Vec<OverrideWrite>,
    options: &WriteOptions,
) -> Result<Made, WriteFailure> {
    // Read the rules again, because the attempt to reach an orchestrator can take seconds.
    let set = server.view.load().status.rule_set.clone();
    if let Some(response) = override_refusal(server, &writes, &set, options) {
        return Err(WriteFailure::Refused(response));
    }

    let mut warnings = check_safety(&writes, &set, &server.published.load()).map_err(|why| {
        let status = StatusCode::UNPROCESSABLE_ENTITY;
        WriteFailure::Refused(problem::response(status, "rule_unsafe", &why.to_string()))
    })?;
    warnings.extend(prepare_overrides(&mut writes, &set).map_err(|why| refusal(&why))?);
    let written = write_overrides(server, writes, options.writer()).await;
    let rules = written.map_err(|refused| refusal(&refused))?;
    for (rule, warning) in &warnings {
        tracing::warn!(%rule, "{warning}");
    }

    let (status, body) = await_activation(server, &rules, None).await;
    Ok((status, with_warnings(body, warnings)))
}

/// Returns the error response if writing these overrides would make a `ready` rule depend on a
/// rule without health checks, or would cause a conflict at a port.
fn override_refusal(
    server: &PeerState,
    writes: &[OverrideWrite],
    set: &RuleSet,
    options: &WriteOptions,
) -> Option<Response> {
    let status = StatusCode::UNPROCESSABLE_ENTITY;
    if !options.note.is_forced()
        && let Err(why) = check_ready_rules(writes, set, &server.published.load())
    {
        return Some(problem::response(status, "no_health_check", &why.to_string()));
    }

    let conflict = port_conflict(writes, set)?;
    let detail = format!("{conflict}; {}", PortConflict::REMEDY);
    Some(problem::response(status, "port_conflict", &detail))
}

/// Adds warnings to the results of their rules.
fn with_warnings(mut body: Value, warnings: Vec<Warning>) -> Value {
    for (id, text) in warnings {
        let Some(result) = body["results"].get_mut(id.as_str()) else { continue };
        match &mut result["warnings"] {
            Value::Array(texts) => texts.push(text.into()),
            absent => *absent = json!([text]),
        }
    }
    body
}

fn refusal(refused: &WriteRefused) -> WriteFailure {
    WriteFailure::Refused(refuse(refused))
}

/// Finds a write whose explicit version is lower than the current one. With an `Idempotency-Key`,
/// such a write may be the retry of a successful one, which only the orchestrator can tell.
fn version_too_low(writes: &[OverrideWrite], set: &RuleSet) -> Option<WriteRefused> {
    writes.iter().find_map(|write| {
        let current = set.effective(&write.id).map(|rule| rule.version);
        let is_too_low = write.version.is_some_and(|named| Some(named) < current);
        is_too_low.then(|| WriteRefused::VersionTooLow(write.id.clone(), current))
    })
}

/// Converts writes to the form in which an orchestrator reads them.
fn to_forward(writes: &[OverrideWrite], set: &RuleSet) -> Vec<Intent> {
    writes.iter().map(|write| to_intent(write, set)).collect()
}

fn to_intent(write: &OverrideWrite, set: &RuleSet) -> Intent {
    let current = set.effective(&write.id).map(|rule| rule.version);
    let expected = match &write.expected {
        Expected::Anything => None,
        Expected::Absent => Some(0),
        Expected::Version(version, _) => Some(version.get()),
    };

    let id = write.id.clone();
    let body = write.body.clone();
    match write.version {
        Some(named) if Some(named) > current => Intent { id, body, expected, version: Some(named) },
        // Treat a version that is not higher as a precondition. It is the version that the client
        // read and edited, so it must still be current.
        named => {
            let expected = expected.or(named.map(Version::get));
            Intent { id, body, expected, version: None }
        }
    }
}

async fn write_overrides(
    server: &PeerState,
    writes: Vec<OverrideWrite>,
    writer: Option<WriterKey>,
) -> Result<Vec<(RuleId, Version)>, WriteRefused> {
    let (reply, waiting) = oneshot::channel();
    let writer = writer.map(Box::new);
    if server.notes.send(DriverMessage::Write { writes, writer, reply }).await.is_err() {
        return Err(WriteRefused::NotStored);
    }

    let written = waiting.await.map_err(|_| WriteRefused::NotStored)??;
    Ok(written.into_iter().map(|one| (one.id, one.version)).collect())
}

/// Waits until this node has activated or rejected the rules, and reports the state of each.
///
/// `position` is the commit of a write through an orchestrator. The status is 202 if that commit is
/// not active here in time.
async fn await_activation(
    server: &PeerState,
    rules: &[(RuleId, Version)],
    position: Option<Position>,
) -> Made {
    // Wait until the commit has reached this node, and the activation has finished.
    let mut active = server.active.clone();
    let arrived = match position {
        None => true,
        Some(_) => {
            let here = active.wait_for(|at| *at >= position);
            tokio::time::timeout(ACTIVATION_TIMEOUT, here).await.is_ok_and(|waited| waited.is_ok())
        }
    };
    server.activator.settled().await;

    // Report the state of each rule, and the path that the write took.
    let mut results = Map::new();
    for (id, version) in rules {
        let entry = json!({ "version": version.get() });
        let entry = match server.activator.rule_state(id) {
            _ if !arrived => with_state(entry, "accepted"),
            RuleState::Absent => with_state(entry, "retired"),
            state => with_rule_state(entry, state),
        };
        results.insert(id.to_string(), entry);
    }

    let through = if position.is_some() { "orchestrator" } else { "override" };
    let mut body = json!({ "results": results, "through": through });
    if let Some(at) = position {
        body["epoch"] = Value::from(at.epoch.0);
        body["revision"] = Value::from(at.revision.0);
    }
    (if arrived { StatusCode::OK } else { StatusCode::ACCEPTED }, body)
}

async fn set_overlays(
    server: &PeerState,
    writes: Vec<OverrideWrite>,
    ttl: Duration,
) -> Result<Made, WriteFailure> {
    // Turn each write into an overlay, or into the removal of one.
    let until = server.clock.now() + ttl;
    let overlay = |write: OverrideWrite| {
        let data = write.body.data().map(|data| (data.clone(), until));
        (write.id, data)
    };
    let overlays: Vec<_> = writes.into_iter().map(overlay).collect();
    let ids: Vec<(RuleId, bool)> =
        overlays.iter().map(|(id, overlay)| (id.clone(), overlay.is_some())).collect();

    // Pass them to the driver, and wait until they are active or rejected.
    let (reply, waiting) = oneshot::channel();
    if server.notes.send(DriverMessage::Overlays { overlays, reply }).await.is_err() {
        return Err(refusal(&WriteRefused::NotStored));
    }
    let set = waiting.await.unwrap_or(Err(WriteRefused::NotStored));
    set.map_err(|refused| refusal(&refused))?;
    server.activator.settled().await;

    // Report the state of each rule.
    let mut results = Map::new();
    for (id, set) in ids {
        let entry = json!({ "overlay": true });
        let entry = match server.activator.rule_state(&id) {
            state if set => with_rule_state(entry, state),
            _ => with_state(entry, "ended"),
        };
        results.insert(id.to_string(), entry);
    }
    Ok((StatusCode::OK, json!({ "results": results, "through": "overlay" })))
}

/// Adds the rule's state to its result, with the reason if the rule was rejected.
fn with_rule_state(entry: Value, state: RuleState) -> Value {
    match state {
        RuleState::Active => with_state(entry, "active"),
        RuleState::NotHere => with_state(entry, "not_for_this_node"),
        // The overlay was set a moment ago, but has already expired or been removed.
        RuleState::Absent => with_state(entry, "ended"),
        RuleState::Rejected(why) => {
            let mut entry = with_state(entry, "rejected");
            entry["why"] = Value::from(why);
            entry
        }
    }
}

fn with_state(mut entry: Value, state: &str) -> Value {
    entry["state"] = Value::from(state);
    entry
}

/// The largest body that is parsed without `run_blocking`. That takes under a millisecond if the
/// body has no regular expressions.
const QUICK_BYTES: usize = 16 << 10;
/// How long a response waits for the rules to be active here.
const ACTIVATION_TIMEOUT: Duration = Duration::from_secs(5);
