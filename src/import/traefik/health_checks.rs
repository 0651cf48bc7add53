//! Translates the `healthCheck` of Traefik's services into `health.active` and `health.standby`.
//!
//! Invariant: a check that cannot be translated is left out with a note, because a wrong check would
//! take healthy servers out.

use serde_json::{Value, json};
use tradewind_model::rule::passthrough::Carried;
use tradewind_rules::documents::document::rule_data_from_json;

use super::durations::duration;
use super::rules::RouteBuilder;
use super::settings::TraefikSettings;
use crate::missing::Note;
use crate::omitted;
use crate::weights::TargetSet;

/// The check of one service of a route.
#[derive(Debug)]
pub(super) struct ServiceCheck {
    /// The value for `health.active`, or null if the service has no check.
    pub(super) active: Value,
    is_fallback: bool,
}

/// Adds the check of one service of a route, or records that the service has none.
pub(super) fn add(
    check: Option<TraefikSettings>,
    service: &str,
    is_fallback: bool,
    route: &mut RouteBuilder,
) {
    let Some(mut check) = check else {
        let is_inherited =
            |it: &ServiceCheck| !it.active.is_null() && are_alike(&it.active, &Value::Null);
        if is_fallback && route.checks.iter().any(is_inherited) {
            let what = format!(
                "service {service}: the fallback inherits the health check of the main service"
            );
            route.draft.note(Note::new(
                what,
                "make sure that the fallback passes this health check, or it will never be used",
            ));
        }
        return route.checks.push(ServiceCheck { active: Value::Null, is_fallback });
    };

    let active = translate(&mut check, route.draft.carried);
    if let Err(why) = &active {
        route.draft.note(note(service, why));
    }
    route.checks.push(ServiceCheck { active: active.unwrap_or_default(), is_fallback });
    route.close_for_unknown(check, &format!("service {service}, healthCheck"));
}

/// Gives the rule one check for all services, or else one for the main services and one for the fallbacks.
pub(super) fn apply(service: &str, sets: &[TargetSet], route: &mut RouteBuilder) {
    if route.checks.iter().all(|it| it.active.is_null()) {
        return;
    }

    let of = |wanted: &[bool]| {
        let checks = route.checks.iter().filter(|it| wanted.contains(&it.is_fallback));
        let sets = sets.iter().filter(|set| wanted.contains(&(set.priority > 0)));
        common_check(&Vec::from_iter(checks.map(|it| &it.active)), sets)
    };

    match (of(&[false, true]), of(&[false]), of(&[true])) {
        (Ok(of_all), ..) => route.draft.set_in("health", "active", of_all),
        (_, Ok(of_main), Ok(of_fallbacks)) => {
            route.draft.set_in("health", "active", of_main);
            route.draft.set_in("health", "standby", of_fallbacks);
        }
        (Err(why), ..) => route.draft.note(note(service, why)),
    }
}

/// Finds a check that suits all of these services. If none of them has a check, the result is a TCP
/// check.
fn common_check<'s>(
    checks: &[&Value],
    sets: impl Iterator<Item = &'s TargetSet>,
) -> Result<Value, &'static str> {
    let Some(&last) = checks.iter().rfind(|it| !it.is_null()) else {
        return Ok(json!({ "tcp": true }));
    };

    let mut urls = sets.flat_map(|set| &set.targets).filter_map(|it| it["url"].as_str());
    if last.get("grpc").is_some() && urls.any(|url| url.starts_with("http://")) {
        return Err("gRPC health checks require h2c:// or https:// servers");
    }
    if !checks.iter().all(|other| are_alike(last, other)) {
        return Err("the services have different health checks");
    }
    Ok(last.clone())
}

/// Whether the check `one` can replace `other`. `other` is null for a service without a check.
fn are_alike(one: &Value, other: &Value) -> bool {
    let agree = |keys: &[&str]| keys.iter().all(|key| one[key] == other[key]);
    agree(&["port", "scheme", "statuses", "headers", "send", "expect"])
        && (other.is_null() || agree(&["path", "host", "grpc"]))
}

fn note(service: &str, why: &str) -> Note {
    Note::new(
        format!("service {service}: skipped healthCheck ({why})"),
        "simplify the health check, or rely on passive ejection of failing servers",
    )
}

/// Builds `health.active` from all known settings. The error explains why the check is left out.
fn translate(check: &mut TraefikSettings, carried: Option<Carried>) -> Result<Value, String> {
    let mut active = match carried {
        Some(carried) => tcp_check(check, carried),
        None => http_check(check),
    };

    for key in ["interval", "timeout"] {
        if let Some(time) = check.text(key) {
            active[key] = json!(duration(&time));
        }
    }
    if let Some(port) = number(check, "port") {
        active["port"] = port;
    }
    check.ignore(&["unhealthyInterval", "headers", "send", "expect"]);

    // Nodes check with GET. That can replace HEAD, which has the same status (RFC 9110, section
    // 9.3.2), but no other method.
    if check.text("method").is_some_and(|it| !["GET", "HEAD"].contains(&&*it.to_uppercase())) {
        return Err(format!("method: {}", omitted::reason("method")));
    }

    let rule = json!({ "targets": [{ "url": "https://a" }], "health": { "active": active } });
    rule_data_from_json("a", &rule).map_err(|problems| problems.to_string())?;
    Ok(active)
}

/// Translates the settings that are specific to TCP checks.
fn tcp_check(check: &mut TraefikSettings, carried: Carried) -> Value {
    let mut active = json!({ "tcp": true });
    for key in ["send", "expect"] {
        if let Some(text) = check.text(key) {
            active[key] = json!(text);
            // Traefik checks in clear text, even if it passes TLS through.
            if carried == Carried::Tls {
                active["scheme"] = json!("http");
            }
        }
    }

    active
}

/// Translates the settings that are specific to HTTP and gRPC checks.
fn http_check(check: &mut TraefikSettings) -> Value {
    let path = check.text("path").unwrap_or_else(|| "/".to_owned());
    let follows_redirects = check.optional_flag("followRedirects") != Some(false);
    let mut active = match (check.text("mode").as_deref(), number(check, "status")) {
        (Some("grpc"), _) => json!({ "grpc": {} }),
        // Accept a redirect too. Traefik checks the status after following it, but nodes do not
        // follow redirects.
        (_, Some(status)) if follows_redirects => {
            json!({ "path": path, "statuses": [status, "3xx"] })
        }
        (_, Some(status)) => json!({ "path": path, "statuses": [status] }),
        (_, None) => json!({ "path": path }),
    };

    if let Some(host) = check.text("hostname") {
        active["host"] = json!(host);
    }
    // Skip a `Host` header, because Traefik takes the host only from `hostname`.
    for (name, value) in check.pairs("headers") {
        if !name.eq_ignore_ascii_case("host") {
            active["headers"][name.to_ascii_lowercase()] = json!(value);
        }
    }
    if let Some(scheme) = check.text("scheme") {
        active["scheme"] = json!(if scheme == "h2c" { "http" } else { &scheme });
    }

    active
}

/// Takes a number, and treats 0 as unset. A non-numeric text is kept, so that the check fails
/// validation.
fn number(check: &mut TraefikSettings, key: &str) -> Option<Value> {
    let text = check.text(key).filter(|text| text != "0")?;
    Some(text.parse::<u64>().map_or(json!(text), Value::from))
}
