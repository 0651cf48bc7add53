//! Access to the files and variables that a configuration refers to. The caller implements it,
//! because this crate does no IO.

use std::path::{Path, PathBuf};

/// Looks up an environment variable by name.
pub(crate) type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The machine on which the configuration is stored.
pub trait ConfigHost {
    fn variable(&self, name: &str) -> Option<String>;
    /// Reads a file. Returns `None` if the file does not exist.
    fn read(&self, path: &Path) -> std::io::Result<Option<String>>;
    /// Lists the YAML, TOML and JSON files below a directory. Returns `None` if it cannot be
    /// listed.
    fn list(&self, directory: &Path) -> Option<Vec<PathBuf>>;
    /// The absolute form of a path, without `.` and `..`.
    fn absolute(&self, path: &Path) -> PathBuf;
}

/// Whether a YAML or TOML file has nothing but comments.
pub fn is_blank(text: &str) -> bool {
    text.lines().map(str::trim).all(|line| matches!(line, "" | "---") || line.starts_with('#'))
}

/// An in-memory `ConfigHost` for tests, as pairs of path and content. Names that start with `$` are
/// variables.
#[cfg(test)]
#[derive(Default)]
pub(super) struct MemoryHost<'a>(pub(super) &'a [(&'a str, &'a str)]);

#[cfg(test)]
impl ConfigHost for MemoryHost<'_> {
    fn variable(&self, name: &str) -> Option<String> {
        let found = self.0.iter().find(|(key, _)| key.strip_prefix('$') == Some(name));
        found.map(|(_, value)| (*value).to_owned())
    }

    fn read(&self, path: &Path) -> std::io::Result<Option<String>> {
        let is_wanted = |name: &str| self.absolute(Path::new(name)) == self.absolute(path);
        Ok(self.0.iter().find(|(name, _)| is_wanted(name)).map(|(_, text)| (*text).to_owned()))
    }

    fn list(&self, directory: &Path) -> Option<Vec<PathBuf>> {
        let paths = self.0.iter().map(|(name, _)| self.absolute(Path::new(name)));
        let directory = self.absolute(directory);
        let inside: Vec<PathBuf> = paths.filter(|path| path.parent() == Some(&directory)).collect();
        (!inside.is_empty()).then_some(inside)
    }

    fn absolute(&self, path: &Path) -> PathBuf {
        Path::new("/").join(path).components().collect()
    }
}
