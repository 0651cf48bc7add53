//! Explains the phases after authentication: the rewrite, the rule's own response, and target
//! selection.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

use http::StatusCode;
use http::header::{TRANSFER_ENCODING, UPGRADE};
use tradewind_balancer::hedge::{Hedging, MIN_RESPONSES};
use tradewind_model::moment::Moment;
use tradewind_model::readiness::NotReady;
use tradewind_model::rule::pool::PoolName;
use tradewind_model::rule::{Action, Balance, Respond};
use tradewind_model::text::plural::plural;
use tradewind_rules::filters::kinds::rewrite::changes_host;
use tradewind_rules::syntax::quantity::{show_duration, show_size};

use super::explanation::{ExplainedStep, Flow, RequestVerdict, TARGETS, Trace};
use super::response::edit_headers;
use super::routed::RoutedRequest;
use super::targets::{self, ExplainedTarget};
use crate::exchange::OutgoingUrl;
use crate::forward::hedge;
use crate::phases::rewrite::{
    Rewriting, check_published, rewritten_within_protection, unchanged_path,
};
use crate::phases::{mirror, redirect, rewrite_protection};
use crate::routes::active::RouteTraffic;
use crate::routes::route_targets::RouteTargets;
use crate::transport::failure::RequestFailure;
use crate::transport::fields::headers;

/// The URL for the target, if a `rewrite` or `hostHeader` changes it.
pub(super) fn rewrite(
    request: &RoutedRequest<'_>,
    trace: &mut Trace,
) -> Result<Option<OutgoingUrl>, Box<RequestVerdict>> {
    let rewritten = rewrite_by_filter(request, trace)?;
    let is_host_rewritten =
        request.filters().rewrite.applying(&request.input).next().is_some_and(changes_host);
    if !request.route.payload.policy.forwarding.sends_target_host || is_host_rewritten {
        return Ok(rewritten);
    }

    trace.steps.push(ExplainedStep::new(
        "hostHeader",
        Some(request.route),
        "sets the Host header to each target's own host name",
    ));
    let outgoing = rewritten.unwrap_or_else(|| OutgoingUrl {
        uri: unchanged_path(request.parts).map(Into::into).unwrap_or_default(),
        ..OutgoingUrl::default()
    });
    Ok(Some(OutgoingUrl { host: None, ..outgoing }))
}

/// Explains the first `rewrite` that applies, and returns the rewritten URL.
fn rewrite_by_filter(
    request: &RoutedRequest<'_>,
    trace: &mut Trace,
) -> Result<Option<OutgoingUrl>, Box<RequestVerdict>> {
    if !request.route.forwards() {
        return Ok(None);
    }

    // Refuse a path that could escape from the paths that the rule matches.
    check_published(&request.route.matched().rule, &request.url.path, request.prefix).map_err(|failure| {
        let text =
            "a target could interpret part of this path as `..` and serve a path outside the \
             rule's match";
        ExplainedStep::new("path", Some(request.route), text).refuses("invalid", failure)
    })?;

    let filters = request.filters();
    let mut rewrites = filters.rewrite.sourced(&request.input);
    let Some(filter) = rewrites.find(|it| request.applies(it, trace)) else { return Ok(None) };

    // Apply the rewrite, and refuse the request if that fails or bypasses a protection.
    let headers = request.authenticated_headers();
    let filler = request.filler(&headers);
    let RoutedRequest { routes, parts, prefix, .. } = *request;
    let rewriting = Rewriting { filler, parts, prefix, is_from_trusted_proxy: false };
    let outgoing = rewritten_within_protection(&rewriting, filter.does, |chosen, neutral| {
        rewrite_protection::is_bypassed(routes, filters, &filler, &parts.method, chosen, neutral)
    });

    let outgoing = outgoing.map_err(|failure| {
        let text = match failure {
            RequestFailure::Denied(_) => {
                "a header or query parameter would rewrite the request to a protected path"
            }
            other => other.detail(),
        };
        request.step(filter.source, text).refuses("rewrite", failure)
    })?;

    // Describe the new URL.
    let mut text = format!("the target receives {}", outgoing.uri);
    if let Some(host) = outgoing.host.as_ref().filter(|host| *host != request.url.authority.whole) {
        text.push_str(&format!(" with the host {}", String::from_utf8_lossy(host.as_bytes())));
    }
    trace.steps.push(request.step(filter.source, text));
    Ok(Some(outgoing))
}

/// Ends the explanation with a verdict if the rule redirects, has a fixed response or reports
/// readiness.
pub(super) fn answer_without_targets(request: &RoutedRequest<'_>, trace: &mut Trace) -> Flow {
    let step = |phase, text: &str| ExplainedStep::new(phase, Some(request.route), text);
    let fixed = |action, respond: &Respond, text| {
        let status = StatusCode::from_u16(respond.status).unwrap_or(StatusCode::OK);
        step(action, text).responds(action, status)
    };

    Err(match &request.route.rule.action {
        Action::Forward(_) | Action::Site | Action::Drain(_) | Action::Pool(_) => return Ok(()),
        Action::Ready(_) => report_readiness(request, trace),
        Action::Respond(respond) => fixed("respond", respond, "the proxy responds directly"),
        Action::Maintenance(respond) if respond.status == 503 => {
            fixed("maintenance", respond, "the host is in maintenance mode")
        }
        Action::Maintenance(respond) => fixed(
            "maintenance",
            respond,
            "the proxy responds directly, overriding all other rules for the host",
        ),
        Action::Redirect(rule) => {
            let headers = request.authenticated_headers();
            match request.filler(&headers).redirect(rule) {
                Ok(rule) => {
                    let method = &request.parts.method;
                    let response = redirect::respond(&rule, request.prefix, request.url, method);
                    step("redirect", "redirects to").redirects(&response)
                }
                Err(failure) => step("redirect", failure.detail()).refuses("invalid", failure),
            }
        }
    })
}

/// Explains the first `abort` that applies. The explanation ends there only if the filter fails
/// every request.
pub(super) fn abort(request: &RoutedRequest<'_>, trace: &mut Trace) -> Flow {
    let mut filters = request.filters().abort.sourced(&request.input);
    let Some(filter) = filters.find(|it| request.applies(it, trace)) else { return Ok(()) };

    let step = request.described(filter.source);
    if *filter.does >= 1.0 {
        return Err(step.refuses("abort", RequestFailure::Aborted));
    }
    trace.steps.push(step);
    Ok(())
}

/// Explains the `mirror` filters. Only a node reports that the receiving rule is missing, because
/// elsewhere the route table may be incomplete.
pub(super) fn mirrors(request: &RoutedRequest<'_>, trace: &mut Trace) {
    for filter in request.filters().mirrors.sourced(&request.input) {
        if !request.applies(&filter, trace) {
            continue;
        }

        let mut step = request.described(filter.source);
        if filter.does.rule == request.route.matched().id {
            "does not mirror the request, because a rule cannot mirror to itself"
                .clone_into(&mut step.text);
        } else if request.node.is_some()
            && mirror::receiver(request.routes, request.route, filter.does).is_none()
        {
            step.text = format!(
                "does not mirror the request, because rule {} is missing or does not accept \
                 these requests",
                filter.does.rule
            );
        }
        trace.steps.push(step);
    }
}

/// Explains the response of a `ready` rule. An orchestrator cannot know whether a node is ready, so
/// it assumes that it is.
fn report_readiness(request: &RoutedRequest<'_>, trace: &mut Trace) -> Box<RequestVerdict> {
    let RoutedRequest { routes, route, .. } = *request;
    let step = |text: String| ExplainedStep::new("ready", Some(route), text);

    if request.node.is_none() {
        trace.assume("the node is ready and its region is not drained".to_owned());
    } else if let Some(NotReady { cause, failed_rule, .. }) = routes.readiness.answer(routes, route)
    {
        let mut text = format!("the node reports `{}`", cause.as_str());
        if let Some(rule) = failed_rule {
            text.push_str(&format!(", because rule `{rule}` has no usable target"));
        }
        let verdict = step(text).responds("ready", StatusCode::SERVICE_UNAVAILABLE);
        return verdict.with_next("tradewind check");
    }

    step("the node reports `ready`".to_owned()).responds("ready", StatusCode::OK)
}

/// Explains the rule's `limits`, and the edits of the request's headers.
pub(super) fn prepare_attempts(request: &RoutedRequest<'_>, trace: &mut Trace) -> Flow {
    // Take limits only from the rule and its sites. The other routes in `levels` contribute only
    // protecting filters.
    let sites = request.routes.sites_at(request.asked.port, request.asked.host).len();
    let levels = || request.levels.iter().take(1 + sites);

    let body = levels().find_map(|level| Some((level, level.rule.limits.max_request_body?)));
    if let Some((level, room)) = body {
        let step = |text: String| ExplainedStep::new("limits", Some(level), text);
        let size = show_size(room);
        if headers::content_length(&request.parts.headers).is_some_and(|length| length > room) {
            let text = format!("the body is larger than {size}");
            return Err(step(text).refuses("limits", RequestFailure::TooLarge));
        }
        trace.steps.push(step(format!("allows a body of up to {size}")));
    }

    if let Some(limit) = request.route.payload.policy.limits.queue {
        let limit = show_duration(limit);
        let text = format!("waits for up to {limit} while the targets are at their capacity");
        trace.steps.push(ExplainedStep::new("limits", Some(request.route), text));
    }

    for level in
        [request.route].into_iter().chain(levels().copied().filter(|it| it.id != request.route.id))
    {
        let Some(limit) = level.rule.limits.max_in_flight else { continue };
        let step = |text: String| ExplainedStep::new("limits", Some(level), text);
        let requests = plural(limit, "request");
        if level.payload.stats.in_flight.load(Relaxed) >= limit {
            let text = format!("the concurrency limit of {requests} has been reached");
            return Err(step(text).refuses("limits", RequestFailure::RuleFull));
        }
        trace.steps.push(step(format!("limits concurrency to {requests} per node")));
    }

    edit_headers(request, &request.filters().request, trace);
    Ok(())
}

/// Explains target selection for a request that has passed all other phases. `known` is the current
/// state of the targets. It is empty except at a node.
pub(super) fn choose_target(
    request: &RoutedRequest<'_>,
    known: &[ExplainedTarget],
) -> Box<RequestVerdict> {
    let step = |text: String| ExplainedStep::new(TARGETS, Some(request.route), text);
    let rule = request.route.rule_with_targets();

    // Refuse the request if the rule's pools are empty.
    if rule.targets().is_empty() {
        let pools: Vec<&str> = rule.pool_names().map(PoolName::as_str).collect();
        let pools = pools.join(" or ");
        let text = match request.node {
            Some(_) => format!(
                "no target available: pool {pools} is empty, or this node rejected the rule that \
                 populates it"
            ),
            None => format!("no target available: pool {pools} is empty"),
        };
        return step(text).refuses(TARGETS, RequestFailure::NoTarget).with_next("tradewind check");
    }

    // Refuse it if no target is available, and say why.
    let is_available = match request.node {
        Some(_) => targets::is_any_available(known),
        None => rule.targets().iter().any(|target| target.weight > 0),
    };
    if !is_available {
        let left_out = known.iter().filter_map(|target| target.level?.err());
        if let Some(why) = left_out.clone().next() {
            let text = match left_out.count() {
                count if count == known.len() => format!("all targets are excluded: {why}"),
                count => format!(
                    "no target available: balance.regions excludes {count} on this node, and the \
                     rest are failing health checks or have weight 0"
                ),
            };
            return step(text).refuses(TARGETS, RequestFailure::NoAllowedTarget);
        }

        let text = "no target available: all targets are failing health checks or have weight 0";
        return step(text.to_owned()).refuses(TARGETS, RequestFailure::NoTarget);
    }

    // Describe how a target is chosen.
    let policy = match rule.balance {
        Balance::Latency => "by latency",
        Balance::LeastRequests => "by least active requests",
        Balance::RoundRobin => "in turn",
        Balance::First => "in their order",
        Balance::Hash(_) => "by a hash",
    };
    let mut text = match rule.targets() {
        [only] if request.route.payload.policy.passthrough.is_some() => {
            format!("connects to {}", only.address)
        }
        [only] => format!("sends the request to {}", only.address),
        several => format!("chooses one of {} {policy}", plural(several.len(), "target")),
    };

    if known.iter().any(|target| target.level.is_some()) {
        text.push_str(", from the first priority level with an available target");
    }
    step(with_sticky_cookie(request, text)).decides(TARGETS)
}

/// Explains `retry.hedge`. Returns `None` if hedging is off.
pub(super) fn hedging(request: &RoutedRequest<'_>) -> Option<ExplainedStep> {
    let rule = &request.route.payload;
    let fields = &request.parts.headers;
    if rule.policy.retry.hedge != Some(true) {
        return None;
    }

    let mut levels = [&request.route].into_iter().chain(&request.levels[1..]);
    let source = levels.find(|level| level.rule.retry.hedge.is_some())?;
    let sends_data = headers::content_length(fields).is_some_and(|length| length > 0)
        || fields.contains_key(TRANSFER_ENCODING)
        || fields.contains_key(UPGRADE);
    let (visit, _) =
        rule.visit(fields, request.node.map_or(Moment::START, |node| node.clock.now()));
    let hedging = Hedging(&rule.stats.selector);
    let delay = rule.upstreams.iter().filter_map(|it| hedging.delay(&it.known.cell)).min();
    let groups: BTreeSet<_> = rule.upstreams.iter().map(|it| it.set).collect();

    let copies = "sends a hedged request to a second target if the response is slow";
    let text = match (hedge::exclusion(rule, request.parts, sends_data, visit), delay) {
        (Some(reason), _) => format!("does not hedge, because {reason}"),
        _ if groups.len() == rule.upstreams.len() => {
            "does not hedge, because hedging requires two targets with the same `group` or weight"
                .to_owned()
        }
        (None, Some(delay)) => match hedging.obstacle() {
            Some(reason) => format!("does not currently hedge, because {reason}"),
            None => format!("{copies}, currently after {} ms", delay.as_millis()),
        },
        (None, None) => format!("{copies}, once the node has seen {MIN_RESPONSES} responses"),
    };
    Some(ExplainedStep::new("hedge", Some(source), text))
}

/// Amends `by_policy`, the description of the target selection, with the effect of the rule's
/// sticky cookie.
fn with_sticky_cookie(request: &RoutedRequest<'_>, by_policy: String) -> String {
    let rule = &request.route.payload;
    let Some(sticky) = rule.upstreams.sticky() else { return by_policy };

    let cookie = &sticky.settings.cookie;
    let now = request.node.map_or(Moment::START, |node| node.clock.now());
    let (visit, tag) = rule.visit(&request.parts.headers, now);
    let Some(index) = visit.target else {
        let why = if visit.has_cookie {
            ", which no longer refers to one of the rule's targets"
        } else {
            ""
        };
        return format!("{by_policy}, and sets the cookie `{cookie}`{why}");
    };

    let replica =
        rule.bound_target(index, visit, tag).and_then(|at| rule.upstreams[at].known.endpoint.ip());
    let mut target = rule.upstreams[index].known.text.to_string();
    target.extend(replica.map(|ip| format!(" at {ip}")));

    if request.node.is_none() {
        format!(
            "sends the request to {target}, selected by the cookie `{cookie}`, if that target is in use"
        )
    } else if rule.keeps_client(index, now) {
        format!("sends the request to {target}, selected by the cookie `{cookie}`")
    } else {
        format!(
            "{by_policy}, because the cookie `{cookie}` refers to {target}, which is not in use"
        )
    }
}
