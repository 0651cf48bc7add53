//! `tradewind explain`: asks a node about a request, and prints its response.
//!
//! The node writes the text of the verdict and the steps, so that the dashboard shows the same
//! text.

use serde_json::Value;
use tradewind_client::escape::one_line;
use tradewind_client::failure::CommandFailure;
use tradewind_client::http::read;
use tradewind_client::output;
use tradewind_client::output::Format;
use tradewind_control::messages::peer::json::RejectedJson;
use tradewind_control::messages::peer::json::status::StatusDocument;
use tradewind_model::reports::relay_problem::RelayName;
use tradewind_model::text::plural::plural;
use tradewind_rules::documents::combined_settings::Setting;
use tradewind_rules::documents::explanation::{
    ExplanationDocument, RelayProblemEntry, StepEntry, StepResult, TargetEntry, VerdictEntry,
};

use super::arguments::ExplainArguments;
use super::pools;
use crate::cli::json::{encode, or_dash};
use crate::cli::places;
use crate::cli::suggestions::addressed;

/// How many non-matching rules, and how many rejected rules, an explanation lists at most.
const MAX_NAMED: usize = 5;

pub(crate) async fn run(arguments: &ExplainArguments) -> Result<(), CommandFailure> {
    let node = arguments.client.any_node().await?;

    let url = arguments
        .url
        .clone()
        .map(|url| if url.contains("://") { url } else { format!("http://{url}") });
    let mut path = format!("/v1/explain?method={}", encode(&arguments.method));
    for header in &arguments.header {
        path.push_str(&format!("&header={}", encode(header)));
    }
    let ExplainArguments { port, from, peer, .. } = arguments;
    for (name, value) in [("url", &url), ("port", port), ("client", from), ("peer", peer)] {
        path.extend(value.iter().map(|value| format!("&{name}={}", encode(value))));
    }

    let json = node.get(&path).await?;
    let format = arguments.client.fleet.output;
    if format != Format::Table {
        return output::print(format, &json, String::new);
    }

    let status = read(&node.node_status().await?)?;
    let explained: ExplanationDocument = read(&json)?;
    output::print(format, &json, || text(&explained, &status))
}

/// Formats an explanation as paragraphs. `status` is the status of the node that answered.
fn text(explained: &ExplanationDocument, status: &StatusDocument) -> String {
    let verdict = &explained.verdict;
    let mut paragraphs = vec![verdict_text(verdict), steps_text(&explained.steps)];

    let targets = explained.targets.as_deref().unwrap_or_default();
    let pool_targets = explained.pool_targets.as_deref().unwrap_or_default();
    if verdict.forwarded && !targets.is_empty() {
        paragraphs.push(targets_text(explained, targets));
    } else if verdict.forwarded && !pool_targets.is_empty() {
        paragraphs.push(pools::targets_table(pool_targets));
    }

    let mut remarks = if verdict.forwarded { site_settings(explained) } else { Vec::new() };
    remarks.extend(other_remarks(explained, status));
    paragraphs.push(
        remarks
            .iter()
            .map(|line| one_line(&addressed(line)).into_owned())
            .collect::<Vec<_>>()
            .join("\n"),
    );

    paragraphs.retain(|paragraph| !paragraph.is_empty());
    paragraphs.join("\n\n")
}

fn verdict_text(verdict: &VerdictEntry) -> String {
    let text = one_line(&verdict.text).into_owned();
    match &verdict.next {
        Some(next) => format!("{text}\n  next: {}", one_line(&addressed(next))),
        None => text,
    }
}

/// Formats the steps of the request as a table, without the skipped ones. It does not use
/// `output::table`, which would truncate the results on a terminal.
fn steps_text(steps: &[StepEntry]) -> String {
    let applying = steps.iter().filter(|step| step.result != StepResult::Skipped);
    let rows = applying.map(|step| [step.phase.clone(), source(step), or_dash(Some(&step.text))]);
    let rows: Vec<[String; 3]> =
        std::iter::once(["PHASE", "FROM", "RESULT"].map(str::to_owned)).chain(rows).collect();

    let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
    let first = width(0);
    let second = width(1);
    let line = |[phase, from, text]: &[String; 3]| {
        one_line(&format!(" {phase:first$}  {from:second$}  {text}")).into_owned()
    };
    rows.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// Where a step comes from, such as `site office`.
fn source(step: &StepEntry) -> String {
    match &step.from {
        Some(id) => format!("{} {id}", or_dash(step.from_kind.as_deref())),
        None => "-".to_owned(),
    }
}

/// The timeouts and retries that the rule takes from its sites.
fn site_settings(explained: &ExplanationDocument) -> Vec<String> {
    let is_shown = |setting: &&Setting| {
        let name = &setting.name;
        Some(&setting.from) != explained.rule.as_ref()
            && (name.starts_with("timeouts") || name.starts_with("retry"))
    };

    let plain = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let line = |setting: &Setting| {
        let shown = match &setting.value {
            Value::Array(items) => items.iter().map(plain).collect::<Vec<_>>().join(", "),
            other => plain(other),
        };
        format!("site {} sets {} to {shown}", setting.from, setting.name)
    };

    explained.settings.iter().filter(is_shown).map(line).collect()
}

/// Lists the skipped filters, the rules that do not match, the node's notes, and the rules that the
/// node rejects.
fn other_remarks(explained: &ExplanationDocument, status: &StatusDocument) -> Vec<String> {
    let mut lines = Vec::new();
    for step in explained.steps.iter().filter(|step| step.result == StepResult::Skipped) {
        lines.push(format!("skipped {} of {}: {}", step.phase, source(step), step.text));
    }

    let others = &explained.rejected;
    for other in others.iter().take(MAX_NAMED) {
        lines.push(format!("rule {} does not match: {}", other.rule, other.why));
    }
    if let more @ 1.. = others.len().saturating_sub(MAX_NAMED) {
        lines.push(format!("{more} more rules do not match; use -o json to list them"));
    }

    lines.extend(explained.notes.iter().map(|note| format!("note: {note}")));
    for RejectedJson { id, version, why } in status.rejected.iter().take(MAX_NAMED) {
        lines.push(format!("warning: this node rejects {id} v{version}: {why}"));
    }
    lines
}

/// Formats the table of targets with their shares, followed by their problems.
fn targets_text(explained: &ExplanationDocument, targets: &[TargetEntry]) -> String {
    let used = targets.iter().filter(|target| target.left_out.is_none());
    let has_levels = used.clone().any(|target| target.level.is_some());
    let rows = used.flat_map(|target| target_rows(target, has_levels));

    let mut heading = vec!["TARGET", "REGION", "SET", "SHARE", "STATE", "COST", "NETWORK"];
    if has_levels {
        heading.insert(2, "LEVEL");
    }
    let mut text = output::table(&heading, rows.collect());
    text.push_str(&places::table(std::iter::once((None, &explained.places[..]))));
    text.push_str(&pools::origins_text(targets));

    // Add a line for each problem of a target.
    for target in targets {
        let url = one_line(&target.url);
        if let Some(why) = &target.left_out {
            text.push_str(&format!("\n{url} is excluded: {}", one_line(why)));
        }
        if let Some(why) = &target.handicap {
            text.push_str(&format!(
                "\nmore distant targets are preferred over {url}: {}",
                one_line(why)
            ));
        }
        if let Some(why) = &target.check_failure {
            text.push_str(&format!("\n{url} fails its health check: {}", one_line(why)));
        }
        if let Some(error) = &target.last_error {
            text.push_str(&format!("\nlast error of {url}: it {}", one_line(error)));
        }
        if let Some((open, capacity)) = target.open.zip(target.capacity) {
            text.push_str(&format!("\n{url} is using {open} of its capacity of {capacity}"));
        }
        if let Some(why) = &target.reduced_by {
            text.push_str(&format!("\n{url} gets fewer requests: {}", one_line(why)));
        }
        if let Some(how) = &target.relays_disagree {
            text.push_str(&format!("\nthe relays disagree about {url}: {}", one_line(how)));
        }
    }

    // Add the problems of relays and of whole sets.
    for problem in explained.relay_problems.iter().flatten() {
        let RelayProblemEntry { text: what, next, .. } = problem;
        text.push_str(&format!("\n{}\n  next: {}", one_line(what), one_line(&or_dash(Some(next)))));
    }
    for set in explained.sets_out.iter().flatten() {
        let why = "no targets available; traffic fails over to the other target sets";
        text.push_str(&format!("\nset {}: {why}", one_line(set)));
    }

    if !explained.balance_changes.is_empty() {
        text.push_str("\n\nlast changes:");
    }
    for change in &explained.balance_changes {
        text.push_str(&format!("\n  {}  {}", output::time(change.at), one_line(&change.text)));
    }

    text
}

/// Returns the table row of a target, followed by the rows of its relays and addresses.
fn target_rows(target: &TargetEntry, has_levels: bool) -> Vec<Vec<String>> {
    let share = target.share.map_or("-".into(), |share| format!("{:.1} %", share * 1e2));
    // Show "no relay" instead of the state if no relay is available, because the state then does
    // not reflect the target's health.
    let is_blocked = target.blocked_by_relays == Some(true);
    let mut rows = vec![vec![
        target.url.clone(),
        or_dash(Some(&target.region)),
        or_dash(target.set.as_deref()),
        share,
        if is_blocked { "no relay".to_owned() } else { target.state.to_string() },
        millis(target.cost_ms),
        millis(target.net_ms),
    ]];

    rows.extend(relay_rows(target));
    for entry in target.addresses.iter().flatten() {
        let address = format!("  {}", entry.address);
        let [region, set, share, cost, net] = std::array::from_fn(|_| String::new());
        rows.push(vec![address, region, set, share, entry.state.to_string(), cost, net]);
    }

    if has_levels {
        for row in &mut rows {
            row.insert(2, String::new());
        }
        rows[0][2] = or_dash(target.level.as_deref());
    }
    rows
}

/// Returns the extra rows of a target that is reached through relays: a summary with the latency
/// behind the relays, and a row for each relay.
fn relay_rows(target: &TargetEntry) -> Vec<Vec<String>> {
    let Some(count) = target.relays else { return Vec::new() };

    let row = |name: String, state: String, cost: String| {
        let [region, set, share, net] = std::array::from_fn(|_| String::new());
        vec![name, region, set, share, state, cost, net]
    };
    let state = if count == 0 { "unreachable".to_owned() } else { String::new() };
    let waited = millis(target.behind_relay_ms.flatten());

    let relays = target.relay_nodes.iter().flatten().map(|relay| {
        let name = RelayName { node: or_dash(Some(&relay.node)), address: relay.address.clone() };
        let fails = if relay.target_fails { ", target fails" } else { "" };
        row(format!("    {name}"), format!("{}{fails}", relay.state), String::new())
    });

    std::iter::once(row(format!("  over {}", plural(count, "relay")), state, waited))
        .chain(relays)
        .collect()
}

fn millis(ms: Option<f64>) -> String {
    ms.map_or("-".into(), |ms| format!("{ms:.1} ms"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn shown(verdict: &Value) -> String {
        let target = json!({ "url": "http://a:80", "share": 1.0, "state": "ready", "unknown": 1 });
        let response = json!({ "rule": "shop", "verdict": verdict, "targets": [target] });
        text(&read(&response).unwrap(), &StatusDocument::default())
    }

    #[test]
    fn lists_targets_only_for_forwarded_request() {
        let forwarded = shown(&json!({ "text": "shop forwards it", "forwarded": true }));
        let refused = shown(&json!({ "text": "refused with 403", "forwarded": false }));

        assert!(forwarded.contains("100.0 %"), "{forwarded}");
        assert!(refused.contains("403"), "{refused}");
        assert!(!refused.contains("100.0 %"), "{refused}");
    }
}
