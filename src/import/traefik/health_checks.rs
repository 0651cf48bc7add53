//! The `healthCheck` of Traefik's services as `health.active`.
//!
//! Invariant: a check that cannot be translated is left out with a note, because a wrong check would
//! take healthy servers out.

use serde_json::{Value, json};
use tradewind_rules::wire::document::rule_data_from_json;

use super::rules::Route;
use super::services::duration;
use super::settings::Settings;
use crate::left_out;
use crate::missing::Note;
use crate::weights::Set;

/// Adds the check of one service of a route, or records that the service has none.
pub(super) fn add(check: Option<Settings>, service: &str, is_fallback: bool, route: &mut Route) {
    let Some(mut check) = check else {
        if is_fallback && route.checks.iter().any(|it| !it.is_null() && are_alike(it, &Value::Null))
        {
            let what = format!(
                "service {service}: the fallback gets the health check of the main service"
            );
            route.draft.note(Note::new(what, "let it pass that check, or it is never used"));
        }
        return route.checks.push(Value::Null);
    };
    let active = translate(&mut check, route.draft.passes());
    if let Err(why) = &active {
        route.draft.note(note(service, why));
    }
    route.checks.push(active.unwrap_or_default());
    route.close_for_unknown(check, &format!("service {service}, healthCheck"));
}

/// Gives the rule its check, which applies to the targets of all its services.
pub(super) fn apply(service: &str, sets: &[Set], route: &mut Route) {
    let Some(active) = route.checks.iter().rfind(|it| !it.is_null()) else { return };
    let mut urls = sets.iter().flat_map(|set| &set.targets).filter_map(|it| it["url"].as_str());
    if active.get("grpc").is_some() && urls.any(|url| url.starts_with("http://")) {
        route.draft.note(note(service, "the mode grpc needs servers with h2c:// or https://"));
    } else if route.checks.iter().all(|other| are_alike(active, other)) {
        route.draft.set_in("health", "active", active.clone());
    } else {
        route.draft.note(note(service, "its services have different checks"));
    }
}

/// Whether a check suits a service that has the `other` one, or none.
fn are_alike(one: &Value, other: &Value) -> bool {
    let agree = |keys: [&str; 3]| keys.iter().all(|key| one[key] == other[key]);
    agree(["port", "scheme", "statuses"]) && (other.is_null() || agree(["path", "host", "grpc"]))
}

fn note(service: &str, why: &str) -> Note {
    Note::new(
        format!("service {service}, healthCheck: the check is left out ({why})"),
        "simplify the check, or rely on the ejection of servers whose requests fail",
    )
}

/// Takes all known settings, and returns the check or why there is none.
fn translate(check: &mut Settings, is_tcp: bool) -> Result<Value, String> {
    let mut active = if is_tcp { json!({ "tcp": true }) } else { request(check) };
    for key in ["interval", "timeout"] {
        if let Some(time) = check.text(key) {
            active[key] = json!(duration(&time));
        }
    }
    if let Some(port) = number(check, "port") {
        active["port"] = port;
    }
    check.ignore(&["unhealthyInterval"]);
    let mut lacking = vec!["headers", "send", "expect"];
    lacking.retain(|key| check.is_set(key));
    // A GET has the same status as a HEAD (RFC 9110, section 9.3.2).
    if check.text("method").is_some_and(|it| !["GET", "HEAD"].contains(&&*it.to_uppercase())) {
        lacking.push("method");
    }
    if let Some(key) = lacking.first() {
        return Err(format!("{key}: {}", left_out::reason(key)));
    }
    let rule = json!({ "targets": [{ "url": "https://a" }], "health": { "active": active } });
    rule_data_from_json("a", &rule).map_err(|problems| problems.to_string())?;
    Ok(active)
}

/// The fields that only checks over HTTP or gRPC have.
fn request(check: &mut Settings) -> Value {
    let path = check.text("path").unwrap_or_else(|| "/".to_owned());
    let follows_redirects = check.optional_flag("followRedirects") != Some(false);
    let mut active = match (check.text("mode").as_deref(), number(check, "status")) {
        (Some("grpc"), _) => json!({ "grpc": {} }),
        // Traefik compares the status behind a redirect, which nodes do not follow.
        (_, Some(status)) if follows_redirects => {
            json!({ "path": path, "statuses": [status, "3xx"] })
        }
        (_, Some(status)) => json!({ "path": path, "statuses": [status] }),
        (_, None) => json!({ "path": path }),
    };
    if let Some(host) = check.text("hostname") {
        active["host"] = json!(host);
    }
    if let Some(scheme) = check.text("scheme") {
        active["scheme"] = json!(if scheme == "h2c" { "http" } else { &scheme });
    }
    active
}

/// Takes a number, of which 0 means none. Any other text is kept, and makes the check invalid.
fn number(check: &mut Settings, key: &str) -> Option<Value> {
    let text = check.text(key).filter(|text| text != "0")?;
    Some(text.parse::<u64>().map_or(json!(text), Value::from))
}
