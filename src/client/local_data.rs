//! Finds the data directory of the orchestrator on this machine, so that commands need no flag.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use super::clusters::{self, variable};

/// Returns the first data directory that contains `file`. The search order is:
///
/// - `TRADEWIND_DATA`
/// - the default directories below the working directory
/// - the directory of this user's last `tradewind serve`
/// - the directories of the systemd units
pub(crate) fn find(file: &str) -> Option<PathBuf> {
    let named =
        variable("TRADEWIND_DATA").into_iter().chain(RELATIVE_DIRECTORIES.map(PathBuf::from));
    let mut named = named.filter(|data| data.join(file).exists());

    // In the remaining directories the file must be readable, because they may belong to another
    // user's orchestrator.
    let served = link().and_then(|link| fs::read_link(link).ok());
    let known = served
        .into_iter()
        .chain([SERVE_UNIT_DIRECTORY, ORCHESTRATOR_UNIT_DIRECTORY].map(PathBuf::from));
    let mut known = known.filter(|data| File::open(data.join(file)).is_ok());

    named.next().or_else(|| known.next())
}

/// Returns the data directory `named`, or else finds the one on this machine that has a cluster
/// key.
pub fn or_found(named: Option<PathBuf>) -> PathBuf {
    named.or_else(|| find("cluster.key")).unwrap_or_else(|| PathBuf::from(RELATIVE_DIRECTORIES[0]))
}

/// The default data directory of `tradewind serve`.
///
/// It does not depend on the working directory. Otherwise a start from elsewhere would find no
/// data, and order all certificates again.
pub fn of_user() -> Option<PathBuf> {
    let home = || Some(variable("HOME")?.join(".local/share"));
    Some(variable("XDG_DATA_HOME").or_else(home)?.join("tradewind"))
}

/// Records `data` in a symbolic link, so that this user's commands find the data directory from now
/// on.
pub fn remember(data: &Path) -> io::Result<()> {
    let data = fs::canonicalize(data)?;
    if fs::canonicalize(SERVE_UNIT_DIRECTORY).is_ok_and(|of_service| of_service == data) {
        return Ok(());
    }

    let link = link().ok_or_else(|| io::Error::other("home directory not found"))?;
    if let Some(directory) = link.parent() {
        fs::create_dir_all(directory)?;
    }

    if link.is_symlink() {
        fs::remove_file(&link)?;
    }
    std::os::unix::fs::symlink(data, link)
}

/// The path of the symbolic link that points to the remembered data directory.
fn link() -> Option<PathBuf> {
    Some(clusters::directory()?.join("local"))
}

/// The data directories to try below the working directory. The first is the default of `tradewind
/// orchestrator`.
const RELATIVE_DIRECTORIES: [&str; 2] = ["tradewind-orchestrator", "orchestrator"];
/// The state directory of the systemd unit for `tradewind serve`.
const SERVE_UNIT_DIRECTORY: &str = "/var/lib/tradewind";
const ORCHESTRATOR_UNIT_DIRECTORY: &str = "/var/lib/tradewind-orchestrator";
