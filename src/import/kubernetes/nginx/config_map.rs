//! The ConfigMap of ingress-nginx: defaults for annotations, and protection of all Ingresses.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tradewind_model::protocol::report_details::BalancerSettings;

use super::default_headers::DefaultHeaders;
use super::external_auth::is_implied;
use super::settings::{NginxSettings, is_listed, is_off};
use super::untranslated::ignored;
use crate::draft::Draft;
use crate::kubernetes::api::object::{ConfigMap, Ingress, Object};
use crate::kubernetes::cluster::Cluster;
use crate::kubernetes::own_filters::{self, OwnFilters};
use crate::kubernetes::secrets;
use crate::missing::{Missing, Note};
use crate::omitted;
use crate::syntax::fields::boolean;
use crate::translation::Translation;

/// Keys that are the default of the annotation with the same name.
const DEFAULTS: &str = "whitelist-source-range allowlist-source-range denylist-source-range \
    ssl-redirect force-ssl-redirect proxy-body-size proxy-connect-timeout proxy-read-timeout \
    proxy-send-timeout proxy-next-upstream proxy-next-upstream-tries custom-http-errors \
    enable-modsecurity limit-rate proxy-cookie-domain proxy-cookie-path proxy-redirect-from \
    proxy-redirect-to upstream-hash-by use-port-in-redirects app-root";

const SNIPPETS: &str = "main-snippet http-snippet server-snippet location-snippet";

/// Keys that say how the client's address is found. Nodes are told this by flags, not by rules.
const NODE_KEYS: &str = "use-forwarded-headers use-proxy-protocol enable-real-ip proxy-real-ip-cidr \
    forwarded-for-header forwarded-for-proxy-protocol-header compute-full-forwarded-for";

/// Keys that affect rules, in addition to `DEFAULTS` and `SNIPPETS`.
const RULE_KEYS: &str = "global-auth-* block-* hsts hsts-* plugins bind-address \
    allow-cross-namespace-resources disable-access-log disable-http-access-log";

/// Keys that change requests or responses, but protect nothing.
const NOT_PROTECTING: &str = "add-headers hide-headers proxy-set-headers use-gzip \
    enable-brotli no-auth-locations no-tls-redirect-locations http-redirect-code stream-snippet \
    proxy-add-original-uri-header use-geoip2 retry-non-idempotent";

/// Keys that tune nginx, its logs and its telemetry, or that only refine another key.
const HARMLESS: &str = "allow-backend-server-header \
    allow-snippet-annotations annotations-risk-level annotation-value-word-blocklist access-log-* \
    http-access-log-path stream-access-log-path enable-access-log-for-default-backend error-log-* \
    enable-auth-access-log disable-stream-access-log \
    skip-access-log-urls log-format-* enable-syslog syslog-* client-header-* client-body-* \
    large-client-header-buffers disable-ipv6 disable-ipv6-dns enable-underscores-in-headers \
    ignore-invalid-headers enable-ocsp http2-* use-http2 keep-alive keep-alive-requests \
    enable-multi-accept max-worker-* worker-* map-hash-bucket-size server-name-hash-* \
    proxy-headers-hash-* variables-hash-* nginx-status-* reuse-port server-tokens ssl-ciphers \
    ssl-ecdh-curve ssl-dh-param ssl-protocols ssl-early-data ssl-session-* ssl-buffer-size \
    ssl-reject-handshake proxy-protocol-header-timeout enable-aio-write use-geoip \
    geoip2-autoreload-in-minutes brotli-* gzip-* enable-serial-reloads load-balance \
    upstream-keepalive-* limit-conn-zone-variable limit-conn-status-code limit-req-status-code \
    limit-rate-after global-rate-limit-* proxy-stream-* generate-request-id jaeger-* zipkin-* \
    datadog-* enable-opentracing opentracing-* enable-opentelemetry opentelemetry-* otlp-* otel-* \
    proxy-buffering proxy-buffers-number proxy-buffer-size proxy-busy-buffers-size \
    proxy-max-temp-file-size proxy-request-buffering proxy-http-version \
    proxy-next-upstream-timeout lua-shared-dicts global-allowed-response-headers \
    proxy-ssl-location-only default-type service-upstream debug-connections \
    strict-validate-path-type grpc-buffer-size-kb relative-redirects modsecurity-snippet \
    enable-owasp-modsecurity-crs";

/// The settings that an ingress controller applies to all its Ingresses.
#[derive(Default)]
pub(crate) struct Global {
    /// Default values, keyed by the name of the annotation.
    defaults: BTreeMap<String, String>,
    /// The `global-auth-…` settings, keyed by the name of the equivalent annotation.
    auth: BTreeMap<String, String>,
    /// The match conditions for requests that the `block-…` keys refuse.
    blocked: Vec<Value>,
    pub(super) closing_notes: Vec<Note>,
    /// A note that closes only new paths. Paths that are already published stay open.
    pub(super) note_for_new_routes: Option<Note>,
    /// How the controller finds the address of a client.
    pub(crate) balancer: BalancerSettings,
    /// Whether an Ingress may use Secrets of another namespace.
    shares_secrets: bool,
    own_filters: OwnFilters,
    /// The headers that ingress-nginx adds by default. `None` for the classes of other controllers.
    headers: Option<DefaultHeaders>,
}

impl Global {
    /// The contents of the Secret that an Ingress names at `location`, if it may use that Secret.
    pub(super) fn secret(
        &self,
        location: &str,
        secret: &str,
        ingress: &Object,
        cluster: &Cluster,
    ) -> Result<BTreeMap<String, String>, Note> {
        let (_, namespace, name) = secrets::key(secret, ingress);
        if cluster.is_live() && namespace != ingress.namespace() && !self.shares_secrets {
            let what = format!("{location}: the Secret {secret} is in another namespace");
            let instead = "copy the Secret to this namespace, or set allow-cross-namespace-resources in \
                 the ConfigMap";
            return Err(Note::closing(what, instead));
        }

        Ok(secrets::data(cluster, &namespace, &name))
    }

    /// The settings of an nginx class whose ConfigMap is not in the input.
    pub(super) fn without_config_map(headers: DefaultHeaders) -> Global {
        Global { headers: Some(headers), ..Global::default() }
    }

    pub(crate) fn is_for_nginx(&self) -> bool {
        self.headers.is_some()
    }

    pub(super) fn read(object: &ConfigMap, all: &mut Translation) -> Global {
        let mut settings = NginxSettings::default();
        for (key, value) in &object.spec.data {
            settings.insert(key, value);
        }

        // Find out where nginx took the client's address from. The PROXY protocol takes precedence
        // over forwarded headers.
        let is_on =
            |key: &str| settings.values.get(key).is_some_and(|it| boolean(it) == Some(true));
        let proxy_protocol = is_on("use-proxy-protocol");
        let trusted_proxies =
            !proxy_protocol && (is_on("use-forwarded-headers") || is_on("enable-real-ip"));

        let mut global = Global {
            balancer: BalancerSettings { trusted_proxies, proxy_protocol },
            blocked: blocked(&mut settings),
            shares_secrets: settings.flag("allow-cross-namespace-resources") == Some(true),
            own_filters: OwnFilters::of(object),
            headers: Some(DefaultHeaders::read(&mut settings)),
            ..Global::default()
        };
        global.closing_notes = settings.invalid;

        // Sort the remaining keys into defaults, reasons to close the routes, and warnings.
        let source = object.source();
        for (key, value) in settings.values {
            let location = format!("{key} of the ConfigMap {}", object.name());
            if is_listed(&key, DEFAULTS) {
                global.defaults.insert(key, value);
            } else if let Some(name) = key.strip_prefix("global-auth-") {
                global.auth.insert(format!("auth-{name}"), value);
            } else if is_listed(&key, SNIPPETS) {
                global
                    .closing_notes
                    .extend(global.own_filters.snippet_note(&location, "that ConfigMap"));
            } else if key == "disable-access-log" || key == "disable-http-access-log" {
                if boolean(&value) == Some(true) {
                    global.defaults.insert("enable-access-log".to_owned(), "false".to_owned());
                }
            } else if key == "plugins" {
                global.closing_notes.push(Missing::Plugin.note(&location));
            } else if key == "bind-address" {
                let what = format!(
                    "{location}: the controller may be listening only on a private address"
                );
                let instead = "remove the key if these routes may be exposed on all node addresses";
                global.closing_notes.push(Note::closing(what, instead));
            } else if is_listed(&key, NODE_KEYS) {
                if !is_off(&value) {
                    let what =
                        format!("{key}: client address detection is configured with node flags");
                    all.note(&source, Note::advice(what, "see docs/guides/behind-a-cdn.md"));
                }
            } else if is_listed(&key, NOT_PROTECTING) {
                if !is_off(&value) {
                    all.note(&source, omitted::note(&key, &key));
                }
            } else if !is_listed(&key, HARMLESS) {
                all.note(&source, ignored(&key));
            }
        }

        global
    }

    /// Adds the defaults to the annotations of an Ingress, and the global filters and notes to its
    /// draft.
    pub(super) fn apply(
        &self,
        ingress: &Ingress,
        cluster: &Cluster,
        settings: &mut NginxSettings,
        draft: &mut Draft,
    ) {
        let has_allow_list = settings.values.contains_key("whitelist-source-range");
        for (name, value) in &self.defaults {
            if !(has_allow_list && name == "allowlist-source-range") {
                settings.values.entry(name.clone()).or_insert_with(|| value.clone());
            }
        }

        let is_enabled = settings.flag("enable-global-auth") != Some(false);
        if is_enabled && !settings.values.contains_key("auth-url") {
            settings.values.extend(self.auth.clone());
        }

        if !self.blocked.is_empty() {
            draft.filters.add("access", json!({ "deny": self.blocked }));
        }
        if let Some(headers) = &self.headers {
            headers.apply(ingress, &cluster.published, draft);
        }
        self.own_filters.apply(draft);
        for note in &self.closing_notes {
            draft.note(note.clone());
        }
    }
}

/// Reduces the ConfigMap to a manifest that produces the same rules, for `sync` to store. The text
/// of snippets is left out, because it may contain secrets.
pub(super) fn to_store(config_map: &ConfigMap) -> Value {
    let mut data = config_map.spec.data.clone();
    data.retain(|key, _| {
        [DEFAULTS, NODE_KEYS, RULE_KEYS, SNIPPETS].iter().any(|it| is_listed(key, it))
    });

    for (key, text) in data.iter_mut().filter(|(key, _)| key.ends_with("-snippet")) {
        let is_harmless =
            |text: &str| text.trim().is_empty() || key.contains("auth") && is_implied(text);
        if !text.as_str().is_none_or(is_harmless) {
            *text = json!("not stored");
        }
    }

    let annotations = BTreeMap::from_iter(own_filters::annotation(config_map));
    let (_, namespace, name) = &config_map.key;
    json!({ "metadata": { "namespace": namespace, "name": name, "annotations": annotations }, "data": data })
}

/// Translates the `block-…` keys into match conditions. A header value that begins with `~` is a
/// regular expression.
fn blocked(settings: &mut NginxSettings) -> Vec<Value> {
    let mut alternatives = Vec::new();
    let networks = settings.texts("block-cidrs");
    if !networks.is_empty() {
        alternatives.push(json!({ "clientAddress": networks }));
    }

    for (key, name) in [("block-user-agents", "user-agent"), ("block-referers", "referer")] {
        for value in settings.texts(key) {
            let value = value.trim_matches('"');
            let condition = match (value.strip_prefix("~*"), value.strip_prefix('~')) {
                (Some(regex), _) => json!({ "name": name, "regex": regex, "ignoreCase": true }),
                (None, Some(regex)) => json!({ "name": name, "regex": regex }),
                (None, None) => json!({ "name": name, "exact": value, "ignoreCase": true }),
            };
            alternatives.push(json!({ "headerText": [condition] }));
        }
    }

    alternatives
}
