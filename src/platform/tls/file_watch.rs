//! Finds out whether files have changed, without reading them.
//!
//! Only the files' metadata is compared. Each poll checks the configured paths, and at most
//! `PATHS_PER_POLL` other paths in rotation, so the cost of an idle poll does not grow with the
//! number of files.
//!
//! With more paths than one poll checks, inotify is used too, and an event triggers a check of all
//! paths. The rotation still finds the changes that inotify does not report, as on a network file
//! system.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::os;

/// How many paths one poll checks, besides the configured ones. At one poll per second, the files
/// of 5,000 certbot certificates are checked within 30 s.
const PATHS_PER_POLL: usize = 500;
/// The assumed precision of file timestamps. A second write within this time may leave the metadata
/// unchanged.
const TIMESTAMP_GRANULARITY: Duration = Duration::from_secs(2);

/// The state of some files at one moment. Create it before the files are read.
pub(crate) struct FileWatch {
    configured: Vec<Snapshot>,
    found: Vec<Snapshot>,
    /// Where in `found` the next poll continues.
    next: usize,
    /// Whether a file was so new that its metadata may not show the next change.
    has_recent_change: bool,
    notifications: Option<Notifications>,
}

struct Snapshot {
    path: PathBuf,
    /// The path's metadata, or `None` if the path does not exist.
    metadata: Option<FileMetadata>,
}

/// The metadata that changes when a file is written, replaced or given other permissions.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct FileMetadata {
    device: u64,
    inode: u64,
    size: u64,
    modified: Option<SystemTime>,
    /// The ctime, which programs such as `cp -p` cannot set.
    changed: SystemTime,
}

impl FileWatch {
    /// Watches the `configured` paths, the files `found` in them, and the directory of each file.
    pub(crate) fn new(configured: &[PathBuf], found: Vec<PathBuf>) -> FileWatch {
        FileWatch::at(configured, found, SystemTime::now())
    }

    fn at(configured: &[PathBuf], found: Vec<PathBuf>, now: SystemTime) -> FileWatch {
        let directories: BTreeSet<PathBuf> = found.iter().map(|path| directory(path)).collect();
        let paths: BTreeSet<PathBuf> = found.into_iter().chain(directories.clone()).collect();

        let mut notifications = None;
        if paths.len() > PATHS_PER_POLL {
            // Also watch the directories that symbolic links point into. Overwriting a link's
            // target causes an event only there.
            let links = paths.iter().filter(|path| path.is_symlink());
            let targets = links.filter_map(|link| Some(directory(&link.canonicalize().ok()?)));
            notifications = Notifications::new(&directories.into_iter().chain(targets).collect());
        }

        let configured: Vec<Snapshot> = configured.iter().cloned().map(Snapshot::new).collect();
        let found: Vec<Snapshot> = paths.into_iter().map(Snapshot::new).collect();
        let has_recent_change = configured.iter().chain(&found).any(|file| file.is_recent(now));
        FileWatch { configured, found, next: 0, has_recent_change, notifications }
    }

    /// Returns whether the files must be read again. If so, the caller also needs a new
    /// `FileWatch`.
    pub(crate) fn poll(&mut self) -> bool {
        if self.has_recent_change || self.configured.iter().any(Snapshot::has_changed) {
            return true;
        }

        let has_events = self.notifications.as_ref().is_some_and(Notifications::take);
        if has_events {
            return self.found.iter().any(Snapshot::has_changed);
        }

        let turn = self.next..self.found.len().min(self.next + PATHS_PER_POLL);
        self.next = if turn.end == self.found.len() { 0 } else { turn.end };
        self.found[turn].iter().any(Snapshot::has_changed)
    }
}

impl Snapshot {
    fn new(path: PathBuf) -> Snapshot {
        Snapshot { metadata: FileMetadata::read(&path), path }
    }

    fn has_changed(&self) -> bool {
        FileMetadata::read(&self.path) != self.metadata
    }

    fn is_recent(&self, now: SystemTime) -> bool {
        let Some(metadata) = &self.metadata else { return false };
        // Measure the distance in either direction, because the clock of a file server may be
        // ahead.
        let distance =
            now.duration_since(metadata.changed).unwrap_or_else(|ahead| ahead.duration());
        distance < TIMESTAMP_GRANULARITY
    }
}

impl FileMetadata {
    /// Reads a file's metadata, following symbolic links.
    pub fn read(path: &Path) -> Option<FileMetadata> {
        let metadata = std::fs::metadata(path).ok()?;
        let seconds = u64::try_from(metadata.ctime()).unwrap_or(0);
        let nanoseconds = u32::try_from(metadata.ctime_nsec()).unwrap_or(0);

        Some(FileMetadata {
            device: metadata.dev(),
            inode: metadata.ino(),
            size: metadata.len(),
            modified: metadata.modified().ok(),
            changed: UNIX_EPOCH + Duration::new(seconds, nanoseconds),
        })
    }
}

/// Returns `path` if it is a directory, and otherwise its parent.
fn directory(path: &Path) -> PathBuf {
    if path.is_dir() {
        return path.to_path_buf();
    }
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    parent.unwrap_or(Path::new(".")).to_path_buf()
}

/// An inotify instance.
struct Notifications(std::os::fd::OwnedFd);

impl Notifications {
    fn new(directories: &BTreeSet<PathBuf>) -> Option<Notifications> {
        os::watch_directories(directories).map(Notifications)
    }

    /// Whether there were events. They are discarded, because the metadata shows what has changed.
    fn take(&self) -> bool {
        // Events that do not fit are taken by the next poll.
        let mut events = [0; 64 * 1_024];
        rustix::io::read(&self.0, &mut events[..]).is_ok_and(|length| length > 0)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    /// A watch for which all files are old.
    fn watch(directory: &Path, files: &[PathBuf]) -> FileWatch {
        let later = SystemTime::now() + Duration::from_hours(1);
        FileWatch::at(&[directory.to_path_buf()], files.to_vec(), later)
    }

    fn write_files(directory: &Path, count: usize) -> Vec<PathBuf> {
        let files = (0..count).map(|number| directory.join(format!("{number:04}.pem")));
        files.inspect(|file| std::fs::write(file, "old").unwrap()).collect()
    }

    #[test]
    fn watcher_detects_modified_replaced_and_deleted_files() {
        let home = tempfile::tempdir().unwrap();
        let files = write_files(home.path(), 2);
        let changes: [&dyn Fn(); 3] = [
            &|| std::fs::write(&files[0], "longer").unwrap(),
            &|| std::fs::rename(&files[1], &files[0]).unwrap(),
            &|| std::fs::remove_file(&files[0]).unwrap(),
        ];
        for change in changes {
            let mut watch = watch(home.path(), &files);
            assert!(!watch.poll() && !watch.poll());
            change();
            assert!(watch.poll());
        }
    }

    #[test]
    fn watcher_treats_recently_written_file_as_changed() {
        let home = tempfile::tempdir().unwrap();
        let files = write_files(home.path(), 1);
        let written = FileMetadata::read(&files[0]).unwrap().changed;
        assert!(FileWatch::at(&[], files, written).poll());
    }

    #[test]
    fn watcher_polls_files_in_batches_without_inotify() {
        let home = tempfile::tempdir().unwrap();
        let files = write_files(home.path(), 2 * PATHS_PER_POLL + 10);
        let mut watch = FileWatch { notifications: None, ..watch(home.path(), &files) };
        for batch in 1..=3 {
            assert!(!watch.poll(), "batch {batch} is unchanged");
        }

        std::fs::write(files.last().unwrap(), "longer").unwrap();

        assert!(!watch.poll(), "the first batch is unchanged");
        assert!(!watch.poll(), "the second batch is unchanged");
        assert!(watch.poll(), "the third batch contains the changed file");
    }

    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
    #[test]
    fn watcher_detects_changes_immediately_even_through_symlinks() {
        let (home, archive) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let mut files = write_files(home.path(), 2 * PATHS_PER_POLL);
        let (link, target) = (home.path().join("link.pem"), write_files(archive.path(), 1));
        symlink(&target[0], &link).unwrap();
        files.push(link);
        for changed in [&files[2 * PATHS_PER_POLL - 1], &target[0]] {
            let mut watch = watch(home.path(), &files);
            std::fs::write(changed, "longer").unwrap();
            assert!(watch.poll(), "{}", changed.display());
        }
    }
}
