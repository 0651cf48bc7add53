//! Everything that configures Traefik, translated together: static files, dynamic files, the flags
//! and variables of its containers, and the labels of all containers.
//!
//! Invariant: if Traefik reads configuration that is missing from the inputs, all of its routes are
//! closed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::containers::{self, Container};
use super::instance::Instance;
use super::provider::{DockerProvider, Providers};
use crate::host::{ConfigHost, is_blank};
use crate::missing::Note;
use crate::syntax::fields::UnreadFields;
use crate::traefik::Configuration;
use crate::translation::Translation;
use crate::{syntax::labels, traefik, unset};

/// Name segments of static settings that do not affect access to targets. An unset variable in such
/// a setting closes no route.
const HARMLESS_IF_UNSET: [&str; 12] = [
    "accesslog",
    "address",
    "api",
    "certificatesresolvers",
    "certresolver",
    "domains",
    "endpoint",
    "global",
    "log",
    "metrics",
    "network",
    "tracing",
];
const HOW_TO_ADD_FILES: &str = "include the file in the same import, or pass it to `sync docker` \
     with --traefik-config (static) or --traefik-dynamic";

/// All inputs that configure Traefik.
#[derive(Debug, Default)]
pub(crate) struct TraefikSetup {
    pub(crate) configuration: Configuration,
    /// The names and settings of static files.
    pub(crate) static_files: Vec<(String, Value)>,
    /// The dynamic files that were added to `configuration`.
    pub(crate) dynamic_files: Vec<PathBuf>,
    pub(crate) instances: Vec<Instance>,
    /// Kubernetes objects that hold Traefik's static configuration in a form that the import cannot
    /// read.
    pub(crate) installations: Vec<String>,
    pub(crate) containers: Vec<Container>,
    providers: Vec<DockerProvider>,
    has_other_providers: bool,
    /// Notes for all routes.
    notes: Vec<Note>,
    unread_files: Vec<Note>,
}

impl TraefikSetup {
    /// Adds the drafts of all routers to `all`. Returns a note for each file that Traefik reads but
    /// that is missing from the inputs.
    pub(crate) fn translate(mut self, host: &dyn ConfigHost, all: &mut Translation) -> Vec<Note> {
        // Close all routes if the static configuration exists only in a form that is not read.
        if let (Some(object), []) = (self.installations.first(), &self.static_files[..]) {
            let what = format!(
                "the settings of {object} are not imported and may restrict access to the route"
            );
            let instead = "copy the entry points to a Traefik static configuration file, and \
                           import that file too";
            self.notes.push(Note::closing(what, instead));
        }

        self.configuration.read_ca_files(|path| {
            let mounted = self.instances.iter().find_map(|it| it.on_host(Path::new(path)));
            host.read(mounted.as_deref().unwrap_or(Path::new(path))).ok()?
        });

        self.add_static_settings(host, all);
        self.ensure_docker_provider();

        // Add the containers. Several can share a router, which then gets the notes of all of them.
        let mut by_router: BTreeMap<String, BTreeSet<Note>> = BTreeMap::new();
        let mut router_of_source = BTreeMap::new();
        for container in &self.containers {
            let routers = containers::add(container, &self.providers, &mut self.configuration, all);
            for (name, notes) in routers {
                router_of_source
                    .insert(format!("router {name} of {}", container.source), name.clone());
                by_router.entry(name).or_default().extend(notes);
            }
        }

        self.configuration.has_pools = all.choices.placement.has_pools();
        traefik::translate(&self.configuration, all);

        // Attach the notes to the drafts. Skip sites, because a note that closes a site would also
        // close rules of the fleet that do not come from Traefik.
        for draft in all.drafts.iter_mut().filter(|draft| !draft.is_site()) {
            let router = router_of_source.get(&draft.source);
            let router_notes = router.and_then(|name| by_router.get(name)).into_iter().flatten();
            for note in router_notes.chain(&self.notes).chain(&self.unread_files) {
                draft.note(note.clone());
            }
        }

        self.unread_files
    }

    /// Adds the static settings of each Traefik, from its file or else from its flags or variables.
    fn add_static_settings(&mut self, host: &dyn ConfigHost, all: &mut Translation) {
        let mut file_reader = None;
        for instance in std::mem::take(&mut self.instances) {
            match instance.static_file(host) {
                Some(path) => {
                    self.require_static_file(&instance, &path, all);
                    file_reader = Some(instance);
                }
                None => self.add_instance(&instance, host, all),
            }
        }

        let file_reader = file_reader.unwrap_or_default();
        for (name, settings) in self.static_files.clone() {
            self.add_static(settings, &name, &file_reader, host, all);
        }
    }

    /// Adds a default Docker provider if the static settings define none.
    fn ensure_docker_provider(&mut self) {
        if !self.providers.is_empty() {
            return;
        }

        let mut provider = DockerProvider::default();
        if self.has_other_providers {
            let what =
                "Traefik does not serve this container because its Docker provider is not enabled";
            provider
                .notes
                .push(Note::closing(what, "add providers.docker to the Traefik configuration"));
        }
        self.providers.push(provider);
    }

    fn require_static_file(&mut self, instance: &Instance, path: &Path, all: &mut Translation) {
        if self.static_files.is_empty() {
            self.note_unread(&instance.source, path);
        } else if instance.flags().iter().any(|(name, _)| !name.eq_ignore_ascii_case("configFile"))
            || !instance.variables().is_empty()
        {
            let what = "Traefik ignores its flags and environment variables because it has a static \
                 configuration file";
            all.note(
                &instance.source,
                Note::advice(
                    what,
                    "move any settings that you need to the static configuration file",
                ),
            );
        }
    }

    /// Adds the flags or the variables of a Traefik that has no static file.
    fn add_instance(&mut self, instance: &Instance, host: &dyn ConfigHost, all: &mut Translation) {
        // Like Traefik, use the variables only if there are no flags.
        let mut source = "Traefik's command-line flags";
        let mut settings = instance.flags();
        if settings.is_empty() {
            source = "Traefik's environment variables";
            settings = instance.variables();
            for path in &instance.unread_env_files {
                let what = format!("failed to read {path}, which may contain Traefik settings");
                self.notes.push(Note::closing(what, "run the import where this file is available"));
            }
        } else if !instance.variables().is_empty() {
            let what = "Traefik ignores its TRAEFIK_ environment variables because command-line flags \
                 are set";
            all.note(
                &instance.source,
                Note::advice(what, "convert any variables that you need to flags"),
            );
        }

        // Report arguments that begin with an unset variable, which may stand for entire flags.
        let unknown_flags =
            instance.arguments.iter().filter(|word| word.starts_with(unset::is_mark));
        self.notes.extend(unknown_flags.map(|word| unset::note(word)));

        // Remove unset variables from the settings, and report those that may affect access.
        for (name, value) in &mut settings {
            let is_harmless = |part: &str| HARMLESS_IF_UNSET.contains(&&*part.to_ascii_lowercase());
            // Skip the second segment, which the user chooses, such as `api` in `entrypoints.api`.
            let mut parts = name.split('.');
            let is_harmless =
                parts.next().is_some_and(is_harmless) || parts.skip(1).any(is_harmless);

            let setting = format!("{name}={value}");
            if unset::is_in(&setting) && !is_harmless {
                self.notes.push(unset::note(&setting));
            }

            *name = unset::removed(name);
            *value = unset::removed(value);
        }

        if !settings.is_empty() {
            let tree = labels::tree(settings.iter().map(|(name, value)| (&**name, &**value)));
            self.add_static(tree, source, instance, host, all);
        }
    }

    fn add_static(
        &mut self,
        mut settings: Value,
        source: &str,
        instance: &Instance,
        host: &dyn ConfigHost,
        all: &mut Translation,
    ) {
        let section = UnreadFields::of(settings.clone()).take("providers");
        if let Value::Object(entries) = &mut settings {
            entries.retain(|key, _| !key.eq_ignore_ascii_case("providers"));
        }
        self.configuration.add_static(settings, source, all);

        self.has_other_providers |= section.is_some();
        let providers = Providers::read(section.unwrap_or_default());
        self.notes.extend(providers.notes);
        for mut provider in providers.docker {
            provider.environment.clone_from(&instance.environment);
            self.providers.push(provider);
        }

        if let Some(path) = providers.dynamic_path {
            let path = instance.on_host(Path::new(&path)).unwrap_or_else(|| PathBuf::from(&path));
            self.require_dynamic_files(source, &path, host);
        }
    }

    /// Reports each file of Traefik's file provider that is missing from the inputs. A copy in
    /// another directory is accepted.
    fn require_dynamic_files(&mut self, source: &str, path: &Path, host: &dyn ConfigHost) {
        let is_empty = |file: &Path| matches!(host.read(file), Ok(Some(text)) if is_blank(&text));
        let Some(files) = host.list(path) else {
            if self.dynamic_files.is_empty() && !is_empty(path) {
                self.note_unread(source, path);
            }
            return;
        };

        let static_files = self.static_files.iter().map(|(name, _)| Path::new(name));
        let given = self.dynamic_files.iter().map(PathBuf::as_path).chain(static_files);
        let names: BTreeSet<_> = given.filter_map(Path::file_name).collect();
        let unread = files.into_iter().filter(|file| {
            !file.file_name().is_some_and(|name| names.contains(name))
                && file.extension().is_some_and(|extension| extension != "json")
                && !is_empty(file)
        });

        for file in unread.collect::<Vec<_>>() {
            self.note_unread(source, &file);
        }
    }

    fn note_unread(&mut self, source: &str, path: &Path) {
        let path = unset::replace(&path.display().to_string(), |_, name| format!("${{{name}}}"));
        let what = format!(
            "Traefik loads {path} (according to {source}), but the file was not provided and may \
             contain access restrictions"
        );
        self.unread_files.push(Note::closing(what, HOW_TO_ADD_FILES));
    }
}
