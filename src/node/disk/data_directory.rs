//! Detects a data directory that was deleted, or whose volume was unmounted, while the node runs.
//!
//! An open file keeps working after it was deleted, so every write to it would seem to succeed.
//! `restore` creates the directory again; the writer then stores the whole state, which the node
//! holds in memory.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use tradewind_model::ledger::key::PrivateKey;

use super::{file, node_key};

/// The node's data directory, with the information needed to detect its loss and restore it.
pub(super) struct DataDirectory {
    pub(super) directory: PathBuf,
    /// The file system that the directory was on at the start.
    device: u64,
    /// The device and inode of the open database file.
    opened: Option<(u64, u64)>,
    /// The node's key. Its file is lost together with the directory, so `restore` writes it again.
    key: PrivateKey,
}

impl DataDirectory {
    pub(super) fn new(directory: &Path, key: PrivateKey) -> io::Result<DataDirectory> {
        let device = fs::metadata(directory)?.dev();
        Ok(DataDirectory { directory: directory.to_owned(), device, opened: None, key })
    }

    /// Remembers the database file that was opened at `path`.
    pub(super) fn opened(&mut self, path: &Path) {
        self.opened = identity(path);
    }

    /// Whether the open database file is still the one at `path`.
    pub(super) fn holds(&self, path: &Path) -> bool {
        self.opened.is_some() && identity(path) == self.opened
    }

    /// Creates the directory and the node's key again where they are missing.
    ///
    /// Fails if the directory is now on another file system. In that case a volume was unmounted,
    /// and mounting it again would hide anything written meanwhile.
    pub(super) fn restore(&self) -> Result<(), String> {
        let fail = |error: io::Error| format!("{}: {error}", self.directory.display());
        fs::create_dir_all(&self.directory).map_err(fail)?;
        if fs::metadata(&self.directory).map_err(fail)?.dev() != self.device {
            return Err(format!(
                "{} has changed file system since startup; remount its volume",
                self.directory.display()
            ));
        }

        let key = self.directory.join(super::KEY);
        if !key.exists() {
            node_key::write(&key, &self.key.seed()).map_err(fail)?;
            file::sync_directory_of(&self.directory).map_err(fail)?;
        }
        Ok(())
    }
}

fn identity(path: &Path) -> Option<(u64, u64)> {
    fs::metadata(path).ok().map(|found| (found.dev(), found.ino()))
}
