//! Creates a database file atomically, so that it is complete as soon as it has its final name.
//!
//! A new database takes several writes before it can be opened. A process that is killed or runs
//! out of disk space meanwhile leaves only a temporary file, which the next process removes.
//!
//! Invariant: on file systems with hard links, a database that another process has created is never
//! replaced.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::Path;

use redb::{Builder, Database, DatabaseError};

use super::private_file;

/// Opens the database at `path`, or creates it if the file is missing or empty.
pub fn open_or_create(builder: &Builder, path: &Path) -> Result<Database, DatabaseError> {
    match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            create(path, |begun| builder.create(begun))?;
            builder.open(path)
        }
        // `create` initialises an empty file, and opens an existing database.
        _ => builder.create(path),
    }
}

/// Creates a database in a temporary file with `make`, and then moves it to `path`. If another
/// process creates `path` first, that file is kept.
fn create(
    path: &Path,
    make: impl FnOnce(&Path) -> Result<Database, DatabaseError>,
) -> Result<(), DatabaseError> {
    remove_unfinished(path)?;

    let mut name = unfinished(path);
    name.push(format!("{:016x}", rand::random::<u64>()));
    let begun = path.with_file_name(name);
    drop(private_file::create_new(&begun)?);

    let made = make(&begun).and_then(|database| publish(database, &begun, path));
    // Remove the temporary name. This fails harmlessly if the file was renamed.
    drop(fs::remove_file(&begun));
    made?;

    File::open(directory(path))?.sync_all()?;
    Ok(())
}

/// Gives a new database in the file `temporary` its final name `path`.
fn publish(database: Database, temporary: &Path, path: &Path) -> Result<(), DatabaseError> {
    // The database is closed first, so that any process that finds the file can open it.
    drop(database);

    match fs::hard_link(temporary, path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        // Fall back to a rename, because not every file system has hard links.
        Err(_) => fs::rename(temporary, path).map_err(Into::into),
        Ok(()) => Ok(()),
    }
}

/// Removes the temporary files that killed processes have left.
fn remove_unfinished(path: &Path) -> io::Result<()> {
    let beginning = unfinished(path);
    for entry in fs::read_dir(directory(path))? {
        let entry = entry?;
        if entry.file_name().as_encoded_bytes().starts_with(beginning.as_encoded_bytes()) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

fn directory(path: &Path) -> &Path {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

/// The name prefix of the temporary files for the database at `path`.
fn unfinished(path: &Path) -> OsString {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(".new-");
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interrupted_database_creation_leaves_no_partial_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("store");
        let left = directory.path().join("store.new-1");
        fs::write(&left, "half").unwrap();
        let cut_short = create(&path, |begun| {
            fs::write(begun, "half")?;
            assert!(!path.exists() && !left.exists());
            Err(io::Error::other("the disk is full").into())
        });
        assert!(cut_short.is_err() && !path.exists());
        drop(open_or_create(&Builder::new(), &path).unwrap());
        drop(open_or_create(&Builder::new(), &path).unwrap());
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn database_creation_does_not_overwrite_concurrently_created_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("store");
        let made = create(&path, |begun| {
            fs::write(&path, "of the other").unwrap();
            Builder::new().create(begun)
        });
        made.unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "of the other");
    }
}
