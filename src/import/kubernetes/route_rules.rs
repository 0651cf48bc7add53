//! The rules of an HTTPRoute or a GRPCRoute, and the names of their drafts.

use std::borrow::Cow;

use super::api::checked::Checked;
use super::api::object::Route;
use super::api::route::RouteRule;

/// Returns the rules of a route. An HTTPRoute without `rules` has one default rule for all paths.
pub(super) fn rules(route: &Route) -> Cow<'_, [Checked<RouteRule>]> {
    let default = || vec![Checked::default(); usize::from(route.key.0 == "HTTPRoute")].into();
    route.spec.rules.as_ref().map_or_else(default, Cow::from)
}

/// The names of the drafts of a route.
pub(super) fn rule_names(route: &Route) -> Vec<String> {
    rules(route).iter().zip(1..).map(|(rule, number)| rule_name(rule, number, route)).collect()
}

pub(super) fn rule_name(rule: &RouteRule, number: usize, route: &Route) -> String {
    let name = rule.name.clone().unwrap_or(format!("{number:02}"));
    // Routes of different kinds may have the same name, but their rules need different ids.
    let infix = match route.key.0.as_str() {
        "GRPCRoute" => "grpc.",
        "TLSRoute" => "tls.",
        "TCPRoute" => "tcp.",
        _ => "",
    };
    format!("{}.{infix}{name}", route.id())
}
