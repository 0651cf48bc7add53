//! Follows a password file or a key file.
//!
//! A file applies as it is now: a user or key that was removed is never kept because the rest of the
//! file is damaged or the file is gone. An unchanged file costs one `stat` per interval.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::task::spawn_blocking;
use tradewind_model::login::{AuthFault, User};
use tradewind_platform::tls::file_watch::Metadata;
use tradewind_proxy::jwt::key_set::KeySet;
use tradewind_proxy::phases::auth::users_file;
use tradewind_proxy::routes::source::Publisher;

use super::outcome::Outcome;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A changed file is used once it has stayed the same for this time. `htpasswd` and editors empty or
/// remove a file before they write it, and its users must not be refused meanwhile.
const SETTLE_TIME: Duration = Duration::from_millis(100);
/// A file that keeps changing is used as it is after so many attempts.
const MAX_SETTLE_ATTEMPTS: usize = 10;
/// Enough for half a million users.
const MAX_FILE_BYTES: u64 = 64 << 20;
/// The most bad lines of a password file that one message names.
const MAX_NAMED_LINES: usize = 10;

/// The metadata of a file; `None` if there is no file.
type Stamp = Option<Metadata>;

/// Publishes the content of the file whenever it changes, until no rule uses it.
pub(super) async fn follow<T: Send + Sync + 'static>(
    path: PathBuf,
    mut publisher: Publisher<T>,
    parse: fn(&[u8]) -> Outcome<T>,
) {
    let name = path.display().to_string();
    // Requests wait for the first load, so it does not wait for the file to settle. The second load
    // reads the file in any case.
    load(path.clone(), parse).await.publish(&name, &publisher);
    let mut known = None;
    while publisher.next_load(POLL_INTERVAL).await {
        // A failure may have another cause than the file, such as a lack of descriptors.
        if publisher.content().is_some() && known == Some(stamp(&path).await) {
            publisher.confirm();
            continue;
        }
        let (stamp, outcome) = load_settled(&path, parse).await;
        if known.is_some_and(|known| known != stamp) && outcome.content.is_some() {
            tracing::info!(source = name, "loaded a changed file for authentication");
        }
        outcome.publish(&name, &publisher);
        known = Some(stamp);
    }
}

/// The users of a password file.
pub(super) fn users(content: &[u8]) -> Outcome<Vec<User>> {
    let (users, mut bad_lines) = users_file::read(content);
    let more = bad_lines.len().saturating_sub(MAX_NAMED_LINES);
    if more > 0 {
        bad_lines.truncate(MAX_NAMED_LINES);
        bad_lines.push(format!("and {more} more"));
    }
    let fault = (!bad_lines.is_empty()).then(|| (AuthFault::BadLines, bad_lines.join("; ")));
    Outcome { fault, ..Outcome::loaded(users) }
}

/// The keys of a key file.
pub(super) fn keys(content: &[u8]) -> Outcome<KeySet> {
    match KeySet::read(content) {
        Ok(keys) => Outcome::loaded(keys),
        Err(why) => Outcome::failed(AuthFault::UnusableFile, why),
    }
}

/// Loads the file when nobody is writing it, and returns the stamp that it had before the load.
async fn load_settled<T: Send + Sync + 'static>(
    path: &Path,
    parse: fn(&[u8]) -> Outcome<T>,
) -> (Stamp, Outcome<T>) {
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
    parse: fn(&[u8]) -> Outcome<T>,
) -> Outcome<T> {
    let loaded = spawn_blocking(move || read(&path).map(|content| parse(&content))).await;
    let loaded = loaded.unwrap_or_else(|error| Err(io::Error::other(error)));
    loaded.unwrap_or_else(|why| Outcome::failed(AuthFault::UnusableFile, why))
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    // Opening a named pipe would never end. Docker mounts a directory where a file does not exist.
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let mut content = Vec::new();
    let length = File::open(path)?.take(MAX_FILE_BYTES + 1).read_to_end(&mut content)?;
    if length as u64 > MAX_FILE_BYTES {
        return Err(io::Error::other(format!("it is larger than {} MiB", MAX_FILE_BYTES >> 20)));
    }
    Ok(content)
}

/// Follows symbolic links, which Kubernetes changes to update a mounted secret.
async fn stamp(path: &Path) -> Stamp {
    let path = path.to_owned();
    spawn_blocking(move || Metadata::read(&path)).await.ok()?
}
