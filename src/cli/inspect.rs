//! `explain`, `latency`, `neighbours` and `healthcheck`: one node, over its peer port.

use http::{Method, StatusCode};
use serde_json::Value;

use super::arguments::ExplainArguments;
use super::connection::ClientArguments;
use crate::console::escape::one_line;
use crate::console::failure::Failure;
use crate::console::http::Http;
use crate::console::output::{self, Format, say};
use crate::console::propagation::span;
use crate::model::plural::plural;
use crate::model::relay_problem::RelayName;

/// `tradewind explain URL`.
pub(crate) async fn explain(arguments: &ExplainArguments) -> Result<(), Failure> {
    let node = arguments.client.any_node().await?;
    let scheme = if arguments.url.contains("://") { "" } else { "http://" };
    let url = encode(&format!("{scheme}{}", arguments.url));
    let mut path = format!("/v1/explain?method={}&url={url}", encode(&arguments.method));
    for header in &arguments.header {
        path.push_str(&format!("&header={}", encode(header)));
    }
    if let Some(address) = &arguments.from {
        path.push_str(&format!("&client={}", encode(address)));
    }
    let value = node.get(&path).await?;
    let format = arguments.client.fleet.output;
    let status = if format == Format::Table { node.node_status().await? } else { Value::Null };
    output::print(format, &value, || {
        let mut text = found_text(&value);
        text.push_str(&sites_text(&value));
        for id in list(&value["protectedBy"]).iter().filter_map(Value::as_str) {
            text.push_str(&format!("\nthe protection of {} applies, too", one_line(id)));
        }
        for one in list(&value["rejected"]).iter().take(OTHERS) {
            let (rule, why) = (word(one, "rule"), word(one, "why"));
            text.push_str(&format!("\nnot {}: {}", one_line(&rule), one_line(&why)));
        }
        let more = list(&value["rejected"]).len().saturating_sub(OTHERS);
        if more > 0 {
            text.push_str(&format!("\nnor {more} more rules: -o json lists them"));
        }
        for one in list(&status["rejected"]).iter().take(OTHERS) {
            let (rule, why) = (word(one, "id"), word(one, "why"));
            let (rule, version, why) = (one_line(&rule), &one["version"], one_line(&why));
            text.push_str(&format!("\nwarning: this node rejects {rule} v{version}: {why}"));
        }
        text
    })
}

/// The sites of the host, and what applies to the request because of them.
fn sites_text(value: &Value) -> String {
    let sites: Vec<&str> = list(&value["sites"]).iter().filter_map(Value::as_str).collect();
    if sites.is_empty() {
        return String::new();
    }
    let settings = settings_table(list(&value["settings"]));
    format!("\nsites that apply: {}\n{settings}", one_line(&sites.join(", ")))
}

/// Settings, each with the rule or the site that says it.
pub(super) fn settings_table(settings: &[Value]) -> String {
    let rows = settings.iter().map(|one| {
        let value = one["value"].as_str().map_or_else(|| one["value"].to_string(), str::to_owned);
        vec![word(one, "setting"), one_line(&value).into_owned(), word(one, "from")]
    });
    output::table(&["SETTING", "VALUE", "FROM"], rows.collect())
}

/// The rule, and what it does with the request.
fn found_text(value: &Value) -> String {
    let Some(rule) = value["rule"].as_str() else {
        return one_line(value["why"].as_str().unwrap_or("no rule")).into_owned();
    };
    if value["action"] == "rejected" {
        let why = "would protect the request, but this node rejects it and responds with 503";
        return format!("rule {} {why}", one_line(rule));
    }
    let mut text = format!("rule {} v{} takes the request", one_line(rule), value["version"]);
    // A rule without `match.any` reports entry 0, too, so only later entries are named.
    if let Some(entry @ 1..) = value["alternative"].as_u64() {
        text.push_str(&format!(", because it matches match.any[{entry}]"));
    }
    if let Some(response) = own_response(value) {
        return format!("{text}\n{response}");
    }
    let rows = list(&value["targets"]).iter().flat_map(|target| {
        let ms = |name: &str| target[name].as_f64().map_or("-".into(), |ms| format!("{ms:.1} ms"));
        let share = target["share"].as_f64().map_or("-".into(), |n| format!("{:.1} %", n * 1e2));
        // Without a relay, the state of the target says nothing about the target.
        let is_blocked = target["blockedByRelays"] == true;
        let own = vec![
            word(target, "url"),
            word(target, "region"),
            word(target, "set"),
            share,
            if is_blocked { "no relay".to_owned() } else { word(target, "state") },
            ms("costMs"),
            ms("netMs"),
        ];
        let addresses = list(&target["addresses"]).iter().map(|one| {
            let (address, state) = (format!("  {}", word(one, "address")), word(one, "state"));
            let [region, set, share, cost, net] = std::array::from_fn(|_| String::new());
            vec![address, region, set, share, state, cost, net]
        });
        std::iter::once(own).chain(relay_rows(target)).chain(addresses).collect::<Vec<_>>()
    });
    let heading = ["TARGET", "REGION", "SET", "SHARE", "STATE", "COST", "NETWORK"];
    text.push('\n');
    text.push_str(&output::table(&heading, rows.collect()));
    for target in list(&value["targets"]) {
        if let Some(why) = target["handicap"].as_str() {
            let (url, why) = (word(target, "url"), one_line(why));
            text.push_str(&format!("\nrequests go farther than {}: {why}", one_line(&url)));
        }
    }
    for problem in list(&value["relayProblems"]) {
        let (what, next) = (word(problem, "text"), word(problem, "next"));
        text.push_str(&format!("\n{}\n  next: {}", one_line(&what), one_line(&next)));
    }
    for set in list(&value["setsOut"]).iter().filter_map(Value::as_str) {
        let why = "none of its targets is available, so the other sets have its share";
        text.push_str(&format!("\nset {}: {why}", one_line(set)));
    }
    text
}

/// For a target that only another region reaches: how long its relays wait for it, and each relay.
fn relay_rows(target: &Value) -> Vec<Vec<String>> {
    let Some(count) = target["relays"].as_u64() else { return Vec::new() };
    let row = |name: String, state: String, cost: String| {
        let [region, set, share, net] = std::array::from_fn(|_| String::new());
        vec![name, region, set, share, state, cost, net]
    };
    let state = if count == 0 { "unreachable".to_owned() } else { String::new() };
    let waited = target["behindRelayMs"].as_f64().map_or("-".into(), |ms| format!("{ms:.1} ms"));
    let relays = list(&target["relayNodes"]).iter().map(|relay| {
        let name = RelayName { node: word(relay, "node"), address: word(relay, "address") };
        row(format!("    {name}"), word(relay, "state"), String::new())
    });
    std::iter::once(row(format!("  over {}", plural(count, "relay")), state, waited))
        .chain(relays)
        .collect()
}

/// What the proxy answers itself, for a rule without targets.
fn own_response(explained: &Value) -> Option<String> {
    let status = explained["status"].as_u64()?;
    let location = explained["location"].as_str().unwrap_or_default();
    Some(match explained["action"].as_str()? {
        "redirect" => format!("redirects to {} with status {status}", one_line(location)),
        "access" => format!("a filter refuses the request with status {status}"),
        "close" => "a filter closes the connection without a response".to_owned(),
        "preflight" => format!("a filter responds to the preflight with status {status}"),
        "ready" => {
            let word = explained["notReady"].as_str().unwrap_or("ready");
            format!("the node reports its readiness: status {status}, {}", one_line(word))
        }
        "maintenance" if status == 503 => {
            "the host is in maintenance: the proxy responds with status 503".to_owned()
        }
        "maintenance" => {
            format!("the proxy responds with status {status}, whatever other rules the host has")
        }
        _ => format!("the proxy responds itself with status {status}"),
    })
}

/// `tradewind latency --node URL`.
pub(crate) async fn latency(client: &ClientArguments) -> Result<(), Failure> {
    let value = client.any_node().await?.get("/v1/latency-info").await?;
    output::print(client.fleet.output, &value, || {
        let ms = |of: &Value, name: &str| {
            of[name].as_f64().map_or("-".to_string(), |ms| format!("{ms:.1} ms"))
        };
        let targets = value["targets"].as_object().into_iter().flatten();
        let rows = targets.clone().flat_map(|(target, row)| {
            let own = vec![
                target.clone(),
                ms(row, "latencyMs"),
                ms(row, "netMs"),
                ms(row, "svcMs"),
                row["ageMs"].as_u64().map_or("-".to_string(), span),
                word(row, "source"),
            ];
            let addresses = list(&row["addresses"]).iter().map(|one| {
                let address = format!("  {} ({})", word(one, "address"), word(one, "state"));
                let [net, server, age, source] = std::array::from_fn(|_| String::new());
                vec![address, ms(one, "latencyMs"), net, server, age, source]
            });
            std::iter::once(own).chain(addresses).collect::<Vec<_>>()
        });
        let heading = ["TARGET", "LATENCY", "NETWORK", "SERVER", "AGE", "SOURCE"];
        let mut text = output::table(&heading, rows.collect());
        for (target, row) in targets {
            if let Some(why) = row["handicap"].as_str() {
                let (target, why) = (one_line(target), one_line(why));
                text.push_str(&format!("\n{target} costs more than its distance: {why}"));
            }
        }
        text
    })
}

/// `tradewind neighbours NODE`.
pub(crate) async fn neighbours(
    name: Option<&str>,
    client: &ClientArguments,
) -> Result<(), Failure> {
    let node = match name {
        None => client.any_node().await?,
        Some(name) => client.fleet.node_at(name).await?,
    };
    let value = node.get("/v1/neighbours").await?;
    output::print(client.fleet.output, &value, || {
        let rows = list(&value).iter().map(|one| {
            let rtt = one["rttMs"].as_f64().map_or("-".to_string(), |ms| format!("{ms:.1} ms"));
            let [node, region, kind, address] =
                ["node", "region", "kind", "address"].map(|name| word(one, name));
            vec![node, region, kind, rtt, address]
        });
        output::table(&["NODE", "REGION", "KIND", "RTT", "ADDRESS"], rows.collect())
    })
}

/// `tradewind healthcheck`: a node's readiness by default, or an orchestrator's.
pub(crate) async fn healthcheck(
    node: Option<&str>,
    orchestrator: Option<&str>,
) -> Result<(), Failure> {
    // `--orchestrator` is a flag, `node` may come from TRADEWIND_NODE.
    let asked: Vec<&str> = match (node, orchestrator) {
        (_, Some(orchestrator)) => vec![orchestrator],
        (Some(node), None) => vec![node],
        (None, None) => vec!["http://127.0.0.1:7500", "http://127.0.0.1:7401"],
    };
    let mut last = Failure::failed("no URL was given");
    for url in asked {
        match Http::new(url, None).call(Method::GET, "/readyz", None).await {
            Ok(answer) if answer.status == StatusCode::OK => {
                say!("ready");
                return Ok(());
            }
            Ok(answer) => {
                let why = String::from_utf8_lossy(&answer.body).trim_end().to_string();
                return Err(Failure::failed(format!("{url} is not ready")).evidence(why));
            }
            Err(failure) => last = failure,
        }
    }
    Err(last)
}

/// The entries of a JSON array.
pub(super) fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// A text in a JSON object.
pub(super) fn word(of: &Value, name: &str) -> String {
    of[name].as_str().filter(|word| !word.is_empty()).unwrap_or("-").to_owned()
}

/// Percent-encodes a query value.
pub(super) fn encode(text: &str) -> String {
    text.bytes()
        .map(|byte| match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' | b'/' | b':' => {
                char::from(byte).to_string()
            }
            other => format!("%{other:02X}"),
        })
        .collect()
}

/// Rules that are named besides the one that matches.
const OTHERS: usize = 5;
