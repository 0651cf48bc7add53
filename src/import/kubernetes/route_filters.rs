//! The filters and timeouts that HTTPRoute and GRPCRoute have in common.

use serde_json::{Map, Value, json};
use tradewind_rules::schema::quantity::parse_duration;

use super::objects::list;
use crate::draft::Draft;
use crate::filters::HeaderEdit;
use crate::missing::{Missing, Note};
use crate::sticky::Cookie;

/// Adds the filters of a rule of a route.
pub(super) fn apply(filters: &[Value], draft: &mut Draft) {
    for filter in filters {
        let kind = filter["type"].as_str().unwrap_or_default();
        match kind {
            "RequestHeaderModifier" => {
                headers("requestHeaders", &filter["requestHeaderModifier"], draft)
            }
            "ResponseHeaderModifier" => {
                headers("responseHeaders", &filter["responseHeaderModifier"], draft)
            }
            "RequestRedirect" => redirect(&filter["requestRedirect"], draft),
            "URLRewrite" => {
                let rewrite = &filter["urlRewrite"];
                let mut settings = path(&rewrite["path"]);
                if let Some(host) = rewrite["hostname"].as_str() {
                    settings.insert("host".to_owned(), json!(host));
                }
                if !settings.is_empty() {
                    draft.filters.add("rewrite", Value::Object(settings));
                }
            }
            "CORS" => cors(&filter["cors"], draft),
            "RequestMirror" => draft.note(Missing::Mirror.note("filter RequestMirror")),
            "ExternalAuth" => draft.note(Missing::LoginService.note("filter ExternalAuth")),
            _ => {
                let what = format!(
                    "filter {kind}: rules have no such filter, and it may protect the route"
                );
                let instead =
                    "docs/guides/migrating.md#terms-of-other-proxies has what comes closest";
                draft.note(Note::closing(what, instead));
            }
        }
    }
}

fn headers(key: &str, edits: &Value, draft: &mut Draft) {
    for (list_name, edit) in [("set", HeaderEdit::Set), ("add", HeaderEdit::Add)] {
        for header in list(&edits[list_name]) {
            let [name, value] =
                ["name", "value"].map(|key| header[key].as_str().unwrap_or_default());
            let is_host = key == "requestHeaders" && name.eq_ignore_ascii_case("host");
            match is_host {
                true => draft.filters.add("rewrite", json!({ "host": value })),
                false => draft.filters.header(key, edit, name, value),
            }
        }
    }
    for name in list(&edits["remove"]).iter().filter_map(Value::as_str) {
        draft.filters.header(key, HeaderEdit::Remove, name, "");
    }
}

/// `path` of a redirect or a rewrite.
fn path(path: &Value) -> Map<String, Value> {
    let mut settings = Map::new();
    if let Some(whole) = path["replaceFullPath"].as_str() {
        settings.insert("path".to_owned(), json!(whole));
    }
    if let Some(prefix) = path["replacePrefixMatch"].as_str() {
        let prefix = if prefix.is_empty() { "/" } else { prefix };
        settings.insert("prefix".to_owned(), json!(prefix));
    }
    settings
}

fn redirect(redirect: &Value, draft: &mut Draft) {
    let mut settings = path(&redirect["path"]);
    for (key, field) in
        [("scheme", "scheme"), ("hostname", "host"), ("port", "port"), ("statusCode", "status")]
    {
        if !redirect[key].is_null() {
            settings.insert(field.to_owned(), redirect[key].clone());
        }
    }
    // A status alone leads to the requested URL.
    draft.set("redirect", Value::Object(settings));
}

fn cors(cors: &Value, draft: &mut Draft) {
    let origins = list(&cors["allowOrigins"]);
    if origins.is_empty() {
        let what = "filter CORS: without allowOrigins it allows no origin, so it is left out, and \
                    the target answers preflights";
        return draft.note(Note::new(what, "list the origins in allowOrigins"));
    }
    let mut settings = json!({});
    // A rule without such a list allows everything, but the Gateway API only allows what the Fetch
    // standard calls safelisted.
    for (key, field, safelisted) in [
        ("allowMethods", "methods", &["GET", "HEAD", "POST"][..]),
        ("allowHeaders", "headers", &["accept", "accept-language", "content-language"]),
        ("exposeHeaders", "exposedHeaders", &[]),
    ] {
        match list(&cors[key]) {
            [] if safelisted.is_empty() => {}
            [] => settings[field] = json!(safelisted),
            names if names.contains(&json!("*")) => {}
            names => settings[field] = json!(names),
        }
    }
    let is_any = origins.contains(&json!("*"));
    settings["origins"] = if is_any { json!(["*"]) } else { json!(origins) };
    if cors["allowCredentials"] == json!(true) {
        if is_any {
            let what = "filter CORS: allowCredentials is ignored for the origin *";
            draft.note(Note::new(what, "list the origins in allowOrigins"));
        } else {
            settings["credentials"] = json!(true);
        }
    }
    if let Some(seconds) = cors["maxAge"].as_u64() {
        let time = std::time::Duration::from_secs(seconds.min(86_400));
        settings["maxAge"] = json!(tradewind_rules::schema::quantity::show_duration(time));
    }
    draft.filters.add("cors", settings);
}

/// Adds timeouts, retries and sticky sessions.
pub(super) fn policies(rule: &Value, draft: &mut Draft) {
    for (key, field) in [("request", "request"), ("backendRequest", "perTry")] {
        if let Some(time) = rule["timeouts"][key].as_str() {
            draft.set_in("timeouts", field, json!(time));
        }
    }
    let retry = &rule["retry"];
    if !retry.is_null() {
        let attempts = retry["attempts"].as_u64().unwrap_or(1).saturating_add(1).min(10);
        let codes =
            list(&retry["codes"]).iter().filter_map(Value::as_u64).map(|code| code.to_string());
        let on: Vec<String> = ["connect_failure".to_owned()].into_iter().chain(codes).collect();
        draft.set("retry", json!({ "attempts": attempts, "on": on }));
    }
    if !retry["backoff"].is_null() {
        let what = "retry.backoff: it is not translated";
        draft.note(Note::new(what, "see retry in docs/reference/rules.md"));
    }
    if !rule["sessionPersistence"].is_null() {
        session_persistence(&rule["sessionPersistence"], draft);
    }
}

/// Reads the fields of both forms of this experimental setting: `sessionName` with `cookieConfig`,
/// and the later `cookie` and `header`.
fn session_persistence(session: &Value, draft: &mut Draft) {
    let text = |value: &Value| value.as_str().filter(|text| !text.is_empty()).map(str::to_owned);
    let name = |kind: &str| text(&session[kind]["name"]).or_else(|| text(&session["sessionName"]));
    if session["type"] == "Header" {
        let Some(name) = name("header") else {
            let what = "sessionPersistence: the proxy sets no header, and this one has no name";
            return draft.note(Note::new(what, "name a header that clients send, or use a cookie"));
        };
        return draft.set("balance", json!({ "policy": "hash", "hash": { "header": name } }));
    }
    let [absolute, idle] = ["absoluteTimeout", "idleTimeout"]
        .map(|key| session[key].as_str().and_then(|time| parse_duration(time).ok()));
    if absolute.is_some() {
        let what = "sessionPersistence.absoluteTimeout: a session in use keeps its target";
        draft.note(Note::new(what, "let the application end the session"));
    }
    let is_permanent =
        ["cookieConfig", "cookie"].iter().any(|key| session[*key]["lifetimeType"] == "Permanent");
    let cookie = Cookie {
        name: name("cookie"),
        max_age: absolute.filter(|_| is_permanent).into_iter().chain(idle).min(),
        path: text(&session["cookie"]["path"]),
        ..Cookie::default()
    };
    cookie.apply("sessionPersistence", draft);
}
