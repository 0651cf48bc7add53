//! The section `providers` of Traefik's static configuration, which decides what Traefik serves.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::missing::Note;
use crate::syntax::fields::{UnreadFields, boolean, text_of};
use crate::traefik::constraints::Constraints;
use crate::unset;

/// Provider settings that can be ignored, because they only say how Traefik reaches the daemon.
const HARMLESS_SETTINGS: [&str; 10] = [
    "endpoint",
    "httpClientTimeout",
    "password",
    "refreshSeconds",
    "swarmMode",
    "swarmModeRefreshSeconds",
    "tls",
    "username",
    "watch",
    "debugLogGeneratedTemplate",
];

/// The providers of one Traefik.
#[derive(Debug, Default)]
pub(crate) struct Providers {
    /// The Docker and Swarm providers.
    pub(super) docker: Vec<DockerProvider>,
    /// The file or directory that Traefik's file provider reads, before it is mapped to the host.
    pub(super) dynamic_path: Option<String>,
    /// Notes that apply to every route.
    pub(super) notes: Vec<Note>,
}

/// The settings that turn containers into routes.
#[derive(Debug, Default)]
pub(crate) struct DockerProvider {
    /// Whether `exposedByDefault` is false.
    needs_enable_label: bool,
    constraints: Option<Constraints>,
    pub(super) default_rule: Option<String>,
    pub(super) network: Option<String>,
    /// The variables of Traefik's container, which `defaultRule` can use.
    pub(super) environment: BTreeMap<String, String>,
    /// Notes that apply to the routes of all containers.
    pub(super) notes: Vec<Note>,
}

impl Providers {
    pub(super) fn read(section: Value) -> Providers {
        let mut providers = Providers::default();
        let Value::Object(entries) = section else { return providers };

        for (name, settings) in entries {
            // Skip a provider that is switched off.
            if text_of(&settings).and_then(|text| boolean(&text)) == Some(false) {
                continue;
            }

            let mut settings = UnreadFields::of(settings);
            match name.to_ascii_lowercase().as_str() {
                "docker" | "swarm" => providers.docker.push(DockerProvider::read(&name, settings)),
                "file" => {
                    let filename = settings.text("filename");
                    providers.dynamic_path = settings.text("directory").or(filename);
                    providers.notes.extend(unknown_setting_notes(&name, settings));
                }
                "providersthrottleduration" => {}
                "precedence" => {
                    let what = "providers.precedence is not supported, so routers of equal \
                                priority may be matched in a different order";
                    providers
                        .notes
                        .push(Note::new(what, "set an explicit priority on those routers"));
                }
                // Kubernetes objects are imported separately. Their ingress class or Gateway
                // decides whether they are served.
                other if other.starts_with("kubernetes") => {}
                _ => {
                    let what = format!(
                        "providers.{name} is not supported, but may define access restrictions for \
                         the route"
                    );
                    let instead = "move the provider's configuration to a dynamic configuration \
                                   file and remove the provider";
                    providers.notes.push(Note::closing(what, instead));
                }
            }
        }

        providers
    }
}

impl DockerProvider {
    fn read(name: &str, mut settings: UnreadFields) -> DockerProvider {
        let mut provider = DockerProvider::default();

        // Read the settings that are text, and report a value of another type.
        let mut text = |key: &str| {
            let value = settings.take(key)?;
            let text = text_of(&value);
            if text.is_none() {
                provider.notes.push(Note::unknown(&format!("providers.{name}.{key}")));
            }
            text.filter(|text| !text.is_empty())
        };
        let [exposed, constraints, default_rule, network] =
            ["exposedByDefault", "constraints", "defaultRule", "network"].map(&mut text);
        provider.default_rule = default_rule;
        provider.network = network;

        // Parse the two settings that select containers.
        match exposed.as_deref().map_or(Some(true), boolean) {
            Some(is_exposed) => provider.needs_enable_label = !is_exposed,
            None => {
                let what = format!("providers.{name}.exposedByDefault must be a boolean");
                provider.notes.push(Note::closing(what, "use true or false"));
            }
        }

        match constraints.as_deref().map(Constraints::parse).transpose() {
            Ok(constraints) => provider.constraints = constraints,
            Err(why) => {
                let what = format!("providers.{name}.constraints: {why}");
                provider.notes.push(Note::closing(what, "correct the expression"));
            }
        }

        // Report the settings that are not translated.
        if settings.flag("useBindPortIP") {
            let what = format!(
                "providers.{name}.useBindPortIP is ignored, so published ports are not used \
                     as targets"
            );
            provider.notes.push(Note::new(what, "run `tradewind sync docker --published-at HOST`"));
        }
        if settings.flag("allowEmptyServices") {
            let what = format!(
                "providers.{name}.allowEmptyServices is ignored because sync skips \
                     unhealthy containers"
            );
            let instead =
                "if clients need a 503, add a `respond` rule for the hosts of those containers";
            provider.notes.push(Note::advice(what, instead));
        }

        provider.notes.extend(unknown_setting_notes(name, settings));
        provider
    }

    /// Whether Traefik may serve a container. `enable` is the value of its label `traefik.enable`.
    pub(super) fn exposes(&self, enable: Option<bool>, labels: &BTreeMap<String, String>) -> bool {
        // The constraints cannot be evaluated on a label with an unset variable. Such a container
        // is kept here, and its routes are closed later.
        let is_unknown = labels.iter().any(|(name, value)| self.uses(name) && unset::is_in(value));
        let is_selected = self.constraints.as_ref().is_none_or(|one| one.select(labels));
        enable.unwrap_or(!self.needs_enable_label) && (is_selected || is_unknown)
    }

    /// Whether `constraints` or `defaultRule` read a label.
    pub(super) fn uses(&self, label: &str) -> bool {
        let is_in_rule = |rule: &String| rule.contains(&format!("\"{label}\""));
        self.constraints.as_ref().is_some_and(|constraints| constraints.uses(label))
            || self.default_rule.as_ref().is_some_and(is_in_rule)
    }
}

fn unknown_setting_notes(provider: &str, mut settings: UnreadFields) -> Vec<Note> {
    settings.ignore(&HARMLESS_SETTINGS);
    // An unknown key is reported even if it is false, because it may be a misspelt
    // `exposedByDefault`.
    settings.into_keys().map(|key| Note::unknown(&format!("providers.{provider}.{key}"))).collect()
}
