//! `tradewind explain`: asks a node about a request, and prints its answer.
//!
//! The node words the verdict and the steps, so that the dashboard shows the same text.

use serde_json::Value;
use tradewind_model::plural::plural;
use tradewind_model::relay_problem::RelayName;

use super::arguments::ExplainArguments;
use super::pools;
use crate::cli::json::{encode, list, word};
use crate::console::escape::one_line;
use crate::console::failure::Failure;
use crate::console::output::{self, Format};

/// How many rules that do not match, or that the node rejects, are named.
const MAX_NAMED: usize = 5;

/// `tradewind explain URL`.
pub(crate) async fn run(arguments: &ExplainArguments) -> Result<(), Failure> {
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
    output::print(format, &value, || text(&value, &status))
}

/// An explanation as paragraphs. `status` is that of the node.
fn text(value: &Value, status: &Value) -> String {
    let has_steps = value["verdict"].is_object();
    let mut paragraphs = Vec::new();
    let is_forwarded = if has_steps {
        paragraphs.extend([verdict_text(&value["verdict"]), steps_text(list(&value["steps"]))]);
        value["verdict"]["forwarded"] == true
    } else {
        paragraphs.push(earlier_release_text(value));
        value["rule"].is_string() && value["status"].is_null()
    };
    if is_forwarded && !list(&value["targets"]).is_empty() {
        paragraphs.push(targets_text(value));
    } else if is_forwarded && !list(&value["poolTargets"]).is_empty() {
        paragraphs.push(pools::targets_table(list(&value["poolTargets"])));
    }
    let mut remarks = if is_forwarded { site_settings(value) } else { Vec::new() };
    remarks.extend(other_remarks(value, status));
    paragraphs.push(remarks.iter().map(|line| one_line(line)).collect::<Vec<_>>().join("\n"));
    paragraphs.retain(|paragraph| !paragraph.is_empty());
    paragraphs.join("\n\n")
}

fn verdict_text(verdict: &Value) -> String {
    let text = one_line(&word(verdict, "text")).into_owned();
    match verdict["next"].as_str() {
        Some(next) => format!("{text}\n  next: {}", one_line(next)),
        None => text,
    }
}

/// The steps that apply. This is no `output::table`, which would cut the results off on a terminal.
fn steps_text(steps: &[Value]) -> String {
    let applying = steps.iter().filter(|step| step["result"] != "skipped");
    let rows = applying.map(|step| [word(step, "phase"), source(step), word(step, "text")]);
    let rows: Vec<[String; 3]> =
        std::iter::once(["PHASE", "FROM", "RESULT"].map(str::to_owned)).chain(rows).collect();
    let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
    let (first, second) = (width(0), width(1));
    let line = |[phase, from, text]: &[String; 3]| {
        one_line(&format!(" {phase:first$}  {from:second$}  {text}")).into_owned()
    };
    rows.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// Where a step comes from, such as `site office`.
fn source(step: &Value) -> String {
    match step["from"].as_str() {
        Some(id) => format!("{} {id}", word(step, "fromKind")),
        None => "-".to_owned(),
    }
}

/// The timeouts and retries that the rule takes from its sites.
fn site_settings(value: &Value) -> Vec<String> {
    let is_shown = |setting: &&Value| {
        let name = word(setting, "setting");
        setting["from"] != value["rule"]
            && (name.starts_with("timeouts") || name.starts_with("retry"))
    };
    let plain = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let line = |setting: &Value| {
        let shown = match &setting["value"] {
            Value::Array(items) => items.iter().map(plain).collect::<Vec<_>>().join(", "),
            other => plain(other),
        };
        format!("site {} sets {} to {shown}", word(setting, "from"), word(setting, "setting"))
    };
    list(&value["settings"]).iter().filter(is_shown).map(line).collect()
}

/// The filters and rules that do not apply, and what the explanation does not know.
fn other_remarks(value: &Value, status: &Value) -> Vec<String> {
    let mut lines = Vec::new();
    for step in list(&value["steps"]).iter().filter(|step| step["result"] == "skipped") {
        let (filter, why) = (word(step, "phase"), word(step, "text"));
        lines.push(format!("not {filter} of {}: {why}", source(step)));
    }
    let others = list(&value["rejected"]);
    for other in others.iter().take(MAX_NAMED) {
        lines.push(format!("not {}: {}", word(other, "rule"), word(other, "why")));
    }
    if let more @ 1.. = others.len().saturating_sub(MAX_NAMED) {
        lines.push(format!("nor {more} more rules: -o json lists them"));
    }
    let notes = list(&value["notes"]).iter().filter_map(Value::as_str);
    lines.extend(notes.map(|note| format!("note: {note}")));
    for rejected in list(&status["rejected"]).iter().take(MAX_NAMED) {
        let (rule, why) = (word(rejected, "id"), word(rejected, "why"));
        lines.push(format!("warning: this node rejects {rule} v{}: {why}", rejected["version"]));
    }
    lines
}

/// The targets with their shares, and what is wrong with them.
fn targets_text(value: &Value) -> String {
    let used = list(&value["targets"]).iter().filter(|target| target["leftOut"].is_null());
    let has_levels = used.clone().any(|target| target["level"].is_string());
    let rows = used.flat_map(|target| {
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
        let mut rows: Vec<_> =
            std::iter::once(own).chain(relay_rows(target)).chain(addresses).collect();
        if has_levels {
            rows.iter_mut().for_each(|row| row.insert(2, String::new()));
            rows[0][2] = word(target, "level");
        }
        rows
    });
    let mut heading = vec!["TARGET", "REGION", "SET", "SHARE", "STATE", "COST", "NETWORK"];
    if has_levels {
        heading.insert(2, "LEVEL");
    }
    let mut text = output::table(&heading, rows.collect());
    text.push_str(&pools::origins_text(list(&value["targets"])));
    for target in list(&value["targets"]) {
        if let Some(why) = target["leftOut"].as_str() {
            let (url, why) = (word(target, "url"), one_line(why));
            text.push_str(&format!("\n{} is left out: {why}", one_line(&url)));
        }
        if let Some(why) = target["handicap"].as_str() {
            let (url, why) = (word(target, "url"), one_line(why));
            text.push_str(&format!("\nrequests go farther than {}: {why}", one_line(&url)));
        }
        if let Some(why) = target["reducedBy"].as_str() {
            let (url, why) = (word(target, "url"), one_line(why));
            text.push_str(&format!("\n{} gets fewer requests: {why}", one_line(&url)));
        }
        if let Some(how) = target["relaysDisagree"].as_str() {
            let (url, how) = (word(target, "url"), one_line(how));
            text.push_str(&format!("\nthe relays disagree about {}: {how}", one_line(&url)));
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
        let fails = if relay["targetFails"] == true { ", target fails" } else { "" };
        row(format!("    {name}"), word(relay, "state") + fails, String::new())
    });
    std::iter::once(row(format!("  over {}", plural(count, "relay")), state, waited))
        .chain(relays)
        .collect()
}

/// The answer of a node that sends no steps: the rule, its sites, and the node's own response.
fn earlier_release_text(value: &Value) -> String {
    let Some(rule) = value["rule"].as_str() else {
        return one_line(value["why"].as_str().unwrap_or("no rule")).into_owned();
    };
    if value["action"] == "rejected" {
        let why = "would protect the request, but this node rejects it and responds with 503";
        return format!("rule {} {why}", one_line(rule));
    }
    let mut lines = vec![format!("rule {rule} v{} takes the request", value["version"])];
    lines.extend(own_response(value));
    let names = |key: &str| list(&value[key]).iter().filter_map(Value::as_str);
    lines.extend(names("sites").map(|id| format!("the site {id} applies")));
    lines.extend(names("protectedBy").map(|id| format!("the protection of {id} applies, too")));
    if value["status"].is_null() {
        lines.push(format!(
            "note: this node runs an earlier release, whose explanation ignores authentication and rate \
             limits; `tradewind rule get {rule} --effective` lists them"
        ));
    }
    lines.iter().map(|line| one_line(line)).collect::<Vec<_>>().join("\n")
}

/// What a node of an earlier release says about its own response.
fn own_response(explained: &Value) -> Option<String> {
    let status = explained["status"].as_u64()?;
    let location = explained["location"].as_str().unwrap_or_default();
    Some(match explained["action"].as_str()? {
        "redirect" => format!("redirects to {} with status {status}", one_line(location)),
        "access" => format!("a filter refuses the request with status {status}"),
        "close" => "a filter closes the connection without a response".to_owned(),
        "preflight" => format!("a filter responds to the preflight with status {status}"),
        "maintenance" if status == 503 => {
            "the host is in maintenance: the proxy responds with status 503".to_owned()
        }
        "maintenance" => {
            format!("the proxy responds with status {status}, whatever other rules the host has")
        }
        _ => format!("the proxy responds itself with status {status}"),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_answer_of_an_earlier_release_is_shown_with_what_it_leaves_out() {
        let target = json!({ "url": "http://a:80", "share": 1.0, "state": "ready" });
        let filter =
            json!({ "setting": "filters", "value": { "basicAuth": {} }, "from": "office" });
        let mut answer = json!({
            "rule": "shop", "version": 3, "targets": [target], "sites": ["office"], "settings": [filter],
        });
        let shown = text(&answer, &Value::Null);
        for part in ["rule shop v3", "site office", "ignores authentication", "100.0 %"] {
            assert!(shown.contains(part), "{part}: {shown}");
        }
        assert!(!shown.contains('{'), "{shown}");
        (answer["action"], answer["status"]) = (json!("access"), json!(403));
        let refused = text(&answer, &Value::Null);
        assert!(refused.contains("403") && !refused.contains("100.0 %"), "{refused}");
    }
}
