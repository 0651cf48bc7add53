//! Copies the store, even while another process writes to it.
//!
//! Between two commits the file is a consistent database, as after a crash. A lock on the data
//! directory holds commits back during the copy.
//!
//! Some file systems ignore that lock. Every commit changes the file's header, so a copy is
//! accepted only if the header has stayed the same.

use std::fs::{self, File, TryLockError};
use std::io::{self, Read, Seek};
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use redb::ReadableDatabase;
use tradewind_platform::storage::format::{self, NewerFormat};
use tradewind_platform::storage::private_file;

use super::error::StoreError;
use super::file::open_database;
use super::key_file::ClusterKeys;
use super::{FORMAT, STORE_FILE, StoreReader};

/// Blocks new backups until the returned lock is dropped.
///
/// Waits up to `MAX_COMMIT_DELAY` for a running backup. After that, `hangs` is set, so that the
/// same backup delays no further commit.
pub(super) fn exclude(directory: &Path, hangs: &AtomicBool) -> Option<File> {
    let lock = File::open(directory).ok()?;
    let begun = Instant::now();
    while matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock)) {
        let is_overdue = begun.elapsed() >= MAX_COMMIT_DELAY;
        let was_hanging = hangs.fetch_or(is_overdue, Relaxed);
        if was_hanging {
            return None;
        }
        std::thread::sleep(POLL_INTERVAL);
    }

    hangs.store(false, Relaxed);
    Some(lock)
}

/// Writes a verified copy to a new file, which gets its name only when it is complete.
pub(crate) fn write(
    directory: &Path,
    keys: Option<&ClusterKeys>,
    to: &Path,
) -> Result<(), StoreError> {
    let from = directory.join(STORE_FILE);
    let source = File::open(&from).map_err(StoreError::io("open", &from))?;
    if to.symlink_metadata().is_ok() {
        return Err(StoreError::io("create", to)(io::ErrorKind::AlreadyExists.into()));
    }

    let draft = to.with_extension(format!("{:08x}.partial", rand::random::<u32>()));
    let target = private_file::create_new(&draft).map_err(StoreError::io("create", to))?;
    copy(directory, source, target)
        .map_err(StoreError::io("write", to))
        .and_then(|()| verify(&draft, keys, &from))
        .and_then(|()| fs::rename(&draft, to).map_err(StoreError::io("create", to)))
        .inspect_err(|_| drop(fs::remove_file(&draft)))
}

fn copy(directory: &Path, mut source: File, mut target: File) -> io::Result<()> {
    for _ in 0..MAX_COPY_ATTEMPTS {
        target.set_len(0)?;
        target.rewind()?;

        let lock = File::open(directory).and_then(|lock| lock.lock().map(|()| lock));
        let before = header(&mut source)?;
        io::copy(&mut source, &mut target)?;
        let is_whole = header(&mut source)? == before;
        drop(lock);

        if is_whole {
            return target.sync_all();
        }
    }

    Err(io::Error::other(
        "the store was modified during every backup attempt; back up to a faster disk or stop the \
         orchestrator first",
    ))
}

/// Reads the header of the file, and rewinds the file.
fn header(file: &mut File) -> io::Result<Vec<u8>> {
    let mut header = Vec::new();
    file.rewind()?;
    file.take(HEADER_BYTES).read_to_end(&mut header)?;
    file.rewind()?;
    Ok(header)
}

/// Checks the pages of the copy, and the signature of its rules if the keys are available.
fn verify(copy: &Path, keys: Option<&ClusterKeys>, original: &Path) -> Result<(), StoreError> {
    let newer = |format: NewerFormat| StoreError::Newer(original.to_owned(), format.to_string());
    format::check_file(copy, FORMAT).map_err(newer)?;
    let database = open_database(copy)?;
    let transaction = database.begin_read()?;
    format::check(&transaction, FORMAT).map_err(newer)?;

    StoreReader { transaction, keys: keys.map(|keys| (keys.key.public(), keys.trust())) }
        .held()
        .map(drop)
}

/// The size of the file's first page, which identifies its last two commits.
const HEADER_BYTES: u64 = 4_096;
const MAX_COPY_ATTEMPTS: usize = 5;
/// How long a commit waits for a running backup. A backup that hangs delays only one commit.
const MAX_COMMIT_DELAY: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
