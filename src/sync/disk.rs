//! The files and variables of this machine, for translations of `import` and `sync`.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use tradewind_import::host::ConfigHost;
use tradewind_model::limits::RULE_TEXT_BYTES;
use tradewind_model::text::file_text;
use tradewind_platform::storage::text_file;

/// The machine on which this process runs.
pub struct LocalMachine;

impl ConfigHost for LocalMachine {
    fn variable(&self, name: &str) -> Option<String> {
        std::env::var(name).ok()
    }

    fn read(&self, path: &Path) -> io::Result<Option<String>> {
        match text_file::read(path, RULE_TEXT_BYTES) {
            Ok(text) => Ok(Some(text)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            // Ignore a directory called `.env`, which is often a virtual environment of Python.
            Err(_) if path.ends_with(".env") && path.is_dir() => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn list(&self, directory: &Path) -> Option<Vec<PathBuf>> {
        files_below(&Path::new(".").join(directory)).ok()
    }

    fn absolute(&self, path: &Path) -> PathBuf {
        Path::new(".").join(path).canonicalize().unwrap_or_else(|_| path.to_owned())
    }
}

/// The YAML, TOML and JSON files directly in a directory, sorted.
fn configuration_files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        let ending = path.extension().and_then(|ending| ending.to_str()).unwrap_or_default();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let is_known = ["yaml", "yml", "toml", "json"].contains(&&*ending.to_ascii_lowercase());
        if is_known && !file_text::is_temporary(name) && path.is_file() {
            files.push(path);
        }
    }

    files.sort();
    Ok(files)
}

/// Lists the YAML, TOML and JSON files below a directory recursively, as Traefik's file provider
/// does. Links to directories are not followed.
pub fn files_below(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = configuration_files(directory)?;
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            files.extend(files_below(&entry.path())?);
        }
    }
    files.sort();
    Ok(files)
}
