//! Finds the rule that takes a request, and combines it with the sites of the host and with all other
//! protection that applies to it.

use http::Method;
use http::header::{ACCESS_CONTROL_REQUEST_METHOD, ORIGIN};

use crate::model::rule::Action;
use crate::proxy::exchange::Exchange;
use crate::proxy::exchange::url::RequestUrl;
use crate::proxy::phases::redirect;
use crate::proxy::routes::active::ActiveRule;
use crate::proxy::routes::sites::Routes;
use crate::proxy::transport::failure::Failure;
use crate::routing::matcher::MatchInput;
use crate::routing::table::Matched;

/// Finds the rule, and which of its conditional filters apply. A request that only a site matches
/// goes on until `require_rule`, so that the site's filters can answer or count it. Fails for a
/// request that a rejected rule or site would protect.
pub(crate) fn find(exchange: &mut Exchange) -> Result<(), Failure> {
    let routes = exchange.worker.routes.load();
    let url = exchange.url();
    let asked = exchange.match_input(&url);
    let matched = rule_for(&routes, &url, &exchange.parts.method, &asked);
    let sites = routes.sites(&url.authority.host);
    let further = routes.further_protection(&asked, matched.as_ref(), &sites);
    let refusal = further.rejected.is_some().then_some(Failure::ProtectionRejected);
    let mut held = None;
    let matched = routes.with_sites(&sites, &further.routes, matched, &mut held);
    let matched = matched.ok_or(refusal.unwrap_or(Failure::NoRoute))?;
    let route = matched.route.clone();
    route.payload.prefetch();
    let captured = route.captured(matched.alternative, &asked);
    let input = route.payload.policy.filters.input(&asked, captured);
    exchange.prefix = matched.prefix;
    exchange.input = input;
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

/// The first rule that matches. A redirect to the URL that was asked for is skipped where there is
/// another rule. A preflight belongs to the rule for the request that follows, if that responds to it.
pub(crate) fn rule_for<'t>(
    routes: &'t Routes,
    url: &RequestUrl<'_>,
    method: &Method,
    asked: &MatchInput<'_>,
) -> Option<Matched<'t, ActiveRule>> {
    let find = |asked: &MatchInput<'_>, method: &Method| {
        let header = |name: &str| asked.headers?.get(name)?.to_str().ok();
        let matched = routes.find_matched(asked, &header, &|matched| {
            redirect::may_match(matched, url, method, asked)
        });
        matched.or_else(|| routes.find_where(asked, &header, &|_, _| true))
    };
    if let Some(next) = preflight_for(method, asked) {
        let found = find(&MatchInput { method: next.as_str(), ..*asked }, &next);
        let responds = |matched: &Matched<'_, ActiveRule>| {
            matched.route.payload.policy.filters.answer_preflights()
        };
        if let Some(matched) = found.filter(responds) {
            return Some(matched);
        }
    }
    find(asked, method)
}

/// The method of the request that a preflight announces (Fetch standard, section 3.2.2).
fn preflight_for(method: &Method, asked: &MatchInput<'_>) -> Option<Method> {
    let headers = asked.headers.filter(|_| *method == Method::OPTIONS)?;
    let next = headers.get(ACCESS_CONTROL_REQUEST_METHOD).filter(|_| headers.contains_key(ORIGIN));
    Method::from_bytes(next?.as_bytes()).ok()
}
