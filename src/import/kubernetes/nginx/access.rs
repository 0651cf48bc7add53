//! Annotations that decide who may send requests: networks, passwords, CORS and rate limits.

use std::time::Duration;

use serde_json::json;
use tradewind_rules::filters::kinds::passwords::read_line;
use tradewind_rules::syntax::quantity::show_duration;

use super::config_map::Global;
use super::settings::NginxSettings;
use crate::draft::Draft;
use crate::kubernetes::api::object::Object;
use crate::kubernetes::cluster::Cluster;
use crate::kubernetes::secrets;
use crate::missing::{Missing, Note};

/// The largest rate and burst that a `rateLimit` filter accepts.
const MAX_RATE: u64 = 1_000_000;

/// Translates the allow list and the deny list of client networks into an `access` filter.
pub(super) fn networks(settings: &mut NginxSettings, draft: &mut Draft) {
    // Discard `whitelist-source-range` if its newer name is set too.
    if settings.values.contains_key("allowlist-source-range") {
        settings.text("whitelist-source-range");
    }

    let mut access = json!({});
    for (name, key) in [
        ("allowlist-source-range", "allow"),
        ("whitelist-source-range", "allow"),
        ("denylist-source-range", "deny"),
    ] {
        let is_given = settings.values.contains_key(name);
        let networks = settings.texts(name);
        if !networks.is_empty() {
            access[key] = json!([{ "clientAddress": networks }]);
        } else if is_given {
            settings.reject(name, "without networks");
        }
    }

    let has_networks = access != json!({});
    if has_networks {
        draft.filters.add("access", access);
    }

    if settings.text("satisfy").is_some_and(|value| value == "any") && has_networks {
        let what = "`satisfy: any` is not supported, so clients must pass both the IP allow list \
                    and authentication";
        let instead =
            "remove the `access` filter, and add a `when` condition to the authentication filter";
        draft.note(Note::new(what, instead));
    }
}

/// Adds Basic authentication. Closes the route if the Secret is missing or invalid.
pub(super) fn basic_auth(
    settings: &mut NginxSettings,
    ingress: &Object,
    global: &Global,
    cluster: &Cluster,
    draft: &mut Draft,
) {
    let Some(kind) = settings.text("auth-type") else { return };
    let secret = settings.text("auth-secret").unwrap_or_default();
    match kind.as_str() {
        "basic" => {}
        "digest" => return draft.note(Missing::Digest.note("auth-type")),
        _ => return settings.reject("auth-type", &kind),
    }

    // Read the users from the Secret.
    let mut data = match global.secret("auth-secret", &secret, ingress, cluster) {
        Ok(data) => data,
        Err(note) => return draft.note(note),
    };
    let users = match settings.text("auth-secret-type").as_deref() {
        Some("auth-map") => {
            data.iter().map(|(user, hash)| format!("{user}:{}", hash.trim())).collect()
        }
        _ => secrets::lines(&data.remove("auth").unwrap_or_default()),
    };

    // Close the route if there is no user, or an entry is invalid.
    if users.is_empty() {
        let (_, namespace, name) = secrets::key(&secret, ingress);
        let what = format!("auth-secret: no users found in Secret {namespace}/{name}");
        return draft.note(Note::closing(what, secrets::how_to_provide(cluster)));
    }
    if let Some(invalid) = users.iter().find_map(|line| read_line(line).err()) {
        let instead = "generate an entry for the basicAuth filter with `tradewind password NAME`";
        return draft.note(Note::closing(format!("auth-secret: {}", invalid.detail), instead));
    }

    let mut filter = json!({ "users": users });
    if let Some(realm) = settings.text("auth-realm") {
        filter["realm"] = json!(realm);
    }
    draft.filters.add("basicAuth", filter);
}

pub(super) fn cors(settings: &mut NginxSettings, draft: &mut Draft) {
    let is_on = settings.flag("enable-cors") == Some(true);
    let origins = settings.texts("cors-allow-origin");
    let is_any = origins.is_empty() || origins.iter().any(|origin| origin == "*");
    let credentials = settings.flag("cors-allow-credentials").unwrap_or(true);
    let seconds = settings.number("cors-max-age").unwrap_or(1_728_000).min(86_400);

    let mut cors = json!({ "maxAge": show_duration(Duration::from_secs(seconds)) });
    for (key, field) in [
        ("cors-allow-methods", "methods"),
        ("cors-allow-headers", "headers"),
        ("cors-expose-headers", "exposedHeaders"),
    ] {
        let names = settings.texts(key);
        if !names.is_empty() && !names.iter().any(|name| name == "*") {
            cors[field] = json!(names);
        }
    }
    cors["origins"] = if is_any { json!(["*"]) } else { json!(origins) };
    if credentials && !is_any {
        cors["credentials"] = json!(true);
    }

    if is_on {
        draft.filters.add("cors", cors);
    }
}

/// Translates `limit-rps` and `limit-rpm`. By default, the burst is five times the rate.
pub(super) fn rate_limits(settings: &mut NginxSettings, draft: &mut Draft) {
    let factor = settings.number("limit-burst-multiplier").unwrap_or(5);
    let exempt = [settings.texts("limit-whitelist"), settings.texts("limit-allowlist")].concat();

    for (name, unit) in [("limit-rps", "s"), ("limit-rpm", "min")] {
        let Some(count) = settings.number(name).filter(|count| *count > 0) else { continue };
        let burst = count.saturating_mul(factor).clamp(1, MAX_RATE);
        let limit = json!({ "rate": format!("{}/{unit}", count.min(MAX_RATE)), "burst": burst });
        if exempt.is_empty() {
            draft.filters.add("rateLimit", limit);
        } else {
            let others = json!([{ "not": [{ "clientAddress": exempt }] }]);
            draft.filters.add_when("rateLimit", limit, others);
        }
    }
}
