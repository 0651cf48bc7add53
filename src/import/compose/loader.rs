//! Resolves the files of one Compose project: variables, `extends`, `include` and overrides.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use serde_json::{Value, json};
use tradewind_rules::documents::text::parse_text;
use tradewind_rules::syntax::problems::{ProblemCode, Problems};

use super::merge::{merge, with_tags_in_keys};
use super::variables::{interpolate_all, read_env};
use crate::budget::Budget;
use crate::host::{ConfigHost, Variables};
use crate::unset;

/// The longest chain of `include` or `extends`. A longer chain is treated as a cycle.
const MAX_DEPTH: usize = 16;
/// The maximum number of `include` entries to follow, because repeated includes can multiply.
const MAX_INCLUDES: usize = 20_000;
/// The maximum bytes that all projects gain from variables, from the files that they refer to, and
/// from copies of services. Each use counts.
const MAX_EXPANDED_BYTES: usize = 64 << 20;
/// The key under which a resolved service keeps the name of the file that defines it.
pub(super) const DEFINED_IN: &str = "x-defined-in";

#[derive(Clone, Debug)]
pub(crate) struct File {
    pub(crate) path: PathBuf,
    pub(crate) document: Value,
}

/// Reads the files that a project refers to.
pub(crate) struct Loader<'a> {
    pub(super) host: &'a dyn ConfigHost,
    budget: Budget,
    includes: Cell<usize>,
}

/// The prepared files that `extends` has named, so that each is parsed once for all its services.
type BaseFiles = BTreeMap<PathBuf, Rc<File>>;

/// The context in which the files of one project, or of one `include` entry, are resolved.
#[derive(Clone, Copy)]
pub(super) struct LoadContext<'a> {
    /// The base directory for relative paths.
    pub(super) directory: &'a Path,
    pub(super) variables: Variables<'a>,
    pub(super) depth: usize,
}

impl<'a> Loader<'a> {
    pub(crate) fn new(host: &'a dyn ConfigHost) -> Loader<'a> {
        let budget = Budget::new("variables, includes and extends", MAX_EXPANDED_BYTES);
        Loader { host, budget, includes: Cell::new(0) }
    }

    /// Merges files into one document, in which nothing refers to another Compose file.
    pub(super) fn load(&self, files: Vec<File>, scope: LoadContext<'_>) -> Result<Value, Problems> {
        let mut project = json!({ "services": {} });
        let mut bases = BaseFiles::new();
        for mut file in files {
            self.prepare(&mut file, scope)?;
            for include in list(&file.document["include"]) {
                merge(&mut project, self.include(include, &file.path, scope)?);
            }

            let mut services = json!({});
            for name in file.document["services"].as_object().into_iter().flat_map(|all| all.keys())
            {
                services[name] = self.service(&file, name, scope, &mut bases)?;
                let is_new = project["services"][name].is_null();
                if is_new && services[name].is_object() {
                    services[name][DEFINED_IN] = json!(file.path.display().to_string());
                }
            }

            merge(
                &mut project,
                json!({ "services": services, "configs": file.document["configs"] }),
            );
        }

        Ok(project)
    }

    fn include(
        &self,
        entry: &Value,
        from: &Path,
        scope: LoadContext<'_>,
    ) -> Result<Value, Problems> {
        self.includes.set(self.includes.get() + 1);
        if scope.depth > MAX_DEPTH || self.includes.get() > MAX_INCLUDES {
            let why = format!(
                "include: circular reference, or more than {MAX_DEPTH} levels or {MAX_INCLUDES} files"
            );
            return Err(problem(from, &why));
        }

        // Find the included files and their base directory.
        let paths = |value: &Value| -> Vec<PathBuf> {
            list(value)
                .iter()
                .filter_map(Value::as_str)
                .map(|one| scope.directory.join(one))
                .collect()
        };
        let named = paths(entry.get("path").unwrap_or(entry));
        let first =
            named.first().ok_or_else(|| problem(from, "include: each entry must have a path"))?;
        let directory = paths(&entry["project_directory"]).pop().unwrap_or(directory_of(first));

        // Read the entry's env files. Variables of the including project take precedence.
        let mut env_entries = BTreeMap::new();
        if entry["env_file"].is_null() {
            self.default_env(&directory, scope.variables, &mut env_entries)?;
        }
        for path in paths(&entry["env_file"]) {
            self.add_env(&path, &self.text(&path)?, scope.variables, &mut env_entries)?;
        }
        let variables =
            |name: &str| (scope.variables)(name).or_else(|| env_entries.get(name).cloned());

        let files = named.iter().map(|path| self.file(path)).collect::<Result<_, _>>()?;
        self.load(
            files,
            LoadContext { directory: &directory, variables: &variables, depth: scope.depth + 1 },
        )
    }

    /// Returns a service merged with the service that it extends. `file` must have passed through
    /// `prepare`.
    fn service(
        &self,
        file: &File,
        name: &str,
        scope: LoadContext<'_>,
        bases: &mut BaseFiles,
    ) -> Result<Value, Problems> {
        let service = file.document["services"].get(name);
        let service = service
            .ok_or_else(|| problem(&file.path, &format!("extends: service {name} not found")))?;

        let extends = &service["extends"];
        let Some(base_name) = extends.as_str().or(extends["service"].as_str()) else {
            return Ok(service.clone());
        };
        if scope.depth > MAX_DEPTH {
            let why = format!("extends: circular reference, or more than {MAX_DEPTH} levels");
            return Err(problem(&file.path, &why));
        }

        let scope = LoadContext { depth: scope.depth + 1, ..scope };
        let base = match extends["file"].as_str() {
            None => self.service(file, base_name, scope, bases)?,
            Some(path) => {
                let path = scope.directory.join(path);
                let directory = directory_of(&path);
                let scope = LoadContext { directory: &directory, ..scope };
                if !bases.contains_key(&path) {
                    let mut other = self.file(&path)?;
                    self.prepare(&mut other, scope)?;
                    bases.insert(path.clone(), Rc::new(other));
                }
                let other = Rc::clone(&bases[&path]);
                self.service(&other, base_name, scope, bases)?
            }
        };
        self.budget.take_value(&base).map_err(|why| problem(&file.path, &why))?;

        let mut merged = Value::Null;
        merge(&mut merged, base);
        merge(&mut merged, service.clone());
        Ok(merged)
    }

    /// Adds the variables of the `.env` file in a directory, if there is one.
    pub(super) fn default_env(
        &self,
        directory: &Path,
        outer: Variables<'_>,
        entries: &mut BTreeMap<String, String>,
    ) -> Result<(), Problems> {
        let path = directory.join(".env");
        self.add_env(&path, &self.optional_text(&path)?.unwrap_or_default(), outer, entries)
    }

    /// Adds the variables of the env file at `path`, whose content is `text`.
    pub(super) fn add_env(
        &self,
        path: &Path,
        text: &str,
        outer: Variables<'_>,
        entries: &mut BTreeMap<String, String>,
    ) -> Result<(), Problems> {
        read_env(text, outer, &self.budget, entries).map_err(|why| problem(path, &why))
    }

    /// Interpolates a value of the file at `path`.
    pub(super) fn interpolate(
        &self,
        path: &Path,
        value: &mut Value,
        variables: Variables<'_>,
    ) -> Result<(), Problems> {
        interpolate_all(value, variables, &self.budget).map_err(|why| problem(path, &why))
    }

    /// Counts bytes that the file at `path` adds to the projects.
    pub(super) fn take_bytes(&self, path: &Path, bytes: usize) -> Result<(), Problems> {
        self.budget.take(bytes).map_err(|why| problem(path, &why))
    }

    pub(super) fn file(&self, path: &Path) -> Result<File, Problems> {
        let text = self.text(path)?;
        self.take_bytes(path, text.len())?;
        let trees = parse_text(&with_tags_in_keys(&text));
        let mut trees = trees.map_err(|problems| problem(path, &problems.to_string()))?.into_iter();

        let mut document = trees.next().map(Value::from).unwrap_or_default();
        for tree in trees {
            merge(&mut document, Value::from(tree));
        }

        // Count the document too, because aliases can make it far larger than its text.
        self.budget.take_value(&document).map_err(|why| problem(path, &why))?;
        Ok(File { path: path.to_owned(), document })
    }

    pub(super) fn text(&self, path: &Path) -> Result<String, Problems> {
        let detail = "file not found (referenced by a Compose file)";
        self.optional_text(path)?.ok_or_else(|| problem(path, detail))
    }

    pub(super) fn optional_text(&self, path: &Path) -> Result<Option<String>, Problems> {
        self.host
            .read(path)
            .map_err(|error| problem(path, &format!("failed to read the file: {error}")))
    }

    /// Interpolates a file, and resolves its relative paths before it is merged with other files.
    fn prepare(&self, file: &mut File, scope: LoadContext<'_>) -> Result<(), Problems> {
        self.interpolate(&file.path, &mut file.document, scope.variables)?;

        for config in values_mut(&mut file.document, "configs") {
            if let Some(path) = config.get_mut("file") {
                resolve_path(path, scope.directory);
            }
        }

        for service in values_mut(&mut file.document, "services") {
            resolve_service_paths(service, scope.directory);
        }
        Ok(())
    }
}

fn resolve_service_paths(service: &mut Value, directory: &Path) {
    for (key, value) in service.as_object_mut().into_iter().flatten() {
        // Ignore a tag in the key, as in `volumes!override`.
        let key = key.split('!').next().unwrap_or_default();
        if !matches!(key, "label_file" | "env_file" | "volumes") {
            continue;
        }

        let mut entries = list(value).to_vec();
        for entry in &mut entries {
            match (key, entry) {
                ("volumes", entry) => {
                    *entry = long_volume(entry);
                    if entry["type"] == "bind" {
                        resolve_path(&mut entry["source"], directory);
                    }
                }
                (_, Value::Object(long)) => {
                    if let Some(path) = long.get_mut("path") {
                        resolve_path(path, directory);
                    }
                }
                (_, path) => resolve_path(path, directory),
            }
        }
        *value = Value::Array(entries);
    }
}

fn resolve_path(path: &mut Value, directory: &Path) {
    if let Value::String(text) = path {
        *text = directory.join(text.trim_start_matches("./")).display().to_string();
    }
}

/// The long form of a volume such as `./traefik.yaml:/etc/traefik/traefik.yaml:ro`.
fn long_volume(volume: &Value) -> Value {
    let Some(short) = volume.as_str() else { return volume.clone() };
    let mut parts = short.split(':');
    let source = parts.next().unwrap_or_default();
    let target = parts.next();

    let is_bind = source.contains(['/', '.']) || unset::is_in(source);
    match target {
        Some(target) if is_bind => json!({ "type": "bind", "source": source, "target": target }),
        _ => json!({ "type": "volume", "target": target.unwrap_or(source) }),
    }
}

fn values_mut<'a>(document: &'a mut Value, key: &str) -> Vec<&'a mut Value> {
    let entries = document.get_mut(key).and_then(Value::as_object_mut);
    entries.into_iter().flat_map(|entries| entries.values_mut()).collect()
}

/// The entries of a setting that is a list or a single value.
pub(super) fn list(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(items) => items,
        single => std::slice::from_ref(single),
    }
}

pub(super) fn directory_of(file: &Path) -> PathBuf {
    file.parent().map(Path::to_owned).unwrap_or_default()
}

fn problem(path: &Path, detail: &str) -> Problems {
    let path = unset::replace(&path.display().to_string(), |_, name| format!("${{{name}}}"));
    Problems::whole(ProblemCode::Unsupported, format!("{path}: {detail}"))
}
