//! Translates the middleware `headers`: custom headers, CORS and security headers.

use serde_json::{Value, json};

use super::rules::RouteBuilder;
use super::settings::TraefikSettings;
use crate::filters::HeaderEdit;
use crate::missing::Note;
use crate::syntax::expression::literal;

pub(super) fn apply(mut headers: TraefikSettings, location: &str, route: &mut RouteBuilder) {
    // Set the custom headers. An empty value removes the header.
    for (key, target) in
        [("customRequestHeaders", "requestHeaders"), ("customResponseHeaders", "responseHeaders")]
    {
        for (name, value) in headers.pairs(key) {
            let is_host = target == "requestHeaders" && name.eq_ignore_ascii_case("host");
            match &*value {
                host if is_host => route.host = Some(host.to_owned()),
                "" => route.draft.filters.header(target, HeaderEdit::Remove, &name, ""),
                value => route.draft.filters.header(target, HeaderEdit::Set, &name, value),
            }
        }
    }

    cors(&mut headers, location, route);
    security(&mut headers, route);

    // Translate the redirect to HTTPS.
    let status = if headers.flag("sslTemporaryRedirect") { 307 } else { 308 };
    if headers.flag("sslRedirect") {
        let redirect = json!({ "scheme": "https", "status": status });
        route.draft.filters.add("redirect", redirect);
    }
    if ["sslProxyHeaders", "hostsProxyHeaders"].map(|key| headers.is_set(key)).contains(&true) {
        let what = format!(
            "{location}: sslProxyHeaders and hostsProxyHeaders are ignored because trusted proxies \
             are identified by IP address"
        );
        route.draft.note(Note::new(what, "start nodes with --trusted-proxies"));
    }

    // Refuse hosts that are not in `allowedHosts`.
    let hosts = headers.texts("allowedHosts");
    if !hosts.is_empty() {
        let names: Vec<String> =
            hosts.iter().map(|host| literal(&host.to_ascii_lowercase())).collect();
        route.draft.filters.add("access", json!({ "allow": [{ "hostRegex": names.join("|") }] }));
    }

    route.note_untranslated(&mut headers, &["publicKey", "sslHost"], location);
    headers.ignore(&["isDevelopment", "sslForceHost"]);
    route.close_for_unknown(headers, location);
}

fn cors(headers: &mut TraefikSettings, location: &str, route: &mut RouteBuilder) {
    let origins = headers.texts("accessControlAllowOriginList");
    let expressions = headers.texts("accessControlAllowOriginListRegex");

    // Copy the lists, except those with `*`. In a rule, an absent list allows everything.
    let mut cors = json!({});
    for (key, field) in [
        ("accessControlAllowMethods", "methods"),
        ("accessControlAllowHeaders", "headers"),
        ("accessControlExposeHeaders", "exposedHeaders"),
    ] {
        let names = headers.texts(key);
        if !names.is_empty() && !names.iter().any(|name| name == "*") {
            cors[field] = json!(names);
        }
    }

    let is_any = origins.iter().any(|origin| origin == "*");
    let credentials = headers.flag("accessControlAllowCredentials");
    if credentials && !is_any {
        cors["credentials"] = json!(true);
    }
    if let Some(seconds) = headers.number("accessControlMaxAge").filter(|seconds| *seconds > 0) {
        cors["maxAge"] = json!(super::durations::duration(&seconds.min(86_400).to_string()));
    }

    headers.ignore(&["addVaryHeader"]);
    if !expressions.is_empty() {
        let what = format!("{location}: accessControlAllowOriginListRegex is not supported");
        route.draft.note(Note::new(
            what,
            "list the origins, as in `cors: { origins: [\"https://*.shop.example\"] }`",
        ));
    }

    // Add the filter only if origins are listed.
    if origins.is_empty() {
        return;
    }
    cors["origins"] = if is_any { json!(["*"]) } else { json!(origins) };
    route.draft.filters.add("cors", cors);
}

fn security(headers: &mut TraefikSettings, route: &mut RouteBuilder) {
    let mut set = |name: &str, value: &str| {
        route.draft.filters.header("responseHeaders", HeaderEdit::Set, name, value);
    };

    // Set the headers that a flag switches on. A custom value takes precedence.
    let frame = headers.text("customFrameOptionsValue");
    let denies = headers.flag("frameDeny");
    if let Some(value) = frame.or(denies.then(|| "DENY".to_owned())) {
        set("x-frame-options", &value);
    }
    if headers.flag("contentTypeNosniff") {
        set("x-content-type-options", "nosniff");
    }

    let filter = headers.text("customBrowserXSSValue");
    let filters = headers.flag("browserXssFilter");
    if let Some(value) = filter.or(filters.then(|| "1; mode=block".to_owned())) {
        set("x-xss-protection", &value);
    }

    // Copy the policies as they are.
    for (key, name) in [
        ("contentSecurityPolicy", "content-security-policy"),
        ("contentSecurityPolicyReportOnly", "content-security-policy-report-only"),
        ("referrerPolicy", "referrer-policy"),
        ("permissionsPolicy", "permissions-policy"),
        ("featurePolicy", "feature-policy"),
    ] {
        if let Some(value) = headers.text(key) {
            set(name, &value);
        }
    }

    // Build the HSTS header, which is sent only over HTTPS unless it is forced.
    let seconds = headers.number("stsSeconds").filter(|seconds| *seconds > 0);
    let parts = [("stsIncludeSubdomains", "; includeSubDomains"), ("stsPreload", "; preload")];
    let parts: String =
        parts.iter().filter(|(key, _)| headers.flag(key)).map(|part| part.1).collect();
    let always = headers.flag("forceSTSHeader");

    if let Some(seconds) = seconds {
        let value = format!("max-age={seconds}{parts}");
        let entry = json!({ "set": [{ "name": "strict-transport-security", "value": value }] });
        let when: Value = if always {
            json!([{ "path": { "prefix": "/" } }])
        } else {
            json!([{ "scheme": "https" }])
        };
        route.draft.filters.add_when("responseHeaders", entry, when);
    }
}
