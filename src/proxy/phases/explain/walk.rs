//! Takes the request to explain through the phases, in the order of `Pipeline::before_target`.
//!
//! Each phase is marked by a `Phase:` comment. A test compares these comments with the pipeline, so
//! that a new phase cannot be forgotten here.

use std::sync::Arc;

use http::{Request, StatusCode, request};
use tradewind_matching::matcher::MatchInput;
use tradewind_matching::protection::evidence;
use tradewind_matching::protection::evidence::MatchEvidence;
use tradewind_matching::rejected::{is_for_host, rejected};
use tradewind_model::ids::RuleId;
use tradewind_model::protocol::acme;
use tradewind_model::rule::Alternative;
use tradewind_model::rule::passthrough::Carried;
use tradewind_platform::tls::store::Certificates;
use tradewind_rules::documents::explanation::StepResult;
use tradewind_rules::filters::condition_text;

use super::explanation::{ExplainedStep, Explanation, Flow, RequestVerdict, TARGETS, Trace};
use super::request::{match_input, port_of, url_of};
use super::routed::{ExplainingNode, RoutedRequest};
use super::targets::{self, ExplainedTarget};
use super::{cache, delegation, forwarding, protection, response, tenant};
use crate::exchange::url::RequestUrl;
use crate::phases::acme::is_for_passed_host;
use crate::phases::{admission, local, purge, redirect, route};
use crate::routes::active::ActiveRoute;
use crate::routes::sites::Routes;
use crate::transport::failure::RequestFailure;

/// The maximum number of rules that are listed besides the matching one.
const MAX_OTHER_RULES: usize = 20;

/// Explains what a node with these rules does with a request. This is slow, because it examines
/// every rule.
pub fn explain(
    routes: &Routes,
    request: &Request<()>,
    node: Option<ExplainingNode<'_>>,
) -> Explanation {
    let (parts, ()) = request.clone().into_parts();
    let mut url = match url_of(&parts) {
        Ok(url) => url,
        Err(why) => {
            // A refused method takes precedence over a malformed URL, as for a real request.
            let step = ExplainedStep::new("admission", None, why.as_str());
            let malformed = step.refuses("invalid", RequestFailure::BadRequest(why.as_str()));
            return ending_with(*check_method(&parts).err().unwrap_or(malformed), Trace::default());
        }
    };

    if let Some(whole_port) = routes.passthrough(port_of(&parts.extensions), None) {
        // One rule takes every connection of this port. Build the same URL as
        // `listener/passthrough.rs` does for such a connection.
        url.scheme = "https";
        if whole_port.carried == Carried::Tcp {
            url.authority.host = "".into();
        }
    }

    let mut trace = Trace::default();
    let asked = match_input(&parts, &url);
    let taken = route::rule_for(routes, &url, &parts.method, &asked).map(|it| it.route);
    let is_readiness_check = taken.is_some_and(|route| route.is_ready_rule());

    // Explain the TLS handshake, if the node terminates it.
    if let Some(certificates) = node.and_then(|node| node.certificates)
        && url.scheme == "https"
        && !routes.passes(asked.port, asked.host)
    {
        handshake(certificates, &url.authority.host, &mut trace);
    }

    // Explain the phases before and after routing. An early verdict takes precedence.
    let early = before_routing(routes, &parts, &url, node, is_readiness_check, &mut trace);
    let mut explanation = explain_routed(routes, &parts, (&url, &asked), node, trace);
    if let Err(verdict) = early {
        // Keep the rule and its targets in the result. After a redirect to HTTPS, the next request
        // would use them.
        explanation.trace = Trace { steps: vec![verdict.step.clone()], ..Trace::default() };
        explanation.verdict = *verdict;
    }

    if ["x-forwarded-for", "forwarded"].iter().any(|name| parts.headers.contains_key(*name)) {
        explanation.trace.notes.push(FORWARDED_CLIENT.to_owned());
    }

    // List the other rules of the host, with the reasons why they do not take the request.
    let header = |name: &str| parts.headers.get(name).and_then(|value| value.to_str().ok());
    let taken = taken.map(|route| &route.id);
    let others = rejected(routes.routes(), &asked, &header, taken, MAX_OTHER_RULES);
    explanation.other_rules = others.into_iter().map(|it| (it.rule, it.why.to_string())).collect();

    explanation
}

/// Explains whether the node has a certificate for the host.
fn handshake(certificates: &Certificates, host: &str, trace: &mut Trace) {
    let is_address =
        host.is_empty() || host.starts_with('[') || host.parse::<std::net::IpAddr>().is_ok();
    let name = if is_address { None } else { Some(host) };
    let host = if host.is_empty() { "clients without a server name" } else { host };

    let step = match certificates.choose(name).filter(|identity| identity.suits(name)) {
        Some(_) => {
            ExplainedStep::new("tls", None, format!("the node has a certificate for {host}"))
        }
        None => {
            let (text, assumption) = if certificates.are_on_demand() {
                ("so one is ordered on demand", "the fleet orders a certificate on demand")
            } else {
                (
                    "so clients that verify certificates cannot connect",
                    "the client does not require a valid certificate",
                )
            };
            trace.assume(assumption.to_owned());
            let text = format!("the node has no certificate for {host}, {text}");
            ExplainedStep::new("tls", None, text).with_result(StepResult::Depends)
        }
    };

    trace.steps.push(step);
}

/// Explains the phases that run before a rule is matched.
fn before_routing(
    routes: &Routes,
    parts: &request::Parts,
    url: &RequestUrl<'_>,
    node: Option<ExplainingNode<'_>>,
    is_readiness_check: bool,
    trace: &mut Trace,
) -> Flow {
    // Phase: acme::answer_challenge
    if parts.uri.path().starts_with(acme::PATH) {
        let text = "the node answers the ACME challenge if the fleet is ordering a certificate for \
                    this host";
        trace.steps.push(ExplainedStep::new("acme", None, text).with_result(StepResult::Depends));
        trace.assume("the fleet is not ordering a certificate for this host".to_owned());
    }

    // Phase: admission::admit
    check_method(parts)?;

    // Phase: purge::answer
    if parts.method == purge::METHOD {
        answer_purge(routes, url, &match_input(parts, url))?;
    }

    // A readiness check is exempt from the next two phases.
    if is_readiness_check {
        return Ok(());
    }

    // Phase: redirect::require_https
    if let Some(response) = node.and_then(|node| redirect::to_https(node.https_port?, url))
        && port_of(&parts.extensions).is_none()
        && !is_for_passed_host(routes, url)
    {
        let step = ExplainedStep::new("--redirect-https", None, "the node redirects plain HTTP to");
        return Err(step
            .redirects(&response)
            .with_next("run `explain` with an https:// URL instead"));
    }

    // Phase: local::answer_last_hop
    if local::is_last_hop(parts) {
        let text = "the node responds to OPTIONS itself, because `max-forwards` is 0";
        return Err(ExplainedStep::new("admission", None, text).responds("respond", StatusCode::OK));
    }

    Ok(())
}

fn answer_purge(routes: &Routes, url: &RequestUrl<'_>, asked: &MatchInput<'_>) -> Flow {
    let Some(route) = purge::rule_for(routes, url, asked) else { return Ok(()) };

    let step = |text: &str| ExplainedStep::new("cache", Some(&route), text);
    if asked.client.is_some_and(|client| purge::allows(&route, client)) {
        let text = "the client is in `purgeFrom`, so the URL is purged on all nodes";
        return Err(step(text).responds("respond", StatusCode::OK));
    }

    let text = "the client's address (`--from`) is not in `purgeFrom`";
    Err(step(text).refuses("access", RequestFailure::PurgeDenied))
}

fn check_method(parts: &request::Parts) -> Flow {
    if admission::is_refused_method(&parts.method) {
        let text = format!("the method {} is not supported", parts.method);
        return Err(ExplainedStep::new("admission", None, text)
            .refuses("invalid", RequestFailure::MethodRefused));
    }
    Ok(())
}

/// Finds the rule and the sites, and runs the phases that follow.
fn explain_routed<'r>(
    routes: &'r Routes,
    parts: &'r request::Parts,
    (url, asked): (&'r RequestUrl<'r>, &'r MatchInput<'r>),
    node: Option<ExplainingNode<'r>>,
    mut trace: Trace,
) -> Explanation {
    // Phase: route::find
    let matched = route::rule_for(routes, url, &parts.method, asked);
    let sites = routes.sites_at(asked.port, asked.host);
    let further = routes.further_protection(asked, matched.as_ref(), &sites);
    if let Some(rule) = &further.rejected {
        return of_rejected(rule.clone(), trace);
    }

    let rule = matched.as_ref().map(|matched| matched.route);
    trace.steps.extend(matched.as_ref().map(|it| match_step(it.route, it.alternative)));

    // Combine the rule with its sites and with the other routes that protect the request.
    let mut held = None;
    let Some(matched) = routes.with_sites(&sites, &further, matched, &mut held) else {
        if asked.client.is_none() && routes.routes().any(|it| is_for_some_clients(it, asked)) {
            trace.notes.push(UNKNOWN_CLIENT.to_owned());
        }
        return ending_with(*no_rule(), trace);
    };

    trace.steps.extend(further.routes.iter().map(|route| protection_step(route, asked)));
    let route = matched.route;
    let request = RoutedRequest {
        routes,
        node,
        parts,
        url,
        asked,
        route,
        levels: rule.iter().chain(&sites).chain(&further.routes).copied().collect(),
        prefix: matched.prefix,
        input: route.payload.policy.filters.input(asked, route.capture(matched.alternative, asked)),
    };

    // Explain the remaining phases.
    let admitted = admit(&request, &mut trace);
    let internal = admitted.as_ref().ok().cloned().flatten();
    let delegated = internal.as_ref().map(|internal| request.delegated(internal));
    let serving = delegated.as_ref().unwrap_or(&request);
    let targets = node.map_or_else(Vec::new, |it| targets::targets(serving.route, it.clock.now()));
    let verdict = decide(serving, admitted.map(drop), &targets, &mut trace);
    if depends_on_unknown_client(&request) {
        trace.notes.push(UNKNOWN_CLIENT.to_owned());
    }

    let is_found = verdict.failure != Some(RequestFailure::NoRoute);
    let ids = |routes: &[&Arc<ActiveRoute>]| routes.iter().map(|route| route.id.clone()).collect();
    Explanation {
        rule: is_found.then(|| route.id.clone()),
        version: if is_found { route.payload.version } else { None },
        internal_rule: internal.as_ref().map(|route| route.id.clone()),
        alternative: matched.alternative,
        sites: ids(&sites),
        protecting: ids(&further.routes),
        other_rules: Vec::new(),
        trace,
        verdict,
        targets,
    }
}

/// The verdict for a routed request. Adds all steps to the trace, including those of the response.
fn decide(
    request: &RoutedRequest<'_>,
    admitted: Flow,
    targets: &[ExplainedTarget],
    trace: &mut Trace,
) -> RequestVerdict {
    let verdict = match admitted.and_then(|()| before_target(request, trace)) {
        Ok(()) => forwarding::choose_target(request, targets),
        Err(verdict) => verdict,
    };

    trace.steps.push(verdict.step.clone());
    if verdict.status.is_none() && verdict.action == TARGETS {
        trace.steps.extend(forwarding::hedging(request));
    }

    response::edit_response(request, &verdict, trace);
    *verdict
}

/// Explains the phases that decide whether the request is served, and by which rule. Returns the
/// route of an internal rule if the request is dispatched.
fn admit(
    request: &RoutedRequest<'_>,
    trace: &mut Trace,
) -> Result<Option<Arc<ActiveRoute>>, Box<RequestVerdict>> {
    // Phase: tenant::note
    // Phase: passthrough::check
    protection::check_passthrough(request, trace)?;

    // Phase: access::check
    protection::check_access(request, trace)?;

    // Phase: rate_limit::count
    protection::check_limits(request, trace)?;

    // Phase: route::require_rule
    if request.route.is_site() {
        return Err(no_rule());
    }

    // Phase: auth::authenticate
    protection::authenticate(request, trace)?;

    // Phase: tenant::identify
    tenant::identify(request, trace)?;

    // Phase: rate_limit::count_identity
    protection::describe_identity_limits(request, trace);

    // Phase: delegation::prepare
    delegation::prepare(request, trace)
}

fn before_target(request: &RoutedRequest<'_>, trace: &mut Trace) -> Flow {
    // Phase: rewrite::apply
    let rewritten = forwarding::rewrite(request, trace)?;

    // Phase: local::answer_without_targets
    forwarding::answer_without_targets(request, trace)?;

    // Phase: local::abort
    forwarding::abort(request, trace)?;

    // The next four phases never end a request.
    // Phase: mirror::send_copies
    forwarding::mirrors(request, trace);

    // Phase: affinity::set_hash_key
    // Phase: sticky::read_cookie
    // Phase: preconditions::restore_tags
    cache::look_up(request, rewritten, trace)?;
    forwarding::prepare_attempts(request, trace)
}

fn match_step(route: &ActiveRoute, alternative: usize) -> ExplainedStep {
    let mut text = match route.payload.version {
        Some(version) => format!("version {} handles the request", version.get()),
        None => "handles the request".to_owned(),
    };
    if route.rule.alternatives.len() > 1 {
        text.push_str(&format!(", because it matches `match.any[{alternative}]`"));
    }

    ExplainedStep::new("match", Some(route), text)
}

/// Explains why the protecting filters of another rule or site also apply to the request.
fn protection_step(route: &ActiveRoute, asked: &MatchInput<'_>) -> ExplainedStep {
    let why = if route.is_site() {
        ", although its `home` is another region".to_owned()
    } else if let MatchEvidence::Met { reading, .. } =
        evidence::possibly(&route.rule.alternatives, asked)
    {
        condition_text::read_as(reading.as_deref())
    } else {
        String::new()
    };

    ExplainedStep::new("match", Some(route), format!("its protection also applies{why}"))
}

fn no_rule() -> Box<RequestVerdict> {
    ExplainedStep::new("match", None, "no rule matches this request")
        .refuses("none", RequestFailure::NoRoute)
}

fn of_rejected(rule: RuleId, trace: Trace) -> Explanation {
    let text =
        format!("rule `{rule}` restricts access to the request, but was rejected by this node");
    let verdict = ExplainedStep::new("match", None, text)
        .refuses("rejected", RequestFailure::ProtectionRejected);
    Explanation { rule: Some(rule), ..ending_with(*verdict.with_next("tradewind check"), trace) }
}

/// Builds the explanation of a request that ends without a rule.
fn ending_with(verdict: RequestVerdict, mut trace: Trace) -> Explanation {
    trace.steps.push(verdict.step.clone());
    Explanation {
        rule: None,
        version: None,
        internal_rule: None,
        alternative: 0,
        sites: Vec::new(),
        protecting: Vec::new(),
        other_rules: Vec::new(),
        trace,
        verdict,
        targets: Vec::new(),
    }
}

fn depends_on_unknown_client(request: &RoutedRequest<'_>) -> bool {
    if request.asked.client.is_some() {
        return false;
    }

    let mut conditions = request.levels.iter().flat_map(|level| level.rule.conditions());
    conditions.any(has_client_address)
        || request.filters().limits.applying(&request.input).any(|limit| limit.is_by_address())
        || request.routes.routes().any(|route| is_for_some_clients(route, request.asked))
}

/// Whether a rule of the request's host matches by the client's address.
fn is_for_some_clients(route: &ActiveRoute, asked: &MatchInput<'_>) -> bool {
    route.rule.alternatives.iter().any(has_client_address) && is_for_host(&route.rule, asked.host)
}

fn has_client_address(alternative: &Alternative) -> bool {
    alternative.further.as_ref().is_some_and(|further| {
        further.all_networks().next().is_some() || further.not.iter().any(has_client_address)
    })
}

const FORWARDED_CLIENT: &str = "`explain` does not read the client address from `X-Forwarded-For` \
                                or `Forwarded`, even for trusted proxies; pass the original client \
                                address with `--from`";
const UNKNOWN_CLIENT: &str = "the result may depend on the client's address. Without `--from`, \
    `clientAddress` never matches, per-address limits are never reached, and `peerAddress` only \
    matches if `--peer` is set";
