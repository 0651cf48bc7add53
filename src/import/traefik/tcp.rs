//! Rewrites the TCP routers that pass TLS through by server name, with their services and middlewares,
//! in the terms of `http`, so that they are translated in the same way.

use serde_json::{Map, Value, json};

use super::rule_syntax::{Matcher, conjunctions};
use super::settings::Settings;
use crate::missing::Missing;
use crate::translation::Translation;

/// Begins their names, because `tcp` and `http` may use the same ones.
pub(crate) const PREFIX: &str = "tcp/";

/// The routers, middlewares, services and transports of a section `tcp`. Other routers get a note.
pub(super) fn as_http(mut tcp: Settings, source: &str, all: &mut Translation) -> Settings {
    let mut rewritten = |key: &str, rewrite: &mut dyn FnMut(&str, Value) -> Option<Value>| {
        let one =
            |(name, it): (String, Value)| Some((format!("{PREFIX}{name}"), rewrite(&name, it)?));
        tcp.entries(key).into_iter().filter_map(one).collect::<Map<_, _>>()
    };
    let routers = rewritten("routers", &mut |name, settings| {
        let translated = router(settings);
        if translated.is_none() {
            all.note(source, Missing::Tcp.note(&format!("tcp router {name}")));
        }
        translated
    });
    let middlewares = rewritten("middlewares", &mut |_, settings| Some(settings));
    let services = rewritten("services", &mut |_, settings| Some(service(settings)));
    let transports = rewritten("serversTransports", &mut |_, settings| Some(transport(settings)));
    Settings::of(json!({
        "routers": routers,
        "middlewares": middlewares,
        "services": services,
        "serversTransports": transports,
    }))
}

/// None unless it passes TLS through for certain names.
fn router(settings: Value) -> Option<Value> {
    let mut settings = Settings::of(settings);
    let rule = settings.text("rule")?;
    let is_name = |it: &Matcher| {
        it.name == "HostSNI" && !it.is_negated && !it.arguments.iter().any(|host| host == "*")
    };
    let fits = |all: &Vec<Matcher>| {
        all.iter().any(is_name) && all.iter().all(|it| is_name(it) || it.name == "ClientIP")
    };
    if !settings.section("tls")?.flag("passthrough") || !conjunctions(&rule).ok()?.iter().all(fits)
    {
        return None;
    }
    let service = settings.text("service").map(|name| format!("{PREFIX}{name}"));
    let middlewares = settings.texts("middlewares").into_iter().map(|it| format!("{PREFIX}{it}"));
    let middlewares = Vec::from_iter(middlewares);
    let mut router = Value::Object(settings.switched_on().into_iter().collect());
    router["rule"] = json!(rule.replace("HostSNI", "Host"));
    (router["service"], router["middlewares"]) = (json!(service), json!(middlewares));
    router["tls"] = json!({});
    Some(router)
}

/// Nodes always use TCP keepalive, and pass the end of each direction on.
fn transport(settings: Value) -> Value {
    let mut settings = Settings::of(settings);
    settings.ignore(&["dialKeepAlive", "terminationDelay"]);
    let (timeout, header) = (settings.take("dialTimeout"), settings.take("proxyProtocol"));
    let mut transport = Value::Object(settings.switched_on().into_iter().collect());
    if let Some(timeout) = timeout {
        transport["forwardingTimeouts"] = json!({ "dialTimeout": timeout });
    }
    if let Some(header) = header {
        transport["proxyProtocol"] = header;
    }
    transport
}

/// Its addresses become URLs, and the names of further services and of transports get the prefix.
fn service(settings: Value) -> Value {
    let Value::Object(entries) = settings else {
        return settings
            .as_array()
            .map_or(settings.clone(), |it| it.iter().cloned().map(service).collect());
    };
    let rewritten =
        |(key, value): (String, Value)| match (&*key.to_ascii_lowercase(), value.as_str()) {
            ("address" | "url", Some(text)) => {
                let address = text.split_once("://").map_or(text, |(_, address)| address);
                Some(("url".to_owned(), json!(format!("https://{address}"))))
            }
            ("name" | "serverstransport", Some(name)) if name != "default@internal" => {
                Some((key, json!(format!("{PREFIX}{name}"))))
            }
            ("terminationdelay", _) => None,
            _ => Some((key, service(value))),
        };
    Value::Object(entries.into_iter().filter_map(rewritten).collect())
}
