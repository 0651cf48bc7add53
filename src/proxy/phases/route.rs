//! Finds the rule that takes a request, and combines it with the sites of the host and with all other
//! protection that applies to it.

use http::Method;
use tradewind_model::rule::Action;
use tradewind_routing::matching::matcher::MatchInput;
use tradewind_routing::matching::preflight::Preflight;
use tradewind_routing::matching::table::Matched;

use crate::exchange::Exchange;
use crate::exchange::url::RequestUrl;
use crate::phases::redirect;
use crate::routes::active::{ActiveRoute, ActiveRule};
use crate::routes::sites::Routes;
use crate::transport::failure::Failure;

/// Finds the rule, and which of its conditional filters apply. A request that only a site matches
/// goes on until `require_rule`, so that the site's filters can answer or count it. Fails for a
/// request that a rejected rule or site would protect.
pub(crate) fn find(exchange: &mut Exchange) -> Result<(), Failure> {
    let routes = exchange.worker.routes.load();
    let url = exchange.url();
    let asked = exchange.match_input(&url);
    let matched = rule_for(&routes, &url, &exchange.parts.method, &asked);
    let sites = routes.sites_at(asked.port, asked.host);
    let further = routes.further_protection(&asked, matched.as_ref(), &sites);
    let refusal = further.rejected.is_some().then_some(Failure::ProtectionRejected);
    let mut held = None;
    let matched = routes.with_sites(&sites, &further.routes, matched, &mut held);
    let matched = matched.ok_or(refusal.unwrap_or(Failure::NoRoute))?;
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
pub(crate) fn require_rule(exchange: &Exchange) -> Result<(), Failure> {
    let Some(route) = &exchange.route else { return Err(Failure::NoRoute) };
    // Checked first, because the rule itself is rarely in the processor's cache.
    let has_targets = !route.payload.upstreams.is_empty();
    if !has_targets && matches!(route.rule.action, Action::Site) {
        return Err(Failure::NoRoute);
    }
    Ok(())
}

/// The rule that takes a request. A preflight belongs to a rule for the request that follows, if that
/// rule responds to it.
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

/// The first rule that matches. A redirect to the URL that was asked for is skipped where there is
/// another rule.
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

/// The rule whose `cors` responds to a preflight. The preflight does not meet the conditions of that
/// rule, so it must end at this node: a rule is returned only if one of its `cors` filters applies.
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
    // Of the rules that differ in the value of a header, the first one that allows the request. No
    // rule behind one that certainly matches can take it.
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
    if let Some(matched) = first_match(routes, url, &preflight.method, &preflight.next_request()) {
        return Some(matched).filter(responds);
    }
    // No rule would take the request, unless it has a header that browsers do not announce.
    let preflight = preflight.with_unannounced_headers();
    allowing(&preflight).or_else(|| preflight.find(routes, &responds))
}
