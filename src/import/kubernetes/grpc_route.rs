//! GRPCRoute: as HTTPRoute, with services and methods in place of paths, and targets that speak
//! HTTP/2.

use serde_json::{Map, Value, json};

use super::RouteState;
use super::http_route::{add_text_conditions, rules};
use super::objects::{Cluster, Object, list};
use crate::import::expression::literal;
use crate::import::translation::Translation;

/// Adds the rules of a route; says what becomes of it.
pub(super) fn translate(route: &Object, cluster: &Cluster, all: &mut Translation) -> RouteState {
    rules(route, cluster, "h2c", all, |rule, draft| {
        draft.alternatives = list(&rule["matches"]).iter().map(alternative).collect();
    })
}

fn alternative(one: &Value) -> Map<String, Value> {
    let mut alternative = Map::new();
    let method = &one["method"];
    let is_expression = method["type"] == json!("RegularExpression");
    let [service, name] = ["service", "method"].map(|key| method[key].as_str());
    let part = |text: Option<&str>| match text {
        Some(text) if is_expression => format!("(?:{text})"),
        Some(text) => literal(text),
        None => "[^/]+".to_owned(),
    };
    let path = match (service, name) {
        (None, None) => None,
        (Some(service), Some(name)) if !is_expression => {
            Some(json!({ "exact": format!("/{service}/{name}") }))
        }
        (Some(service), None) if !is_expression => Some(json!({ "prefix": format!("/{service}") })),
        _ => Some(json!({ "regex": format!("/{}/{}", part(service), part(name)) })),
    };
    alternative.extend(path.map(|path| ("path".to_owned(), path)));
    add_text_conditions(&one["headers"], ("headers", "headerText"), &mut alternative);
    alternative
}
