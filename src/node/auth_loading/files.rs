//! Watches a password file or a key file, and reloads it when it changes.
//!
//! Only the current content of a file applies. If the file is corrupt or missing, its earlier users
//! and keys are not kept. An unchanged file costs one `stat` per interval.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::task::spawn_blocking;
use tradewind_model::limits::RULE_TEXT_BYTES;
use tradewind_model::login::{AuthFault, User};
use tradewind_platform::storage::text_file;
use tradewind_platform::tls::file_watch::FileMetadata;
use tradewind_proxy::jwt::key_set::KeySet;
use tradewind_proxy::phases::auth::users_file;
use tradewind_proxy::routes::source::Publisher;

use super::outcome::LoadOutcome;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a changed file must stay the same before it is used. `htpasswd` and editors empty or
/// remove a file before they write it, and its users must not be refused meanwhile.
const SETTLE_TIME: Duration = Duration::from_millis(100);
/// After this many attempts, a file that keeps changing is used anyway.
const MAX_SETTLE_ATTEMPTS: usize = 10;
/// The most bad lines of a password file that one message names.
const MAX_NAMED_LINES: usize = 10;

/// The metadata of a file; `None` if there is no file.
type Stamp = Option<FileMetadata>;

/// Publishes the content of the file whenever it changes, until no rule uses it.
pub(super) async fn follow<T: Send + Sync + 'static>(
    path: PathBuf,
    mut publisher: Publisher<T>,
    parse: fn(&[u8]) -> LoadOutcome<T>,
) {
    let name = path.display().to_string();

    // Load the file at once, even if it is being written, because requests are waiting for it. To
    // be safe, the first poll always reads it again.
    load(path.clone(), parse).await.publish(&name, &publisher);

    let mut known = None;
    while publisher.next_load(POLL_INTERVAL).await {
        // Skip an unchanged file, unless its last load failed. The cause of a failure may lie
        // outside the file, such as a lack of file descriptors.
        if publisher.content().is_some() && known == Some(stamp(&path).await) {
            publisher.confirm();
            continue;
        }

        let (stamp, outcome) = load_settled(&path, parse).await;
        if known.is_some_and(|known| known != stamp) && outcome.content.is_some() {
            tracing::info!(source = name, "reloaded an authentication file after it changed");
        }
        outcome.publish(&name, &publisher);
        known = Some(stamp);
    }
}

/// Parses a password file. Bad lines are skipped and reported as a fault.
pub(super) fn users(content: &[u8]) -> LoadOutcome<Vec<User>> {
    let (users, mut bad_lines) = users_file::read(content);

    let more = bad_lines.len().saturating_sub(MAX_NAMED_LINES);
    if more > 0 {
        bad_lines.truncate(MAX_NAMED_LINES);
        bad_lines.push(format!("and {more} more"));
    }

    let fault = (!bad_lines.is_empty()).then(|| (AuthFault::BadLines, bad_lines.join("; ")));
    LoadOutcome { fault, ..LoadOutcome::loaded(users) }
}

/// Parses a key file.
pub(super) fn keys(content: &[u8]) -> LoadOutcome<KeySet> {
    match KeySet::read(content) {
        Ok(keys) => LoadOutcome::loaded(keys),
        Err(why) => LoadOutcome::failed(AuthFault::UnusableFile, why),
    }
}

/// Loads the file once it is no longer being written. Also returns its metadata from before the
/// load.
async fn load_settled<T: Send + Sync + 'static>(
    path: &Path,
    parse: fn(&[u8]) -> LoadOutcome<T>,
) -> (Stamp, LoadOutcome<T>) {
    let mut attempts = 1;
    loop {
        let before = stamp(path).await;
        tokio::time::sleep(SETTLE_TIME).await;
        let outcome = load(path.to_owned(), parse).await;
        if stamp(path).await == before || attempts == MAX_SETTLE_ATTEMPTS {
            return (before, outcome);
        }
        attempts += 1;
    }
}

async fn load<T: Send + Sync + 'static>(
    path: PathBuf,
    parse: fn(&[u8]) -> LoadOutcome<T>,
) -> LoadOutcome<T> {
    let loaded = spawn_blocking(move || read(&path).map(|content| parse(&content))).await;
    let loaded = loaded.unwrap_or_else(|error| Err(io::Error::other(error)));
    loaded.unwrap_or_else(|why| LoadOutcome::failed(AuthFault::UnusableFile, why))
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    // Accept only a regular file. Opening a named pipe would block for ever, and Docker mounts a
    // directory in place of a missing file.
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }

    text_file::read_bytes(path, RULE_TEXT_BYTES)
}

/// Reads the metadata of a file. Follows symbolic links, which Kubernetes changes to update a
/// mounted secret.
async fn stamp(path: &Path) -> Stamp {
    let path = path.to_owned();
    spawn_blocking(move || FileMetadata::read(&path)).await.ok()?
}
