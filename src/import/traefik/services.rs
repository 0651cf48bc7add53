//! A service of Traefik as targets, with the settings that rules have beside them.

use serde_json::{Value, json};

use super::configuration::{Configuration, plain};
use super::routers::Route;
use crate::import::fields::Fields;
use crate::import::missing::{Missing, Note};
use crate::import::weights::{Set, targets};

/// Gives a route the targets of a service.
pub(super) fn answer(name: &str, configuration: &Configuration, route: &mut Route) {
    let mut sets = Vec::new();
    collect(&plain(name), 1, (configuration, 0), route, &mut sets);
    let targets = targets(sets);
    if !targets.is_empty() {
        route.draft.set("targets", json!(targets));
        return;
    }
    let instead = "name the addresses of its servers in `targets`";
    route.draft.note(Note::new(format!("service {name}: it has no servers"), instead));
    route.draft.set("respond", json!({ "status": 503 }));
}

/// Adds the targets of a service, and of those that it refers to.
fn collect(
    name: &str,
    weight: u64,
    (configuration, depth): (&Configuration, usize),
    route: &mut Route,
    sets: &mut Vec<Set>,
) {
    let Some(part) = configuration.services.get(name).filter(|_| depth < DEPTH) else {
        let instead = "import its file together with this one";
        return route.draft.note(Note::new(format!("service {name}: it is not here"), instead));
    };
    let mut service = Fields::of(part.settings.clone());
    let below = (configuration, depth + 1);
    if let Some(balancer) = service.section("loadBalancer") {
        let targets = servers(balancer, name, (configuration, depth), route);
        sets.push(Set { name: group(name), weight, targets });
    }
    if let Some(mut weighted) = service.section("weighted") {
        for mut child in weighted.list("services").into_iter().map(Fields::of) {
            let weight = weight.saturating_mul(child.number("weight").unwrap_or(1));
            collect(&plain(&child.text("name").unwrap_or_default()), weight, below, route, sets);
        }
        sticky(&mut weighted, sets.len(), route);
        weighted.ignore(&["healthCheck"]);
        rest(weighted, &format!("service {name}, weighted"), route);
    }
    if let Some(mut failover) = service.section("failover") {
        for key in ["service", "fallback"] {
            let child = plain(&failover.text(key).unwrap_or_default());
            // The reserve serves when the others are down, and one request in a million.
            let weight = if key == "service" { 999_999 } else { 1 };
            collect(&child, weight, below, route, sets);
        }
        if sets.iter().all(|set| set.targets.len() == 1) {
            route.draft.set_in("balance", "policy", json!("first"));
        }
        failover.ignore(&["healthCheck"]);
        rest(failover, &format!("service {name}, failover"), route);
    }
    if let Some(mut mirroring) = service.section("mirroring") {
        collect(&plain(&mirroring.text("service").unwrap_or_default()), weight, below, route, sets);
        route.draft.note(Missing::Mirror.note(&format!("service {name}, mirrors")));
    }
    rest(service, &format!("service {name}"), route);
}

/// The servers of a load balancer, and its settings.
fn servers(
    mut balancer: Fields,
    name: &str,
    (configuration, depth): (&Configuration, usize),
    route: &mut Route,
) -> Vec<Value> {
    let mut found = Vec::new();
    let mut hosts = Vec::new();
    for mut server in balancer.list("servers").into_iter().map(Fields::of) {
        let Some(url) = server.text("url") else { continue };
        let (address, path) = split_url(&url);
        if !matches!(path, "" | "/") {
            let instead = "filters: [{ rewrite: { pathTemplate: \"…{path}\" } }]";
            route.draft.note(Note::new(format!("{url}: a target has no path"), instead));
        }
        let mut target = json!({ "url": address });
        if let Some(weight) = server.number("weight") {
            target["weight"] = json!(weight);
        }
        server.ignore(&["preservePath", "port", "scheme"]);
        rest(server, &format!("service {name}, server"), route);
        hosts.extend(address.split_once("://").map(|(_, host)| host.to_owned()));
        found.push(target);
    }
    if balancer.optional_flag("passHostHeader") == Some(false) {
        match &hosts[..] {
            [host] if depth == 0 => route.rewrite_host("host", host),
            _ => {
                let what =
                    format!("service {name}, passHostHeader: false: there are other servers");
                route.draft.note(Note::new(what, "filters: [{ rewrite: { host: … } }]"));
            }
        }
    }
    if let Some(check) = balancer.section("healthCheck") {
        health_check(check, name, route);
    }
    sticky(&mut balancer, found.len(), route);
    if let Some(transport) = balancer.text("serversTransport") {
        settings_of_transport(&plain(&transport), configuration, &mut found, route);
    }
    match balancer.text("strategy").map(|strategy| strategy.to_ascii_lowercase()).as_deref() {
        Some("p2c") => route.draft.set_in("balance", "policy", json!("least_requests")),
        Some("hrw") => client_address(route),
        _ => {}
    }
    // Responses are never held back, and failing servers are always ejected.
    balancer.ignore(&["responseForwarding", "passiveHealthCheck"]);
    rest(balancer, &format!("service {name}"), route);
    found
}

pub(super) fn split_url(url: &str) -> (&str, &str) {
    let start = url.find("://").map_or(0, |at| at + 3);
    let end = url[start..].find('/').map_or(url.len(), |at| start + at);
    url.split_at(end)
}

fn health_check(mut check: Fields, name: &str, route: &mut Route) {
    let mut active = json!({});
    let path = check.text("path").unwrap_or_else(|| "/".to_owned());
    match check.text("mode").as_deref() {
        Some("grpc") => active["grpc"] = json!({}),
        _ => active["path"] = json!(path),
    }
    for key in ["interval", "timeout"] {
        if let Some(time) = check.text(key) {
            active[key] = json!(duration(&time));
        }
    }
    if let Some(host) = check.text("hostname") {
        active["host"] = json!(host);
    }
    route.draft.set_in("health", "active", active);
    check.ignore(&["unhealthyInterval", "followRedirects"]);
    rest(check, &format!("service {name}, healthCheck"), route);
}

/// A cookie that Traefik sets itself. With one server it says nothing.
fn sticky(balancer: &mut Fields, servers: usize, route: &mut Route) {
    if balancer.section("sticky").is_none() || servers < 2 {
        return;
    }
    client_address(route);
    route.draft.note(Missing::StickyCookie.note("sticky"));
}

fn client_address(route: &mut Route) {
    route.draft.set("balance", json!({ "policy": "hash", "hash": { "clientIp": true } }));
}

fn settings_of_transport(
    name: &str,
    configuration: &Configuration,
    targets: &mut [Value],
    route: &mut Route,
) {
    let Some(part) = configuration.transports.get(name) else {
        let instead = "import its file together with this one";
        return route
            .draft
            .note(Note::new(format!("serversTransport {name}: it is not here"), instead));
    };
    let mut transport = Fields::of(part.settings.clone());
    if let Some(server_name) = transport.text("serverName") {
        for target in targets {
            target["serverName"] = json!(server_name);
        }
    }
    if transport.flag("insecureSkipVerify") {
        let setting = format!("serversTransport {name}, insecureSkipVerify");
        route.draft.note(Missing::NoCertificateCheck.note(&setting));
    }
    if let Some(mut times) = transport.section("forwardingTimeouts") {
        for (key, field) in [("dialTimeout", "connect"), ("responseHeaderTimeout", "perTry")] {
            if let Some(time) = times.text(key) {
                route.draft.set_in("timeouts", field, json!(duration(&time)));
            }
        }
    }
    transport.ignore(&["maxIdleConnsPerHost", "disableHTTP2"]);
    rest(transport, &format!("serversTransport {name}"), route);
}

/// A duration as rules write it: a number alone means seconds, and there are no fractions.
pub(in crate::import) fn duration(text: &str) -> String {
    let digits = text.bytes().take_while(|byte| byte.is_ascii_digit() || *byte == b'.').count();
    let (number, unit) = text.split_at(digits);
    match (number.parse::<f64>(), unit) {
        (Ok(seconds), "") => whole_seconds(seconds),
        (Ok(seconds), "s") if number.contains('.') || number.len() > 5 => whole_seconds(seconds),
        _ => text.to_owned(),
    }
}

fn whole_seconds(seconds: f64) -> String {
    use crate::schema::quantity::show_duration;
    let time = std::time::Duration::try_from_secs_f64(seconds).unwrap_or_default();
    show_duration(time)
}

/// Notes what nobody has taken.
pub(super) fn rest(fields: Fields, place: &str, route: &mut Route) {
    for (key, _) in fields.rest() {
        let instead = "docs/guides/migrating.md#terms-of-other-proxies has what comes closest";
        route.draft.note(Note::new(format!("{place}, {key}: rules have no such setting"), instead));
    }
}

/// The group of its targets: a region or label has the same letters.
fn group(name: &str) -> String {
    let fits = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
    name.chars().take(60).map(fits).collect::<String>().trim_matches('-').to_owned()
}

/// Services that refer to each other.
const DEPTH: usize = 8;
