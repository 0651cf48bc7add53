//! The fleet's document as HTML tables, for browsers without JavaScript.
//!
//! Answers the same questions in the same order as the page. Invariant: text of the document is
//! escaped (`Markup::text`), and its invisible characters are visible.

use std::fmt::Write;

use serde_json::Value;

use super::markup::Markup;

/// All tables.
pub(super) fn tables(document: &Value) -> String {
    let mut out = Markup(String::with_capacity(8 * 1_024));
    out.0.push_str("<div class=\"plain\">");
    let source = &document["source"];
    let at = document["at"].as_u64().map(clock).unwrap_or_default();
    let revision = document["position"]["revision"].as_u64().unwrap_or_default();
    out.paragraph(&format!(
        "{} {}, revision {revision}, at {at} UTC, Tradewind {}",
        text(&source["kind"]),
        text(&source["name"]),
        text(&source["programVersion"])
    ));
    health(&mut out, document);
    refusals(&mut out, document);
    regions_out_of_service(&mut out, document);
    rollouts(&mut out, document);
    traffic(&mut out, document);
    changes(&mut out, document);
    nodes(&mut out, document);
    groups(&mut out, document);
    rules(&mut out, document);
    cache(&mut out, document);
    certificates(&mut out, document);
    relays(&mut out, document);
    sources(&mut out, document);
    out.0.push_str("</div>");
    out.0
}

fn health(out: &mut Markup, document: &Value) {
    let is_bad = document["healthy"] == false;
    let figures = figures(&document["traffic"]);
    let problems = list(&document["problems"]);
    let worst = problems.first().filter(|_| is_bad).map(|problem| text(&problem["text"]));
    let _ = write!(out.0, "<p class=\"verdict {}\">", tone(document));
    out.text(worst.unwrap_or(&figures));
    out.0.push_str("</p>");
    if is_bad {
        out.paragraph(&figures);
    }
    if let Some(detached) = document["detached"].as_str() {
        out.paragraph(&format!("This node works without an orchestrator: {detached}."));
    }
    let rows = problems.iter().map(|problem| {
        let since = problem["since"].as_u64().map(clock).unwrap_or_default();
        let next = problem["next"].as_str().filter(|next| !next.is_empty());
        let next = next.unwrap_or(text(&problem["command"]));
        vec![text(&problem["text"]).to_owned(), since, next.to_owned()]
    });
    out.table("Problems", &["problem", "since (UTC)", "next step"], rows);
}

/// The colour of the headline, chosen as in `refusals.js`.
fn tone(document: &Value) -> &'static str {
    let traffic = &document["traffic"];
    let requests = traffic["requestsPerSecond"].as_f64().unwrap_or_default();
    let unusual: f64 = list(&document["refusals"])
        .iter()
        .filter(|refusal| !USUAL_CAUSES.contains(&text(&refusal["cause"])))
        .filter_map(|refusal| refusal["requestsPerSecond"].as_f64())
        .sum();
    let refused_share = traffic["refusedShare"].as_f64().unwrap_or_default();
    if document["healthy"] == false {
        "bad"
    } else if requests > 0.0 && unusual >= requests * WARNING_SHARE {
        "warn"
    } else if requests <= 0.0 || refused_share >= NEARLY_ALL_SHARE {
        "idle"
    } else {
        "good"
    }
}

fn refusals(out: &mut Markup, document: &Value) {
    let rows = list(&document["refusals"]).iter().map(|refusal| {
        let cause = text(&refusal["cause"]).replace('_', " ");
        vec![cause, text(&refusal["rule"]).to_owned(), rate(refusal)]
    });
    out.table("Refused by the proxy", &["cause", "decided by", "requests/s"], rows);
}

fn regions_out_of_service(out: &mut Markup, document: &Value) {
    let rows = list(&document["regions"]).iter().filter_map(|region| {
        let (drained, not_ready) = (&region["drained"], &region["notReady"]);
        let state = if drained.is_object() {
            let (author, message) = (text(&drained["author"]), text(&drained["message"]));
            format!("drained by {author} at {} UTC. {message}", date(&drained["since"]))
        } else if not_ready.is_object() {
            format!("not ready: {}", text(&not_ready["cause"]))
        } else {
            return None;
        };
        Some(vec![text(&region["name"]).to_owned(), state, rate(region)])
    });
    let heads = ["region", "state", "requests/s that still arrive"];
    out.table("Regions out of service", &heads, rows);
}

fn rollouts(out: &mut Markup, document: &Value) {
    let rows = list(&document["rollouts"]).iter().map(|rollout| {
        let rules: Vec<&str> = list(&rollout["rules"]).iter().map(text).collect();
        let nodes = format!("{} of {}", rollout["nodesNew"], rollout["nodes"]);
        let stage = text(&rollout["stage"]).to_owned();
        vec![rules.join(", "), stage, nodes, text(&rollout["detail"]).to_owned()]
    });
    let heading = ["rules", "stage", "nodes with the new version", "waits for"];
    out.table("Rollouts", &heading, rows);
}

/// `4210 requests/s, 0.02 % failed, 1.50 % refused, p99 38 ms`.
fn figures(traffic: &Value) -> String {
    match traffic["requestsPerSecond"].as_f64() {
        None => "No traffic figures yet".to_owned(),
        Some(rate) if rate <= 0.0 => "No requests at the moment".to_owned(),
        Some(rate) => {
            let failed = percent(&traffic["failedShare"]);
            let mut figures = format!("{rate:.0} requests/s, {failed} failed");
            if traffic["refusedShare"].is_number() {
                let _ = write!(figures, ", {} refused", percent(&traffic["refusedShare"]));
            }
            if traffic["p99Ms"].is_number() {
                let _ = write!(figures, ", p99 {}", milliseconds(&traffic["p99Ms"]));
            }
            figures
        }
    }
}

fn traffic(out: &mut Markup, document: &Value) {
    let targets = list(&document["targets"]);
    let rows = list(&document["flows"]).iter().filter_map(|flow| {
        let target = targets.get(usize::try_from(flow["target"].as_u64()?).ok()?)?;
        let state = Some(text(&target["state"])).filter(|state| *state != "ok");
        Some(vec![
            text(&flow["region"]).to_owned(),
            text(&target["url"]).to_owned(),
            percent(&flow["share"]),
            milliseconds(&flow["latencyMs"]),
            percent(&flow["failedShare"]),
            [state.unwrap_or_default(), text(&target["detail"])].join(" ").trim().to_owned(),
        ])
    });
    let heads = ["from", "to target", "share", "latency", "failed", "state"];
    out.table("Where traffic goes", &heads, rows);
    let rows = list(&document["distances"]).iter().map(|distance| {
        let [from, to] = ["from", "to"].map(|end| text(&distance[end]).to_owned());
        vec![from, to, milliseconds(&distance["rttMs"])]
    });
    out.table("Round trips between regions", &["from", "to", "time"], rows);
}

fn changes(out: &mut Markup, document: &Value) {
    let rows = list(&document["changes"]).iter().map(|change| {
        let rules = list(&change["rules"]).iter().map(|rule| {
            let to = rule["to"].as_u64().map_or("deleted".to_owned(), |to| to.to_string());
            format!("{} {} → {to}", text(&rule["id"]), rule["from"])
        });
        let mut reached = format!("{} of {} nodes", change["reached"], change["nodes"]);
        if change["afterMs"].is_number() {
            let _ = write!(reached, " after {}", milliseconds(&change["afterMs"]));
        }
        if let Some(rejected) = change["rejected"].as_u64().filter(|rejected| *rejected > 0) {
            let _ = write!(reached, ", rejected by {rejected}");
        }
        vec![
            change["at"].as_u64().map(clock).unwrap_or_default(),
            rules.collect::<Vec<_>>().join(", "),
            text(&change["author"]).to_owned(),
            text(&change["message"]).to_owned(),
            reached,
        ]
    });
    let heads = ["time (UTC)", "rules", "author", "message", "active on"];
    out.table("What changed in the last hour", &heads, rows);
}

fn nodes(out: &mut Markup, document: &Value) {
    let total = document["nodesTotal"].as_u64().unwrap_or_default();
    if total == 0 {
        out.paragraph(&format!("No nodes yet. {}", first_node(&document["source"])));
    }
    // A group has one row of its own, which stands for its healthy nodes.
    let is_listed = |node: &&Value| text(&node["group"]).is_empty() || node["state"] != "live";
    let rows = list(&document["nodes"])
        .iter()
        .filter(is_listed)
        .map(|node| cells(node, &["region", "name", "state", "detail", "next", "programVersion"]));
    let title = format!("Nodes: {total}");
    out.table(&title, &["region", "node", "state", "detail", "next step", "version"], rows);
}

/// How to start a node on the orchestrator's machine.
fn first_node(source: &Value) -> String {
    let port = source["grpcPort"].as_u64().unwrap_or(7400);
    let identity = format!("--id fra1 --region fra --orchestrator http://127.0.0.1:{port}");
    let command = match text(&source["requires"]) {
        "certificate" => {
            format!("tradewind join-token {identity} | tradewind node --data ./fra1 --join -")
        }
        "token" => format!("tradewind node --data ./fra1 {identity} --token-file token"),
        _ => format!("tradewind node --data ./fra1 {identity}"),
    };
    format!("Start one on the orchestrator's machine: {command}")
}

fn groups(out: &mut Markup, document: &Value) {
    let rows = list(&document["groups"]).iter().map(|group| {
        let mut row = cells(group, &["name", "region", "nodes", "lost", "attention"]);
        row.push(date(&group["tokenExpiresAt"]));
        row
    });
    let heads = ["group", "region", "nodes", "lost", "need attention", "token expires (UTC)"];
    out.table("Groups of nodes", &heads, rows);
}

fn rules(out: &mut Markup, document: &Value) {
    let targets = list(&document["targets"]);
    let rows = list(&document["rules"]).iter().map(|rule| {
        let named = list(&rule["targets"]).iter().filter_map(|index| {
            let target = targets.get(usize::try_from(index.as_u64()?).ok()?)?;
            Some(text(&target["url"]))
        });
        let named: Vec<&str> = named.collect();
        let does = match rule["redirect"]["to"].as_str() {
            Some(to) => format!("redirects to {to}"),
            None if rule["rulesAffected"].is_number() => {
                format!("site, rules affected: {}", rule["rulesAffected"])
            }
            None if named.is_empty() => text(&rule["action"]).to_owned(),
            None => named.join(", "),
        };
        let texts = |key: &str| list(&rule[key]).iter().map(text).collect::<Vec<_>>().join(", ");
        vec![
            format!("{} {}", text(&rule["id"]), rule["version"]),
            format!("{} {}", texts("hosts"), texts("paths")),
            does,
            texts("sites"),
            list(&rule["protection"]).iter().map(protection).collect::<Vec<_>>().join(", "),
            text(&rule["tls"]["state"]).to_owned(),
            rate(rule),
            percent(&rule["failedShare"]),
            percent(&rule["refusedShare"]),
            milliseconds(&rule["p99Ms"]),
            list(&rule["labels"]).iter().map(label).collect::<Vec<_>>().join(", "),
        ]
    });
    let heads = [
        "rule",
        "matches",
        "does",
        "sites",
        "protection",
        "TLS",
        "requests/s",
        "failed",
        "refused",
        "p99",
        "notes",
    ];
    out.table("What each rule does", &heads, rows);
}

fn protection(filter: &Value) -> String {
    format!("{} ({})", text(&filter["text"]), text(&filter["from"]))
}

fn cache(out: &mut Markup, document: &Value) {
    let rows = list(&document["cache"]["rules"]).iter().map(|rule| {
        let reason = text(&rule["unstored"]["reason"]).replace('_', " ");
        vec![cell(&rule["id"]), rate(rule), percent(&rule["hitShare"]), reason]
    });
    out.table("Cache", &["rule", "requests/s", "from cache", "not stored"], rows);
    let rows = list(&document["purges"]).iter().map(|purge| {
        let hosts: Vec<&str> = list(&purge["hosts"]).iter().map(text).collect();
        let mut row = vec![date(&purge["at"]), hosts.join(", ")];
        row.extend(cells(purge, &["kind", "value", "author"]));
        row
    });
    out.table("Recent purges", &["time (UTC)", "hosts", "kind", "value", "author"], rows);
}

fn certificates(out: &mut Markup, document: &Value) {
    let rows = list(&document["certificates"]).iter().map(|certificate| {
        let mut row = cells(certificate, &["name", "node", "state", "lastError"]);
        row.extend([date(&certificate["expiresAt"]), date(&certificate["nextAttemptAt"])]);
        row
    });
    let title = format!("Certificates: {}", cell(&document["certificatesTotal"]));
    let heads = ["name", "node", "state", "last error", "expires (UTC)", "next attempt (UTC)"];
    out.table(&title, &heads, rows);
}

fn relays(out: &mut Markup, document: &Value) {
    let keys = ["node", "region", "address", "state", "detail"];
    out.table("Relays", &keys, list(&document["relays"]).iter().map(|relay| cells(relay, &keys)));
}

fn sources(out: &mut Markup, document: &Value) {
    let rows = list(&document["sources"]).iter().map(|source| {
        let mut row = cells(source, &["name", "kind", "prefix", "rules", "state", "detail"]);
        row.push(date(&source["lastHeardAt"]));
        row
    });
    let heads = ["source", "kind", "prefix", "rules", "state", "detail", "last report (UTC)"];
    out.table("Sources of sync", &heads, rows);
}

fn label(label: &Value) -> String {
    let kind = text(&label["kind"]).replace('_', " ");
    match (label["by"].as_str(), label["wanted"].as_f64()) {
        (Some(by), _) => format!("{kind}: {by} takes its requests"),
        (None, Some(_)) => {
            let actual = Some(percent(&label["actual"])).filter(|actual| !actual.is_empty());
            let actual = actual.map_or_else(String::new, |actual| format!(", {actual} actual"));
            format!("{kind}: {} wanted{actual}", percent(&label["wanted"]))
        }
        _ => kind,
    }
}

fn list(value: &Value) -> &[Value] {
    let all = value.as_array().map_or(&[][..], Vec::as_slice);
    &all[..all.len().min(ROWS)]
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// A text or a number; empty where it is unknown.
fn cell(value: &Value) -> String {
    if value.is_number() { value.to_string() } else { text(value).to_owned() }
}

fn cells(row: &Value, keys: &[&str]) -> Vec<String> {
    keys.iter().map(|key| cell(&row[key])).collect()
}

fn rate(row: &Value) -> String {
    row["requestsPerSecond"].as_f64().map_or_else(String::new, |rate| format!("{rate:.1}"))
}

fn percent(share: &Value) -> String {
    share.as_f64().map_or_else(String::new, |share| format!("{:.2} %", share * 100.0))
}

fn milliseconds(value: &Value) -> String {
    value.as_f64().map_or_else(String::new, |ms| format!("{ms:.0} ms"))
}

/// The time of day in UTC: the server does not know the reader's time zone.
fn clock(at: u64) -> String {
    let minutes = at / 60_000;
    format!("{:02}:{:02}", minutes / 60 % 24, minutes % 60)
}

/// The date and time in UTC; empty where it is unknown.
fn date(at: &Value) -> String {
    let Some(at) = at.as_u64() else { return String::new() };
    let seconds = i64::try_from(at / 1_000).unwrap_or_default();
    let rfc_3339 = prost_types::Timestamp { seconds, nanos: 0 }.to_string();
    rfc_3339.replace('T', " ").chars().take("2000-01-01 00:00".len()).collect()
}

/// Refusals that every public site has: the 401 before a sign-in, and scanners.
const USUAL_CAUSES: [&str; 3] = ["no_credentials", "no_rule", "bad_request"];
/// From this share of other refusals on, the headline is a warning.
const WARNING_SHARE: f64 = 0.5;
/// From this share of refusals of any cause on, the headline is not green.
const NEARLY_ALL_SHARE: f64 = 0.95;
/// The most rows of one table.
const ROWS: usize = 200;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_tables_answer_the_five_questions() {
        let tables = tables(&json!({
            "healthy": false,
            "traffic": { "requestsPerSecond": 4210.0, "failedShare": 0.31, "p99Ms": 38.0 },
            "problems": [{ "text": "shop-api: all requests fail with 502", "since": 80_760_000u64,
                           "next": "tradewind explain http://shop.example.com/api" }],
            "targets": [{ "url": "http://10.1.0.10:8080", "state": "ejected",
                          "detail": "on 2 of 9 nodes" }],
            "flows": [{ "region": "fra", "target": 0, "share": 0.83, "latencyMs": 4.1 },
                      { "region": "fra", "target": 7 }],
            "distances": [{ "from": "fra", "to": "iad", "rttMs": 88.1 }],
            "changes": [{ "at": 80_700_000u64, "author": "anna@laptop", "message": "new pool",
                          "rules": [{ "id": "shop-api", "from": 7, "to": 8 }],
                          "reached": 9, "nodes": 9, "afterMs": 164 }],
            "nodesTotal": 9,
            "nodes": [{ "name": "fra1", "region": "fra", "state": "silent", "detail": "for 12 s" }],
            "rules": [{ "id": "shop-api", "version": 8, "hosts": ["shop.example.com"],
                        "targets": [0], "requestsPerSecond": 900.0,
                        "labels": [{ "kind": "never_matches", "by": "shop-all" }] }],
        }));
        for part in [
            "<p class=\"verdict bad\">shop-api: all requests fail with 502</p>",
            "4210 requests/s, 31.00 % failed, p99 38 ms",
            "22:26",
            "83.00 %",
            "ejected on 2 of 9 nodes",
            "88 ms",
            "shop-api 7 → 8",
            "9 of 9 nodes after 164 ms",
            "silent",
            "never matches: shop-all takes its requests",
        ] {
            assert!(tables.contains(part), "{part} is missing in {tables}");
        }
    }

    #[test]
    fn the_tables_show_protection_certificates_and_the_fleets_parts() {
        let at = 1_800_000_000_000u64;
        let tables = tables(&json!({
            "traffic": { "requestsPerSecond": 100.0, "failedShare": 0.0, "refusedShare": 0.05 },
            "refusals": [{ "cause": "rate_limit", "rule": "office", "requestsPerSecond": 5.0 }],
            "regions": [
                { "name": "sin", "drained": { "since": at, "author": "anna", "message": "power" } },
                { "name": "iad", "notReady": { "nodes": 2, "cause": "no_target" } },
                { "name": "fra" },
            ],
            "nodesTotal": 2,
            "nodes": [{ "name": "edge-well", "group": "edge", "state": "live" },
                      { "name": "edge-late", "group": "edge", "state": "behind" }],
            "groups": [{ "name": "edge", "region": "ams", "nodes": 200 }],
            "rules": [{ "id": "office", "action": "site", "rulesAffected": 3 },
                      { "id": "shop", "tls": { "state": "expiring" },
                        "protection": [{ "from": "office", "text": "password" }] }],
            "certificatesTotal": 4000,
            "certificates": [{ "name": "shop.example", "lastError": "no DNS", "expiresAt": at }],
            "relays": [{ "node": "sin1", "address": "10.0.0.1:7600", "state": "unreachable" }],
            "sources": [{ "kind": "docker", "name": "host7", "state": "silent" }],
        }));
        for part in [
            "100 requests/s, 0.00 % failed, 5.00 % refused</p>",
            "rate limit</bdi><td><bdi>office</bdi><td><bdi>5.0",
            "drained by anna at 2027-01-15 08:00 UTC. power",
            "not ready: no_target",
            "edge-late",
            "edge</bdi><td><bdi>ams</bdi><td><bdi>200",
            "site, rules affected: 3",
            "password (office)</bdi><td><bdi>expiring",
            "Certificates: 4000",
            "no DNS</bdi><td><bdi>2027-01-15 08:00",
            "10.0.0.1:7600</bdi><td><bdi>unreachable",
            "host7</bdi><td><bdi>docker",
        ] {
            assert!(tables.contains(part), "{part} is missing in {tables}");
        }
        assert!(!tables.contains("edge-well") && !tables.contains(">fra<"), "{tables}");
        assert!(!super::tables(&json!({ "nodesTotal": 1 })).contains("<table"));
    }

    #[test]
    fn the_headline_is_not_green_when_most_clients_are_refused() {
        for (cause, refused, wanted) in [
            ("access", 49.0, "good"),
            ("access", 50.0, "warn"),
            ("no_credentials", 94.0, "good"),
            ("no_credentials", 95.0, "idle"),
            ("no_rule", 94.0, "good"),
        ] {
            let document = json!({
                "healthy": true,
                "traffic": { "requestsPerSecond": 100.0, "refusedShare": refused / 100.0 },
                "refusals": [{ "cause": cause, "requestsPerSecond": refused }],
            });
            assert_eq!(tone(&document), wanted, "{refused} % for {cause}");
        }
    }

    #[test]
    fn names_are_text_and_an_empty_document_is_no_error() {
        let hostile = "<script>alert('1')</script>\u{202e}\"&";
        let tables = tables(&json!({
            "nodes": [{ "name": hostile, "region": hostile, "state": hostile }],
            "rules": [{ "id": hostile, "hosts": [hostile], "labels": [{ "kind": hostile }] }],
        }));
        let shown = "&lt;script&gt;alert(&#39;1&#39;)&lt;/script&gt;\\u{202e}&quot;&amp;";
        assert!(tables.contains(shown) && !tables.contains("<script"), "{tables}");
        assert!(super::tables(&Value::Null).contains("No nodes yet"));
    }
}
