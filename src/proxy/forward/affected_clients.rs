//! Identifies the client and URL path for which a target fails, and tries such requests at other
//! targets. In `balancer`, `affected_clients` and `stuck` then decide whether the target is
//! at fault.

use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

use http::StatusCode;
use tradewind_balancer::{AffectedClient, RequestTraits, TargetCell, hash};

use crate::exchange::Exchange;
use crate::routes::active::ActiveRule;
use crate::transport::fields::header_presence::HeaderPresence;

/// Identifies the client and path of a request. The client is identified by its hash key, or else
/// by its address.
pub(crate) fn of(exchange: &Exchange) -> AffectedClient {
    let address = || hash::quick(exchange.client_text().as_bytes()).into();
    let path = hash::quick(exchange.parts.uri.path().as_bytes());
    AffectedClient::new(exchange.hash_key.unwrap_or_else(address), path)
}

pub(super) fn traits_of(exchange: &Exchange) -> RequestTraits<'_> {
    let has_session = exchange.presence.cookie || exchange.presence.authorization;
    RequestTraits { path: exchange.parts.uri.path(), has_session }
}

/// Whether a read was diverted as a trial, and its `response` would replace the client's cookies. The
/// target then probably lacks the session, and has only sent a sign-in page.
#[inline]
pub(super) fn replaces_session(exchange: &Exchange, response: HeaderPresence) -> bool {
    response.set_cookie
        && exchange.presence.cookie
        && exchange.recorder.is_comparison.get()
        && exchange.is_safe()
}

/// Whether a bound client's request was diverted as a trial, and the other target has refused or
/// redirected it. That target probably lacks the session, so the request should return to its own.
#[inline]
pub(super) fn is_turned_away(rule: &ActiveRule, exchange: &Exchange, status: StatusCode) -> bool {
    exchange.recorder.is_comparison.get()
        && rule.binds_requests()
        && (status.is_client_error()
            || status.is_redirection() && status != StatusCode::NOT_MODIFIED)
}

/// Whether a 2xx `response` shows that the clients of other targets would be served here too. If
/// clients are bound to targets, only a diverted request shows that.
pub(super) fn vouches_for_others(
    rule: &ActiveRule,
    exchange: &Exchange,
    response: HeaderPresence,
) -> bool {
    (exchange.recorder.is_comparison.get() || !rule.binds_requests())
        && !replaces_session(exchange, response)
}

/// Diverts a request away from `chosen` as a trial, and returns the targets to avoid.
///
/// This happens when similar requests have long been failing at `chosen`. Only another target in
/// `among` can show whether the requests or the target are at fault.
#[inline]
pub(crate) fn avoided_for_trial(
    rule: &ActiveRule,
    exchange: &Exchange,
    chosen: usize,
    among: Range<usize>,
) -> Option<Vec<usize>> {
    let ActiveRule { stats, policy, .. } = rule;
    if !stats.doubts.load(Relaxed) || among.len() < 2 || policy.outlier.max_ejected <= 0.0 {
        return None;
    }

    let avoided = after_errors(rule, exchange, chosen, among.clone())
        .or_else(|| after_departures(rule, exchange, chosen, among))?;
    exchange.recorder.is_comparison.set(true);
    Some(avoided)
}

/// Diverts a request of the only client that gets errors from `chosen`.
fn after_errors(
    rule: &ActiveRule,
    exchange: &Exchange,
    chosen: usize,
    among: Range<usize>,
) -> Option<Vec<usize>> {
    let cells = rule.cells();
    let request = of(exchange);
    let suspect = cells.of(&rule.upstreams[chosen].known.cell);
    if !suspect.claim_trial_elsewhere(request, &rule.policy.outlier) {
        return None;
    }

    // If no target is left, avoid only `chosen`, because the others may have been repaired since.
    useless_targets(rule, among, |cell| cell.would_fail(request)).or(Some(vec![chosen]))
}

/// Diverts a read for a path on which clients have given up at `chosen`. A write could do harm at a
/// standby, and a tunnel would stay there.
fn after_departures(
    rule: &ActiveRule,
    exchange: &Exchange,
    chosen: usize,
    among: Range<usize>,
) -> Option<Vec<usize>> {
    let method = &exchange.parts.method;
    let is_read =
        method.is_safe() || rule.policy.retry.methods.iter().any(|it| it == method.as_str());
    let cells = rule.cells();
    let suspect = cells.own(&rule.upstreams[chosen].known.cell)?;

    let now = exchange.worker.clock.now();
    if !is_read
        || exchange.is_replayed()
        || exchange.upgrade.is_tunnel()
        || !suspect.claim_diversion(traits_of(exchange), now)
    {
        return None;
    }
    useless_targets(rule, among, |cell| {
        cell.has_departures() || cell.hangs(now) || cell.ignores_latest_request(now)
    })
}

/// Lists the targets that are unusable or would fail a trial, or returns `None` if that is all of them.
/// A trial avoids only these, so that it goes to a standby only if no primary is left.
fn useless_targets(
    rule: &ActiveRule,
    among: Range<usize>,
    would_fail: impl Fn(&TargetCell) -> bool,
) -> Option<Vec<usize>> {
    let cells = rule.cells();
    let is_useless = |index: &usize| {
        let upstream = &rule.upstreams[*index];
        would_fail(cells.of(&upstream.known.cell)) || upstream.weight == 0 || upstream.is_down()
    };

    let useless: Vec<usize> = among.clone().filter(is_useless).collect();
    (useless.len() < among.len()).then_some(useless)
}
