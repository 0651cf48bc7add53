//! `tradewind top`: the traffic of the fleet, renewed each second.

use std::time::Duration;

use serde_json::Value;

use crate::cli::connection::ClientArguments;
use crate::cli::json::list;
use crate::console::escape::one_line;
use crate::console::failure::Failure;
use crate::console::output::{self, Format, say};

/// Shows the traffic until Ctrl-C; once where the output is no terminal.
pub(crate) async fn run(client: &ClientArguments) -> Result<(), Failure> {
    let node = client.node().await?;
    let orchestrator = match node {
        Some(_) => None,
        None => Some(client.connect_or_name_nodes("top").await?),
    };
    let format = client.fleet.output;
    let screen = output::terminal().filter(|_| format == Format::Table);
    loop {
        let document = match (&node, &orchestrator) {
            (Some(node), _) => node.get("/v1/fleet").await?,
            (None, Some(orchestrator)) => orchestrator.fleet_document().await?,
            (None, None) => Value::Null,
        };
        let Some(screen) = screen else {
            return output::print(format, &document, || text(&document));
        };
        // To the upper left corner, over what is there.
        print!("\x1b[H\x1b[2J");
        say!("{}", first_lines(&text(&document), output::terminal().unwrap_or(screen)));
        tokio::time::sleep(INTERVAL).await;
    }
}

/// What a terminal shows of a text without moving its first lines away.
fn first_lines(text: &str, (columns, rows): (u16, u16)) -> String {
    let cut = |line: &str| line.chars().take(usize::from(columns)).collect::<String>();
    let lines = text.lines().take(usize::from(rows).saturating_sub(1).max(1));
    lines.map(cut).collect::<Vec<_>>().join("\n")
}

fn text(document: &Value) -> String {
    let traffic = &document["traffic"];
    let mut text = if traffic["requestsPerSecond"].is_number() {
        format!(
            "{} requests/s, {} failed, {} refused, p50 {}, p99 {}",
            number(&traffic["requestsPerSecond"]),
            percent(&traffic["failedShare"]),
            percent(&traffic["refusedShare"]),
            millis(&traffic["p50Ms"]),
            millis(&traffic["p99Ms"])
        )
    } else {
        "no traffic figures yet".to_owned()
    };
    if let Some(why) = document["detached"].as_str() {
        text.push_str(&format!("\nthis node and its neighbours only: {}", one_line(why)));
    }
    for problem in list(&document["problems"]).iter().take(PROBLEMS) {
        let said = one_line(word(&problem["text"]));
        text.push_str(&format!("\n{}: {said}", word(&problem["severity"])));
    }
    let figures = |of: &Value| {
        vec![
            number(&of["requestsPerSecond"]),
            percent(&of["failedShare"]),
            percent(&of["refusedShare"]),
            millis(&of["p50Ms"]),
            millis(&of["p99Ms"]),
        ]
    };
    let regions = list(&document["regions"]).iter().map(|region| {
        let nodes = [word(&region["name"]).to_owned(), region["nodes"].to_string()];
        [nodes.to_vec(), figures(region)].concat()
    });
    let heading = ["REGION", "NODES", "REQ/S", "FAILED", "REFUSED", "P50", "P99"];
    append(&mut text, &heading, regions.collect());
    let mut targets: Vec<&Value> = list(&document["targets"]).iter().collect();
    let rate = |of: &Value| of["requestsPerSecond"].as_f64().unwrap_or_default();
    targets.sort_by(|a, b| {
        (a["state"] == "ok").cmp(&(b["state"] == "ok")).then(rate(b).total_cmp(&rate(a)))
    });
    let rows = targets.into_iter().take(ROWS).map(|target| {
        let [url, region, state, detail] =
            ["url", "region", "state", "detail"].map(|key| word(&target[key]).to_owned());
        vec![url, region, number(&target["requestsPerSecond"]), state, detail]
    });
    append(&mut text, &["TARGET", "REGION", "REQ/S", "STATE", ""], rows.collect());
    let rows = list(&document["rules"]).iter().take(ROWS).map(|rule| {
        let [rate, failed, refused, _, p99]: [String; 5] =
            figures(rule).try_into().unwrap_or_default();
        vec![format!("{} v{}", word(&rule["id"]), rule["version"]), rate, failed, refused, p99]
    });
    append(&mut text, &["RULE", "REQ/S", "FAILED", "REFUSED", "P99"], rows.collect());
    append(&mut text, &["REFUSED FOR", "BY", "REQ/S"], refusal_rows(document));
    let heading = ["CACHE OF", "REQ/S", "FROM CACHE", "STALE", "NOT STORED"];
    append(&mut text, &heading, cache_rows(document));
    text
}

/// The most frequent causes of refusals, each with the rule or site that decided.
fn refusal_rows(document: &Value) -> Vec<Vec<String>> {
    let rows = list(&document["refusals"]).iter().take(ROWS).map(|refusal| {
        let by = refusal["rule"].as_str().unwrap_or("-").to_owned();
        vec![word(&refusal["cause"]).to_owned(), by, number(&refusal["requestsPerSecond"])]
    });
    rows.collect()
}

/// The rules with a cache, each with the most frequent reason why its responses are not stored.
fn cache_rows(document: &Value) -> Vec<Vec<String>> {
    let rows = list(&document["cache"]["rules"]).iter().take(ROWS).map(|rule| {
        let unstored = match rule["unstored"]["reason"].as_str() {
            Some(reason) => format!("{} {}", percent(&rule["unstored"]["share"]), one_line(reason)),
            None => "-".to_owned(),
        };
        vec![
            word(&rule["id"]).to_owned(),
            number(&rule["requestsPerSecond"]),
            percent(&rule["hitShare"]),
            percent(&rule["results"]["stale"]),
            unstored,
        ]
    });
    rows.collect()
}

fn append(text: &mut String, heading: &[&str], rows: Vec<Vec<String>>) {
    if !rows.is_empty() {
        text.push_str(&format!("\n\n{}", output::table(heading, rows)));
    }
}

fn word(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn number(value: &Value) -> String {
    let digits = |number: f64| if number < 10.0 { 1 } else { 0 };
    value.as_f64().map_or("-".to_owned(), |number| format!("{number:.*}", digits(number)))
}

fn percent(share: &Value) -> String {
    share.as_f64().map_or("-".to_owned(), |share| format!("{:.2} %", share * 100.0))
}

fn millis(value: &Value) -> String {
    value.as_f64().map_or("-".to_owned(), |ms| format!("{ms:.0} ms"))
}

const INTERVAL: Duration = Duration::from_secs(1);
const PROBLEMS: usize = 5;
/// Rows of each table except that of the regions.
const ROWS: usize = 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_lines_stay_on_the_screen() {
        let text = format!("{}\nsecond\nthird\nfourth", "é".repeat(100));
        assert_eq!(first_lines(&text, (80, 4)), format!("{}\nsecond\nthird", "é".repeat(80)));
    }
}
