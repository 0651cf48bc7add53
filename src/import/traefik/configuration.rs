//! The routers, services and middlewares of all files and containers together.
//!
//! As in Traefik, each provider has names of its own: `auth@file` is not `auth@docker`.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::settings::TraefikSettings;
use super::static_settings::StaticSettings;
use super::tcp;
use crate::missing::{Missing, Note};
use crate::syntax::fields::UnreadFields;
use crate::translation::Translation;

pub(super) const FILE_PROVIDER: &str = "file";
/// The name of the TLS options that apply unless others are named. All providers share it.
pub(super) const DEFAULT_OPTIONS: &str = "default";

/// Traefik's static and dynamic configuration, merged from all sources.
#[derive(Debug, Default)]
pub(crate) struct Configuration {
    pub(super) routers: Definitions,
    pub(super) services: Definitions,
    pub(super) middlewares: Definitions,
    pub(super) transports: Definitions,
    pub(super) tls_options: Definitions,
    /// The contents of the CA files that `tls_options` refer to, keyed by path.
    pub(super) ca_files: BTreeMap<String, String>,
    pub(super) static_settings: StaticSettings,
    /// For each file or container, the unknown settings that close all its routers.
    pub(super) unknown: BTreeMap<String, Vec<Note>>,
    /// Whether services form pools with the services of other machines.
    pub(crate) has_pools: bool,
}

/// The definitions of one kind, by name and provider. A name with several definitions is in conflict.
#[derive(Debug, Default)]
pub(super) struct Definitions(pub(super) BTreeMap<(String, String), Vec<Definition>>);

/// The definition of a router, service, middleware or similar, and the file or container it comes
/// from.
#[derive(Clone, Debug)]
pub(super) struct Definition {
    pub(super) settings: Value,
    pub(super) source: String,
    /// The provider in which references without `@provider` are resolved.
    pub(super) provider: String,
    /// The servers of further containers of the same service.
    pub(super) further_servers: Vec<Value>,
}

impl Configuration {
    /// Adds the dynamic configuration of a file.
    pub(crate) fn add(&mut self, root: &mut UnreadFields, source: &str, all: &mut Translation) {
        self.add_from(FILE_PROVIDER, root, source, all);
    }

    /// Takes `http`, `tcp`, `udp` and `tls` out of the dynamic configuration of a provider.
    pub(crate) fn add_from(
        &mut self,
        provider: &str,
        root: &mut UnreadFields,
        source: &str,
        all: &mut Translation,
    ) {
        let mut section = |name: &str| TraefikSettings::of(root.take(name).unwrap_or_default());
        let part = |settings: Value| Definition {
            settings,
            source: source.to_owned(),
            provider: canonical(provider).to_owned(),
            further_servers: Vec::new(),
        };

        // Report the UDP routers, and convert the TCP section into the form of the HTTP section.
        for name in section("udp").entries("routers").keys() {
            all.note(source, Missing::Udp.note(&format!("udp router {name}")));
        }
        let mut tcp = tcp::as_http(section("tcp"), source, all);

        // Report the certificates, and store the TLS options.
        let mut tls = section("tls");
        for key in ["certificates", "stores"] {
            if tls.is_set(key) {
                let instead = "start nodes with --listen-tls and --certificate; see \
                     docs/guides/https.md#use-your-own-certificates";
                let what = format!("tls.{key}: certificates are not configured in rules");
                all.note(source, Note::advice(what, instead));
            }
        }

        for (name, settings) in tls.entries("options") {
            let mut part = part(settings);
            if name == DEFAULT_OPTIONS {
                part.provider.clear();
            }
            self.tls_options.insert(name, part);
        }

        // Store the HTTP and TCP definitions together.
        let mut http = section("http");
        for (key, parts) in [
            ("routers", &mut self.routers),
            ("middlewares", &mut self.middlewares),
            ("serversTransports", &mut self.transports),
        ] {
            for (name, settings) in http.entries(key).into_iter().chain(tcp.entries(key)) {
                parts.insert(name, part(settings));
            }
        }
        for (name, settings) in http.entries("services").into_iter().chain(tcp.entries("services"))
        {
            self.services.insert_service(name, part(settings));
        }

        // Record unknown keys, which close all routers of this source.
        for note in [tls.unknown("tls"), http.unknown("http")].concat() {
            all.note(source, note.clone());
            self.unknown.entry(source.to_owned()).or_default().push(note);
        }
    }

    /// Adds Traefik's static configuration from a file, from flags or from variables.
    pub(crate) fn add_static(&mut self, settings: Value, source: &str, all: &mut Translation) {
        self.static_settings.add(settings, source, all);
    }
}

impl Definitions {
    /// Resolves a reference such as `auth` or `auth@file`, where `provider` is the default. The
    /// error is a note that closes the router.
    pub(super) fn find(
        &self,
        kind: &str,
        reference: &str,
        provider: &str,
    ) -> Result<&Definition, Note> {
        let (name, provider) = reference.split_once('@').unwrap_or((reference, provider));
        let key = (name.to_owned(), canonical(provider).to_owned());
        match self.0.get(&key).map(Vec::as_slice) {
            Some([part]) => return Ok(part),
            Some([one, other, ..]) => return Err(conflict(&format!("{kind} {name}"), one, other)),
            _ => {}
        }

        let next = self.0.range((name.to_owned(), String::new())..).next();
        let instead = match next {
            Some(((known, other), _)) if known == name => {
                let meant = format!("{name}@{other}");
                format!(
                    "also import the file with the missing definition, or refer to {}",
                    meant.trim_end_matches('@')
                )
            }
            _ => "also import the file with the missing definition".to_owned(),
        };
        let what =
            format!("{kind} {name}@{provider} was not found and may restrict access to the router");
        Err(Note::closing(what, instead))
    }

    pub(super) fn has(&self, name: &str, provider: &str) -> bool {
        self.0.contains_key(&(name.to_owned(), provider.to_owned()))
    }

    fn insert(&mut self, name: String, part: Definition) {
        let known = self.0.entry((name, part.provider.clone())).or_default();
        // Skip a repeated definition, as from the replicas of a container. Comparing with the first
        // and the last is enough, because a longer list is a conflict in any case.
        let is_same = |one: &Definition| lower_keys(&one.settings) == lower_keys(&part.settings);
        if !known.first().is_some_and(is_same) && !known.last().is_some_and(is_same) {
            known.push(part);
        }
    }

    /// Inserts a service. Services of containers are merged if they differ only in their servers.
    fn insert_service(&mut self, name: String, part: Definition) {
        let key = (name, part.provider.clone());
        if part.provider != FILE_PROVIDER
            && let Some(known) = self.0.get_mut(&key).and_then(|known| known.first_mut())
            && let Some((known_settings, _)) = without_servers(&known.settings)
            && let Some((settings, servers)) = without_servers(&part.settings)
            && known_settings == settings
        {
            return known.further_servers.extend(servers);
        }

        self.insert(key.0, part);
    }
}

/// The closing note for a name with two different definitions.
pub(super) fn conflict(name: &str, one: &Definition, other: &Definition) -> Note {
    let what = format!("{name} has conflicting definitions in {} and {}", one.source, other.source);
    Note::closing(what, "make the definitions identical, or rename one of them")
}

/// Maps the provider `swarm` to `docker`, because a Compose file does not show which of them reads
/// its labels.
fn canonical(provider: &str) -> &str {
    if provider == "swarm" { "docker" } else { provider }
}

/// Splits a service with a load balancer into its other settings and its servers.
fn without_servers(service: &Value) -> Option<(Value, Vec<Value>)> {
    let mut service = lower_keys(service);
    match service.get_mut("loadbalancer")?.as_object_mut()?.remove("servers")? {
        Value::Array(servers) => Some((service, servers)),
        _ => None,
    }
}

fn lower_keys(value: &Value) -> Value {
    let Value::Object(entries) = value else { return value.clone() };
    let entries = entries.iter().map(|(key, value)| (key.to_ascii_lowercase(), lower_keys(value)));
    Value::Object(entries.collect::<Map<_, _>>())
}
