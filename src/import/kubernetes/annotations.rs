//! The annotations of ingress-nginx as parts of a rule.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::import::draft::Draft;
use crate::import::expression::{literal, template, whole, with_named_groups};
use crate::import::fields::Fields;
use crate::import::missing::{Missing, Note};
use crate::schema::quantity::show_duration;

/// The annotations of an Ingress.
pub(super) struct Annotations {
    fields: Fields,
    /// Those that concern paths and other rules, read ahead.
    rewrite: Option<String>,
    has_expressions: bool,
    ssl_redirect: Option<bool>,
    force_ssl_redirect: bool,
    scheme: &'static str,
    aliases: Vec<String>,
    app_root: Option<String>,
    www: bool,
    canary: Option<Canary>,
    source: (String, String),
}

/// Which requests a canary gets: a share, or those that meet conditions.
#[derive(Clone, Debug, Default)]
pub(super) struct Canary {
    pub(super) weight: u64,
    pub(super) total: u64,
    pub(super) conditions: BTreeMap<String, Vec<Value>>,
}

/// Annotations that need what rules lack.
const MISSING: [(&str, Missing); 18] = [
    ("limit-connections", Missing::ClientShare),
    ("auth-type", Missing::Secret),
    ("auth-url", Missing::LoginService),
    ("auth-tls-secret", Missing::ClientCertificate),
    ("custom-http-errors", Missing::ErrorService),
    ("default-backend", Missing::ErrorService),
    ("mirror-target", Missing::Mirror),
    ("server-snippet", Missing::Snippet),
    ("configuration-snippet", Missing::Snippet),
    ("auth-snippet", Missing::Snippet),
    ("stream-snippet", Missing::Tcp),
    ("ssl-passthrough", Missing::Tcp),
    ("enable-modsecurity", Missing::Plugin),
    ("modsecurity-snippet", Missing::Plugin),
    ("enable-owasp-core-rules", Missing::Plugin),
    ("enable-global-auth", Missing::LoginService),
    ("global-rate-limit", Missing::ClientShare),
    ("proxy-ssl-secret", Missing::ClientCertificate),
];

/// Annotations that belong to one above, or ask for what is always so here.
const WITHOUT_EFFECT: [&str; 41] = [
    "auth-realm",
    "auth-secret",
    "auth-secret-type",
    "auth-signin",
    "auth-signin-redirect-param",
    "auth-response-headers",
    "auth-method",
    "auth-cache-key",
    "auth-cache-duration",
    "auth-proxy-set-headers",
    "auth-request-redirect",
    "auth-always-set-cookie",
    "auth-keepalive",
    "auth-tls-verify-client",
    "auth-tls-verify-depth",
    "auth-tls-pass-certificate-to-upstream",
    "auth-tls-error-page",
    "auth-tls-match-cn",
    "limit-rate",
    "limit-rate-after",
    "modsecurity-transaction-id",
    "proxy-buffering",
    "proxy-buffers-number",
    "proxy-buffer-size",
    "proxy-busy-buffers-size",
    "proxy-max-temp-file-size",
    "proxy-request-buffering",
    "proxy-http-version",
    "client-body-buffer-size",
    "connection-proxy-header",
    "service-upstream",
    "websocket-services",
    "enable-access-log",
    "enable-rewrite-log",
    "preserve-trailing-slash",
    "http2-push-preload",
    "proxy-ssl-server-name",
    "proxy-next-upstream-timeout",
    "mirror-request-body",
    "load-balance",
    "satisfy",
];

impl Annotations {
    pub(super) fn read(annotations: &Value) -> Annotations {
        let own = annotations.as_object().into_iter().flatten().filter_map(|(name, value)| {
            Some((name.strip_prefix("nginx.ingress.kubernetes.io/")?.to_owned(), value.clone()))
        });
        let mut fields = Fields::of(Value::Object(own.collect()));
        let others = annotations.as_object().into_iter().flatten();
        let others = others.filter(|(name, _)| {
            let group = name.split('/').next().unwrap_or_default();
            group != "nginx.ingress.kubernetes.io"
                && OTHER_CONTROLLERS.iter().any(|other| group.ends_with(other))
        });
        let mut others: Vec<String> = others.map(|(name, _)| name.clone()).collect();
        others.sort();
        let rewrite = fields.text("rewrite-target");
        let scheme = match fields
            .text("backend-protocol")
            .map(|name| name.to_ascii_uppercase())
            .as_deref()
        {
            Some("HTTPS" | "GRPCS") => "https",
            Some("GRPC") => "h2c",
            _ => "http",
        };
        Annotations {
            has_expressions: fields.flag("use-regex")
                || rewrite.as_ref().is_some_and(|target| target.contains('$')),
            rewrite,
            ssl_redirect: fields.optional_flag("ssl-redirect"),
            force_ssl_redirect: fields.flag("force-ssl-redirect"),
            scheme,
            aliases: fields.texts("server-alias"),
            app_root: fields.text("app-root"),
            www: fields.flag("from-to-www-redirect"),
            canary: canary(&mut fields),
            source: (others.join(", "), String::new()),
            fields,
        }
    }

    pub(super) fn scheme(&self) -> &'static str {
        self.scheme
    }

    pub(super) fn aliases(&self) -> Vec<String> {
        self.aliases.clone()
    }

    pub(super) fn canary(&self) -> Option<Canary> {
        self.canary.clone()
    }

    /// ingress-nginx redirects hosts with a certificate unless told not to.
    pub(super) fn redirects_to_https(&self, has_tls: bool) -> bool {
        self.force_ssl_redirect || has_tls && self.ssl_redirect != Some(false)
    }

    pub(super) fn forces_https(&self) -> bool {
        self.force_ssl_redirect
    }

    /// The rule that all paths begin with: everything that does not depend on the path.
    pub(super) fn draft(&mut self, id: &str, source: &str) -> Draft {
        let mut draft = Draft::default();
        let others = std::mem::replace(&mut self.source, (id.to_owned(), source.to_owned())).0;
        if !others.is_empty() {
            let what = format!("annotations of another controller: {others}");
            let instead =
                "write what they do as filters: docs/guides/migrating.md#terms-of-other-proxies";
            draft.note(Note::closing(what, instead));
        }
        let fields = &mut self.fields;
        access(fields, &mut draft);
        cors(fields, &mut draft);
        rate_limits(fields, &mut draft);
        limits_and_times(fields, &mut draft);
        balance(fields, &mut draft);
        redirect(fields, &mut draft);
        if let Some(host) = fields.text("upstream-vhost") {
            draft.filters.add("rewrite", json!({ "host": host }));
        }
        if let Some(prefix) = fields.text("x-forwarded-prefix") {
            let edit = crate::import::filters::HeaderEdit::Set;
            draft.filters.header("requestHeaders", edit, "x-forwarded-prefix", &prefix);
        }
        for (name, missing) in MISSING {
            let value = fields.text(name).filter(|value| !value.eq_ignore_ascii_case("false"));
            if value.is_some() {
                draft.note(missing.note(name));
            }
        }
        fields.ignore(&WITHOUT_EFFECT);
        for (name, _) in std::mem::take(fields).rest() {
            let instead = "docs/guides/migrating.md#terms-of-other-proxies has what comes closest";
            draft.note(Note::new(format!("{name}: rules have no such setting"), instead));
        }
        draft
    }

    /// The condition for a path, and the rewrite that belongs to it.
    pub(super) fn path(&self, path: &str, kind: &Value, draft: &mut Draft) -> Value {
        let rewrite = self.rewrite.as_deref();
        if !self.has_expressions {
            if let Some(target) = rewrite {
                draft.filters.add("rewrite", json!({ "path": target }));
            }
            let key = if *kind == json!("Exact") { "exact" } else { "prefix" };
            return json!({ key: path });
        }
        // nginx compares from the beginning, and takes what follows.
        let named = with_named_groups(path);
        if let Some(template) = rewrite.and_then(template) {
            draft.filters.add("rewrite", json!({ "pathTemplate": template }));
        }
        json!({ "regex": whole(&format!("^{}", named.trim_start_matches('^'))) })
    }

    /// Rules for single URLs of the hosts.
    pub(super) fn further_rules(&self, hosts: &std::collections::BTreeSet<String>) -> Vec<Draft> {
        let (id, source) = &self.source;
        let mut rules = Vec::new();
        if let Some(root) = &self.app_root {
            let mut draft = Draft {
                name: format!("{id}.app-root"),
                source: format!("{source}, app-root"),
                hosts: hosts.iter().cloned().collect(),
                alternatives: vec![FromIterator::from_iter([(
                    "path".to_owned(),
                    json!({ "exact": "/" }),
                )])],
                ..Draft::default()
            };
            draft.set("redirect", json!({ "path": root }));
            rules.push(draft);
        }
        for host in hosts.iter().filter(|host| self.www && !host.starts_with('*')) {
            let other =
                host.strip_prefix("www.").map_or_else(|| format!("www.{host}"), str::to_owned);
            let mut draft = Draft {
                name: format!("{id}.{other}"),
                source: format!("{source}, from-to-www-redirect"),
                hosts: vec![other],
                ..Draft::default()
            };
            draft.set("redirect", json!({ "host": host, "status": 308 }));
            rules.push(draft);
        }
        rules
    }
}

fn access(fields: &mut Fields, draft: &mut Draft) {
    let allowed =
        [fields.texts("whitelist-source-range"), fields.texts("allowlist-source-range")].concat();
    let denied = fields.texts("denylist-source-range");
    let mut access = json!({});
    for (key, networks) in [("allow", allowed), ("deny", denied)] {
        if !networks.is_empty() {
            access[key] = json!([{ "clientAddress": networks }]);
        }
    }
    if access != json!({}) {
        draft.filters.add("access", access);
    }
}

fn cors(fields: &mut Fields, draft: &mut Draft) {
    let is_on = fields.flag("enable-cors");
    let origins = fields.texts("cors-allow-origin");
    let is_any = origins.is_empty() || origins.iter().any(|origin| origin == "*");
    let credentials = fields.optional_flag("cors-allow-credentials").unwrap_or(true);
    let seconds = fields.number("cors-max-age").unwrap_or(1_728_000).min(86_400);
    let mut cors = json!({ "maxAge": show_duration(std::time::Duration::from_secs(seconds)) });
    for (key, field) in [
        ("cors-allow-methods", "methods"),
        ("cors-allow-headers", "headers"),
        ("cors-expose-headers", "exposedHeaders"),
    ] {
        let names = fields.texts(key);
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

/// `limit-rps` and `limit-rpm`, with five times as many at once.
fn rate_limits(fields: &mut Fields, draft: &mut Draft) {
    let factor = fields.number("limit-burst-multiplier").unwrap_or(5);
    let exempt = [fields.texts("limit-whitelist"), fields.texts("limit-allowlist")].concat();
    for (name, unit) in [("limit-rps", "s"), ("limit-rpm", "min")] {
        let Some(count) = fields.number(name).filter(|count| *count > 0) else { continue };
        let burst = count.saturating_mul(factor).clamp(1, 1_000_000);
        let limit = json!({ "rate": format!("{}/{unit}", count.min(1_000_000)), "burst": burst });
        match exempt.is_empty() {
            true => draft.filters.add("rateLimit", limit),
            false => {
                let others = json!([{ "not": [{ "clientAddress": exempt }] }]);
                draft.filters.add_when("rateLimit", limit, others);
            }
        }
    }
}

fn limits_and_times(fields: &mut Fields, draft: &mut Draft) {
    if let Some(size) = fields.text("proxy-body-size").filter(|size| size != "0") {
        let (number, unit) = size.split_at(size.bytes().take_while(u8::is_ascii_digit).count());
        let unit = match &*unit.to_ascii_lowercase() {
            "k" => "KiB",
            "m" => "MiB",
            "g" => "GiB",
            _ => "B",
        };
        draft.set_in("limits", "maxRequestBody", json!(format!("{number}{unit}")));
    }
    let seconds = |text: String| {
        let seconds =
            text.trim_end_matches('s').parse().ok().map(|seconds: u64| seconds.min(86_400));
        seconds.map(|seconds| show_duration(std::time::Duration::from_secs(seconds)))
    };
    if let Some(time) = fields.text("proxy-connect-timeout").and_then(seconds) {
        draft.set_in("timeouts", "connect", json!(time));
    }
    let [read, send] = ["proxy-read-timeout", "proxy-send-timeout"].map(|key| fields.text(key));
    if let Some(time) = read.or(send).and_then(seconds) {
        draft.set_in("timeouts", "request", json!(time));
        draft.set_in("timeouts", "idle", json!(time));
    }
    let tries = fields.number("proxy-next-upstream-tries").filter(|tries| *tries > 0);
    let failures = fields.text("proxy-next-upstream").unwrap_or_default();
    let statuses = failures.split_whitespace().filter_map(|word| word.strip_prefix("http_"));
    let statuses: Vec<&str> = statuses.filter(|status| status.parse::<u16>().is_ok()).collect();
    if let Some(tries) = tries {
        draft.set_in("retry", "attempts", json!(tries.min(10)));
    }
    if failures.split_whitespace().any(|word| word == "off") {
        draft.set_in("retry", "attempts", json!(1));
    } else if !statuses.is_empty() {
        let on: Vec<&str> = ["connect_failure"].into_iter().chain(statuses).collect();
        draft.set_in("retry", "on", json!(on));
    }
}

fn balance(fields: &mut Fields, draft: &mut Draft) {
    let by_cookie = fields.text("affinity").is_some();
    fields.ignore(&[
        "session-cookie-name",
        "affinity-mode",
        "session-cookie-path",
        "session-cookie-expires",
        "session-cookie-max-age",
        "session-cookie-change-on-failure",
        "session-cookie-samesite",
        "session-cookie-secure",
        "session-cookie-domain",
        "session-cookie-conditional-samesite-none",
        "affinity-canary-behavior",
        "upstream-hash-by-subset",
        "upstream-hash-by-subset-size",
    ]);
    let key = fields.text("upstream-hash-by");
    let hash = match key.as_deref() {
        _ if by_cookie => {
            draft.note(Missing::StickyCookie.note("affinity"));
            json!({ "clientIp": true })
        }
        None => return,
        Some("$remote_addr" | "$binary_remote_addr") => json!({ "clientIp": true }),
        Some(variable) => {
            if let Some(header) = variable.strip_prefix("$http_") {
                json!({ "header": header.replace('_', "-") })
            } else if let Some(cookie) = variable.strip_prefix("$cookie_") {
                json!({ "cookie": cookie })
            } else {
                let what =
                    format!("upstream-hash-by {variable}: rules hash by address, header or cookie");
                return draft.note(Note::new(what, "balance.hash"));
            }
        }
    };
    draft.set("balance", json!({ "policy": "hash", "hash": hash }));
}

/// `permanent-redirect` and `temporal-redirect`: a URL, often with `$request_uri`.
fn redirect(fields: &mut Fields, draft: &mut Draft) {
    let permanent = fields.text("permanent-redirect").map(|url| (url, 301));
    let Some((url, status)) = permanent.or(fields.text("temporal-redirect").map(|url| (url, 302)))
    else {
        return fields.ignore(&["permanent-redirect-code", "temporal-redirect-code"]);
    };
    let codes = [fields.number("permanent-redirect-code"), fields.number("temporal-redirect-code")];
    let status = codes.into_iter().flatten().next().unwrap_or(status);
    let mut settings = json!({ "status": status });
    let rest = match url.split_once("://") {
        Some((scheme, rest)) => {
            if !scheme.contains('$') {
                settings["scheme"] = json!(scheme);
            }
            rest
        }
        None => url.as_str(),
    };
    let (host, path) = rest.split_at(rest.find(['/', '$']).unwrap_or(rest.len()));
    if !host.is_empty() {
        settings["host"] = json!(host);
    }
    match path.strip_suffix("$request_uri") {
        Some("") => {}
        Some(before) => settings["pathTemplate"] = json!(format!("{before}{{path}}")),
        None if path.is_empty() => settings["path"] = json!("/?"),
        None if path.contains('?') => settings["path"] = json!(path),
        None => settings["path"] = json!(format!("{path}?")),
    }
    draft.set("redirect", settings);
}

fn canary(fields: &mut Fields) -> Option<Canary> {
    let is_on = fields.flag("canary");
    let weight = fields.number("canary-weight").unwrap_or(0);
    let total = fields.number("canary-weight-total").unwrap_or(100).max(1);
    let header = fields.text("canary-by-header");
    let value = fields.text("canary-by-header-value");
    let pattern = fields.text("canary-by-header-pattern");
    let cookie = fields.text("canary-by-cookie");
    let mut conditions = BTreeMap::new();
    if let Some(name) = header {
        let entry = match (value, pattern) {
            (Some(value), _) => json!({ "name": name, "exact": value }),
            (None, Some(pattern)) => json!({ "name": name, "regex": pattern }),
            (None, None) => json!({ "name": name, "exact": "always" }),
        };
        conditions.insert("headerText".to_owned(), vec![entry]);
    } else if let Some(name) = cookie {
        let regex = format!("(^|; *){}=always(;|$)", literal(&name));
        conditions
            .insert("headerText".to_owned(), vec![json!({ "name": "cookie", "regex": regex })]);
    }
    is_on.then_some(Canary { weight, total, conditions })
}

/// Ends of the groups of annotations that change what another controller does.
const OTHER_CONTROLLERS: [&str; 5] =
    ["ingress.kubernetes.io", "nginx.org", "haproxy.org", "konghq.com", "projectcontour.io"];
