//! Rewrites TCP routers, services and middlewares as their `http` counterparts, so that the same
//! code translates both.

use serde_json::{Map, Value, json};
use tradewind_model::rule::passthrough::Carried;

use super::rule_syntax::{Matcher, conjunctions};
use super::settings::TraefikSettings;
use crate::missing::Missing;
use crate::translation::Translation;

/// The prefix for the names of TCP definitions, because `tcp` and `http` may use the same names.
pub(crate) const PREFIX: &str = "tcp/";
/// The setting of a rewritten router that says whether it passes TLS through by server name.
pub(super) const PASSES_BY_NAME: &str = "passesByName";

/// Rewrites a `tcp` section as an `http` section. Routers that cannot be translated are left out
/// with a note.
pub(super) fn as_http(
    mut tcp: TraefikSettings,
    source: &str,
    all: &mut Translation,
) -> TraefikSettings {
    let mut rewritten = |key: &str, rewrite: &mut dyn FnMut(&str, Value) -> Option<Value>| {
        let one =
            |(name, it): (String, Value)| Some((format!("{PREFIX}{name}"), rewrite(&name, it)?));
        tcp.entries(key).into_iter().filter_map(one).collect::<Map<_, _>>()
    };

    let routers = rewritten("routers", &mut |name, settings| {
        let translated = router(settings, !all.choices.mapped_entry_points.is_empty());
        if translated.is_none() {
            all.note(source, Missing::Tcp.note(&format!("tcp router {name}")));
        }
        translated
    });
    let middlewares = rewritten("middlewares", &mut |_, settings| Some(settings));
    let services = rewritten("services", &mut |_, settings| Some(service(settings)));
    let transports = rewritten("serversTransports", &mut |_, settings| Some(transport(settings)));

    TraefikSettings::of(json!({
        "routers": routers,
        "middlewares": middlewares,
        "services": services,
        "serversTransports": transports,
    }))
}

/// Determines the kind of connections that a TCP router forwards. Returns `None` if rules cannot
/// express its matchers.
fn carried(rule: &str, tls: Option<&mut TraefikSettings>) -> Option<Carried> {
    let is_server_name = |it: &Matcher| it.name == "HostSNI" && !it.is_negated;
    let is_name = |it: &Matcher| is_server_name(it) && !it.arguments.iter().any(|host| host == "*");
    let is_known = |it: &Matcher| {
        is_name(it) || is_server_name(it) && it.arguments == ["*"] || it.name == "ClientIP"
    };

    let alternatives = conjunctions(rule).ok()?;
    if !alternatives.iter().flatten().all(is_known) {
        return None;
    }

    match tls.map(|tls| tls.flag("passthrough")) {
        Some(false) => Some(Carried::TerminatedTls),
        Some(true) if alternatives.iter().all(|all| all.iter().any(is_name)) => Some(Carried::Tls),
        _ => (!alternatives.iter().flatten().any(is_name)).then_some(Carried::Tcp),
    }
}

/// Rewrites a TCP router, or returns `None` if it cannot be translated. Except for passthrough by
/// server name, a TCP router needs a mapped entry point.
fn router(settings: Value, has_mapping: bool) -> Option<Value> {
    let mut settings = TraefikSettings::of(settings);
    let rule = settings.text("rule")?;
    let mut tls = settings.section("tls");
    let carried = carried(&rule, tls.as_mut()).filter(|it| has_mapping || !it.is_tcp())?;

    let service = settings.text("service").map(|name| format!("{PREFIX}{name}"));
    let middlewares = settings.texts("middlewares").into_iter().map(|it| format!("{PREFIX}{it}"));
    let middlewares = Vec::from_iter(middlewares);

    let mut router = Value::Object(settings.switched_on().into_iter().collect());
    let rule = rule.replace("\"*\"", "`*`").replace("HostSNI(`*`)", "PathPrefix(`/`)");
    router["rule"] = json!(rule.replace("HostSNI", "Host"));
    router["service"] = json!(service);
    router["middlewares"] = json!(middlewares);
    router[PASSES_BY_NAME] = json!(carried == Carried::Tls);
    match carried {
        Carried::Tls => router["tls"] = json!({}),
        Carried::TerminatedTls => router["tls"] = tls?.switched_on().into_iter().collect(),
        Carried::Tcp => {}
    }

    Some(router)
}

/// Rewrites a TCP transport. `dialKeepAlive` and `terminationDelay` are dropped, because nodes
/// always use TCP keepalive and forward half-closes.
fn transport(settings: Value) -> Value {
    let mut settings = TraefikSettings::of(settings);
    settings.ignore(&["dialKeepAlive", "terminationDelay"]);
    let timeout = settings.take("dialTimeout");
    let header = settings.take("proxyProtocol");

    let mut transport = Value::Object(settings.switched_on().into_iter().collect());
    if let Some(timeout) = timeout {
        transport["forwardingTimeouts"] = json!({ "dialTimeout": timeout });
    }
    if let Some(header) = header {
        transport["proxyProtocol"] = header;
    }
    transport
}

/// Rewrites a TCP service. Addresses become URLs, and references to services and transports get
/// `PREFIX`.
fn service(settings: Value) -> Value {
    let Value::Object(entries) = settings else {
        return settings
            .as_array()
            .map_or(settings.clone(), |it| it.iter().cloned().map(service).collect());
    };

    let entries = entries.into_iter().filter_map(|(key, value)| service_entry(key, value));
    Value::Object(entries.collect())
}

fn service_entry(key: String, value: Value) -> Option<(String, Value)> {
    match (&*key.to_ascii_lowercase(), value.as_str()) {
        ("address" | "url", Some(text)) => {
            let address = text.split_once("://").map_or(text, |(_, address)| address);
            Some(("url".to_owned(), json!(format!("https://{address}"))))
        }
        ("name" | "serverstransport", Some(name)) if name != "default@internal" => {
            Some((key, json!(format!("{PREFIX}{name}"))))
        }
        ("terminationdelay", _) => None,
        _ => Some((key, service(value))),
    }
}
