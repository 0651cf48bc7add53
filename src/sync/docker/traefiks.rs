//! Traefik's own containers, whose flags and labels protect the routes of other containers.
//!
//! Invariant: no route loses its protection because a Traefik container is removed. This process
//! remembers every Traefik container that it has seen. Marker rules record which settings the rules
//! depend on, and a later process refuses to start without these settings. The settings themselves
//! are not stored, because they can contain secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde_json::{Value, json};
use tradewind_client::failure::CommandFailure;
use tradewind_import::docker::containers::{Container, labels_of};
use tradewind_import::docker::instance::Instance;
use tradewind_import::translation::Imported;
use tradewind_rules::documents::document::rules_from_yaml_or_json;

use super::listing::ContainerListing;
use crate::api::{Api, ApiRequestError};

/// The part of a marker's id that follows the prefix.
const MARKER: &str = "sync.traefik";
/// The longest part of a container's name that the id of a marker contains.
const MAX_NAME_CHARS: usize = 48;

/// The known Traefik containers, keyed by service name because that name survives when Compose
/// recreates a container.
#[derive(Default)]
pub(super) struct Traefiks(BTreeMap<String, Traefik>);

struct Traefik {
    id: String,
    container: Container,
    instance: Instance,
    is_removed: bool,
}

impl Traefiks {
    pub(super) async fn update(
        &mut self,
        listing: &ContainerListing<'_>,
        api: &Api,
    ) -> Result<(), ApiRequestError> {
        let mut listed = listing.traefiks();
        // An unknown stopped container is used only if no other Traefik is running or known.
        if !self.0.is_empty() || listed.iter().any(|one| one.is_running) {
            listed
                .retain(|one| one.is_running || self.0.contains_key(&one.container.service_name()));
        }
        let listed: BTreeMap<String, (&str, Container)> = listed
            .into_iter()
            .map(|one| (one.container.service_name(), (one.id, one.container)))
            .collect();

        // Keep the settings of removed containers, but forget their addresses.
        for (name, known) in &mut self.0 {
            if !listed.contains_key(name) && !known.is_removed {
                tracing::warn!(
                    "Traefik's {} was removed. Its settings and labels still apply until sync \
                     exits; pass --traefik-config the next time you start sync",
                    known.container.source
                );
                known.is_removed = true;
                known.container.host = None;
                known.container.networks.clear();
            }
        }

        // Record the listed containers. Inspect only those that are new.
        for (name, (id, container)) in listed {
            let instance = match self.0.get(&name).filter(|known| known.id == id) {
                Some(known) => known.instance.clone(),
                None => instance(&api.get(&format!("/containers/{id}/json")).await?, &container),
            };
            self.0.insert(
                name,
                Traefik { id: id.to_owned(), container, instance, is_removed: false },
            );
        }

        Ok(())
    }

    pub(super) fn containers(&self) -> Vec<Container> {
        self.0.values().map(|known| known.container.clone()).collect()
    }

    pub(super) fn instances(&self) -> Vec<Instance> {
        self.0.values().map(|known| known.instance.clone()).collect()
    }

    /// Builds the marker rules, which record the settings of Traefik that the routes depend on.
    /// There is one for the static file, or else one for each container. A marker is a site without
    /// effect.
    pub(super) fn markers(
        &self,
        prefix: &str,
        has_static_file: bool,
    ) -> Result<Vec<Imported>, CommandFailure> {
        let of_container = |name: &String| {
            let name: String = name.chars().take(MAX_NAME_CHARS).collect();
            format!("{prefix}{MARKER}.{}", name.trim_matches('-'))
        };
        let ids: BTreeSet<String> = if has_static_file {
            BTreeSet::from([format!("{prefix}{MARKER}-config")])
        } else {
            self.0.keys().map(of_container).collect()
        };

        let marker = |id: String| {
            let hash = blake3::hash(id.as_bytes()).to_hex();
            let hosts = [format!("{}.traefik.owner.invalid", &hash[..32])];
            let rule = json!({ "id": id, "data": { "site": {}, "match": { "hosts": hosts } } });
            let mut rules = rules_from_yaml_or_json(&rule.to_string())
                .map_err(|problems| CommandFailure::failed(problems.to_string()))?;
            Ok(Imported::new(rules.remove(0), id, Vec::new()))
        };
        ids.into_iter().map(marker).collect()
    }

    /// Fails if the stored rule ids in `held` include a marker that is missing from `markers`. The
    /// stored rules then depend on settings that are gone.
    pub(super) fn check_markers(
        prefix: &str,
        held: &[String],
        markers: &[Imported],
    ) -> Result<(), CommandFailure> {
        let start = format!("{prefix}{MARKER}");
        let is_lost = |id: &&String| {
            id.starts_with(&start) && !markers.iter().any(|marker| marker.rule.id.as_str() == *id)
        };
        let Some(id) = held.iter().find(is_lost) else { return Ok(()) };

        let cause = "rules left unchanged: they depend on Traefik settings from a container or \
                     file that no longer exists";
        Err(CommandFailure::usage(cause).next(format!(
            "pass these settings with --traefik-config FILE, or delete rule {id} if no route needs \
             them"
        )))
    }
}

/// How a container was started, from the response to `/containers/ID/json`.
fn instance(inspected: &Value, container: &Container) -> Instance {
    let arguments = inspected["Args"].as_array().into_iter().flatten();
    let mount = |mount: &Value| {
        let source = mount["Source"].as_str().map(PathBuf::from);
        Some((PathBuf::from(mount["Destination"].as_str()?), source))
    };

    Instance {
        source: container.source.clone(),
        arguments: arguments.filter_map(Value::as_str).map(str::to_owned).collect(),
        environment: labels_of(&inspected["Config"]["Env"]),
        mounts: inspected["Mounts"].as_array().into_iter().flatten().filter_map(mount).collect(),
        ..Instance::default()
    }
}
