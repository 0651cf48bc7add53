//! The endpoints for operating a node: status, events, health checks, metrics and draining.

use std::sync::atomic::Ordering::Relaxed;

use axum::extract::{RawQuery, State};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::StatusCode;
use http::header::{CONTENT_TYPE, HeaderMap};
use serde_json::json;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::BroadcastStream;
use tokio_stream::wrappers::errors::BroadcastStreamRecvError;
use tradewind_control::messages::not_stored::NotStored;
use tradewind_control::messages::peer::json::RejectedJson;
use tradewind_control::messages::peer::json::status::{
    KnownOrchestrator, RuleCounts, StatusDocument,
};
use tradewind_control::messages::stream::traffic_proto;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_control::port::{exposition, problem};
use tradewind_model::lock::Locked;
use tradewind_model::moment::millis;
use tradewind_model::protocol::follow::RejectedRule;
use tradewind_model::readiness::NotReadyCause;
use tradewind_model::release;
use tradewind_model::release::VERSION;
use tradewind_proto::convert::Field;
use tradewind_replication::effects::{Event, Input};
use tradewind_telemetry::metric_text::{own_expiry, samples, value};

use super::super::message::DriverMessage;
use super::super::view::{NodeView, Revocation};
use super::event_stream::event_stream;
use super::state::PeerState;
use crate::peers::client::{PROTOBUF, SUMMARY_HEADER};
use crate::reports::{cache_summary, readiness};
use crate::traffic::limits;

/// `GET /v1/status`: returns the state of this node.
pub(super) async fn status(State(server): State<ErasedArc<PeerState>>) -> Response {
    let view = server.view.load();
    let status = &view.status;
    let now = server.clock.now();
    let since = now.since(view.at);

    let (active, not_here, rejected) = server.activator.counts();
    let head = status.rule_set.ledger.as_ref().map(|ledger| *ledger.head());
    let behind = if status.behind.is_zero() { 0 } else { millis(status.behind + since) };
    let disk = server.disk.last_error();
    let orchestrators = status.orchestrators.iter().map(|(url, time)| KnownOrchestrator {
        url: url.to_string(),
        connect_ms: time.map(|time| time.as_secs_f64() * 1e3),
    });
    // Unlike a report to the orchestrator, the status includes the full reason for a rejection.
    let rejection = |one: &RejectedRule| RejectedJson { why: one.why.clone(), ..one.to_wire() };

    let body = StatusDocument {
        node: server.node.to_string(),
        region: server.region.clone(),
        version: VERSION.to_owned(),
        commit: release::commit_of(server.release).map(str::to_owned),
        cluster: head.map(|head| head.cluster.to_string()),
        fingerprint: head.map(|head| head.fingerprint.to_string()),
        accepted: server.disk.position().to_wire(),
        active: status.active.to_wire(),
        known: status.known.to_wire(),
        behind_ms: behind,
        staleness_ms: status.staleness.map(|staleness| millis(staleness + since)),
        feed: status.feed.into(),
        path: status.path.to_wire(),
        orchestrator: view.orchestrator.as_deref().map(str::to_owned),
        orchestrators: orchestrators.collect(),
        provisional: view.is_provisional,
        confirmed: status.confirmed,
        trust: status.trust.as_str().to_owned(),
        alarm: status.alarm.clone(),
        not_following: view.not_following.as_deref().map(str::to_owned),
        rules_missing: view.rules_missing.as_deref().map(str::to_owned),
        rules: RuleCounts { active, not_here, rejected },
        rejected: status.rejected.iter().map(rejection).collect(),
        overrides: status.rule_set.overrides.len(),
        overlays: status.rule_set.overlays.len(),
        rules_file: server.rules_file.load().to_string(),
        neighbours: view.neighbours.len(),
        unresolved: (**server.unresolved.load()).clone(),
        draining: status.draining || is_drained_by_revocation(&server, &view),
        drain_kept: view.keeps_drain,
        disk_failing: disk.is_some(),
        disk_trouble: disk.map(|why| why.to_string()),
        requests: server.requests.answered(),
    };
    problem::json(StatusCode::OK, &json!(body))
}

/// Serialises an engine event for `GET /v1/events`.
pub(crate) fn event_json(event: &Event) -> String {
    let body = match event {
        Event::Applied { position: at, rules, path, replaced } => json!({
            "event": "applied", "position": { "epoch": at.epoch.0, "revision": at.revision.0 },
            "rules": rules, "path": path.as_str(), "replaced": replaced,
        }),
        Event::Refused { reason, from } => json!({
            "event": "refused", "reason": reason, "from": from.map(|from| from.to_string()),
        }),
        Event::OverrideTaken(id, version, node) => json!({
            "event": "override", "rule": id.as_str(), "version": version.get(),
            "node": node.as_str(),
        }),
        Event::OverrideVoid(id, version) => json!({
            "event": "override_void", "rule": id.as_str(), "version": version.get(),
        }),
        Event::Feed(state) => json!({ "event": "feed", "state": state.as_str() }),
        Event::NeighbourUp(peer) => json!({ "event": "neighbour_up", "peer": peer.to_string() }),
        Event::NeighbourDown(peer) => {
            json!({ "event": "neighbour_down", "peer": peer.to_string() })
        }
        Event::Alarm(alarm) => json!({ "event": "alarm", "alarm": alarm }),
        Event::Trusted(key, _) => json!({ "event": "trusted", "key": key.to_string() }),
    };
    body.to_string()
}

/// `GET /v1/traffic`: returns the latest traffic summary, for the dashboards of neighbours.
pub(super) async fn traffic(State(server): State<ErasedArc<PeerState>>) -> Response {
    let (number, summary) = server.page.own_summary();
    let headers = [(CONTENT_TYPE.as_str(), PROTOBUF), (SUMMARY_HEADER, &number.to_string())];
    (headers, traffic_proto::encode(&summary)).into_response()
}

/// `GET /v1/events`: streams the engine's events as server-sent events. A reader that falls behind
/// receives the number of events that it missed.
pub(super) async fn events(State(server): State<ErasedArc<PeerState>>) -> Response {
    let lines = BroadcastStream::new(server.events.subscribe()).map(|line| {
        let line = match line {
            Ok(line) => format!("data: {line}\n\n"),
            Err(BroadcastStreamRecvError::Lagged(missed)) => {
                format!("data: {{\"event\":\"missed\",\"count\":{missed}}}\n\n")
            }
        };
        Bytes::from(line)
    });
    event_stream(lines)
}

/// `POST /v1/drain` and `POST /v1/undrain`: takes the node out of service, or puts it back. With
/// `?keep`, a drain persists across restarts.
pub(super) async fn set_draining(
    State(server): State<ErasedArc<PeerState>>,
    RawQuery(query): RawQuery,
    draining: bool,
) -> Response {
    let keep = query
        .unwrap_or_default()
        .split('&')
        .any(|pair| matches!(pair, "keep" | "keep=true" | "keep=1"));

    if !draining && is_drained_by_revocation(&server, &server.view.load()) {
        let detail = "cannot undrain a node that was taken out of service by `revoke --drain`; \
            rejoin the fleet with a new token";
        return problem::response(StatusCode::CONFLICT, "revoked", detail);
    }

    // Sending fails only while the node shuts down.
    let _ = server.notes.send(DriverMessage::input(Input::Drain(draining))).await;

    let mut body = json!({ "draining": draining });
    if draining && !keep {
        return problem::json(StatusCode::OK, &body);
    }
    if draining {
        let _ = server.notes.send(DriverMessage::KeepDrain).await;
    }

    // Wait until the change is stored, because the caller may restart the node right after the
    // response.
    let (done, settled) = tokio::sync::oneshot::channel();
    let _ = server.notes.send(DriverMessage::Settled(done)).await;
    let _ = settled.await;

    let is_kept = server.view.load().keeps_drain;
    if is_kept != draining
        && let Some(why) = server.disk.last_error()
    {
        return problem::not_stored(&NotStored { why: why.to_string() }.to_string());
    }

    if draining {
        body["kept"] = is_kept.into();
    }
    problem::json(StatusCode::OK, &body)
}

/// `GET /livez`: the liveness check, which always succeeds.
pub(super) async fn livez() -> Response {
    "ok\n".into_response()
}

/// `GET /readyz` and `GET /healthz`: the readiness check, which succeeds if a first rule set is
/// active and the node is in service.
pub(super) async fn readyz(
    State(server): State<ErasedArc<PeerState>>,
    RawQuery(query): RawQuery,
) -> Response {
    let view = server.view.load();
    let checks = readiness_checks(&server, &view);
    let ready = checks.iter().all(|(_, fine, _)| *fine);

    let mut text = String::new();
    if query.as_deref().is_some_and(|query| query.contains("verbose")) || !ready {
        for (name, fine, what) in checks {
            let mark = if fine { '+' } else { '-' };
            text.push_str(&format!("[{mark}] {name}: {what}\n"));
        }
        write_warnings(&server, &view, &mut text);
    }
    text.push_str(if ready { "ready\n" } else { "not ready\n" });

    let code = if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (code, text).into_response()
}

/// The conditions of `/readyz`: the name of each, whether it holds, and its description.
fn readiness_checks<'v>(
    server: &PeerState,
    view: &'v NodeView,
) -> [(&'static str, bool, &'v str); 4] {
    let status = &view.status;
    let stalled = server.clock.now().since(view.at) > STALL_TIMEOUT;
    let waits = !status.rule_set.has_ledger() && !server.orchestrators.is_empty();
    let missing = view.rules_missing.as_deref();
    let loaded = !waits && (status.active.is_some() || status.rule_set.ledger.is_none());
    let has_rules = loaded && missing.is_none();
    let has_sources = !has_rules || server.auth_sources.has_started();

    let service = if is_drained_by_revocation(server, view) {
        ("service", false, "this node was revoked with --drain and must rejoin the fleet")
    } else {
        ("service", !status.draining && !server.ended.load(Relaxed), "not draining")
    };

    [
        ("rules", has_rules, missing.unwrap_or("the initial rule set is active")),
        ("authentication", has_sources, "the initial load of password files and keys has finished"),
        service,
        ("control", !stalled, "the control loop is responsive"),
    ]
}

fn is_drained_by_revocation(server: &PeerState, view: &NodeView) -> bool {
    let stored = server.joined.as_ref().and_then(|joined| joined.revocation());
    view.revocation.max(stored) == Some(Revocation::Drained)
}

/// Why `/readyz` fails, if it does.
pub(crate) fn not_ready_cause(server: &PeerState) -> Option<NotReadyCause> {
    let view = server.view.load();
    let failed = readiness_checks(server, &view).into_iter().filter(|(_, holds, _)| !holds);
    let causes = failed.map(|(name, ..)| match name {
        "service" => NotReadyCause::Draining,
        "control" => NotReadyCause::Stalled,
        _ => NotReadyCause::Starting,
    });
    causes.max()
}

/// Appends a line for each problem that does not affect readiness.
fn write_warnings(server: &PeerState, view: &NodeView, text: &mut String) {
    let status = &view.status;
    let mut warn = |line: String| text.push_str(&format!("[!] {line}\n"));

    if let Some(why) = &view.not_following {
        warn(format!("orchestrator: {why}"));
    }
    if !status.alarm.is_empty() {
        warn(format!("alarm: {}", status.alarm));
    }

    for one in status.rejected.iter().take(REJECTED_SHOWN) {
        warn(format!("rule {}: version {} is not active: {}", one.id, one.version.get(), one.why));
    }
    let auth_problems = server.auth_sources.problems(&server.published.load(), server.clock.now());
    for problem in auth_problems.iter().take(REJECTED_SHOWN) {
        warn(format!("authentication: {problem}"));
    }

    for (url, why) in server.unresolved.load().iter() {
        warn(format!("name: {url}: {why}"));
    }
    if let Some(why) = server.disk.last_error() {
        warn(format!("disk: failed to save state: {why}"));
    }

    let certificates = server.traffic.certificates.iter();
    let now = std::time::SystemTime::now();
    for line in certificates.flat_map(|all| all.warnings(now)).take(CERTIFICATES_SHOWN) {
        warn(format!("certificate: {line}"));
    }

    if !status.behind.is_zero() {
        warn(String::from("stale: this node is behind the latest known rule revision"));
    }
}

/// `GET /metrics`: returns the node's Prometheus metrics.
pub(super) async fn metrics(
    State(server): State<ErasedArc<PeerState>>,
    headers: HeaderMap,
) -> Response {
    exposition::response(
        &headers,
        exposition::DefaultFormat::Text,
        server.run_expensive(|| scrape(&server)).await,
    )
}

fn scrape(server: &PeerState) -> String {
    let now = server.clock.now();
    let (rows, budgets, verdicts, ejected) = {
        let routes = server.routes.locked();
        let budgets = routes.retry_budgets(MAX_RETRY_BUDGET_SERIES, now);
        (routes.latency_rows(now), budgets, routes.verdicts(), routes.ejected(now))
    };

    // Let each component write its own metrics.
    let mut text = String::new();
    write_process(server, &mut text);
    server.requests.write(&mut text);
    cache_summary::write_metrics(server.cache_store.statistics(), &mut text);
    server.shared_limits.write_metrics(&mut text);
    readiness::write_metrics(&server.published.load(), &mut text);

    // Add the health of targets and the retry budgets of rules.
    let verdicts = verdicts
        .into_iter()
        .map(|(target, check, well)| ([("target", target), ("check", check)], u8::from(well)));
    let help = "Whether the target is passing its health check (1) or not (0).";
    samples("tradewind_target_healthy", "gauge", help, verdicts, &mut text);

    let ejected = ejected.into_iter().map(|target| ([("target", target.to_string())], 1));
    let help = "1 while the target is ejected or on probation after an ejection.";
    samples("tradewind_target_ejected", "gauge", help, ejected, &mut text);

    let budgets = budgets.iter().map(|(rule, left)| ([("rule", rule.as_str())], left));
    let help = "Remaining fraction of the rule's retry budget.";
    samples("tradewind_retry_budget_remaining_ratio", "gauge", help, budgets, &mut text);

    write_waiting_and_roles(server, &mut text);
    server.metrics.write(&server.view.load(), &server.activator, &rows, now, &mut text);
    text
}

/// Writes how many requests wait for a target, and which targets hold roles.
fn write_waiting_and_roles(server: &PeerState, text: &mut String) {
    let waiting = server.routes.locked().waiting_requests(MAX_GAUGE_SERIES);
    let waiting = waiting.iter().map(|(rule, count)| ([("rule", rule.as_str())], count));
    let help = "Requests and connections that are waiting for an available target.";
    samples("tradewind_requests_waiting", "gauge", help, waiting, text);

    let targets = server.routes.locked().role_holders(MAX_GAUGE_SERIES);
    let targets = targets.into_iter().map(|(rule, upstream, holds_role)| {
        let mut labels =
            vec![("rule", rule.to_string()), ("target", upstream.known.text.to_string())];
        labels.extend(upstream.replica().map(|ip| ("replica", ip.to_string())));
        (labels, u8::from(holds_role))
    });
    let help =
        "Whether the target holds the role that the rule's health check selects (1) or not (0).";
    samples("tradewind_target_role", "gauge", help, targets, text);
}

/// Writes the metrics for the node's identity, memory, disk, access log and certificates.
fn write_process(server: &PeerState, text: &mut String) {
    let commit = release::commit_of(server.release).unwrap_or("");
    let labels = [
        ("node", server.node.as_str()),
        ("region", &server.region),
        ("version", VERSION),
        ("commit", commit),
    ];
    samples("tradewind_node_info", "gauge", "Node information; always 1.", [(labels, 1)], text);

    // Write the single values, skipping those that are unavailable.
    let limit = server.traffic.ceilings.memory_limit();
    let lost = server.access_log.as_ref().map(|log| log.dropped());
    let failing = u64::from(server.disk.last_error().is_some());
    let provisional = u64::from(server.view.load().is_provisional);
    let metrics = [
        ("tradewind_provisional", "gauge", Some(provisional), "1 while the node is provisional."),
        ("tradewind_memory_bytes", "gauge", limits::resident(), "Resident memory."),
        ("tradewind_memory_limit_bytes", "gauge", limit, "Memory limit of the node in bytes."),
        (
            "tradewind_disk_failing",
            "gauge",
            Some(failing),
            "1 if the node is failing to save its state to disk.",
        ),
        ("tradewind_access_log_dropped_total", "counter", lost, "Access log lines dropped."),
    ];
    for (name, kind, reading, help) in metrics {
        if let Some(reading) = reading {
            value(name, kind, help, reading, text);
        }
    }

    // Write when the certificate files and the node's own certificate expire.
    let expiries = server.traffic.certificates.iter().flat_map(|all| all.expiries());
    let expiries = expiries.map(|(file, expiry)| ([("file", file.display().to_string())], expiry));
    let help = "Expiry time of the certificate file, in seconds since the Unix epoch.";
    samples("tradewind_certificate_expiry_timestamp_seconds", "gauge", help, expiries, text);

    let own = server.tls.as_ref().and_then(|tls| tls.validity());
    own_expiry(own.map(|(_, expires)| expires), text);
}

/// `GET /version`: returns the program's version and commit.
pub(super) async fn version(State(server): State<ErasedArc<PeerState>>) -> Response {
    problem::json(
        StatusCode::OK,
        &json!({ "version": VERSION, "commit": release::commit_of(server.release) }),
    )
}

/// The most rejected rules, and the most authentication problems, that `/readyz` lists.
const REJECTED_SHOWN: usize = 10;
/// The most certificate warnings that `/readyz` lists.
const CERTIFICATES_SHOWN: usize = 10;
/// The most rules that get their own series in the retry budget metric.
const MAX_RETRY_BUDGET_SERIES: usize = 100;
/// The most series in the metrics of waiting requests and of roles.
const MAX_GAUGE_SERIES: usize = 1_000;
/// The engine is considered stalled if it has published no `NodeView` for this long. It publishes
/// one after each input, and normally gets an input at least every few seconds.
const STALL_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);
