//! The rules of an HTTPRoute or a GRPCRoute, and the names of their drafts.

use serde_json::Value;

use super::objects::Object;

/// The rules of a route. An HTTPRoute has one for all paths by default.
pub(super) fn rules(route: &Object) -> &[Value] {
    static DEFAULT: [Value; 1] = [Value::Null];
    match &route.spec()["rules"] {
        Value::Array(rules) => rules,
        Value::Null if route.key.0 == "GRPCRoute" => &[],
        _ => &DEFAULT,
    }
}

/// The names of the drafts of a route.
pub(super) fn rule_names(route: &Object) -> Vec<String> {
    rules(route).iter().zip(1..).map(|(rule, number)| rule_name(rule, number, route)).collect()
}

pub(super) fn rule_name(rule: &Value, number: usize, route: &Object) -> String {
    let name = rule["name"].as_str().map_or(format!("{number:02}"), str::to_owned);
    // An HTTPRoute and a GRPCRoute may have the same name, but their rules need different ids.
    let grpc_infix = if route.key.0 == "GRPCRoute" { "grpc." } else { "" };
    format!("{}.{grpc_infix}{name}", route.id())
}
