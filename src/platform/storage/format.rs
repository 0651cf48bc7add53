//! The format version of a store, so that a store of a newer release is recognised and left alone.
//!
//! Both stores have it as one byte in their `meta` table; a store without it has format 1.

use std::fmt;
use std::fs::File;
use std::io::Read;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use redb::{
    Builder, Key, ReadOnlyTable, ReadTransaction, ReadableDatabase, TableDefinition, TableError,
    Value,
};

/// Single values by name, in the stores of nodes and orchestrators.
pub const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");
/// The name of the format version in `META`.
pub const FORMAT_NAME: &str = "format";

/// A newer release wrote a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewerFormat {
    /// Its format; none where even the database library is too old to read it.
    found: Option<u8>,
    /// The newest format that this program reads.
    known: u8,
}

/// Checks the file of a store that may not exist, before anything opens it for writing.
pub fn check_file(path: &Path, known: u8) -> Result<(), NewerFormat> {
    if is_of_newer_library(path) {
        return Err(NewerFormat { found: None, known });
    }
    // A debug build of the database library panics where a file is damaged.
    let opened = catch_unwind(AssertUnwindSafe(|| {
        Builder::new().open_read_only(path).ok()?.begin_read().ok()
    }));
    // A file that is damaged, or was not closed: opening it for writing says more.
    let Ok(Some(transaction)) = opened else { return Ok(()) };
    check(&transaction, known)
}

/// Checks an open store.
pub fn check(transaction: &ReadTransaction, known: u8) -> Result<(), NewerFormat> {
    // A store without the table is new, and one that cannot be read is reported when it is loaded.
    let stored =
        transaction.open_table(META).ok().and_then(|table| table.get_owned(FORMAT_NAME).ok()?);
    let found = stored.map_or(FIRST, |format| match format.value() {
        [format] => *format,
        _ => u8::MAX,
    });
    if found > known { Err(NewerFormat { found: Some(found), known }) } else { Ok(()) }
}

/// Opens a table that stores of earlier releases, and new ones, do not have.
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
/// say so; in a single one it may be a flipped bit.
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
        write!(f, "; this program reads up to format {}", self.known)
    }
}

/// The format of stores without a version.
const FIRST: u8 = 1;
