//! Serves reads of `/v1/configuration`: JSON for API clients, and protobuf for peers that pull
//! rules.

use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::extract::{Path, RawQuery, State};
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use http::StatusCode;
use http::header::{ACCEPT, CONTENT_TYPE, ETAG, HeaderMap, HeaderValue};
use percent_encoding::percent_decode_str;
use serde_json::{Map, Value, json};
use tradewind_control::messages::peer::pull::pull_frame_chunks;
use tradewind_control::messages::problem_document::ProblemDocument;
use tradewind_control::port::caller::Caller;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_control::port::problem;
use tradewind_model::ids::{Epoch, NodeId, Revision, RuleId};
use tradewind_model::ledger::delta::{Changes, Delta};
use tradewind_model::ledger::head::Position;
use tradewind_model::ledger::record::Body as RuleBody;
use tradewind_model::ledger::rule_set::{Effective, Origin, Overlay, RuleSet};
use tradewind_model::moment::Moment;
use tradewind_model::protocol::exchange::PullFrame;
use tradewind_model::record_kind::RecordKind;
use tradewind_rules::documents::document::{rollout_json, rule_data_to_json};
use tradewind_rules::documents::rollout_proto::rollout_of;
use tradewind_rules::documents::secrets::{has_secrets, hide_json};
use tradewind_rules::documents::unknown_fields::complete_rule_json;
use tradewind_rules::syntax::quantity::show_duration;

use super::super::view::NodeView;
use super::preconditions::{is_not_modified, rule_tag};
use super::state::PeerState;
use crate::peers::client::PROTOBUF;

/// `GET /v1/configuration`: returns all rules, the rules in `?rule=`, or the changes `?since=` a
/// position.
pub(super) async fn list_rules(
    State(server): State<ErasedArc<PeerState>>,
    Extension(caller): Extension<Caller>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Response {
    let selection = match ConfigurationQuery::parse(query.as_deref().unwrap_or_default()) {
        Ok(selection) => selection,
        Err(document) => return problem::answer(&document),
    };

    let view = server.view.load_full();
    let protobuf =
        headers.get(ACCEPT).is_some_and(|accept| accept.as_bytes() == PROTOBUF.as_bytes());

    // Refuse the signed forms to a caller who may not see their secrets. Hiding the secrets
    // would break the signature.
    let is_signed = protobuf || selection.since.is_some();
    if is_signed && server.run_expensive(|| has_hidden_secrets(&view, &caller)).await {
        let detail = "the requested format exposes secrets, so it is restricted to nodes and \
                      callers with write access to the requested rules";
        return problem::response(StatusCode::FORBIDDEN, "forbidden", detail);
    }

    match (selection.since, protobuf) {
        (Some(since), true) => frames(since_frames(&view, since)),
        (None, true) => frames(override_frames(&view, &selection.rules)),
        (Some(since), false) => server.run_expensive(|| since_json(&view, since)).await,
        (None, false) => {
            let now = server.clock.now();
            let here = (&server.node, server.region.as_str());
            server
                .run_expensive(|| {
                    whole_json(&view, &selection.rules, &headers, (here, now), &caller)
                })
                .await
        }
    }
}

/// `GET /v1/configuration/{rule}`: returns one rule, with its overlay if it has one.
pub(super) async fn show_rule(
    State(server): State<ErasedArc<PeerState>>,
    Extension(caller): Extension<Caller>,
    Path(rule): Path<String>,
    headers: HeaderMap,
) -> Response {
    let view = server.view.load_full();
    let set = &view.status.rule_set;
    let Some(id) = RuleId::parse(&rule).filter(|id| id.kind() != RecordKind::Certificate) else {
        return problem::answer(&no_such_rule(&rule));
    };

    // A rule may exist only as an overlay, or may be retired.
    let now = server.clock.now();
    let Some(effective) = set.effective(&id) else {
        return match overlay_json(set, &id, now) {
            Some(overlay) => {
                let entry = json!({ "overlay": overlay });
                problem::json(StatusCode::OK, &redacted(entry, set, &id, &caller))
            }
            None => problem::answer(&no_such_rule(&rule)),
        };
    };
    if effective.body.is_retired() {
        let document =
            no_such_rule(&rule).with("version", effective.version.get()).with("retired", true);
        return problem::answer(&document);
    }

    // Respond with 304 if the client's copy is current.
    let overlay = overlay_json(set, &id, now).map(|overlay| overlay.to_string());
    let tag = rule_tag(&effective, overlay.as_deref());
    if is_not_modified(&headers, &tag) {
        return not_modified(&tag);
    }

    let entry = entry_json(set, &effective, (&server.node, &server.region), now);
    with_tag(problem::json(StatusCode::OK, &redacted(entry, set, &id, &caller)), &tag)
}

/// Hides the secrets in a rule's JSON entry, unless the caller may see them.
fn redacted(mut entry: Value, set: &RuleSet, id: &RuleId, caller: &Caller) -> Value {
    let stored = set.effective(id).and_then(|effective| effective.body.data().cloned());
    let overlay = set.overlays.get(id).map(|overlay| &overlay.data);
    if !stored.iter().chain(overlay).all(|data| caller.sees(id.as_str(), data)) {
        hide_json(&mut entry);
    }
    entry
}

/// Whether the signed form of the rules has secrets that a caller may not see.
fn has_hidden_secrets(view: &NodeView, caller: &Caller) -> bool {
    let set = &view.status.rule_set;
    let records = set.ledger.iter().flat_map(|ledger| ledger.records());
    let records = records.map(|record| (&record.id, &record.body));
    let overrides = set.overrides.iter().map(|held| (&held.id, &held.body));
    let rules = records.chain(overrides).filter(|(id, _)| id.kind() == RecordKind::Rule);

    let mut rules = rules.filter_map(|(id, body)| Some((id.as_str(), body.data()?)));
    rules.any(|(id, data)| !caller.sees(id, data) && has_secrets(data))
}

/// The query parameters of `GET /v1/configuration`.
struct ConfigurationQuery {
    rules: Vec<RuleId>,
    /// The position in `?since=`, if given. `Some(None)` requests the whole ledger.
    since: Option<Option<Position>>,
}

impl ConfigurationQuery {
    fn parse(query: &str) -> Result<ConfigurationQuery, Box<ProblemDocument>> {
        let mut selection = ConfigurationQuery { rules: Vec::new(), since: None };
        let bad = |name: &str, detail: &str| {
            let what = "invalid query string";
            let document = problem::of(StatusCode::BAD_REQUEST, "bad_query", what);
            Box::new(document.error(format!("?{name}"), "invalid", detail))
        };

        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            match name {
                "rule" => {
                    let value = &percent_decode_str(value).decode_utf8_lossy();
                    let id = RuleId::parse(value).ok_or_else(|| bad("rule", "invalid rule id"))?;
                    if selection.rules.len() >= tradewind_model::limits::PULL_RULES {
                        return Err(bad("rule", "too many rules requested"));
                    }
                    selection.rules.push(id);
                }
                "since" => {
                    let position = parse_position(value)
                        .ok_or_else(|| bad("since", "expected EPOCH:REVISION"))?;
                    selection.since = Some(Some(position).filter(|at| at.epoch.0 > 0));
                }
                other => return Err(bad(other, "unknown parameter")),
            }
        }

        Ok(selection)
    }
}

/// Parses `EPOCH:REVISION`. A client sends `0:0` to request the whole ledger.
pub(super) fn parse_position(text: &str) -> Option<Position> {
    let text = percent_decode_str(text).decode_utf8_lossy();
    let (epoch, revision) = text.split_once(':')?;
    let number = |text: &str| text.parse::<u64>().ok().filter(|number| *number < 1 << 53);
    Some(Position { epoch: Epoch(number(epoch)?), revision: Revision(number(revision)?) })
}

/// Builds the response to a peer's pull of the ledger: the proofs of cluster key rotations, the
/// orchestrator's newest beacon, and the changes.
pub(super) fn since_frames(view: &NodeView, since: Option<Position>) -> Vec<PullFrame> {
    let mut frames: Vec<PullFrame> = view.links.iter().copied().map(PullFrame::Link).collect();
    frames.extend(view.beacon.map(PullFrame::Beacon));
    frames.push(match changes(view, since) {
        Some(delta) => {
            tracing::debug!(
                since = since.map(|position| position.revision.0),
                revision = delta.to.head.revision.0,
                rules = delta.records.len(),
                "answering a pull"
            );
            PullFrame::Delta(delta)
        }
        None => PullFrame::Current,
    });
    frames
}

fn changes(view: &NodeView, since: Option<Position>) -> Option<Delta> {
    let ledger = view.status.rule_set.ledger.as_ref()?;
    match ledger.changes_since(since) {
        Changes::Current => None,
        Changes::Delta(delta) => Some(delta),
    }
}

fn override_frames(view: &NodeView, ids: &[RuleId]) -> Vec<PullFrame> {
    let mut frames: Vec<PullFrame> = view.links.iter().copied().map(PullFrame::Link).collect();
    let held = ids.iter().filter_map(|id| view.status.rule_set.overrides.of(id));
    frames.extend(held.map(|held| PullFrame::Override((**held).clone())));
    frames
}

/// Builds a streaming response. Each frame is encoded only after the previous one was sent.
pub(super) fn frames(frames: Vec<PullFrame>) -> Response {
    let chunks = frames.into_iter().flat_map(|frame| {
        pull_frame_chunks(&frame).map(|chunk| Ok::<_, !>(chunk.freeze())).collect::<Vec<_>>()
    });

    let mut response = Body::from_stream(tokio_stream::iter(chunks)).into_response();
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(PROTOBUF));
    response
}

/// Responds with the ledger's changes as JSON. For each rule, `raw` has the signed bytes, and
/// `data` has their readable form.
fn since_json(view: &NodeView, since: Option<Position>) -> Response {
    let Some(delta) = changes(view, since) else {
        return problem::json(StatusCode::OK, &json!({ "current": true }));
    };

    let mut rules = Map::new();
    for record in &delta.records {
        let mut entry = json!({
            "version": record.version.get(),
            "revision": record.revision.0,
            "createdMs": record.created.0,
            "changedMs": record.changed.0,
        });
        match &record.body {
            RuleBody::Retired => entry["retired"] = Value::Bool(true),
            RuleBody::Live(raw) => {
                entry["raw"] = Value::String(BASE64.encode(raw));
                entry["data"] = rule_data_to_json(raw).unwrap_or(Value::Null);
            }
        }
        rules.insert(record.id.to_string(), entry);
    }

    let head = delta.to.head;
    let body = json!({
        "replace": delta.is_replace(),
        "head": {
            "cluster": BASE64.encode(head.cluster.0),
            "epoch": head.epoch.0,
            "revision": head.revision.0,
            "floor": head.floor.0,
            "top": head.top,
            "fingerprint": BASE64.encode(head.fingerprint.0),
            "key": BASE64.encode(delta.to.key.0),
            "signature": BASE64.encode(delta.to.signature.0),
        },
        "rules": rules,
    });
    problem::json(StatusCode::OK, &body)
}

/// Responds with the rules in `only` as JSON, or with all rules if `only` is empty.
fn whole_json(
    view: &NodeView,
    only: &[RuleId],
    headers: &HeaderMap,
    (here, now): (Here<'_>, Moment),
    caller: &Caller,
) -> Response {
    let set = &view.status.rule_set;
    let tag = whole_tag(set, now);
    if is_not_modified(headers, &tag) {
        return not_modified(&tag);
    }

    // List each live rule, and each rule that exists only as an overlay.
    let ids = if only.is_empty() { set.ids() } else { only.to_vec() };
    let mut rules = Map::new();
    for id in ids.into_iter().filter(|id| id.kind() != RecordKind::Certificate) {
        match set.effective(&id).filter(|effective| !effective.body.is_retired()) {
            Some(effective) => {
                let entry = entry_json(set, &effective, here, now);
                rules.insert(id.to_string(), redacted(entry, set, &id, caller));
            }
            None => {
                if let Some(overlay) = overlay_json(set, &id, now) {
                    let entry = json!({ "overlay": overlay });
                    rules.insert(id.to_string(), redacted(entry, set, &id, caller));
                }
            }
        }
    }

    with_tag(problem::json(StatusCode::OK, &Value::Object(rules)), &tag)
}

fn entry_json(set: &RuleSet, effective: &Effective, here: Here<'_>, now: Moment) -> Value {
    let origin = match &effective.origin {
        Origin::Ledger => "ledger".to_string(),
        Origin::Override(node) => format!("override:{node}"),
        Origin::File => "file".to_string(),
    };
    let data = effective.body.data().and_then(|data| complete_rule_json(data));
    let mut entry = json!({ "version": effective.version.get(), "origin": origin, "data": data });

    if let Some(rollout) = effective.body.data().and_then(rollout_of) {
        entry["rollout"] = rollout_json(&rollout);
        entry["rollout"]["usesNew"] = rollout.includes(here.0, here.1).into();
    }
    if let Some(overlay) = overlay_json(set, &effective.id, now) {
        entry["overlay"] = overlay;
    }
    entry
}

/// The name and the region of this node.
type Here<'a> = (&'a NodeId, &'a str);

fn overlay_json(set: &RuleSet, id: &RuleId, now: Moment) -> Option<Value> {
    let overlay = set.overlays.get(id)?;
    let data = rule_data_to_json(&overlay.data).unwrap_or(Value::Null);
    Some(json!({ "ttl": show_duration(remaining_ttl(overlay, now)), "data": data }))
}

/// Returns the remaining lifetime of an overlay, in whole seconds and at least one.
fn remaining_ttl(overlay: &Overlay, now: Moment) -> Duration {
    Duration::from_secs(overlay.until.since(now).as_secs().max(1))
}

/// Computes the ETag of the list of rules. It extends the rule set's tag with the versions from the
/// rules file and the remaining lifetimes of overlays.
fn whole_tag(set: &RuleSet, now: Moment) -> String {
    let mut hasher = blake3::Hasher::new();
    hasher.update(set.tag().as_bytes());

    for (id, rule) in &set.file {
        let line = format!("{id} {} {}\n", rule.version.get(), rule.created.0);
        hasher.update(line.as_bytes());
    }
    for (id, overlay) in &set.overlays {
        hasher.update(format!("{id} {}\n", remaining_ttl(overlay, now).as_secs()).as_bytes());
    }

    format!("\"{}\"", &hasher.finalize().to_hex()[..24])
}

fn not_modified(tag: &str) -> Response {
    with_tag(StatusCode::NOT_MODIFIED.into_response(), tag)
}

fn with_tag(mut response: Response, tag: &str) -> Response {
    if let Ok(tag) = HeaderValue::from_bytes(tag.as_bytes()) {
        response.headers_mut().insert(ETAG, tag);
    }
    response
}

fn no_such_rule(id: &str) -> ProblemDocument {
    let detail = format!("rule {id:?} not found on this node");
    problem::of(StatusCode::NOT_FOUND, "no_such_rule", &detail)
}
