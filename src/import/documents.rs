//! Files of other proxies: recognised by what they hold, gathered, and translated together, so that
//! one may refer to another.

use serde_json::Value;

use super::choices::Choices;
use super::compose::{Project, Variables, read as read_project};
use super::fields::Fields;
use super::kubernetes::{self, Cluster};
use super::missing::Note;
use super::traefik::{self, Configuration};
use super::translation::Translation;
use super::{compose, containers};
use crate::schema::problems::{ProblemCode, Problems};
use crate::schema::tree::Tree;
use crate::wire::rules::text::parse_text;

/// What the files hold.
#[derive(Debug, Default)]
pub(crate) struct Documents {
    configuration: Configuration,
    cluster: Cluster,
    projects: Vec<Project>,
    static_settings: Vec<(String, Value)>,
    translation: Translation,
}

impl Documents {
    pub(crate) fn new(choices: Choices) -> Documents {
        Documents { translation: Translation::new(choices), ..Documents::default() }
    }

    /// Reads a text. `name` is that of its file, for people and for its ending.
    pub(crate) fn read(
        &mut self,
        name: &str,
        text: &str,
        variables: compose::Variables<'_>,
    ) -> Result<(), Problems> {
        let documents = if name.to_ascii_lowercase().ends_with(".toml") {
            vec![parse_toml(text)?]
        } else {
            parse_text(text)
                .or_else(|problems| parse_toml(text).map(|one| vec![one]).map_err(|_| problems))?
        };
        let mut is_known = false;
        for document in documents {
            is_known |= document == Tree::Null || self.add(Value::from(document), name, variables);
        }
        if is_known {
            return Ok(());
        }
        let detail = "neither a dynamic file of Traefik, a Compose file, nor objects of Kubernetes";
        Err(Problems::whole(ProblemCode::Unsupported, detail))
    }

    /// Adds a document; false if it is none of these.
    fn add(&mut self, document: Value, name: &str, variables: Variables<'_>) -> bool {
        if let Value::Array(items) = document {
            let mut is_known = false;
            for item in items {
                is_known |= self.add(item, name, variables);
            }
            return is_known;
        }
        if document["kind"].is_string() && document["apiVersion"].is_string() {
            self.cluster.add(document, name, &mut self.translation);
            return true;
        }
        if document["services"].is_object() {
            self.projects.push(read_project(document, name, variables, &mut self.translation));
            return true;
        }
        let has = |keys: &[&str]| {
            let mut own = document.as_object().into_iter().flat_map(|entries| entries.keys());
            own.any(|own| keys.iter().any(|key| own.eq_ignore_ascii_case(key)))
        };
        let is_dynamic = has(&["http", "tcp", "udp", "tls"]);
        let is_static = has(&["entryPoints", "certificatesResolvers", "providers"]);
        if !is_dynamic && !is_static {
            return false;
        }
        let mut root = Fields::of(document);
        if is_dynamic {
            self.configuration.add(&mut root, name, &mut self.translation);
        }
        let rest = Value::Object(root.rest().into_iter().collect());
        self.static_settings.push((name.to_owned(), rest));
        true
    }

    /// Translates everything that was read.
    pub(crate) fn translate(self) -> Translation {
        let Documents {
            mut configuration,
            cluster,
            projects,
            mut static_settings,
            mut translation,
        } = self;
        for project in projects {
            for container in &project.containers {
                containers::add(container, &mut configuration, &mut translation);
            }
            static_settings
                .extend(project.flags.map(|flags| ("the flags of Traefik".to_owned(), flags)));
        }
        traefik::translate(&configuration, &mut translation);
        for (source, settings) in static_settings {
            let mut settings = Fields::of(settings);
            traefik::static_settings(&mut settings, &source, &configuration, &mut translation);
            // People keep their anchors below keys of this kind.
            for (key, _) in settings.rest().into_iter().filter(|(key, _)| !key.starts_with("x-")) {
                translation.note(
                    &source,
                    Note::new(format!("{key}: not known"), "see docs/reference/rules.md"),
                );
            }
        }
        kubernetes::translate(&cluster, &mut translation);
        translation
    }
}

fn parse_toml(text: &str) -> Result<Tree, Problems> {
    toml::from_str(text).map_err(|error| {
        Problems::whole(ProblemCode::Syntax, format!("not TOML: {}", error.message()))
    })
}
