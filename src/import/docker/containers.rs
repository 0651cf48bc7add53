//! Converts the labels of a container into Traefik's dynamic configuration.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::provider::DockerProvider;
use crate::budget::Budget;
use crate::missing::Note;
use crate::syntax::fields::{UnreadFields, boolean, text_of};
use crate::traefik::{Configuration, tcp};
use crate::translation::Translation;
use crate::{syntax::labels, template, unset};

pub(crate) const SERVICE_LABEL: &str = "com.docker.compose.service";
pub(crate) const PROJECT_LABEL: &str = "com.docker.compose.project";
const PREFIX: &str = "traefik.";
/// The maximum bytes of all values that `defaultRule` computes for one container.
const MAX_DEFAULT_RULE_BYTES: usize = 1 << 20;
/// Labels that are not reported as unknown, because they only choose how a container is reached.
/// Some exist only in Traefik 1.
const HARMLESS_LABELS: [&str; 9] = [
    "backend",
    "docker.allownonrunning",
    "docker.lbswarm",
    "docker.network",
    "port",
    "protocol",
    "swarm.lbswarm",
    "swarm.network",
    "weight",
];

/// The properties of a container that the translation needs.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Container {
    /// The container's name in Docker.
    pub name: String,
    /// How messages refer to the container.
    pub source: String,
    pub labels: BTreeMap<String, String>,
    /// A host name or address at which nodes reach the container.
    pub host: Option<String>,
    /// The container's address in each network. The address in the provider's `network` takes
    /// precedence over `host`.
    pub networks: BTreeMap<String, String>,
    /// The lowest port that the container declares.
    pub port: Option<u16>,
    /// Maps container ports to published ports. Only set if `host` is the machine that runs the
    /// container.
    pub published: Option<BTreeMap<u16, u16>>,
    /// Notes that apply to all routers of the container.
    pub notes: Vec<Note>,
}

impl Container {
    /// The name of the container's default router and service, such as `whoami-shop`.
    pub fn service_name(&self) -> String {
        let name = match [SERVICE_LABEL, PROJECT_LABEL].map(|key| self.labels.get(key)) {
            [Some(service), Some(project)] => format!("{service}-{project}"),
            [Some(service), None] => service.clone(),
            _ => self.name.clone(),
        };
        name.replace(|c: char| !c.is_ascii_alphanumeric(), "-").to_ascii_lowercase()
    }
}

/// The Docker network that a container's labels select.
pub fn network(labels: &BTreeMap<String, String>) -> Option<&str> {
    label(labels, "traefik.docker.network").or_else(|| label(labels, "traefik.swarm.network"))
}

fn label<'a>(labels: &'a BTreeMap<String, String>, name: &str) -> Option<&'a str> {
    labels.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value.as_str())
}

/// Strips `traefik.` from the name of a label. Returns `None` for other labels.
fn setting(name: &str) -> Option<&str> {
    let (start, rest) = name.split_at_checked(PREFIX.len())?;
    start.eq_ignore_ascii_case(PREFIX).then_some(rest)
}

/// Adds the routers, services and middlewares of a container. Returns the notes for each router.
pub(super) fn add(
    container: &Container,
    providers: &[DockerProvider],
    configuration: &mut Configuration,
    all: &mut Translation,
) -> BTreeMap<String, Vec<Note>> {
    let Some((provider, mut notes)) = provider_of(container, providers, all) else {
        return BTreeMap::new();
    };

    // Parse the labels into the sections of a dynamic file.
    let usable = usable_labels(container, providers, &mut notes, all);
    let tree = labels::tree(usable.iter().map(|(name, value)| (name.as_str(), *value)));
    let mut root = UnreadFields::of(tree);
    let mut http = root.section("http").unwrap_or_default();
    let tcp = root.section("tcp");
    let others = root.rest();

    // Complete the HTTP section. Without routers or other sections, it gets a default router.
    let mut routers = http.entries("routers");
    if routers.is_empty() && others.is_empty() && tcp.is_none() {
        routers.insert(container.service_name(), json!({}));
    }
    let (http, mut by_router) = complete_section(http, routers, (container, provider), &notes);
    let mut whole = json!({ "http": http });

    // Complete the TCP section.
    if let Some(mut tcp) = tcp {
        let routers = tcp.entries("routers");
        let (tcp, tcp_notes) = complete_section(tcp, routers, (container, provider), &notes);
        whole["tcp"] = tcp;
        for (name, notes) in tcp_notes {
            by_router.insert(format!("{}{name}", tcp::PREFIX), notes);
        }
    }

    // Add both to the configuration, with the other sections unchanged.
    for (key, value) in others {
        whole[key] = value;
    }
    configuration.add_from("docker", &mut UnreadFields::of(whole), &container.source, all);
    by_router
}

/// Fills in the defaults that labels may omit from an `http` or `tcp` section. Returns the section,
/// and the notes for each of its routers.
fn complete_section(
    mut section: UnreadFields,
    mut routers: BTreeMap<String, Value>,
    (container, provider): (&Container, &DockerProvider),
    notes: &[Note],
) -> (Value, BTreeMap<String, Vec<Note>>) {
    // Point every service at the container. If there is none, add a default service.
    let mut services = section.entries("services");
    if services.is_empty() {
        services.insert(container.service_name(), json!({ "loadBalancer": {} }));
    }

    let mut address_notes = BTreeMap::new();
    for (name, service) in &mut services {
        address_notes.insert(name.clone(), add_address(name, service, container, provider));
    }

    let mut by_router = BTreeMap::new();
    for (name, router) in &mut routers {
        let mut notes = notes.to_vec();
        complete_router(router, container, provider, &mut notes);

        // A router that names no service uses the container's only one.
        let named = UnreadFields::of(router.clone()).text("service");
        match (&named, services.keys().next()) {
            (None, Some(only)) if services.len() == 1 => router["service"] = json!(only),
            (None, _) => {
                let what =
                    "the container defines several services, but the router does not select one";
                notes.push(Note::closing(
                    what,
                    "select a service with the label …routers.NAME.service",
                ));
            }
            _ => {}
        }

        // Pass a problem with the service's address on to the router.
        let service = named.as_deref().or(router["service"].as_str()).unwrap_or_default();
        let address_note = address_notes.get(service.trim_end_matches("@docker"));
        notes.extend(address_note.cloned().flatten());
        by_router.insert(name.clone(), notes);
    }

    // Put the section together again.
    let mut whole = json!({ "routers": routers, "services": services });
    for (key, value) in section.rest() {
        whole[key] = value;
    }
    (whole, by_router)
}

/// The provider that serves a container, and the notes for all routers of the container.
fn provider_of<'a>(
    container: &Container,
    providers: &'a [DockerProvider],
    all: &mut Translation,
) -> Option<(&'a DockerProvider, Vec<Note>)> {
    let mut notes = container.notes.clone();

    // Read `traefik.enable`. An invalid value keeps the container, but closes its routes.
    let enable = label(&container.labels, "traefik.enable").map(|text| {
        boolean(text).unwrap_or_else(|| {
            let wrong = Note::closing("traefik.enable must be a boolean", "use true or false");
            notes.push(if unset::is_in(text) { unset::note(text) } else { wrong });
            true
        })
    });

    // Leave out a container that no provider exposes.
    let exposing: Vec<&DockerProvider> =
        providers.iter().filter(|one| one.exposes(enable, &container.labels)).collect();
    let has_labels = container.labels.keys().any(|name| setting(name).is_some());
    let Some(provider) = exposing.first() else {
        if has_labels && enable != Some(false) {
            let what = "skipped the container because exposedByDefault or constraints exclude it";
            all.note(
                &container.source,
                Note::advice(what, "change the container's labels to expose it"),
            );
        }
        return None;
    };

    // Leave out a container without Traefik labels.
    if !has_labels {
        if provider.default_rule.is_some() {
            let what = "skipped the container, although Traefik may serve it through defaultRule";
            all.note(
                &container.source,
                Note::new(what, "add the label traefik.enable=true to the container"),
            );
        }
        return None;
    }

    // Close the routes if the providers disagree about the container.
    if exposing.len() < providers.len() {
        let what = "this container is served by only some of the Traefik configurations found";
        let instead = "use only the configuration that this fleet replaces (with `sync docker`, pass it \
             with --traefik-config)";
        notes.push(Note::closing(what, instead));
    }
    notes.extend(exposing.iter().flat_map(|provider| provider.notes.clone()));
    Some((provider, notes))
}

/// Returns the labels that hold dynamic configuration, without the prefix `traefik.`. An unknown
/// label adds a note that closes the container's routers.
fn usable_labels<'a>(
    container: &'a Container,
    providers: &[DockerProvider],
    notes: &mut Vec<Note>,
    all: &mut Translation,
) -> Vec<(String, &'a str)> {
    let middleware = |name: &str| {
        let name = name.to_ascii_lowercase();
        Some(name.strip_prefix("http.middlewares.")?.split('.').next()?.to_owned())
    };

    let mut usable = Vec::new();
    let mut incomplete = BTreeSet::new();
    for (full_name, value) in &container.labels {
        // Report an unset variable in a label that `constraints` or `defaultRule` reads.
        let is_read = providers.iter().any(|provider| provider.uses(full_name));
        if is_read && unset::is_in(value) {
            notes.push(unset::note(value));
        }

        // Skip labels that are not dynamic configuration, and report the unknown ones.
        let Some(written) = setting(full_name) else { continue };
        let name = unset::replace(written, |_, variable| variable.to_ascii_lowercase());
        let lower = name.to_ascii_lowercase();
        if !["http.", "tcp.", "udp.", "tls."].iter().any(|start| lower.starts_with(start)) {
            if !is_read && lower != "enable" && !HARMLESS_LABELS.contains(&lower.as_str()) {
                notes.push(Note::unknown(&format!("label {PREFIX}{name}")));
            }
            continue;
        }

        // Report unset variables. Those in the values of a router are left to `complete_router`.
        let whole_label = format!("{full_name}={value}");
        let is_of_router = lower.starts_with("http.routers.") && !unset::is_in(written);
        if unset::is_in(&whole_label) && !is_of_router {
            match middleware(&name) {
                Some(middleware) => {
                    all.note(&container.source, unset::note(&whole_label));
                    incomplete.insert(middleware);
                }
                None => notes.push(unset::note(&whole_label)),
            }
            if unset::is_in(value) && !lower.starts_with("http.routers.") {
                continue;
            }
        }

        usable.push((name, value.as_str()));
    }

    // Drop each middleware that has an unset variable. Its absence closes every router that uses
    // it, also in other containers.
    usable.retain(|(name, _)| middleware(name).is_none_or(|name| !incomplete.contains(&name)));
    usable
}

/// Gives a router the default rule if it has none, and removes settings that depend on unset
/// variables.
fn complete_router(
    router: &mut Value,
    container: &Container,
    provider: &DockerProvider,
    notes: &mut Vec<Note>,
) {
    if !router.is_object() {
        *router = json!({});
    }

    // Take the router's own rule, or else the provider's default.
    let rule = UnreadFields::of(router.clone()).text("rule").filter(|rule| !rule.is_empty());
    let rule = rule.map_or_else(|| default_rule(container, provider), Ok).unwrap_or_else(|why| {
        let instead = "add the label …routers.NAME.rule to the container";
        notes.push(Note::closing(format!("defaultRule: {why}"), instead));
        format!("Host(`{}.invalid`)", container.service_name())
    });

    // Report and remove settings with unset variables.
    if let Value::Object(entries) = router {
        entries.retain(|key, value| {
            let text = texts(value).into_iter().find(|text| unset::is_in(text));
            notes.extend(text.map(unset::note));
            text.is_none() && !key.eq_ignore_ascii_case("rule")
        });
    }
    if unset::is_in(&rule) {
        notes.push(unset::note(&rule));
    }

    // Write the rule back without its unset variables. In a host, a placeholder takes their place,
    // so that the rule does not match every host. In a path, they are dropped.
    router["rule"] = json!(unset::replace(&rule, |before, _| match before.rsplit_once('(') {
        Some((matcher, _)) if matcher.ends_with("Host") => "unset.invalid".to_owned(),
        Some(_) => String::new(),
        None => "Host(`unset.invalid`)".to_owned(),
    }));
}

/// All strings in a tree of labels.
fn texts(value: &Value) -> Vec<&str> {
    match value {
        Value::Object(entries) => entries.values().flat_map(texts).collect(),
        other => other.as_str().into_iter().collect(),
    }
}

fn default_rule(container: &Container, provider: &DockerProvider) -> Result<String, String> {
    let name = container.service_name();
    let Some(rule) = &provider.default_rule else { return Ok(format!("Host(`{name}`)")) };
    let data = json!({ "Name": name, "ContainerName": container.name, "Labels": container.labels });
    let budget = Budget::new("templates", MAX_DEFAULT_RULE_BYTES);
    template::render(rule, &data, &|name| provider.environment.get(name).cloned(), &budget)
}

/// Writes the container's address into `loadBalancer.servers`, as in a dynamic file.
fn add_address(
    name: &str,
    service: &mut Value,
    container: &Container,
    provider: &DockerProvider,
) -> Option<Note> {
    let entries = service.as_object_mut()?;
    let key = entries.keys().find(|key| key.eq_ignore_ascii_case("loadBalancer")).cloned()?;
    let mut balancer = UnreadFields::of(entries.remove(&key).unwrap_or_default());
    let mut server = balancer.section("server").unwrap_or_default();

    let (url, note) = match server.text("url") {
        Some(url) => (Some(url), None),
        None => url_of(name, &mut server, container, provider),
    };

    let mut settings = json!({ "servers": [] });
    if let Some(url) = url {
        let mut one = json!({ "url": url });
        for (key, value) in server.rest() {
            one[key] = value;
        }
        settings["servers"] = json!([one]);
    }
    for (key, value) in balancer.rest() {
        settings[key] = value;
    }

    entries.insert(key, settings);
    note
}

fn url_of(
    name: &str,
    server: &mut UnreadFields,
    container: &Container,
    provider: &DockerProvider,
) -> (Option<String>, Option<Note>) {
    let in_network = provider.network.as_ref().and_then(|name| container.networks.get(name));
    let Some(host) = in_network.or(container.host.as_ref()) else {
        let what = format!("service {name}: the container has no address");
        return (None, Some(Note::new(what, "start the container and connect it to a network")));
    };

    // Take the port from the label, else from the container, else assume 80.
    let how = "set the port with the label …services.NAME.loadbalancer.server.port";
    let (port, note) = match (server.text("port").map(|port| port.trim().parse()), container.port) {
        (Some(Ok(port)), _) | (None, Some(port)) => (port, None),
        (Some(Err(_)), _) => {
            return (None, Some(Note::closing(format!("service {name}: invalid port"), how)));
        }
        (None, None) => (
            80,
            Some(Note::new(
                format!("service {name}: failed to detect the port, defaulting to 80"),
                how,
            )),
        ),
    };

    // If nodes reach the container through its machine, use the published port.
    let outside = container.published.as_ref().map_or(Some(&port), |ports| ports.get(&port));
    let Some(outside) = outside else {
        let what = format!("service {name}: port {port} is not published");
        return (
            None,
            Some(Note::new(what, format!("publish the port with `ports: [\"{port}\"]`"))),
        );
    };

    let scheme = server.text("scheme").unwrap_or_else(|| "http".to_owned());
    (Some(format!("{scheme}://{host}:{outside}")), note)
}

/// Parses labels from a Compose file or the Docker API: a mapping, or a list of `NAME=VALUE`.
pub fn labels_of(value: &Value) -> BTreeMap<String, String> {
    match value {
        Value::Object(entries) => {
            let pairs = entries.iter();
            pairs.map(|(name, value)| (name.clone(), text_of(value).unwrap_or_default())).collect()
        }
        Value::Array(items) => {
            let texts = items.iter().filter_map(text_of);
            let pair = |text: String| {
                let (name, value) = text.split_once('=').unwrap_or((&text, ""));
                (name.trim().to_owned(), value.to_owned())
            };
            texts.map(pair).collect()
        }
        _ => BTreeMap::new(),
    }
}
