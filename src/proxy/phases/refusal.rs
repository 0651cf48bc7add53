//! Records why a request was refused and which rule or site decided, for the access log, the metrics
//! and the traffic summaries.
//!
//! All of this runs after the decision, so only refused requests pay for it.

use std::net::IpAddr;

use http::StatusCode;
use http::header::AUTHORIZATION;
use tradewind_model::ids::RuleId;
use tradewind_model::network::is_private;
use tradewind_model::reports::clients::ClientSet;
use tradewind_model::reports::refusal::{RefusalCause, RefusalReason};
use tradewind_platform::auth_failure::AuthFailure;
use tradewind_rules::filters::{ActiveFilters, ActiveLimit, AuthMethod};
use tradewind_telemetry::refusals::LoggedRefusal;

use crate::exchange::Exchange;
use crate::exchange::reply::LocalReply;
use crate::routes::active::RouteTraffic;
use crate::routes::policy::RulePolicy;
use crate::transport::failure::{DelegationFault, RequestFailure};
use crate::transport::fields::headers::{self, X_FORWARDED_FOR};

/// Records a failure if it is a refusal, unless its phase has recorded it already.
#[cold]
pub(crate) fn record_failure(exchange: &Exchange, failure: RequestFailure) {
    if exchange.recorder.is_refused() {
        return;
    }

    let rule = exchange.route.as_ref().map(|route| &route.id);
    let (cause, by) = match failure {
        RequestFailure::Denied(_) | RequestFailure::Closed => return record_denial(exchange),
        RequestFailure::PurgeDenied => {
            let refusal = LoggedRefusal { cause: RefusalCause::Access, filter: Some("cache") };
            let by =
                owner(exchange, |filters| filters.cache.all().any(|it| !it.purge_from.is_empty()));
            return record(exchange, refusal, by);
        }
        RequestFailure::NotDelegated(DelegationFault::Forbidden | DelegationFault::NotFound, _) => {
            let refusal = LoggedRefusal { cause: RefusalCause::Access, filter: Some("dispatch") };
            return record(exchange, refusal, rule);
        }
        RequestFailure::NoRoute => (RefusalCause::NoRule, None),
        RequestFailure::RuleFull => (RefusalCause::ConcurrencyLimit, full_level(exchange)),
        RequestFailure::QueueFull => (RefusalCause::ConcurrencyLimit, rule),
        RequestFailure::FairShare => (RefusalCause::FairShare, rule),
        RequestFailure::TooLarge => (RefusalCause::BodyLimit, level_with_body_limit(exchange)),
        RequestFailure::Overloaded | RequestFailure::ShareUsed(_) => (RefusalCause::Overload, None),
        RequestFailure::BadRequest(_)
        | RequestFailure::TargetTooLong
        | RequestFailure::HeadRejected
        | RequestFailure::Misdirected
        | RequestFailure::PassedThrough
        | RequestFailure::MethodRefused
        | RequestFailure::SlowRequest => (RefusalCause::BadRequest, None),
        _ => return,
    };

    record(exchange, LoggedRefusal { cause, filter: None }, by);
}

/// Records that a rate limit has refused the request. `client` is the name that reports show.
pub(super) fn record_rate_limit(exchange: &Exchange, limit: &ActiveLimit, client: &str) {
    let refusal = LoggedRefusal { cause: RefusalCause::RateLimit, filter: Some("rateLimit") };
    record(exchange, refusal, Some(&limit.rule));
    exchange.recorder.limited(&limit.text, client);
}

/// Records that an authentication method has refused the request with this reply. An unavailable
/// method is a failure, and is not recorded as a refusal.
pub(super) fn record_authentication(exchange: &Exchange, method: &AuthMethod, reply: &LocalReply) {
    let status = match reply {
        LocalReply::Response(response) => response.status(),
        LocalReply::Failure(failure) => failure.status(),
    };
    let Some(reason) = exchange.recorder.auth_failure() else { return };
    if status.is_server_error() {
        return;
    }

    // An auth service does not say why it refuses. Take a redirect, or a 401 for a request without
    // `Authorization`, to mean that credentials are missing.
    let asks_for_sign_in = status.is_redirection()
        || status == StatusCode::UNAUTHORIZED
            && !exchange.parts.headers.contains_key(AUTHORIZATION);
    let cause = match reason {
        AuthFailure::NoCredentials => RefusalCause::NoCredentials,
        AuthFailure::ServiceRefused if asks_for_sign_in => RefusalCause::NoCredentials,
        _ => RefusalCause::Authentication,
    };

    let filter = Some(match method {
        AuthMethod::Certificate(_) => "clientCertificate",
        AuthMethod::Basic(_) => "basicAuth",
        AuthMethod::Forward(_) => "forwardAuth",
        AuthMethod::Token(_) => "jwt",
    });
    let by = owner(exchange, |filters| filters.auth.all().any(|own| std::ptr::eq(own, method)));
    record(exchange, LoggedRefusal { cause, filter }, by);
}

/// The address that identifies a client in statistics. Behind a load balancer that is not a trusted
/// proxy, this is the address that the load balancer reports. It never affects how a request is
/// handled.
pub(super) fn counted_address(exchange: &Exchange) -> IpAddr {
    let address = exchange.client_address();
    if exchange.trusted.is_some() || !is_private(address) {
        return address;
    }

    let last = headers::members(&exchange.parts.headers, &X_FORWARDED_FOR).last();
    last.and_then(|member| str::from_utf8(member).ok()?.parse().ok()).unwrap_or(address)
}

/// Records the denial of an `access` filter, or of a rewrite that would have bypassed protection.
fn record_denial(exchange: &Exchange) {
    let Some(route) = &exchange.route else { return };
    let url = exchange.url();
    let request = exchange.match_input(&url);

    let mut answering = route.payload.policy.filters.answer.applying(&exchange.input);
    let (filter, by) = match answering.find(|it| it.protects() && it.answer(&request).is_some()) {
        Some(denying) => {
            let has_it = |filters: &ActiveFilters| {
                filters.answer.all().any(|own| std::ptr::addr_eq(own, denying))
            };
            ("access", owner(exchange, has_it))
        }
        None => ("rewrite", Some(&route.id)),
    };

    record(exchange, LoggedRefusal { cause: RefusalCause::Access, filter: Some(filter) }, by);
}

pub(super) fn record(exchange: &Exchange, refusal: LoggedRefusal, by: Option<&RuleId>) {
    let rule = if refusal.cause == RefusalCause::NoRule {
        let url = exchange.url();
        exchange.worker.routes.load().previous.find(&exchange.match_input(&url)).cloned()
    } else {
        exchange.route.as_ref().filter(|route| !route.is_site()).map(|route| route.id.clone())
    };

    let reason = RefusalReason { cause: refusal.cause, by: by.cloned() };
    let client = ClientSet::of(counted_address(exchange));
    exchange.worker.tally.refusals.count(rule, reason, client, exchange.recorder.auth_failure());
    exchange.recorder.refused(refusal, by.cloned());
}

/// Finds the rule or site whose filters satisfy `has_it`.
///
/// Several may do so, because equal settings share their filters. The most specific one has then
/// made the decision, and is returned.
pub(super) fn owner(
    exchange: &Exchange,
    has_it: impl Fn(&ActiveFilters) -> bool,
) -> Option<&RuleId> {
    first_level(exchange, |policy| has_it(&policy.filters))
}

/// The rule or site whose `maxRequestBody` applies; none if the node's own limit is lower.
fn level_with_body_limit(exchange: &Exchange) -> Option<&RuleId> {
    let limit = exchange.route.as_ref()?.payload.policy.limits.max_request_body?;
    if limit > exchange.worker.bounds.body {
        return None;
    }
    first_level(exchange, |policy| policy.limits.max_request_body.is_some())
}

/// The rule or site whose `maxInFlight` is reached. If none is full any more, returns the first one
/// that has such a limit.
fn full_level(exchange: &Exchange) -> Option<&RuleId> {
    let route = exchange.route.as_ref()?;
    let full = route.payload.policy.levels.iter().find(|level| level.is_full());
    full.map(|level| &level.id)
        .or_else(|| first_level(exchange, |policy| policy.limits.max_in_flight.is_some()))
}

fn first_level(exchange: &Exchange, is_wanted: impl Fn(&RulePolicy) -> bool) -> Option<&RuleId> {
    Some(exchange.route.as_ref()?.owner(is_wanted))
}
