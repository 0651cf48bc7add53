//! Finds the rule that matches a request, and combines it with the host's sites and with all other
//! protection that applies to the request.

use http::Method;
use tradewind_matching::matcher::MatchInput;
use tradewind_matching::preflight::Preflight;
use tradewind_matching::table::Matched;
use tradewind_model::rule::Action;

use crate::exchange::Exchange;
use crate::exchange::url::RequestUrl;
use crate::phases::redirect;
use crate::routes::active::{ActiveRoute, ActiveRule};
use crate::routes::sites::Routes;
use crate::transport::failure::RequestFailure;

/// Finds the rule, and which of its conditional filters apply.
///
/// A request that only a site matches continues until `require_rule`, so that the site's filters
/// can answer or count it. A request fails if this node has rejected a rule or site that would
/// protect it.
pub(crate) fn find(exchange: &mut Exchange) -> Result<(), RequestFailure> {
    let routes = exchange.worker.routes.load();
    let url = exchange.url();
    let asked = exchange.match_input(&url);

    let matched = rule_for(&routes, &url, &exchange.parts.method, &asked);
    let sites = routes.sites_at(asked.port, asked.host);
    let further = routes.further_protection(&asked, matched.as_ref(), &sites);
    let refusal = further.rejected.is_some().then_some(RequestFailure::ProtectionRejected);
    let mut held = None;
    let matched = routes.with_sites(&sites, &further, matched, &mut held);
    let matched = matched.ok_or(refusal.unwrap_or(RequestFailure::NoRoute))?;

    let route = matched.route.clone();
    route.payload.prefetch();
    let sampled_host = route.payload.stats.counters.claims_sample().then(|| asked.host.to_owned());
    let captured = route.capture(matched.alternative, &asked);
    let input = route.payload.policy.filters.input(&asked, captured);

    exchange.prefix = matched.prefix;
    exchange.input = input;
    if let Some(host) = sampled_host {
        exchange.recorder.sample(host, exchange.parts.uri.path(), exchange.client_address());
    }

    exchange.set_route(route);
    refusal.map_or(Ok(()), Err)
}

/// Fails for a request that has matched a site, but no rule.
pub(crate) fn require_rule(exchange: &Exchange) -> Result<(), RequestFailure> {
    let Some(route) = &exchange.route else { return Err(RequestFailure::NoRoute) };
    // The targets are checked first, because `route.rule` is rarely in the processor's cache.
    let has_targets = !route.payload.upstreams.is_empty();
    if !has_targets && matches!(route.rule.action, Action::Site) {
        return Err(RequestFailure::NoRoute);
    }
    Ok(())
}

/// Finds the rule that serves a request. A CORS preflight uses the rule of the request that it
/// announces, if that rule answers preflights.
pub(crate) fn rule_for<'t>(
    routes: &'t Routes,
    url: &RequestUrl<'_>,
    method: &Method,
    asked: &MatchInput<'_>,
) -> Option<Matched<'t, ActiveRule>> {
    Preflight::of(asked)
        .and_then(|preflight| rule_for_preflight(routes, url, asked, preflight))
        .or_else(|| first_match(routes, url, method, asked))
}

/// Finds the first matching rule. A redirect to the requested URL is skipped if another rule
/// matches.
fn first_match<'t>(
    routes: &'t Routes,
    url: &RequestUrl<'_>,
    method: &Method,
    asked: &MatchInput<'_>,
) -> Option<Matched<'t, ActiveRule>> {
    let matched =
        routes.first_wanted(asked, &|matched| redirect::may_match(matched, url, method, asked));
    matched.or_else(|| routes.first_match(asked))
}

/// Finds the rule whose `cors` filter answers a preflight.
///
/// The preflight itself does not meet that rule's conditions, so it must not be forwarded. A rule
/// is therefore returned only if one of its `cors` filters applies.
fn rule_for_preflight<'t>(
    routes: &'t Routes,
    url: &RequestUrl<'_>,
    asked: &MatchInput<'_>,
    preflight: Preflight<'_>,
) -> Option<Matched<'t, ActiveRule>> {
    let cors = |matched: &Matched<'t, ActiveRule>| {
        let route: &'t ActiveRoute = matched.route;
        route.payload.policy.filters.cors_for(asked)
    };
    let responds = |matched: &Matched<'t, ActiveRule>| cors(matched).is_some();

    // Rules may differ in a header value that the preflight does not reveal, so the first rule that
    // allows the request is used. The search stops at a rule that certainly matches, because no
    // later rule can receive the request.
    let allowing = |preflight: &Preflight<'_>| {
        let next = preflight.next_request();
        let allows =
            |matched: &Matched<'t, _>| cors(matched).is_some_and(|it| it.allows(preflight));
        let found = preflight.find(routes, &|matched| {
            (preflight.is_certain(matched) || allows(matched))
                && redirect::may_match(matched, url, &preflight.method, &next)
        });
        found.filter(allows)
    };

    if let Some(matched) = allowing(&preflight) {
        return Some(matched);
    }

    // No rule allows the request, so let the rule that matches it answer.
    if let Some(matched) = first_match(routes, url, &preflight.method, &preflight.next_request()) {
        return Some(matched).filter(responds);
    }

    // No rule matches the announced request. Search again, assuming that it may also carry headers
    // that browsers do not announce.
    let preflight = preflight.with_unannounced_headers();
    allowing(&preflight).or_else(|| preflight.find(routes, &responds))
}
