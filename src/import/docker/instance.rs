//! A container that runs Traefik, and where that Traefik takes its static configuration from.
//!
//! Traefik uses exactly one source: a file if it finds one, else its flags, else its variables.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::host::ConfigHost;

/// Where Traefik looks for its static file, without the extension.
const STATIC_FILES: [&str; 3] = ["/etc/traefik/traefik", "/root/.config/traefik", "/traefik"];
/// The sections of the static configuration. Traefik ignores other `TRAEFIK_…` variables.
const SECTIONS: [&str; 17] = [
    "accesslog",
    "api",
    "certificatesresolvers",
    "core",
    "entrypoints",
    "experimental",
    "global",
    "hostresolver",
    "log",
    "metrics",
    "ocsp",
    "ping",
    "providers",
    "serverstransport",
    "spiffe",
    "tcpserverstransport",
    "tracing",
];
/// The suffixes of flags that hold lists. Repeating such a flag appends an entry.
const LIST_FLAGS: [&str; 3] = [".middlewares", ".trustedips", ".sans"];

/// How a Traefik container is started.
#[derive(Clone, Debug, Default)]
pub struct Instance {
    /// The name of the container in messages.
    pub source: String,
    pub arguments: Vec<String>,
    pub environment: BTreeMap<String, String>,
    /// The paths of the env files that could not be read.
    pub unread_env_files: Vec<String>,
    /// Maps each mount point in the container to its path on the host, if that is known.
    pub mounts: BTreeMap<PathBuf, Option<PathBuf>>,
}

impl Instance {
    /// Parses the arguments into flag names and values. Accepts `--name=value`, `--name value` and
    /// `--name`.
    pub(super) fn flags(&self) -> Vec<(String, String)> {
        let arguments = self.arguments.iter().flat_map(|word| {
            // With `sh -c`, a single argument holds the whole command line.
            let is_script = !word.starts_with('-') && word.contains(" --");
            if is_script { words(word) } else { vec![word.clone()] }
        });
        let mut arguments = arguments.peekable();

        let mut flags: Vec<(String, String)> = Vec::new();
        while let Some(word) = arguments.next() {
            let Some(flag) = word.strip_prefix("--") else { continue };
            let (name, value) = match flag.split_once('=') {
                Some((name, value)) => (name, value.to_owned()),
                None => {
                    let value = arguments.next_if(|next| !next.starts_with('-'));
                    (flag, value.unwrap_or_else(|| "true".to_owned()))
                }
            };

            let is_list = LIST_FLAGS.iter().any(|end| name.to_ascii_lowercase().ends_with(end));
            match flags.iter_mut().find(|(known, _)| is_list && known.eq_ignore_ascii_case(name)) {
                Some((_, list)) => *list = format!("{list},{value}"),
                None => flags.push((name.to_owned(), value)),
            }
        }

        flags
    }

    /// Returns the `TRAEFIK_…` variables under the names of the equivalent flags.
    pub(super) fn variables(&self) -> Vec<(String, String)> {
        let setting = |(name, value): (&String, &String)| {
            let name = name.strip_prefix("TRAEFIK_")?.to_ascii_lowercase().replace('_', ".");
            let is_setting = SECTIONS.contains(&name.split('.').next()?);
            is_setting.then(|| (name, value.clone()))
        };
        self.environment.iter().filter_map(setting).collect()
    }

    /// Finds the static file that this Traefik may read. Returns the path on the host if it is
    /// known, and otherwise the path in the container.
    pub(super) fn static_file(&self, host: &dyn ConfigHost) -> Option<PathBuf> {
        let mut flags = self.flags().into_iter();
        if let Some((_, path)) = flags.find(|(name, _)| name.eq_ignore_ascii_case("configFile")) {
            return Some(self.on_host(Path::new(&path)).unwrap_or_else(|| PathBuf::from(&path)));
        }

        let names = STATIC_FILES.iter().flat_map(|base| {
            ["toml", "yaml", "yml"].map(|end| Path::new(base).with_extension(end))
        });
        for name in names {
            let mut mounts = self.mounts.iter();
            let Some((target, source)) = mounts.rfind(|(target, _)| name.starts_with(target))
            else {
                continue;
            };

            // A mount that cannot be inspected is assumed to hold the file.
            let Some(source) = source else { return Some(target.clone()) };
            let listed = if *target == name { None } else { host.list(source) };
            let Some(listed) = listed else { return Some(source.clone()) };

            // The file may be in a subdirectory of the mount.
            let path = self.on_host(&name)?;
            let is_listed = listed.iter().any(|file| host.absolute(file) == host.absolute(&path));
            if is_listed || !matches!(host.read(&path), Ok(None)) {
                return Some(path);
            }
        }

        None
    }

    /// Maps a path in the container to the path on the host.
    pub(super) fn on_host(&self, path: &Path) -> Option<PathBuf> {
        let path = Path::new("/").join(path);
        let (target, source) = self.mounts.iter().rfind(|(target, _)| path.starts_with(target))?;
        let inside = path.strip_prefix(target).ok()?;
        Some(source.as_ref()?.components().chain(inside.components()).collect())
    }
}

/// Whether a container runs Traefik, judging by its image name or its flags.
pub fn is_traefik(image: &str, arguments: &[String]) -> bool {
    let name = image.rsplit('/').next().unwrap_or_default();
    let is_flag = |word: &String| {
        let word = word.to_ascii_lowercase();
        word.starts_with("--providers.docker") || word.starts_with("--entrypoints.")
    };
    name.split([':', '@']).next() == Some("traefik") || arguments.iter().any(is_flag)
}

/// Splits a command line as a shell does.
pub fn words(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    let mut characters = line.chars();
    while let Some(c) = characters.next() {
        match (quote, c) {
            (None, c) if c.is_whitespace() => words.extend(word.take()),
            (None, '"' | '\'') => quote = Some(c),
            (Some(open), c) if c == open => quote = None,
            (None | Some('"'), '\\') => {
                if let Some(escaped) = characters.next().filter(|c| *c != '\n') {
                    word.get_or_insert_default().push(escaped);
                }
            }
            (_, c) => word.get_or_insert_default().push(c),
        }
    }

    words.extend(word);
    words
}
