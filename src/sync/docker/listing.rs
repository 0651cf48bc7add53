//! The daemon's list of containers, and the addresses at which nodes reach them.

use std::collections::BTreeMap;

use serde_json::Value;
use tradewind_import::docker::containers::{Container, labels_of, network};
use tradewind_import::docker::instance::{is_traefik, words};

/// How nodes reach containers.
#[derive(Default)]
pub struct Addressing {
    /// The network whose addresses are used, unless labels name one.
    pub network: Option<String>,
    /// The address of the Docker host. If set, nodes reach containers through their published
    /// ports.
    pub published_at: Option<String>,
}

/// A response to `/containers/json`.
pub(super) struct ContainerListing<'a> {
    entries: &'a [Value],
    by_id_or_name: BTreeMap<&'a str, &'a Value>,
    addressing: &'a Addressing,
}

/// A container that runs or ran Traefik.
pub(super) struct ListedTraefik<'a> {
    pub(super) id: &'a str,
    pub(super) container: Container,
    pub(super) is_running: bool,
}

impl<'a> ContainerListing<'a> {
    pub(super) fn new(listed: &'a Value, addressing: &'a Addressing) -> ContainerListing<'a> {
        let entries = listed.as_array().map_or(&[][..], Vec::as_slice);
        let keys = |entry: &'a Value| [(text(&entry["Id"]), entry), (name(entry), entry)];
        ContainerListing {
            entries,
            by_id_or_name: entries.iter().flat_map(keys).collect(),
            addressing,
        }
    }

    /// The containers that are ready for requests, except those of Traefik.
    pub(super) fn applications(&self) -> Vec<Container> {
        let ready = self.entries.iter().filter(|entry| is_ready(entry) && !runs_traefik(entry));
        ready.map(|entry| self.container(entry)).collect()
    }

    /// Traefik's containers, including stopped ones, from oldest to newest.
    pub(super) fn traefiks(&self) -> Vec<ListedTraefik<'a>> {
        let entries = self.entries.iter().rev().filter(|entry| runs_traefik(entry));
        let listed = |entry: &'a Value| ListedTraefik {
            id: text(&entry["Id"]),
            container: self.container(entry),
            is_running: entry["State"] == "running",
        };
        entries.map(listed).collect()
    }

    fn container(&self, entry: &Value) -> Container {
        let mut container = Container {
            name: name(entry).to_owned(),
            source: format!("container {}", name(entry)),
            labels: labels_of(&entry["Labels"]),
            ..Container::default()
        };

        // A container that joins another container's network uses that container's addresses and
        // ports.
        let owner = text(&entry["HostConfig"]["NetworkMode"]).strip_prefix("container:");
        let owner = owner.and_then(|key| self.by_id_or_name.get(key).copied()).unwrap_or(entry);
        container.port = ports(entry).map(|(inside, _)| inside).min();
        if !is_ready(entry) {
            return container;
        }

        // Choose the address: the Docker host, loopback, or one of the container's networks.
        if let Some(machine) = &self.addressing.published_at {
            let published = ports(owner).filter_map(|(inside, outside)| Some((inside, outside?)));
            container.published = Some(published.collect());
            container.host = Some(machine.clone());
        } else if owner["HostConfig"]["NetworkMode"] == "host" {
            container.host = Some("127.0.0.1".to_owned());
        } else {
            let networks = addresses(owner);
            let owner_labels = labels_of(&owner["Labels"]);
            let wanted = network(&owner_labels).or(network(&container.labels));
            let wanted = wanted.or(self.addressing.network.as_deref());

            container.host = wanted.and_then(|name| networks.get(name)).cloned();
            if container.host.is_none() {
                container.host = networks.values().next().cloned();
                container.networks = networks;
            }
        }

        container
    }
}

fn is_ready(entry: &Value) -> bool {
    let status = text(&entry["Status"]);
    let is_unready = ["(unhealthy)", "(health: starting)"].iter().any(|end| status.ends_with(end));
    entry["State"] == "running" && !is_unready
}

fn runs_traefik(entry: &Value) -> bool {
    // Check the image's label too. After a tag has moved to a newer image, the daemon lists the old
    // image only by its id.
    entry["Labels"]["org.opencontainers.image.title"] == "Traefik"
        || is_traefik(text(&entry["Image"]), &words(text(&entry["Command"])))
}

/// The TCP ports of a container, each with the port at which it is published.
fn ports(entry: &Value) -> impl Iterator<Item = (u16, Option<u16>)> {
    let number = |value: &Value| value.as_u64().and_then(|port| u16::try_from(port).ok());
    let ports =
        entry["Ports"].as_array().into_iter().flatten().filter(|port| port["Type"] == "tcp");
    ports.filter_map(move |port| Some((number(&port["PrivatePort"])?, number(&port["PublicPort"]))))
}

/// The address of a container in each of its networks.
fn addresses(entry: &Value) -> BTreeMap<String, String> {
    let networks = entry["NetworkSettings"]["Networks"].as_object().into_iter().flatten();
    networks.filter_map(|(name, network)| address(network).map(|ip| (name.clone(), ip))).collect()
}

fn address(network: &Value) -> Option<String> {
    match (text(&network["IPAddress"]), text(&network["GlobalIPv6Address"])) {
        ("", "") => None,
        ("", v6) => Some(format!("[{v6}]")),
        (v4, _) => Some(v4.to_owned()),
    }
}

fn name(entry: &Value) -> &str {
    text(&entry["Names"][0]).trim_start_matches('/')
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
