//! Translates a Traefik service into targets, and into related settings such as balancing and
//! timeouts.

use std::time::Duration;

use serde_json::{Value, json};
use tradewind_model::limits::MAX_PRIORITY;
use tradewind_rules::syntax::quantity::show_size;

use super::configuration::{Configuration, Definition, FILE_PROVIDER};
use super::durations::duration;
use super::rules::RouteBuilder;
use super::settings::TraefikSettings;
use super::{health_checks, middlewares};
use crate::mirrors;
use crate::missing::Note;
use crate::pools::segment;
use crate::sticky::{Cookie, cookie_name};
use crate::weights::{TargetSet, apply_shares};

/// The TLS settings of a `serversTransport` that are not translated.
const TRANSPORT_TLS: [&str; 7] = [
    "certificates",
    "cipherSuites",
    "minVersion",
    "maxVersion",
    "peerCertURI",
    "peerCertSANs",
    "spiffe",
];

/// A reference to a service from a router or from another service.
#[derive(Clone, Copy)]
struct TraefikServiceReference<'a> {
    name: &'a str,
    /// The provider of the referring router or service.
    provider: &'a str,
    /// The priority level of the targets. It is above 0 within the `fallback` of a failover
    /// service.
    priority: u8,
    /// The number of services between the router and the referenced service.
    depth: usize,
}

/// Gives a route the targets of a service.
pub(super) fn answer(
    name: &str,
    provider: &str,
    configuration: &Configuration,
    route: &mut RouteBuilder,
) {
    let mut sets = Vec::new();
    let reference = TraefikServiceReference { name, provider, priority: 0, depth: 0 };
    collect(reference, configuration, route, &mut sets);
    health_checks::apply(name, &sets, route);
    if route.always_redirects() {
        return;
    }

    // Report a service without servers, unless the route is closed anyway.
    if sets.iter().all(|set| set.targets.is_empty()) {
        if route.draft.notes.iter().any(|note| note.closes) {
            return;
        }
        let instead = "list the server addresses in `targets`";
        route.draft.note(Note::new(format!("service {name} has no servers"), instead));
    }

    // Write the targets, or respond with 503 if there is no service at all.
    if sets.is_empty() {
        route.draft.set("respond", json!({ "status": 503 }));
    } else {
        apply_own_hosts(&sets, route);
        route.draft.set_services(sets);
    }
}

/// Applies `passHostHeader: false`. A rule can only apply it to all of its targets, so a mix of
/// services gets a note.
fn apply_own_hosts(sets: &[TargetSet], route: &mut RouteBuilder) {
    let Some(name) = route.with_own_host.first() else { return };

    if route.with_own_host.len() == sets.len() {
        route.host = None;
        route.draft.set("hostHeader", json!("target"));
    } else {
        let what = format!(
            "service {name}: `passHostHeader: false` conflicts with the router's other services"
        );
        route.draft.note(Note::new(
            what,
            "use the same passHostHeader value for all of the router's services",
        ));
    }
}

/// Adds the targets of a service to `sets`, following references to other services.
fn collect(
    reference: TraefikServiceReference<'_>,
    configuration: &Configuration,
    route: &mut RouteBuilder,
    sets: &mut Vec<TargetSet>,
) {
    let TraefikServiceReference { name, provider, priority, depth } = reference;
    if !route.may_follow(depth) {
        return;
    }
    let part = match configuration.services.find("service", name, provider) {
        Ok(part) => part,
        Err(note) => return route.draft.note(note),
    };

    // Apply the service's middlewares, which is possible only if the router names it directly.
    let mut service = TraefikSettings::of(part.settings.clone());
    let location = format!("service {name}");
    for middleware in service.texts("middlewares") {
        if depth == 0 {
            middlewares::apply(&middleware, &part.provider, configuration, route, 0);
        } else {
            let what = format!(
                "{location}: per-service middlewares are not supported here because filters \
                 apply to all targets of a rule"
            );
            route.draft.note(Note::closing(what, "move the middlewares to the router"));
        }
    }

    // Name the service's pool.
    let short_name = name.split('@').next().unwrap_or_default();
    let mut identity = identity(short_name, &part.provider);
    if route.draft.is_tcp() {
        // TCP targets have a different scheme than passthrough targets, so they need their own
        // pool.
        identity.push_str("/tcp");
    }

    // Add the servers of a load balancer, or the children of a composite service. A second kind,
    // which Traefik refuses, stays unread and is reported as unknown.
    if let Some(mut balancer) = service.section("loadBalancer") {
        sticky(&mut balancer, &identity, route);
        let targets = servers(balancer, reference, part, configuration, route);
        let name = group(short_name);
        sets.push(TargetSet {
            name,
            service: identity,
            weight: 1,
            priority,
            targets,
            ..TargetSet::default()
        });
    } else if let Some((kind, mut settings)) =
        COMPOSITE_KINDS.into_iter().find_map(|kind| Some((kind, service.section(kind)?)))
    {
        sticky(&mut settings, &identity, route);
        let parent = TraefikServiceReference { provider: &part.provider, ..reference };
        collect_children(kind, settings, parent, configuration, route, sets);
    }

    route.close_for_unknown(service, &location);
}

/// Adds the targets of the services that a composite service consists of. Their names are resolved
/// in `parent.provider`.
fn collect_children(
    kind: &str,
    mut settings: TraefikSettings,
    parent: TraefikServiceReference<'_>,
    configuration: &Configuration,
    route: &mut RouteBuilder,
    sets: &mut Vec<TargetSet>,
) {
    if kind == "mirroring" {
        add_mirrors(&mut settings, parent, configuration, route);
    }

    let location = format!("service {}", parent.name);
    let children = children(kind, settings, &format!("{location}, {kind}"), route);
    let first = sets.len();
    let mut shares = Vec::new();
    for (name, share) in &children {
        // A fallback comes after all priority levels of the main service.
        let lowest = sets[first..].iter().map(|set| set.priority).max();
        let priority = match lowest {
            Some(lowest) if kind == "failover" => (lowest + 1).min(MAX_PRIORITY),
            _ => parent.priority,
        };

        let start = sets.len();
        let depth = parent.depth + 1;
        let child = TraefikServiceReference { name, priority, depth, ..parent };
        collect(child, configuration, route, sets);
        shares.push((start..sets.len(), *share));
    }
    if kind != "failover" {
        apply_shares(sets, &shares, parent.priority);
    }

    // Warn about a failover inside a weighted service, because priorities apply to the whole rule.
    let has_fallback = sets[first..].iter().any(|set| set.priority > parent.priority);
    if kind != "failover" && children.len() > 1 && has_fallback {
        let what = format!("{location}: a fallback is used only when all main services are down");
        route.draft.note(Note::new(what, "nest the weighted service inside the failover service"));
    }
}

fn add_mirrors(
    settings: &mut TraefikSettings,
    own: TraefikServiceReference<'_>,
    configuration: &Configuration,
    route: &mut RouteBuilder,
) {
    // Translate the settings for the body, which all mirrors share.
    let size = settings.parsed::<i64>("maxBodySize").filter(|size| *size > 0);
    let mut filter = match (settings.optional_flag("mirrorBody"), size) {
        (Some(false), _) => json!({ "omitBody": true }),
        (_, Some(size)) => json!({ "maxBody": show_size(size.unsigned_abs()) }),
        (_, None) => json!({}),
    };

    for mut mirror in settings.list("mirrors").into_iter().map(TraefikSettings::of) {
        // Without a percentage, Traefik copies nothing.
        let Some(percent @ 1..) = mirror.number("percent") else { continue };
        if own.depth > 0 {
            let why = format!("service {} is nested in another service", own.name);
            return route.draft.note(mirrors::skipped(&why));
        }

        // Build the rule that receives the copies.
        let mut copy = RouteBuilder::default();
        let mut sets = Vec::new();
        let name = &mirror.text("name").unwrap_or_default();
        collect(
            TraefikServiceReference { name, depth: 1, ..own },
            configuration,
            &mut copy,
            &mut sets,
        );
        apply_own_hosts(&sets, &mut copy);
        copy.draft.set_services(sets);

        filter["percent"] = json!(format!("{}%", percent.min(100)));
        route.draft.mirrors.push((filter.clone(), copy.draft));
    }
}

/// The name that identifies a service across machines. Each provider has its own namespace.
fn identity(name: &str, provider: &str) -> String {
    match provider {
        "docker" => segment(name),
        other => format!("{other}/{}", segment(name)),
    }
}

/// Returns the names and weights of the children of a composite service.
fn children(
    kind: &str,
    mut settings: TraefikSettings,
    location: &str,
    route: &mut RouteBuilder,
) -> Vec<(String, u64)> {
    let mut children = Vec::new();
    match kind {
        "failover" => {
            for key in ["service", "fallback"] {
                children.push((settings.text(key).unwrap_or_default(), 1));
            }
            route.note_untranslated(&mut settings, &["errors"], location);
        }
        "mirroring" => children.push((settings.text("service").unwrap_or_default(), 1)),
        _ => {
            for mut child in settings.list("services").into_iter().map(TraefikSettings::of) {
                let name = child.text("name").unwrap_or_default();
                children.push((name, child.number("weight").unwrap_or(1)));
                route.close_for_unknown(child, location);
            }
            if kind == "highestRandomWeight" {
                hash_by_client_address(route);
            }
        }
    }

    settings.ignore(&["healthCheck"]);
    route.close_for_unknown(settings, location);
    children
}

/// Returns the servers of a load balancer as targets, and applies its other settings to the route.
fn servers(
    mut balancer: TraefikSettings,
    reference: TraefikServiceReference<'_>,
    part: &Definition,
    configuration: &Configuration,
    route: &mut RouteBuilder,
) -> Vec<Value> {
    let TraefikServiceReference { name, depth, .. } = reference;
    let mut targets = Vec::new();
    let mut hosts = Vec::new();

    // Add the servers of the service's other containers.
    let mut servers = balancer.list("servers");
    if !part.further_servers.is_empty() {
        // Sorting makes the rule independent of the order of the containers.
        servers.extend(part.further_servers.iter().cloned());
        servers.sort_by_cached_key(|server| server["url"].to_string());
        servers.dedup();
    }

    // Turn each server into a target.
    for mut server in servers.into_iter().map(TraefikSettings::of) {
        let Some(url) = server.text("url") else {
            route.close_for_unknown(server, &format!("service {name}, server"));
            continue;
        };

        let url = if route.draft.is_tcp() { url.replacen("https://", "tcp://", 1) } else { url };
        let (address, path) = split_url(&url);
        // Traefik ignores the path of a server unless it is told to preserve it.
        if server.flag("preservePath") && !matches!(path, "" | "/") {
            let instead = "move the path to an addPrefix middleware";
            route.draft.note(Note::closing(
                format!("{url}: target URLs must not contain a path"),
                instead,
            ));
        }

        let mut target = json!({ "url": address });
        if let Some(weight) = server.number("weight") {
            target["weight"] = json!(weight);
        }

        server.ignore(&["port", "scheme"]);
        route.close_for_unknown(server, &format!("service {name}, server"));
        hosts.extend(address.split_once("://").map(|(_, host)| host.to_owned()));
        targets.push(target);
    }

    // Send each server its own name as `Host`, if the service asks for that.
    if balancer.optional_flag("passHostHeader") == Some(false) {
        // A fixed host works only for a single server, and a pool may gain others from other
        // machines.
        let has_others = configuration.has_pools && part.provider != FILE_PROVIDER;
        match &hosts[..] {
            [host] if depth == 0 && !has_others => route.host = Some(host.clone()),
            _ => route.with_own_host.push(name.to_owned()),
        }
    }

    // Apply the health check, the transport and the balancing strategy.
    health_checks::add(balancer.section("healthCheck"), name, reference.priority > 0, route);
    proxy_protocol(&mut balancer, &format!("service {name}"), route);

    let transport_name = balancer.text("serversTransport");
    match find_transport(transport_name.as_deref(), &part.provider, configuration) {
        Ok(Some((settings, location))) => transport(settings, &location, &mut targets, route),
        Ok(None) => {}
        Err(note) => route.draft.note(note),
    }

    match balancer.text("strategy").map(|strategy| strategy.to_ascii_lowercase()).as_deref() {
        Some("p2c") => route.draft.set_in("balance", "policy", json!("least_requests")),
        Some("hrw") => hash_by_client_address(route),
        None | Some("wrr" | "leasttime") => {}
        Some(other) => {
            route.draft.note(Note::unknown(&format!("service {name}, strategy {other}")))
        }
    }

    // These need no translation. Nodes never hold responses back, and always eject failing servers.
    balancer.ignore(&["responseForwarding", "passiveHealthCheck"]);
    route.close_for_unknown(balancer, &format!("service {name}"));
    targets
}

pub(super) fn split_url(url: &str) -> (&str, &str) {
    let start = url.find("://").map_or(0, |at| at + 3);
    let end = url[start..].find('/').map_or(url.len(), |at| start + at);
    url.split_at(end)
}

/// Translates the sticky cookie of a service. For nested services, the outermost cookie is used,
/// because a single cookie identifies the target.
fn sticky(settings: &mut TraefikSettings, service: &str, route: &mut RouteBuilder) {
    let cookie = settings.section("sticky").and_then(|mut sticky| sticky.section("cookie"));
    let Some(mut cookie) = cookie else { return };
    if route.draft.is_sticky() {
        return;
    }

    let cookie = Cookie {
        name: cookie.text("name").or_else(|| Some(cookie_name(service))),
        max_age: cookie.number("maxAge").map(Duration::from_secs),
        path: cookie.text("path"),
        same_site: cookie.text("sameSite"),
        has_domain: cookie.is_set("domain"),
    };
    cookie.apply("sticky", &mut route.draft);
}

fn hash_by_client_address(route: &mut RouteBuilder) {
    if !route.draft.is_sticky() {
        route.draft.set("balance", json!({ "policy": "hash", "hash": { "clientIp": true } }));
    }
}

/// Returns the settings of a transport, and its name for notes. Without `name`, returns the
/// transport of the static configuration.
fn find_transport<'a>(
    name: Option<&str>,
    provider: &str,
    configuration: &'a Configuration,
) -> Result<Option<(&'a Value, String)>, Note> {
    let kind = "serversTransport";
    let Some(name) = name.filter(|name| *name != "default@internal") else {
        let settings = configuration.static_settings.transport.as_ref();
        return Ok(settings.map(|settings| (settings, kind.to_owned())));
    };
    let part = configuration.transports.find(kind, name, provider)?;
    Ok(Some((&part.settings, format!("{kind} {name}"))))
}

/// Translates `proxyProtocol` of a TCP service or of its transport.
fn proxy_protocol(settings: &mut TraefikSettings, location: &str, route: &mut RouteBuilder) {
    if route.draft.forwards_connections()
        && let Some(mut header) = settings.section("proxyProtocol")
    {
        route.draft.set_for_connections("proxyProtocol", json!(true));
        if header.number("version") == Some(1) {
            let what =
                format!("{location}, proxyProtocol: nodes always send PROXY protocol version 2");
            route.draft.note(Note::new(what, "check that the servers accept version 2"));
        }
    }
}

/// Applies a `serversTransport` to the targets of a service.
fn transport(settings: &Value, location: &str, targets: &mut [Value], route: &mut RouteBuilder) {
    let mut transport = TraefikSettings::of(settings.clone());
    proxy_protocol(&mut transport, location, route);

    // Give the HTTPS targets their server name, and find out whether TLS is used at all.
    let server_name = transport.text("serverName");
    let mut has_tls = route.checks.last().is_some_and(|check| check.active["scheme"] == "https");
    for target in targets {
        if target["url"].as_str().is_some_and(|url| url.starts_with("https://")) {
            has_tls = true;
            if let Some(server_name) = &server_name {
                target["serverName"] = json!(server_name);
            }
        }
    }

    // Apply or report the other TLS settings, which matter only if it is.
    if transport.flag("insecureSkipVerify") && has_tls {
        route.draft.accept_any_certificate();
        let what =
            format!("{location}, insecureSkipVerify: the rule does not verify target certificates");
        route
            .draft
            .note(Note::advice(what, "if the targets use a private CA, set it in targetTls.ca"));
    }
    if transport.is_set("rootCAs") && has_tls {
        let what =
            format!("{location}, rootCAs: trusted CAs for targets are configured with a node flag");
        route.draft.note(Note::advice(what, "start nodes with --target-ca FILE"));
    }
    if has_tls {
        route.note_untranslated(&mut transport, &TRANSPORT_TLS, location);
    }

    if let Some(mut times) = transport.section("forwardingTimeouts") {
        for (key, field) in [("dialTimeout", "connect"), ("responseHeaderTimeout", "perTry")] {
            if let Some(time) = times.text(key) {
                route.draft.set_in("timeouts", field, json!(duration(&time)));
            }
        }
        times.ignore(&["idleConnTimeout", "readIdleTimeout", "pingTimeout"]);
        route.close_for_unknown(times, &format!("{location}, forwardingTimeouts"));
    }

    transport.ignore(&TRANSPORT_TLS);
    transport.ignore(&["maxIdleConnsPerHost", "disableHTTP2"]);
    route.close_for_unknown(transport, location);
}

/// Derives the `group` of targets from a service name. Groups allow the same characters as regions
/// and labels.
fn group(name: &str) -> String {
    let fits = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
    name.chars().take(60).map(fits).collect::<String>().trim_matches('-').to_owned()
}

/// The kinds of services that consist of other services.
const COMPOSITE_KINDS: [&str; 4] = ["weighted", "highestRandomWeight", "failover", "mirroring"];
