//! The routers, services and middlewares of all files and containers together.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::import::fields::Fields;
use crate::import::missing::{Missing, Note};
use crate::import::translation::Translation;

/// What rules are made of; each part by its name without `@provider`.
#[derive(Debug, Default)]
pub(crate) struct Configuration {
    pub(super) routers: Parts,
    pub(super) services: Parts,
    pub(super) middlewares: Parts,
    pub(super) transports: Parts,
}

type Parts = BTreeMap<String, Part>;

/// A router, a service or the like, and the file or container that has it.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Part {
    pub(super) settings: Value,
    pub(super) source: String,
}

impl Configuration {
    /// Adds the dynamic configuration of a file or a container: `http`, `tcp`, `udp` and `tls`.
    pub(in crate::import) fn add(
        &mut self,
        root: &mut Fields,
        source: &str,
        all: &mut Translation,
    ) {
        for protocol in ["tcp", "udp"] {
            let routers = root.section(protocol).map(|mut section| section.entries("routers"));
            for name in routers.into_iter().flatten().map(|(name, _)| name) {
                all.note(source, Missing::Tcp.note(&format!("{protocol} router {name}")));
            }
        }
        if let Some(tls) = root.section("tls") {
            for (name, _) in tls.rest() {
                let instead = "--listen-tls and --certificate of nodes: \
                               docs/guides/https.md#use-your-own-certificates";
                all.note(
                    source,
                    Note::new(format!("tls.{name}: rules have no certificates"), instead),
                );
            }
        }
        let Some(mut http) = root.section("http") else { return };
        for (key, parts) in [
            ("routers", &mut self.routers),
            ("services", &mut self.services),
            ("middlewares", &mut self.middlewares),
            ("serversTransports", &mut self.transports),
        ] {
            for (name, settings) in http.entries(key) {
                let name = plain(&name);
                let part = Part { settings, source: source.to_owned() };
                match parts.get_mut(&name) {
                    None => drop(parts.insert(name, part)),
                    Some(known) if known.settings == part.settings => {}
                    Some(known) => {
                        if key == "services" && join(known, &part) {
                            continue;
                        }
                        let what =
                            format!("{key} {name}: {} has another one of this name", known.source);
                        all.note(source, Note::new(what, "give one of them another name"));
                    }
                }
            }
        }
        for (key, _) in http.rest() {
            all.note(
                source,
                Note::new(format!("http.{key}: not known"), "see docs/reference/rules.md"),
            );
        }
    }
}

/// Adds the servers of a further container of the same service.
fn join(known: &mut Part, other: &Part) -> bool {
    let balancer = |settings: &Value| {
        settings.as_object()?.keys().find(|key| key.eq_ignore_ascii_case("loadBalancer")).cloned()
    };
    let (Some(key), Some(other_key)) = (balancer(&known.settings), balancer(&other.settings))
    else {
        return false;
    };
    let further = other.settings[&other_key]["servers"].as_array().cloned().unwrap_or_default();
    let Some(servers) = known.settings[&key]["servers"].as_array_mut() else { return false };
    for server in further {
        if !servers.contains(&server) {
            servers.push(server);
        }
    }
    // Whatever the order of the containers.
    servers.sort_by_key(|server| server["url"].to_string());
    true
}

/// A name without the provider: `auth@file`.
pub(super) fn plain(name: &str) -> String {
    name.split('@').next().unwrap_or_default().trim().to_owned()
}
