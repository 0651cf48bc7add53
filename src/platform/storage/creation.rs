//! Creates the file of a database so that it is whole as soon as it has its name.
//!
//! A database takes several writes until it can be opened. A process that is killed meanwhile, or
//! whose disk is full, leaves a file under another name, which the next one removes. Invariant: a
//! file that another process created is not replaced, where the file system has links.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::Path;

use redb::{Builder, Database, DatabaseError};

use super::private_file;

/// Opens the database at `path`; creates it where there is no file, or an empty one.
pub fn open_or_create(builder: &Builder, path: &Path) -> Result<Database, DatabaseError> {
    match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            create(path, |begun| builder.create(begun))?;
            builder.open(path)
        }
        // An empty file becomes a database, a whole one is opened.
        _ => builder.create(path),
    }
}

/// Has a database made of an empty file with another name. Another process may be faster; then its
/// file stays.
fn create(
    path: &Path,
    make: impl FnOnce(&Path) -> Result<Database, DatabaseError>,
) -> Result<(), DatabaseError> {
    remove_unfinished(path)?;
    let mut name = unfinished(path);
    name.push(format!("{:016x}", rand::random::<u64>()));
    let begun = path.with_file_name(name);
    drop(private_file::create_new(&begun)?);
    let made = make(&begun).and_then(|database| {
        // Closed first, so that whoever finds the file can open it.
        drop(database);
        match fs::hard_link(&begun, path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            // Not every file system has links.
            Err(_) => fs::rename(&begun, path).map_err(Into::into),
            Ok(()) => Ok(()),
        }
    });
    // After a renaming there is none.
    drop(fs::remove_file(&begun));
    made?;
    File::open(directory(path))?.sync_all()?;
    Ok(())
}

/// Removes what killed processes left.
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

/// How the names of unfinished files begin.
fn unfinished(path: &Path) -> OsString {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(".new-");
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_creation_that_is_cut_short_leaves_no_database() {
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
    fn the_file_of_a_faster_process_stays() {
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
