//! Which Compose files form a project, and what its name and variables are.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::Value;
use tradewind_rules::syntax::problems::Problems;

pub(crate) use super::loader::File;
use super::loader::{LoadContext, Loader, directory_of};
use crate::host::is_blank;
use crate::missing::Note;
use crate::translation::Translation;
use crate::unset;

/// The files that Compose reads if none is named, in the order in which it looks for them.
const DEFAULT_FILES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
const OVERRIDE_FILES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

/// A Compose project whose files have been interpolated and merged.
#[derive(Debug)]
pub(crate) struct Project {
    /// The project name. Empty if neither the files nor their directory provide one.
    pub(super) name: String,
    /// The merged `services` and `configs`.
    pub(super) document: Value,
    /// The entries of the project's `.env` file.
    pub(super) variables: BTreeMap<String, String>,
}

/// Groups the files that the user has named into projects, and resolves each project.
pub(crate) fn resolve(
    mut files: Vec<File>,
    loader: &Loader<'_>,
    all: &mut Translation,
) -> Result<Vec<Project>, Problems> {
    // Put default files first, because later files override earlier ones. A directory listing has
    // `compose.prod.yaml` before the `compose.yaml` that it overrides.
    files.sort_by_key(|file| !is_default(&file.path));

    let mut groups: Vec<Vec<File>> = Vec::new();
    let mut by_directory: BTreeMap<PathBuf, usize> = BTreeMap::new();
    let mut by_service: BTreeMap<String, usize> = BTreeMap::new();
    for file in files {
        // Look for a project in the file's directory, unless it has a different `name`.
        let directory = loader.host.absolute(&directory_of(&file.path));
        let beside = by_directory.get(&directory).copied().filter(|index| {
            let names = (groups[*index][0].document.get("name"), file.document.get("name"));
            !matches!(names, (Some(one), Some(other)) if one != other)
        });

        // Otherwise look for the project that this file overrides. A service without an image of
        // its own overrides one that is defined in an earlier file.
        let services = || file.document["services"].as_object().into_iter().flatten();
        let mut partial = services().filter(|(_, service)| {
            ["image", "build", "extends"].iter().all(|key| service[key].is_null())
        });
        let index = beside.or_else(|| partial.find_map(|(name, _)| by_service.get(name).copied()));

        // Otherwise start a new project.
        let index = index.unwrap_or_else(|| {
            by_directory.insert(directory, groups.len());
            groups.push(Vec::new());
            groups.len() - 1
        });
        by_service.extend(services().map(|(name, _)| (name.clone(), index)));

        // Add the file, and tell the user if it is merged into another.
        if let Some(base) = groups[index].first().filter(|base| base.path != file.path) {
            let what = format!(
                "this file is merged into {}, as with `docker compose -f`",
                base.path.display()
            );
            let instead = "if the file is a separate project, set a different `name` in each file";
            all.note(&file.path.display().to_string(), Note::advice(what, instead));
        }
        groups[index].push(file);
    }

    groups.into_iter().map(|files| resolve_project(files, loader, all)).collect()
}

fn resolve_project(
    mut files: Vec<File>,
    loader: &Loader<'_>,
    all: &mut Translation,
) -> Result<Project, Problems> {
    // Read `.env`. Exported variables take precedence over it.
    let directory = directory_of(&files[0].path);
    let exported = |name: &str| loader.host.variable(name);
    let mut env_entries = BTreeMap::new();
    loader.default_env(&directory, &exported, &mut env_entries)?;
    let variables = |name: &str| exported(name).or_else(|| env_entries.get(name).cloned());

    // Add the override files that Compose would read by itself.
    if files.len() == 1 && is_default(&files[0].path) {
        for path in unnamed_files(&files[0].path, variables("COMPOSE_FILE"), loader)? {
            let what = "this file was merged automatically because docker compose also loads it";
            let instead =
                "to exclude the file, run `docker compose -f FILE config | tradewind import -`";
            all.note(&path.display().to_string(), Note::advice(what, instead));
            files.push(loader.file(&path)?);
        }
    }

    // Take the project's name from `COMPOSE_PROJECT_NAME`, else the files, else the directory.
    let written = files.iter().rev().find_map(|file| file.document.get("name"));
    let mut written = written.cloned().unwrap_or_default();
    loader.interpolate(&files[0].path, &mut written, &variables)?;
    let folder = loader.host.absolute(&directory);
    let folder = folder.file_name().unwrap_or_default().to_string_lossy();
    let name = variables("COMPOSE_PROJECT_NAME");
    let name = name.as_deref().or(written.as_str()).unwrap_or(&folder);
    let mut name = unset::removed(name).to_ascii_lowercase();
    name.retain(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_');

    // Merge the files, which may use that name as a variable.
    let with_name = |key: &str| match key {
        "COMPOSE_PROJECT_NAME" => Some(name.clone()),
        key => variables(key),
    };
    let scope = LoadContext { directory: &directory, variables: &with_name, depth: 0 };
    let document = loader.load(files, scope)?;
    Ok(Project { name, document, variables: env_entries })
}

/// The files that `docker compose` without `-f` merges into its default file.
fn unnamed_files(
    base: &Path,
    compose_file: Option<String>,
    loader: &Loader<'_>,
) -> Result<Vec<PathBuf>, Problems> {
    if let Some(names) = compose_file {
        let paths = names.split(':').map(|name| directory_of(base).join(name));
        let base = loader.host.absolute(base);
        return Ok(paths.filter(|path| loader.host.absolute(path) != base).collect());
    }

    for path in OVERRIDE_FILES.map(|name| base.with_file_name(name)) {
        if loader.optional_text(&path)?.is_some_and(|text| !is_blank(&text)) {
            return Ok(vec![path]);
        }
    }
    Ok(Vec::new())
}

fn is_default(path: &Path) -> bool {
    DEFAULT_FILES.iter().any(|name| path.ends_with(name))
}
