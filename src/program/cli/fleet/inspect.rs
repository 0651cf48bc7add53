//! `latency`, `neighbours` and `healthcheck`: query a single node over its peer port.

use std::collections::BTreeMap;

use http::{Method, StatusCode};
use serde_json::Value;
use tradewind_client::escape::one_line;
use tradewind_client::failure::CommandFailure;
use tradewind_client::http::{Http, read};
use tradewind_client::output;
use tradewind_client::output::say;
use tradewind_client::propagation::span;
use tradewind_rules::documents::explanation::PlaceEntry;

use crate::cli::connection::ClientArguments;
use crate::cli::json::{list, word};
use crate::cli::places;

pub(crate) async fn latency(
    name: Option<&str>,
    client: &ClientArguments,
) -> Result<(), CommandFailure> {
    let value = node(name, client).await?.get("/v1/latency-info?places=true").await?;
    let by_rule: BTreeMap<String, Vec<PlaceEntry>> = read(&value["places"])?;

    output::print(client.fleet.output, &value, || {
        let targets = value["targets"].as_object().into_iter().flatten();
        let rows = targets.clone().flat_map(|(target, row)| latency_rows(target, row));
        let heading = ["TARGET", "LATENCY", "NETWORK", "SERVER", "AGE", "SOURCE"];
        let mut text = output::table(&heading, rows.collect());

        for (target, row) in targets {
            if let Some(why) = row["handicap"].as_str() {
                let target = one_line(target);
                let why = one_line(why);
                text.push_str(&format!("\n{target} has a load balancing penalty: {why}"));
            }
        }

        let of_rules =
            by_rule.iter().map(|(rule, localities)| (Some(rule.as_str()), &localities[..]));
        text + &places::table(of_rules)
    })
}

/// Returns the table row of a target, followed by an indented row for each of its addresses.
fn latency_rows(target: &str, row: &Value) -> Vec<Vec<String>> {
    let ms = |entry: &Value, name: &str| {
        entry[name].as_f64().map_or("-".to_string(), |ms| format!("{ms:.1} ms"))
    };

    let mut rows = vec![vec![
        target.to_owned(),
        ms(row, "latencyMs"),
        ms(row, "netMs"),
        ms(row, "svcMs"),
        row["ageMs"].as_u64().map_or("-".to_string(), span),
        word(row, "source"),
    ]];

    for entry in list(&row["addresses"]) {
        let address = format!("  {} ({})", word(entry, "address"), word(entry, "state"));
        let [net, server, age, source] = std::array::from_fn(|_| String::new());
        rows.push(vec![address, ms(entry, "latencyMs"), net, server, age, source]);
    }
    rows
}

pub(crate) async fn neighbours(
    name: Option<&str>,
    client: &ClientArguments,
) -> Result<(), CommandFailure> {
    let value = node(name, client).await?.get("/v1/neighbours").await?;
    output::print(client.fleet.output, &value, || {
        let rows = list(&value).iter().map(|one| {
            let rtt = one["rttMs"].as_f64().map_or("-".to_string(), |ms| format!("{ms:.1} ms"));
            let [node, region, kind, url] =
                ["node", "region", "kind", "url"].map(|name| word(one, name));
            vec![node, region, kind, rtt, url]
        });
        output::table(&["NODE", "REGION", "KIND", "RTT", "ADDRESS"], rows.collect())
    })
}

/// Returns a client for the named node, or for any node if there is no name.
async fn node(name: Option<&str>, client: &ClientArguments) -> Result<Http, CommandFailure> {
    match name {
        None => client.any_node().await,
        Some(name) => client.fleet.node_at(name).await,
    }
}

/// Checks that a node or an orchestrator is ready. Without a URL, tries the local node and then the
/// local orchestrator.
pub(crate) async fn healthcheck(
    node: Option<&str>,
    orchestrator: Option<&str>,
) -> Result<(), CommandFailure> {
    // `--orchestrator` takes precedence, because the user may not have typed `--node` at all: its
    // value can come from `TRADEWIND_NODE`.
    let asked: Vec<&str> = match (node, orchestrator) {
        (_, Some(orchestrator)) => vec![orchestrator],
        (Some(node), None) => vec![node],
        (None, None) => vec!["http://127.0.0.1:7500", "http://127.0.0.1:7401"],
    };

    let mut last = CommandFailure::failed("no URL specified");
    for url in asked {
        match Http::new(url, None).call(Method::GET, "/readyz", None).await {
            Ok(response) if response.status == StatusCode::OK => {
                say!("ready");
                return Ok(());
            }
            Ok(response) => {
                let why = String::from_utf8_lossy(&response.body).trim_end().to_string();
                return Err(CommandFailure::failed(format!("{url} is not ready")).evidence(why));
            }
            Err(failure) => last = failure,
        }
    }
    Err(last)
}
