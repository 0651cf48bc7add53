//! Traefik's static and dynamic files, reloaded while `sync docker` runs.
//!
//! Invariant: the texts in use are valid. A file that is broken or half written changes nothing.

use std::io;
use std::path::{Path, PathBuf};

use tradewind_client::failure::CommandFailure;
use tradewind_import::choices::Choices;
use tradewind_import::documents::Documents;
use tradewind_import::host::{ConfigHost, is_blank};
use tradewind_model::limits::RULE_TEXT_BYTES;
use tradewind_platform::storage::text_file;

use crate::disk::{LocalMachine, files_below};

/// The path of each file, with its text or the error from reading it.
type Texts = Vec<(PathBuf, Result<String, String>)>;

/// The Traefik files that are named on the command line.
#[derive(Default)]
pub struct TraefikFiles {
    static_file: Option<PathBuf>,
    dynamic: Vec<PathBuf>,
    in_use: Texts,
    /// The result of the previous read.
    previous: Texts,
    /// The last texts that could not be used, kept so that their error is logged only once.
    rejected: Texts,
}

impl TraefikFiles {
    /// Reads the files for the first time.
    pub fn read(
        static_file: Option<&Path>,
        dynamic: &[PathBuf],
    ) -> Result<TraefikFiles, CommandFailure> {
        let mut files = TraefikFiles {
            static_file: static_file.map(Path::to_owned),
            dynamic: dynamic.to_vec(),
            ..TraefikFiles::default()
        };

        files.in_use = files.texts();
        files.documents(Choices::default())?;
        Ok(files)
    }

    pub(super) fn documents(&self, choices: Choices) -> Result<Documents, CommandFailure> {
        self.parse(&self.in_use, choices)
    }

    /// Reads the files again, and returns whether new texts are now in use. A change is accepted
    /// only after two identical reads, because a half-written file can be valid.
    pub(super) fn reload(&mut self) -> bool {
        let texts = self.texts();
        if texts != self.previous {
            self.previous = texts;
            return false;
        }
        if texts == self.in_use || texts == self.rejected {
            return false;
        }

        if let Err(failure) = self.parse(&texts, Choices::default()) {
            tracing::warn!(
                why = failure.summary(),
                "failed to reload Traefik's configuration \
                files; keeping the previous configuration"
            );
            self.rejected = texts;
            return false;
        }

        tracing::info!("reloaded Traefik's configuration files");
        self.in_use = texts;
        self.rejected.clear();
        true
    }

    /// Whether the most recently read texts were rejected.
    pub(super) fn are_rejected(&self) -> bool {
        !self.rejected.is_empty() && self.rejected == self.previous
    }

    fn texts(&self) -> Texts {
        let read = |path: PathBuf| {
            let text = LocalMachine.read(&path).map_err(|error| error.to_string());
            (path, text.and_then(|text| text.ok_or_else(|| "file not found".to_owned())))
        };

        match self.paths() {
            Ok(paths) => paths.into_iter().map(read).collect(),
            Err((path, error)) => vec![(path.to_owned(), Err(error.to_string()))],
        }
    }

    /// Lists the files to read. The error has the path that cannot be listed, or whose files exceed
    /// the limit for all files together.
    fn paths(&self) -> Result<Vec<PathBuf>, (&Path, io::Error)> {
        let mut paths = Vec::from_iter(self.static_file.clone());
        for path in &self.dynamic {
            let at_path = |error| (path.as_path(), error);

            if path.is_dir() {
                let mut files = files_below(path).map_err(at_path)?;
                // Skip JSON files such as `acme.json`, as Traefik's file provider does.
                files.retain(|file| file.extension().is_some_and(|ending| ending != "json"));
                files.retain(|file| Some(file) != self.static_file.as_ref());
                paths.extend(files);
            } else {
                paths.push(path.clone());
            }

            text_file::check_total(&paths, RULE_TEXT_BYTES).map_err(at_path)?;
        }

        Ok(paths)
    }

    fn parse(&self, texts: &Texts, choices: Choices) -> Result<Documents, CommandFailure> {
        let mut documents = Documents::new(choices);
        for (path, text) in texts {
            let name = path.display().to_string();
            let wrong =
                |why: &str| CommandFailure::configuration(format!("failed to load {name}: {why}"));

            let text = text.as_ref().map_err(|why| wrong(why))?;
            if !is_blank(text) {
                let read = documents.read(&name, text, &|name| LocalMachine.variable(name));
                read.map_err(|problems| wrong(&problems.to_string()))?;
            }
            if Some(path) == self.static_file.as_ref() && !documents.has_static_file() {
                return Err(wrong(
                    "the static configuration must contain entryPoints or providers",
                ));
            }
        }

        Ok(documents)
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use super::*;

    #[test]
    fn oversized_files_keep_previous_configuration() {
        for (count, length, limit) in
            [(1, RULE_TEXT_BYTES + 1, "64 MiB"), (5, RULE_TEXT_BYTES, "256 MiB")]
        {
            let directory = tempfile::tempdir().unwrap();
            std::fs::write(directory.path().join("a.yaml"), "# no routers yet\n").unwrap();
            let mut files = TraefikFiles::read(None, &[directory.path().to_owned()]).unwrap();
            let before = files.in_use.clone();

            for number in 0..count {
                let file = File::create(directory.path().join(format!("{number}.yaml"))).unwrap();
                file.set_len(length as u64).unwrap();
            }
            files.reload();
            files.reload();

            let why = files.rejected[0].1.as_ref().unwrap_err();
            assert!(why.contains(limit), "{why}");
            assert_eq!(files.in_use, before);
        }
    }
}
