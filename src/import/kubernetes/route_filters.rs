//! The filters and timeouts that HTTPRoute and GRPCRoute have in common.

use serde_json::{Map, Value, json};
use tradewind_rules::syntax::quantity::parse_duration;

use super::api::route::{
    Cors, Header, HeaderModifier, PathModifier, Redirect, Rewrite, RouteFilter, RouteRule,
    SessionCarrier, SessionPersistence,
};
use crate::draft::Draft;
use crate::filters::HeaderEdit;
use crate::missing::{Missing, Note};
use crate::sticky::Cookie;

/// Adds the filters of a rule of a route.
pub(super) fn apply(filters: &[RouteFilter], draft: &mut Draft) {
    for filter in filters {
        let kind = filter.r#type.as_str();
        match kind {
            "RequestHeaderModifier" => {
                headers("requestHeaders", &filter.request_header_modifier, draft)
            }
            "ResponseHeaderModifier" => {
                headers("responseHeaders", &filter.response_header_modifier, draft)
            }
            "RequestRedirect" => redirect(&filter.request_redirect, draft),
            "URLRewrite" => url_rewrite(&filter.url_rewrite, draft),
            "CORS" => cors(&filter.cors, draft),
            // Mirrors are translated in `route_mirrors`.
            "RequestMirror" => {}
            "ExternalAuth" => draft.note(Missing::LoginService.note("filter ExternalAuth")),
            _ => {
                let what =
                    format!("filter {kind} is not supported and may restrict access to the route");
                let instead = "see docs/guides/migrating.md#terms-of-other-proxies for the closest \
                     equivalent";
                draft.note(Note::closing(what, instead));
            }
        }
    }
}

/// Translates the filters of one of several backends into edits of request headers. Any other kind
/// of filter results in a closing note.
pub(super) fn of_backend(filters: &[RouteFilter]) -> Result<Option<Value>, Note> {
    if filters.iter().any(|filter| filter.r#type != "RequestHeaderModifier") {
        return Err(for_whole_rule());
    }

    let mut own = Draft::default();
    apply(filters, &mut own);
    let edits: Option<Vec<Value>> =
        own.filters.0.iter_mut().map(|filter| filter.remove("requestHeaders")).collect();
    edits.map(|mut edits| edits.pop()).ok_or_else(for_whole_rule)
}

/// The note for filters of a backend that cannot be limited to its targets.
pub(super) fn for_whole_rule() -> Note {
    let what = "backendRefs, filters: per-Service filters can only modify request headers";
    Note::closing(what, "move the Service to a separate rule")
}

fn headers(key: &str, edits: &HeaderModifier, draft: &mut Draft) {
    for (headers, edit) in [(&edits.set, HeaderEdit::Set), (&edits.add, HeaderEdit::Add)] {
        for Header { name, value } in headers {
            let is_host = key == "requestHeaders" && name.eq_ignore_ascii_case("host");
            if is_host {
                draft.filters.add("rewrite", json!({ "host": value }));
            } else {
                draft.filters.header(key, edit, name, value);
            }
        }
    }

    for name in &edits.remove {
        draft.filters.header(key, HeaderEdit::Remove, name, "");
    }
}

/// Translates the `path` of a redirect or a rewrite.
fn path(path: &PathModifier) -> Map<String, Value> {
    let mut settings = Map::new();
    if let Some(whole) = &path.replace_full_path {
        settings.insert("path".to_owned(), json!(whole));
    }
    if let Some(prefix) = &path.replace_prefix_match {
        let prefix = if prefix.is_empty() { "/" } else { prefix };
        settings.insert("prefix".to_owned(), json!(prefix));
    }
    settings
}

fn url_rewrite(rewrite: &Rewrite, draft: &mut Draft) {
    let mut settings = path(&rewrite.path);
    if let Some(host) = &rewrite.hostname {
        settings.insert("host".to_owned(), json!(host));
    }

    if !settings.is_empty() {
        draft.filters.add("rewrite", Value::Object(settings));
    }
}

fn redirect(redirect: &Redirect, draft: &mut Draft) {
    let mut settings = path(&redirect.path);
    settings.insert("scheme".to_owned(), json!(redirect.scheme));
    settings.insert("host".to_owned(), json!(redirect.hostname));
    settings.insert("port".to_owned(), json!(redirect.port));
    settings.insert("status".to_owned(), json!(redirect.status_code.unwrap_or(302)));
    settings.retain(|_, value| !value.is_null());

    if redirect.hostname.is_some() && redirect.scheme.is_none() && redirect.port.is_none() {
        settings.insert("keepPort".to_owned(), json!(true));
    }

    // A redirect that sets only a status points to the requested URL.
    draft.set("redirect", Value::Object(settings));
}

fn cors(cors: &Cors, draft: &mut Draft) {
    let origins = &cors.allow_origins;
    if origins.is_empty() {
        let what = "skipped the CORS filter because allowOrigins is empty, so preflight requests are \
             forwarded to the target";
        return draft.note(Note::new(what, "list the origins in allowOrigins"));
    }

    let mut settings = json!({});
    // Copy the lists, and write the values that the Fetch standard safelists for an absent one. The
    // Gateway API allows only those, whereas a rule without a list allows everything.
    for (names, field, safelisted) in [
        (&cors.allow_methods, "methods", &["GET", "HEAD", "POST"][..]),
        (&cors.allow_headers, "headers", &["accept", "accept-language", "content-language"]),
        (&cors.expose_headers, "exposedHeaders", &[]),
    ] {
        match &names[..] {
            [] if safelisted.is_empty() => {}
            [] => settings[field] = json!(safelisted),
            names if names.iter().any(|it| it == "*") => {}
            names => settings[field] = json!(names),
        }
    }

    // Set the origins. Credentials cannot be allowed for `*`.
    let is_any = origins.iter().any(|it| it == "*");
    settings["origins"] = if is_any { json!(["*"]) } else { json!(origins) };
    if cors.allow_credentials {
        if is_any {
            let what = "CORS filter: allowCredentials is ignored for the wildcard origin *";
            draft.note(Note::new(what, "list the origins in allowOrigins"));
        } else {
            settings["credentials"] = json!(true);
        }
    }

    if let Some(seconds) = cors.max_age {
        let time = std::time::Duration::from_secs(seconds.min(86_400));
        settings["maxAge"] = json!(tradewind_rules::syntax::quantity::show_duration(time));
    }
    draft.filters.add("cors", settings);
}

/// Adds timeouts, retries and sticky sessions.
pub(super) fn policies(rule: &RouteRule, draft: &mut Draft) {
    let timeouts = &rule.timeouts;
    for (time, field) in [(&timeouts.request, "request"), (&timeouts.backend_request, "perTry")] {
        if let Some(time) = time {
            draft.set_in("timeouts", field, json!(time));
        }
    }

    if let Some(retry) = &rule.retry {
        let attempts = retry.attempts.unwrap_or(1).saturating_add(1).min(10);
        let codes = retry.codes.iter().map(u64::to_string);
        let on: Vec<String> = ["connect_failure".to_owned()].into_iter().chain(codes).collect();
        draft.set("retry", json!({ "attempts": attempts, "on": on }));
        if retry.backoff.is_some() {
            let what = "retry.backoff is not translated";
            draft.note(Note::new(what, "see `retry` in docs/reference/rules.md"));
        }
    }

    if let Some(session) = &rule.session_persistence {
        session_persistence(session, draft);
    }
}

fn session_persistence(session: &SessionPersistence, draft: &mut Draft) {
    let text = |text: &String| (!text.is_empty()).then(|| text.clone());
    let name = |it: &SessionCarrier| text(&it.name).or_else(|| text(&session.session_name));

    if session.r#type == "Header" {
        let Some(name) = name(&session.header) else {
            let what = "sessionPersistence: a header name is required because the proxy does not set a \
                 session header";
            return draft
                .note(Note::new(what, "specify a header that clients send, or use a cookie"));
        };
        return draft.set("balance", json!({ "policy": "hash", "hash": { "header": name } }));
    }

    let [absolute, idle] =
        [&session.absolute_timeout, &session.idle_timeout].map(|it| parse_duration(it).ok());
    if absolute.is_some() {
        let what = "sessionPersistence.absoluteTimeout is not enforced, so an active session stays on \
             its target";
        draft.note(Note::new(what, "expire sessions in the application"));
    }

    let is_permanent = session.cookie.lifetime_type == "Permanent";
    let lifetime = if is_permanent { absolute } else { None };
    let cookie = Cookie {
        name: name(&session.cookie),
        max_age: lifetime.into_iter().chain(idle).min(),
        path: text(&session.cookie.path),
        ..Cookie::default()
    };
    cookie.apply("sessionPersistence", draft);
}
