//! Downgrades rules for fleets without rule format 19, which added the fields for hosted services
//! and databases.

use serde_json::{Value, json};
use tradewind_import::translation::Imported;
use tradewind_rules::filters::SignInUrl;

pub(super) const FORMAT: u32 = 19;

/// Removes the fields of format 19 from a rule. `knows_statuses` is true if the fleet supports
/// `health.active.statuses`.
pub(super) fn remove(data: &mut Value, one: &Imported, knows_statuses: bool) {
    take(data, "hostHeader");
    if let Some(health) = data.get_mut("health") {
        simplify_check(health, knows_statuses);
    }

    for filter in data.get_mut("filters").and_then(Value::as_array_mut).into_iter().flatten() {
        for kind in ["passthrough", "tcp"] {
            if let Some(settings) = filter.get_mut(kind) {
                take(settings, "startTls");
            }
        }
        if filter["forwardAuth"]["signInUrl"].as_str().is_some_and(SignInUrl::uses_path_or_method) {
            replace_sign_in_url(filter, one);
        }
    }
}

/// Reduces the health checks to the single check that 0.4.0 wrote: the check of the last service
/// that has one, without headers.
///
/// A healthy server may refuse the simplified probe, for example with 401 for a missing header.
/// Such statuses are accepted, so that an upgrade takes no server out of service.
fn simplify_check(health: &mut Value, knows_statuses: bool) {
    let Some(mut check) = take(health, "active") else { return };
    let mut refusals = Vec::new();

    // Use one check for both the main and the standby targets.
    if let Some(standby) = take(health, "standby") {
        if standby.get("tcp").is_none() {
            check = standby;
        }
        for key in ["port", "scheme", "statuses"] {
            take(&mut check, key);
        }
        refusals = vec!["4xx"];
        // Drop a gRPC check entirely. The other service may not speak gRPC, which would make the
        // rule invalid.
        if check.get("grpc").is_some() {
            return;
        }
    }

    // Remove the headers, and the texts that a TCP check sends and expects.
    if take(&mut check, "headers").is_some() && refusals.is_empty() {
        refusals = vec!["400", "401", "403"];
    }
    if check.get("tcp").is_some() {
        for key in ["send", "expect", "scheme"] {
            take(&mut check, key);
        }
    }

    // Accept the statuses with which a healthy server may now refuse the probe.
    if knows_statuses && !refusals.is_empty() && check.get("path").is_some() {
        let mut statuses =
            check["statuses"].as_array().cloned().unwrap_or(vec![json!("2xx"), json!("3xx")]);
        statuses.retain(|status| !refusals.iter().any(|refusal| status == refusal));
        statuses.extend(refusals.into_iter().map(Value::from));
        check["statuses"] = statuses.into();
    }
    health["active"] = check;
}

pub(super) fn replace_sign_in_url(filter: &mut Value, one: &Imported) {
    if let Some(settings) = filter.get_mut("forwardAuth")
        && take(settings, "signInUrl").is_some()
        && let Some(path) = one.redirecting_auth_path
    {
        settings["path"] = json!(path);
    }
}

pub(super) fn take(settings: &mut Value, key: &str) -> Option<Value> {
    settings.as_object_mut()?.remove(key)
}
