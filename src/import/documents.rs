//! Collects the files of other proxies, and detects the kind of each from its content. The files
//! are translated together, so that they can refer to each other.

use std::path::PathBuf;

use serde_json::Value;
use tradewind_rules::documents::text::parse_text;
use tradewind_rules::syntax::problems::{ProblemCode, Problems};
use tradewind_rules::syntax::tree::Tree;

use super::budget::Budget;
use super::choices::Choices;
use super::compose::loader::Loader;
use super::compose::merge::with_tags_in_keys;
use super::compose::{projects, services};
use super::docker::containers::Container;
use super::docker::instance::Instance;
use super::docker::setup::TraefikSetup;
use super::host::{ConfigHost, Variables, is_blank};
use super::kubernetes::api::object::{AnyObject, Object};
use super::kubernetes::{self, Cluster};
use super::missing::Note;
use super::syntax::fields::UnreadFields;
use super::template;
use super::translation::Translation;

/// The maximum bytes of all values that the Go templates of one file compute.
const MAX_TEMPLATE_BYTES: usize = 16 << 20;

/// The contents of all files that have been read so far.
#[derive(Debug, Default)]
pub struct Documents {
    traefik: TraefikSetup,
    cluster: Cluster,
    compose_files: Vec<projects::File>,
    translation: Translation,
}

/// The result of translating documents.
pub struct Translated {
    pub translation: Translation,
    /// Notes about files that Traefik reads but that are missing from the inputs. These notes close
    /// all of Traefik's routes.
    pub unread_files: Vec<Note>,
}

impl Documents {
    pub fn new(choices: Choices) -> Documents {
        Documents { translation: Translation::new(choices), ..Documents::default() }
    }

    /// Parses a file and adds its documents. `name` is the file's path, and `variables` provides
    /// the values for `{{ env }}`.
    pub fn read(
        &mut self,
        name: &str,
        text: &str,
        variables: Variables<'_>,
    ) -> Result<(), Problems> {
        // Accept a file with only comments, which is a common placeholder.
        if is_blank(text) {
            return Ok(());
        }

        // Resolve Traefik's templates or Compose's tags, which the parsers do not understand.
        let text = if looks_dynamic(text) {
            render_templates(text, variables)?
        } else {
            with_tags_in_keys(text)
        };

        // Parse the text. Without the extension `.toml`, try TOML only after YAML and JSON.
        let documents = if name.to_ascii_lowercase().ends_with(".toml") {
            vec![parse_toml(&text)?]
        } else {
            parse_text(&text)
                .or_else(|problems| parse_toml(&text).map(|one| vec![one]).map_err(|_| problems))?
        };

        // Add the documents, and refuse the file if none is of a known kind.
        let mut is_known = false;
        for document in documents {
            let document = Value::from(document);
            if let Some(detail) = misplaced_key(&document) {
                let hint = "correct the spelling or the indentation";
                return Err(Problems::whole(ProblemCode::Unsupported, detail).hint(hint.to_owned()));
            }
            is_known |= document.is_null() || self.add(document, name);
        }
        if is_known {
            return Ok(());
        }

        let detail = "unrecognised file format: expected a Traefik dynamic configuration, a Compose file \
             or Kubernetes manifests";
        Err(Problems::whole(ProblemCode::Unsupported, detail))
    }

    /// Skips a file that `read` has refused, and adds a note. Returns false if the file looks like
    /// a dynamic file of Traefik, which must not be skipped because its routers may protect other
    /// routes.
    pub fn skip(&mut self, name: &str, text: &str) -> bool {
        if looks_dynamic(text) {
            return false;
        }

        let what = "skipped the file because it is not a valid proxy configuration";
        self.translation.note(name, Note::new(what, "pass the file explicitly to see the error"));
        true
    }

    /// Adds the containers of a Docker daemon, and the Traefik instances among them.
    pub fn add_containers(&mut self, containers: Vec<Container>, instances: Vec<Instance>) {
        self.traefik.containers.extend(containers);
        self.traefik.instances.extend(instances);
    }

    pub fn has_static_file(&self) -> bool {
        !self.traefik.static_files.is_empty()
    }

    /// Adds a Kubernetes, Compose or Traefik document. Returns false if its kind is not recognised.
    fn add(&mut self, document: Value, name: &str) -> bool {
        if let Value::Array(items) = document {
            let mut is_known = false;
            for item in items {
                is_known |= self.add(item, name);
            }
            return is_known;
        }

        // Recognise a Kubernetes object.
        if document["kind"].is_string() && document["apiVersion"].is_string() {
            if let Some(object) = AnyObject::read(None, document.clone(), name) {
                self.note_installation(&object, name);
            }
            self.cluster.add(document, name, &mut self.translation);
            return true;
        }

        // Recognise a Compose file.
        if document["services"].is_object() || document["include"].is_array() {
            self.compose_files.push(projects::File { path: PathBuf::from(name), document });
            return true;
        }

        // Recognise a file of Traefik, which may hold both dynamic and static settings.
        let has = |keys: &[&str]| {
            let mut present = document.as_object().into_iter().flat_map(|entries| entries.keys());
            present.any(|found| keys.iter().any(|key| found.eq_ignore_ascii_case(key)))
        };
        let is_dynamic = has(&["http", "tcp", "udp", "tls"]);
        let is_static = has(&["entryPoints", "certificatesResolvers", "providers"]);
        if !is_dynamic && !is_static {
            return false;
        }

        let mut root = UnreadFields::of(document);
        if is_dynamic {
            self.traefik.configuration.add(&mut root, name, &mut self.translation);
            self.traefik.dynamic_files.push(PathBuf::from(name));
        }

        // Treat the remaining keys as static settings, or else report them as unknown. Keys that
        // start with `x-` only hold YAML anchors.
        let rest = root.rest().into_iter().filter(|(key, _)| !key.starts_with("x-"));
        if is_static {
            self.traefik.static_files.push((name.to_owned(), Value::Object(rest.collect())));
            return true;
        }

        for (key, _) in rest {
            let note = Note::new(format!("unknown key {key}"), "see docs/reference/rules.md");
            self.translation.note(name, note);
        }
        true
    }

    /// Records a Kubernetes object that installs Traefik or ingress-nginx. The user must be warned,
    /// because the import does not read its settings, which may protect routes.
    fn note_installation(&mut self, object: &Object, file: &str) {
        let kind = object.key.0.as_str();
        let is_chart = ["HelmChart", "HelmChartConfig", "HelmRelease"].contains(&kind);
        match object.name() {
            "traefik" if is_chart || ["Deployment", "DaemonSet"].contains(&kind) => {
                self.traefik.installations.push(format!("{kind} traefik of {file}"));
            }
            "ingress-nginx" if is_chart => {
                let what = format!(
                    "the values of {kind} ingress-nginx are not imported and may contain access \
                     restrictions"
                );
                self.translation.note(file, Note::new(what, "import the controller's ConfigMap"));
            }
            _ => {}
        }
    }

    /// Translates everything that was read. Fails if a Compose file refers to an unreadable file.
    pub fn translate_on(self, host: &dyn ConfigHost) -> Result<Translated, Problems> {
        let Documents { mut traefik, mut cluster, compose_files, mut translation } = self;
        cluster.has_traefik = !traefik.static_files.is_empty() || !traefik.installations.is_empty();

        let loader = Loader::new(host);
        let projects = projects::resolve(compose_files, &loader, &mut translation)?;
        let (containers, instances) = services::read(&projects, &loader)?;
        traefik.containers.extend(containers);
        traefik.instances.extend(instances);

        kubernetes::add_traefik_objects(&cluster, &mut traefik.configuration, &mut translation);
        let unread_files = traefik.translate(host, &mut translation);
        kubernetes::translate(&cluster, &mut translation);

        Ok(Translated { translation, unread_files })
    }

    /// Translates documents that refer to no further files.
    #[cfg(test)]
    pub(crate) fn translate(self) -> Translation {
        self.translate_on(&super::host::MemoryHost::default()).unwrap().translation
    }
}

/// Describes a structural mistake in a dynamic file, such as `routers` outside `http`.
///
/// The caller refuses such a file. The mistake may hide routers, and without their hosts no rule
/// can be written that refuses their requests.
fn misplaced_key(document: &Value) -> Option<String> {
    const SECTIONS: [&str; 4] = ["routers", "middlewares", "services", "serversTransports"];
    let has_http = document.as_object()?.keys().any(|key| key.eq_ignore_ascii_case("http"));
    if !has_http {
        return None;
    }

    let mut root = UnreadFields::of(document.clone());
    if let Some(key) = SECTIONS.iter().find(|key| root.take(key).is_some()) {
        return Some(format!("{key} must be nested under `http`"));
    }

    let mut http = root.section("http")?;
    for (name, router) in http.entries("routers") {
        if UnreadFields::of(router).take("rule").is_none() {
            return Some(format!("router {name} has no rule"));
        }
    }

    http.ignore(&SECTIONS);
    http.rest().first().map(|(key, _)| format!("unknown key http.{key}"))
}

/// Whether a text has a top-level section of a dynamic file. The text is not parsed, because
/// templates may make it invalid.
fn looks_dynamic(text: &str) -> bool {
    text.lines().any(|line| {
        let is_table = line.trim_start().starts_with('[');
        let line = if is_table { line.trim_start() } else { line };
        let key =
            line.trim_start_matches(['[', '"', '\'']).split([':', '.', ']', '"', '\'']).next();
        ["http", "tcp", "udp", "tls"].iter().any(|section| key == Some(section))
    })
}

/// Evaluates the Go templates in a dynamic file of Traefik.
fn render_templates(text: &str, variables: Variables<'_>) -> Result<String, Problems> {
    let budget = Budget::new("templates", MAX_TEMPLATE_BYTES);
    let mut rendered = String::new();
    for (index, line) in text.split_inclusive('\n').enumerate() {
        // Leave comments and `defaultRule` as they are. `defaultRule` is a static setting that is
        // rendered later, for each container.
        if line.trim_start().starts_with('#') || line.to_ascii_lowercase().contains("defaultrule") {
            rendered.push_str(line);
            continue;
        }

        let line = template::render(line, &Value::Null, variables, &budget).map_err(|why| {
            let detail = format!("failed to render the Go template on line {}: {why}", index + 1);
            let hint = "export the environment variables that Traefik uses, or replace the template \
                 with its output";
            Problems::whole(ProblemCode::Unsupported, detail).hint(hint.to_owned())
        })?;
        rendered.push_str(&line);
    }

    Ok(rendered)
}

fn parse_toml(text: &str) -> Result<Tree, Problems> {
    toml::from_str(text).map_err(|error| {
        Problems::whole(ProblemCode::Syntax, format!("invalid TOML: {}", error.message()))
    })
}
