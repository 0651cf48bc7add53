//! HTTPRoute: a rule for each of its rules.

use serde_json::{Map, Value, json};

use super::RouteState;
use super::backends::Backends;
use super::listeners::{Condition, Hosts, asks_for_certificates, attach, intersection};
use super::objects::{Cluster, Object, list};
use super::route_filters;
use crate::import::draft::Draft;
use crate::import::missing::{Missing, Note};
use crate::import::translation::Translation;

/// Adds the rules of a route; says what becomes of it.
pub(super) fn translate(route: &Object, cluster: &Cluster, all: &mut Translation) -> RouteState {
    rules(route, cluster, "http", all, |rule, draft| {
        let matches = list(&rule["matches"]).iter();
        draft.alternatives = matches.map(alternative).collect();
        if draft.alternatives.is_empty() {
            draft
                .alternatives
                .push(Map::from_iter([("path".to_owned(), json!({ "prefix": "/" }))]));
        }
    })
}

/// Adds the rules of an HTTPRoute or a GRPCRoute; `matching` reads the conditions of one rule.
pub(super) fn rules(
    route: &Object,
    cluster: &Cluster,
    scheme: &str,
    all: &mut Translation,
    matching: impl Fn(&Value, &mut Draft),
) -> RouteState {
    let (parents, hosts) = attach(route, cluster);
    let mut references = Condition::holds("ResolvedRefs");
    for (index, rule) in list(&route.spec()["rules"]).iter().enumerate() {
        let number = index + 1;
        let name = rule["name"].as_str().map_or(format!("{number:02}"), str::to_owned);
        // An HTTPRoute and a GRPCRoute may have the same name, but their rules need different ids.
        let grpc_infix = if scheme == "http" { "" } else { "grpc." };
        let mut draft = Draft {
            name: format!("{}.{grpc_infix}{name}", route.id()),
            source: format!("{}, rule {number}", route.source()),
            ..Draft::default()
        };
        matching(rule, &mut draft);
        if asks_for_certificates(route, cluster) {
            draft.note(Missing::ClientCertificate.note("frontend validation of the Gateway"));
        }
        let backends = list(&rule["backendRefs"]);
        route_filters::apply(list(&rule["filters"]), &mut draft);
        match backends {
            [one] => route_filters::apply(list(&one["filters"]), &mut draft),
            several if several.iter().any(|one| !list(&one["filters"]).is_empty()) => {
                let what =
                    "backendRefs, filters: filters belong to a rule, not to one of its targets";
                draft.note(Note::closing(what, "write a rule of its own for that service"));
            }
            _ => {}
        }
        if !draft.data.contains_key("redirect") {
            route_filters::policies(rule, &mut draft);
            let found = Backends::of_rule(rule, scheme, route, cluster);
            if let Some(failure) = &found.failure {
                references = failure.clone();
            }
            found.write(&mut draft);
        }
        add(&draft, &hosts, all);
    }
    if hosts.is_empty() && !cluster.is_live() {
        let why = parents.iter().find(|parent| !parent.accepted.holds);
        let why = why.map_or("no gateway takes it", |parent| &parent.accepted.message);
        let instead = "correct parentRefs or hostnames, or the listeners of the Gateway";
        all.note(&route.source(), Note::new(why, instead));
    }
    if !cluster.is_live() && !hosts.is_empty() {
        let is_served = |host: &str| {
            let mut all = hosts.iter().flat_map(|(_, hosts)| hosts);
            hosts.iter().any(|(_, hosts)| hosts.is_empty())
                || all.any(|served| intersection(served, host).is_some())
        };
        let hostnames = list(&route.spec()["hostnames"]).iter().filter_map(Value::as_str);
        for host in hostnames.filter(|host| !is_served(&host.to_ascii_lowercase())) {
            let what = format!("hostname {host}: no listener of the Gateway serves it");
            all.note(&route.source(), Note::new(what, "add a listener, or remove the host"));
        }
    }
    RouteState { route: route.key.clone(), parents, references }
}

/// Adds a rule for the hosts of each scheme.
fn add(draft: &Draft, hosts: &Hosts, all: &mut Translation) {
    for (scheme, hosts) in hosts {
        let mut draft = draft.clone();
        draft.hosts.clone_from(hosts);
        if let Some(scheme) = scheme {
            for alternative in &mut draft.alternatives {
                alternative.insert("scheme".to_owned(), json!(scheme));
            }
        }
        // Beside one for the same route and another scheme.
        if scheme.is_some() && all.drafts.last().is_some_and(|last| last.name == draft.name) {
            draft.name.push_str(".tls");
        }
        if hosts.is_empty() && all.drafts.last().is_some_and(|last| last.name == draft.name) {
            draft.name.push_str(".any");
        }
        all.drafts.push(draft);
    }
}

fn alternative(one: &Value) -> Map<String, Value> {
    let mut alternative = Map::new();
    let value = one["path"]["value"].as_str().unwrap_or("/");
    let path = match one["path"]["type"].as_str() {
        Some("Exact") => json!({ "exact": value }),
        Some("RegularExpression") => json!({ "regex": value }),
        _ => json!({ "prefix": value }),
    };
    alternative.insert("path".to_owned(), path);
    if let Some(method) = one["method"].as_str() {
        alternative.insert("methods".to_owned(), json!([method]));
    }
    add_text_conditions(&one["headers"], ("headers", "headerText"), &mut alternative);
    add_text_conditions(&one["queryParams"], ("query", "queryText"), &mut alternative);
    alternative
}

/// Adds conditions on headers or query parameters. Of those with one name the first counts.
pub(super) fn add_text_conditions(
    conditions: &Value,
    (exact, other): (&str, &str),
    alternative: &mut Map<String, Value>,
) {
    let mut names = Vec::new();
    for condition in list(conditions) {
        let [name, value] =
            ["name", "value"].map(|key| condition[key].as_str().unwrap_or_default());
        let key = if exact == "headers" { name.to_ascii_lowercase() } else { name.to_owned() };
        if names.contains(&key) {
            continue;
        }
        let is_plain = exact == "headers"
            || [name, value].iter().all(|text| {
                text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte))
            });
        let is_expression = condition["type"] == json!("RegularExpression");
        if !is_expression && is_plain {
            let entries = alternative.entry(exact.to_owned()).or_insert_with(|| json!({}));
            entries[&key] = json!(value);
        } else {
            let entry = match is_expression {
                true => json!({ "name": key, "regex": format!("^(?:{value})$") }),
                false => json!({ "name": key, "exact": value }),
            };
            let entries = alternative.entry(other.to_owned()).or_insert_with(|| json!([]));
            entries.as_array_mut().into_iter().for_each(|list| list.push(entry.clone()));
        }
        names.push(key);
    }
}
