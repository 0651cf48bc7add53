//! The format version of a store, so that a store of a newer release is recognised and left alone.
//!
//! Nodes and orchestrators store the version as one byte in the `meta` table. A store without a
//! version has format 1.

use std::fmt;
use std::fs::File;
use std::io::Read;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use redb::{
    Builder, Key, ReadOnlyTable, ReadTransaction, ReadableDatabase, TableDefinition, TableError,
    Value,
};

/// The table of named single values in the stores of nodes and orchestrators.
pub const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");
/// The key of the format version in `META`.
pub const FORMAT_NAME: &str = "format";

/// The error for a store that a newer release has written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewerFormat {
    /// The store's format, or `None` if even the database library is too old to read the store.
    found: Option<u8>,
    /// The newest format that this program reads.
    known: u8,
}

/// Checks that a store's file, if it exists, has no format newer than `known`. Call this before the
/// store is opened for writing.
pub fn check_file(path: &Path, known: u8) -> Result<(), NewerFormat> {
    if is_of_newer_library(path) {
        return Err(NewerFormat { found: None, known });
    }

    // A debug build of the database library panics if a file is corrupt.
    let opened = catch_unwind(AssertUnwindSafe(|| {
        Builder::new().open_read_only(path).ok()?.begin_read().ok()
    }));
    // Accept a file that cannot be opened, because it is corrupt or was not closed cleanly. Opening
    // it for writing will give a better diagnosis.
    let Ok(Some(transaction)) = opened else { return Ok(()) };
    check(&transaction, known)
}

/// Checks that an open store has no format newer than `known`.
pub fn check(transaction: &ReadTransaction, known: u8) -> Result<(), NewerFormat> {
    // Errors are ignored: a store without the table is new, and an unreadable store is reported
    // when it is loaded.
    let stored =
        transaction.open_table(META).ok().and_then(|table| table.get_owned(FORMAT_NAME).ok()?);

    let found = stored.map_or(FIRST, |format| match format.value() {
        [format] => *format,
        _ => u8::MAX,
    });
    if found > known { Err(NewerFormat { found: Some(found), known }) } else { Ok(()) }
}

/// Opens a table. Returns `None` if the table does not exist, because a store may lack any table
/// that has not been written yet.
pub fn open_table<K: Key + 'static, V: Value + 'static>(
    read: &ReadTransaction,
    table: TableDefinition<'_, K, V>,
) -> Result<Option<ReadOnlyTable<K, V>>, redb::Error> {
    match read.open_table(table) {
        Err(TableError::TableDoesNotExist(_)) => Ok(None),
        table => Ok(Some(table?)),
    }
}

/// Whether a newer release of the database library wrote this file. Both copies of the header must
/// have a newer version, because a single copy may have a flipped bit.
fn is_of_newer_library(path: &Path) -> bool {
    const HALVES: [usize; 2] = [64, 192];
    const KNOWN: u8 = 3;

    let mut head = [0u8; 256];
    let read = File::open(path).and_then(|mut file| file.read_exact(&mut head));
    let magic = head.starts_with(b"redb\x1A\x0A\xA9\x0D\x0A");

    read.is_ok() && magic && HALVES.iter().all(|at| head[*at] > KNOWN)
}

impl fmt::Display for NewerFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("written by a newer release, ")?;
        match self.found {
            Some(found) => write!(f, "format {found}")?,
            None => f.write_str("with a newer database library")?,
        }
        write!(f, "; this release supports formats up to {}", self.known)
    }
}

/// The format of stores without a version.
const FIRST: u8 = 1;
