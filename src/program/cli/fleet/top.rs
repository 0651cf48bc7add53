//! `tradewind top`: shows the traffic of the fleet, updated each second.

use std::time::Duration;

use clap::Args;
use serde_json::json;
use tradewind_client::escape::one_line;
use tradewind_client::failure::CommandFailure;
use tradewind_client::http::read;
use tradewind_client::output;
use tradewind_client::output::{Format, say};
use tradewind_control::messages::fleet::document::FleetDocument;
use tradewind_control::messages::fleet::document::traffic::{TargetEntry, TrafficStats};
use tradewind_control::messages::fleet::selection::{FleetList, FleetSelection};
use tradewind_model::reports::cache_traffic::CacheResult;
use tradewind_monitor::traffic::overview::TargetStateKind;

use super::document::DocumentSource;
use super::stats::{connection_table, millis, number, percent};
use crate::cli::completion;
use crate::cli::connection::ClientArguments;

#[derive(Debug, Args)]
pub(crate) struct TopArguments {
    /// Show only this rule's requests and targets
    #[arg(long, add = completion::rules())]
    rule: Option<String>,
    /// Show the heaviest tenants of the last minute
    #[arg(long, conflicts_with = "rule")]
    tenants: bool,
    #[command(flatten)]
    client: ClientArguments,
}

/// Shows the traffic until Ctrl-C. Prints it only once if the output is not a terminal.
pub(crate) async fn run(
    TopArguments { rule, tenants, client }: &TopArguments,
) -> Result<(), CommandFailure> {
    let source = DocumentSource::connect(client, "top").await?;
    let format = client.fleet.output;
    let screen = output::terminal();
    let text = if *tenants { tenant_text } else { text };

    loop {
        let mut json = source.read(&FleetSelection::default()).await?;
        if let Some(id) = rule {
            json = json!(narrow_to_rule(read(&json)?, id, source.rule(id).await?));
        }

        if format != Format::Table {
            return output::print(format, &json, String::new);
        }
        let document = read(&json)?;
        let Some(screen) = screen else {
            return output::print(format, &json, || text(&document));
        };

        // The escape sequences move the cursor to the top left corner and clear the screen.
        print!("\x1b[H\x1b[2J");
        say!("{}", first_lines(&text(&document), output::terminal().unwrap_or(screen)));
        tokio::time::sleep(REFRESH_INTERVAL).await;
    }
}

/// Narrows the fleet document to the rule `id`. `list` supplies that rule's stats, targets and
/// flows.
fn narrow_to_rule(fleet: FleetDocument, id: &str, list: FleetList) -> FleetDocument {
    let FleetDocument { at, window_ms, detached, mut problems, mut refusals, mut cache, .. } =
        fleet;
    let FleetList { rules, targets, flows, .. } = list;

    // Keep only what concerns the rule, its sites or its targets.
    let sites = rules.iter().flat_map(|rule| &rule.sites);
    let applies = |by: &Option<String>| {
        by.as_ref().is_some_and(|by| by == id || sites.clone().any(|site| site == by))
    };

    problems.retain(|it| {
        applies(&it.rule)
            || it.concerns_rule(id)
            || targets.iter().any(|target| Some(&target.url) == it.target.as_ref())
    });
    refusals.retain(|refusal| applies(&refusal.rule));
    if let Some(cache) = &mut cache {
        cache.rules.retain(|rule| rule.id == id);
    }

    FleetDocument {
        traffic: rules.first().map(|rule| rule.stats.clone()).unwrap_or_default(),
        at,
        window_ms,
        detached,
        problems,
        refusals,
        cache,
        rules,
        targets,
        flows,
        ..FleetDocument::default()
    }
}

/// Crops the output to the size of the terminal, so that its first lines do not scroll away.
fn first_lines(text: &str, (columns, rows): (u16, u16)) -> String {
    let cut = |line: &str| line.chars().take(usize::from(columns)).collect::<String>();
    let lines = text.lines().take(usize::from(rows).saturating_sub(1).max(1));
    lines.map(cut).collect::<Vec<_>>().join("\n")
}

/// The totals and the worst problems, with which every view begins.
fn head(document: &FleetDocument) -> String {
    let mut text = traffic_summary(&document.traffic);

    if let Some(why) = &document.detached {
        text.push_str(&format!("\nshowing only this node and its neighbours: {}", one_line(why)));
    }
    for problem in document.problems.iter().filter(|it| it.part_of.is_none()).take(MAX_PROBLEMS) {
        text.push_str(&format!("\n{}: {}", problem.severity, one_line(&problem.text)));
    }
    text
}

fn tenant_text(document: &FleetDocument) -> String {
    let mut text = head(document);
    if document.tenants.is_empty() {
        return text
            + "\n\nno request of the last minute had a tenant; the filter `tenant` names one";
    }

    let kilobytes = |bytes: u64| format!("{} kB", number(Some(bytes as f64 / 1e3)));
    let rows = document.tenants.iter().map(|tenant| {
        vec![
            tenant.name.as_deref().unwrap_or("(others)").to_owned(),
            format!("{} s", number(Some(tenant.target_time_ms as f64 / 1e3))),
            tenant.requests.to_string(),
            tenant.failed.to_string(),
            tenant.refused.to_string(),
            kilobytes(tenant.received_bytes),
            kilobytes(tenant.sent_bytes),
        ]
    });
    let heading = [
        "TENANT (LAST MINUTE)",
        "TARGET TIME",
        "REQUESTS",
        "FAILED",
        "REFUSED",
        "RECEIVED",
        "SENT",
    ];
    append(&mut text, &heading, rows.collect());
    text
}

fn text(document: &FleetDocument) -> String {
    let mut text = head(document);

    let heading = ["REGION", "NODES", "REQ/S", "FAILED", "REFUSED", "P50", "P99", "ABANDONED"];
    append(&mut text, &heading, region_rows(document));
    append(&mut text, &["TARGET", "REGION", "REQ/S", "STATE", ""], target_rows(document));
    let heading = ["RULE", "REQ/S", "FAILED", "REFUSED", "P99", "ABANDONED"];
    append(&mut text, &heading, rule_rows(document));

    let connections = document.rules.iter().map(|rule| (&rule.id, rule.connections));
    text.push_str(&connection_table("CONNECTIONS OF", connections, MAX_ROWS));

    append(&mut text, &["REFUSED FOR", "BY", "REQ/S"], refusal_rows(document));
    let heading = ["CACHE OF", "REQ/S", "FROM CACHE", "STALE", "NOT STORED"];
    append(&mut text, &heading, cache_rows(document));

    text
}

fn traffic_summary(traffic: &TrafficStats) -> String {
    if traffic.traffic_unknown {
        return "no traffic data: no nodes are reporting stats".to_owned();
    }
    if traffic.requests_per_second.is_none() {
        return "no traffic stats yet".to_owned();
    }

    let abandoned = traffic
        .abandoned_share
        .map_or(String::new(), |share| format!(", {} abandoned", percent(Some(share))));
    format!(
        "{} requests/s, {} failed, {} refused, p50 {}, p99 {}{}",
        number(traffic.requests_per_second),
        percent(traffic.failed_share),
        percent(traffic.refused_share),
        millis(traffic.p50_ms),
        millis(traffic.p99_ms),
        abandoned
    )
}

fn stats_cells(stats: &TrafficStats) -> Vec<String> {
    if stats.traffic_unknown {
        return ["unknown", "-", "-", "-", "-", "-"].map(str::to_owned).into();
    }

    vec![
        number(stats.requests_per_second),
        percent(stats.failed_share),
        percent(stats.refused_share),
        millis(stats.p50_ms),
        millis(stats.p99_ms),
        percent(stats.abandoned_share),
    ]
}

fn region_rows(document: &FleetDocument) -> Vec<Vec<String>> {
    let rows = document.regions.iter().map(|region| {
        let nodes = [region.name.clone(), region.nodes.to_string()];
        [nodes.to_vec(), stats_cells(&region.stats)].concat()
    });
    rows.collect()
}

/// Lists the unhealthy targets first, then the busiest.
fn target_rows(document: &FleetDocument) -> Vec<Vec<String>> {
    let mut targets: Vec<&TargetEntry> = document.targets.iter().collect();
    let rate = |of: &TargetEntry| of.requests_per_second;
    let is_well = |target: &TargetEntry| target.state == TargetStateKind::Used;
    targets.sort_by(|a, b| is_well(a).cmp(&is_well(b)).then(rate(b).total_cmp(&rate(a))));

    let rows = targets.into_iter().take(MAX_ROWS).map(|target| {
        let TargetEntry { url, region, state, detail, .. } = target;
        vec![
            url.clone(),
            region.clone(),
            number(Some(rate(target))),
            state.to_string(),
            detail.clone(),
        ]
    });
    rows.collect()
}

fn rule_rows(document: &FleetDocument) -> Vec<Vec<String>> {
    let rows = document.rules.iter().take(MAX_ROWS).map(|rule| {
        let [rate, failed, refused, _, p99, abandoned]: [String; 6] =
            stats_cells(&rule.stats).try_into().unwrap_or_default();
        vec![format!("{} v{}", rule.id, rule.version), rate, failed, refused, p99, abandoned]
    });
    rows.collect()
}

/// Lists the most frequent reasons why requests were refused, each with the rule or site that
/// refused them.
fn refusal_rows(document: &FleetDocument) -> Vec<Vec<String>> {
    let rows = document.refusals.iter().take(MAX_ROWS).map(|refusal| {
        let by = refusal.rule.as_deref().unwrap_or("-").to_owned();
        vec![refusal.cause.clone(), by, number(Some(refusal.requests_per_second))]
    });
    rows.collect()
}

/// The rules with a cache, each with the most frequent reason why its responses are not stored.
fn cache_rows(document: &FleetDocument) -> Vec<Vec<String>> {
    let rows = document.cache.iter().flat_map(|cache| &cache.rules).take(MAX_ROWS).map(|rule| {
        let unstored = match &rule.unstored {
            Some(it) => format!("{} {}", percent(Some(it.share)), one_line(&it.reason)),
            None => "-".to_owned(),
        };
        let results = rule.stats.results.as_ref();

        vec![
            rule.id.clone(),
            number(Some(rule.stats.requests_per_second)),
            percent(rule.stats.hit_share),
            percent(results.and_then(|shares| shares.get(CacheResult::Stale.as_str()).copied())),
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

const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
const MAX_PROBLEMS: usize = 5;
/// The maximum number of rows in a table. The table of regions has no limit.
const MAX_ROWS: usize = 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn top_truncates_output_to_terminal_size() {
        let text = format!("{}\nsecond\nthird\nfourth", "é".repeat(100));
        assert_eq!(first_lines(&text, (80, 4)), format!("{}\nsecond\nthird", "é".repeat(80)));
    }
}
