//! The tables of the Gateway API's conformance tests: which service answers a request.

use std::sync::Arc;

use serde_json::{Value, json};
use tradewind_matching::matcher::MatchInput;
use tradewind_matching::table::{Route, Table};
use tradewind_model::moment::WallTime;
use tradewind_rules::documents::document::rule_data_to_json;

use crate::choices::Choices;
use crate::documents::Documents;

/// The service that a request reaches after the import, or `404`.
fn answer(table: &Table<String>, request: &str) -> String {
    let mut words = request.split(' ');
    let method = words.next().unwrap();
    let url = words.next().unwrap();
    let (authority, path) = url.split_at(url.find('/').unwrap());
    let (path, query) =
        path.split_once('?').map_or((path, None), |(path, query)| (path, Some(query)));
    let headers: Vec<(String, &str)> = words
        .map(|word| word.split_once(':').unwrap())
        .map(|(name, value)| (name.to_ascii_lowercase(), value))
        .collect();
    let host = authority.split(':').next().unwrap();
    let all = headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
    let all: http::HeaderMap = all.collect();
    let input = MatchInput {
        scheme: "http",
        host,
        method,
        path,
        query,
        headers: Some(&all),
        ..MatchInput::default()
    };
    table.first_match(&input).map_or("404".to_owned(), |found| found.route.payload.clone())
}

/// The services of a file name them as hosts of targets.
fn table(objects: &[Value]) -> Table<String> {
    let text: Vec<String> = objects.iter().map(Value::to_string).collect();
    let parents = objects.iter().map(|object| &object["spec"]["parentRefs"][0]["name"]);
    let gateways = parents.filter_map(Value::as_str).map(str::to_owned).collect();
    let mut documents = Documents::new(Choices { gateways, ..Choices::default() });
    documents.read("routes.yaml", &text.join("\n---\n"), &|_| None).unwrap();
    let mut table = Table::new(7);
    for one in documents.translate().finish("").rules {
        let data = rule_data_to_json(&one.rule.data).unwrap();
        let url = data["targets"][0]["url"].as_str().unwrap_or("http://none.");
        let service = url.trim_start_matches("http://").split('.').next().unwrap().to_owned();
        let rule = Arc::new(one.rule.rule);
        let route = Route::compile(one.rule.id, rule, WallTime(0), |_| service).unwrap();
        table.insert(Arc::new(route));
    }
    table
}

fn object(kind: &str, name: &str, spec: Value) -> Value {
    let metadata = json!({ "name": name, "namespace": "tables" });
    json!({ "apiVersion": "gateway.networking.k8s.io/v1", "kind": kind, "metadata": metadata, "spec": spec })
}

/// A `Gateway` from its name and the hosts of its listeners.
fn gateway(words: &str) -> Value {
    let (name, hosts) = words.split_once(' ').unwrap();
    let listener = |(index, host): (usize, &str)| {
        let mut listener = json!({ "name": format!("l{index}"), "port": 80, "protocol": "HTTP" });
        if host != "*" {
            listener["hostname"] = host.into();
        }
        listener
    };
    let listeners: Vec<Value> = hosts.split(' ').enumerate().map(listener).collect();
    object("Gateway", name, json!({ "gatewayClassName": "tradewind", "listeners": listeners }))
}

/// An `HTTPRoute` without rules, from its gateway and its hosts.
fn route(words: &str, number: usize) -> Value {
    let mut words = words.split(' ');
    let parents = json!([{ "name": words.next() }]);
    let mut spec = json!({ "parentRefs": parents, "rules": [] });
    let hosts: Vec<&str> = words.collect();
    if !hosts.is_empty() {
        spec["hostnames"] = hosts.into();
    }
    object("HTTPRoute", &format!("r{number}"), spec)
}

/// One match of a rule, such as `prefix=/v2 header=version:two`.
fn one_match(words: &str) -> Value {
    let mut found = json!({});
    for (kind, value) in words.split_whitespace().map(|word| word.split_once('=').unwrap()) {
        let pair =
            || value.split_once(':').map(|(name, value)| json!({ "name": name, "value": value }));
        let mut add = |list: &str| match &mut found[list] {
            Value::Array(known) => known.extend(pair()),
            none => *none = json!([pair()]),
        };
        match kind {
            "exact" => found["path"] = json!({ "type": "Exact", "value": value }),
            "prefix" => found["path"] = json!({ "type": "PathPrefix", "value": value }),
            "method" => found["method"] = value.into(),
            "header" => add("headers"),
            "query" => add("queryParams"),
            other => panic!("{other}"),
        }
    }
    found
}

/// A rule of a route: the service, and its matches.
fn rule(line: &str) -> Value {
    let (service, matches) = line.split_once(':').unwrap();
    let mut rule = json!({ "backendRefs": [{ "name": service, "port": 80 }] });
    if !matches.is_empty() {
        rule["matches"] = matches.split('|').map(one_match).collect();
    }
    rule
}

#[test]
fn imported_routes_pass_gateway_api_conformance_cases() {
    let (mut asked, mut wrong) = (0, Vec::new());
    let text = include_str!("../../../tests/data/import/gateway-api.txt");

    for section in text.split("\n[").skip(1) {
        let mut objects: Vec<Value> = Vec::new();
        let mut requests = Vec::new();
        for line in section.lines().skip(1).filter(|line| !line.is_empty()) {
            if let Some(words) = line.strip_prefix("gateway ") {
                objects.push(gateway(words));
            } else if let Some(words) = line.strip_prefix("route ") {
                objects.push(route(words, objects.len()));
            } else if let Some(words) = line.strip_prefix("  ") {
                let rules = &mut objects.last_mut().unwrap()["spec"]["rules"];
                rules.as_array_mut().unwrap().push(rule(words));
            } else {
                requests.push(line.split_once(" -> ").unwrap());
            }
        }

        let table = table(&objects);
        for (request, expected) in requests {
            asked += 1;
            let found = answer(&table, request);
            if found != expected {
                wrong.push(format!("{request}: {found}, not {expected}"));
            }
        }
    }

    assert!(asked > 100, "{asked} requests");
    assert!(wrong.is_empty(), "{} of {asked}:\n{}", wrong.len(), wrong.join("\n"));
}
