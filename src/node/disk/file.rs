//! Opens and reads the database file, and classifies its errors.
//!
//! Opening the file verifies the checksum of every page, and the ledger against its signed head. If
//! either check fails, the whole file is treated as corrupt. Writing is in the `writer` module.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use redb::backends::InMemoryBackend;
use redb::{
    Builder, Database, DatabaseError, ReadableDatabase, ReadableTable, StorageBackend,
    StorageError, TableDefinition,
};
use tradewind_platform::storage::format::{META, NewerFormat};
use tradewind_platform::storage::{format, private_file};
use tradewind_replication::config::StoredState;

use super::Fallbacks;
use super::encoding::{self, Meta, Tables};

/// Records of the ledger.
pub(super) const RECORDS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("records");
/// Records of the previous ledger, kept after a ledger with another history replaced it. A file
/// may lack this table.
pub(super) const SET_ASIDE: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("set_aside");
/// Overrides that take precedence over the ledger.
pub(super) const OVERRIDES: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("overrides");
/// This node's own overrides that no orchestrator has acknowledged.
pub(super) const AUTHORED: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("authored");
/// The last active versions of rules whose newest version this node rejected.
pub(super) const FALLBACK: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("fallback");

/// The version of this table layout. Files with a newer one are not touched.
pub(super) const FORMAT: u8 = 1;

/// The path of the database and the function that opens it. Tests inject a failing disk.
pub(super) struct Files {
    pub(super) path: PathBuf,
    open: Box<Open>,
}

type Open = dyn Fn(&Path) -> Result<Database, DatabaseError> + Send;

/// The decoded content of the database.
#[derive(Default)]
pub(super) struct DatabaseContent {
    pub(super) state: StoredState,
    pub(super) fallback: Fallbacks,
}

/// Why a file could not be opened.
#[derive(Debug, thiserror::Error)]
pub(super) enum OpenError {
    #[error("the database is in use by another process")]
    InUse,
    /// A newer release wrote the file.
    #[error("{0}")]
    Newer(NewerFormat),
    /// A checksum or the verification of the content failed.
    #[error("{0}")]
    Damaged(String),
    /// The disk returned an error; the content may be intact.
    #[error("{0}")]
    Unavailable(String),
}

impl Files {
    pub(super) fn on_disk(path: PathBuf) -> Files {
        let open = |path: &Path| {
            private_file::make_private(path);
            builder().create(path)
        };
        Files { path, open: Box::new(open) }
    }

    #[cfg(test)]
    pub(super) fn opened_by(
        path: PathBuf,
        open: impl Fn(&Path) -> Result<Database, DatabaseError> + Send + 'static,
    ) -> Files {
        Files { path, open: Box::new(open) }
    }

    /// Opens the database, or creates it if it is missing. A corrupt file is renamed and replaced
    /// by an empty database.
    pub(super) fn open_or_replace(&self) -> Result<(Database, DatabaseContent), OpenError> {
        let why = match self.open_and_load() {
            Err(OpenError::Damaged(why)) => why,
            other => return other,
        };

        let renamed = free_name(&self.path);
        tracing::error!(
            %why, renamed_to = %renamed.display(),
            "the node's database is corrupt and has been renamed; starting with an empty database \
             and fetching the rules from an orchestrator or a peer"
        );
        fs::rename(&self.path, &renamed)?;
        self.open_and_load()
    }

    fn open_and_load(&self) -> Result<(Database, DatabaseContent), OpenError> {
        format::check_file(&self.path, FORMAT).map_err(OpenError::Newer)?;
        let database = (self.open)(&self.path)?;
        let loaded = load(&database)?;
        sync_directory_of(&self.path)?;
        Ok((database, loaded))
    }

    /// Loads the state from a copy of the file in memory, which needs no write access to the disk.
    pub(super) fn read_only(&self) -> Result<DatabaseContent, OpenError> {
        let bytes = fs::read(&self.path)?;
        let copy = InMemoryBackend::new();
        copy.set_len(bytes.len() as u64).map_err(|e| OpenError::Unavailable(e.to_string()))?;
        copy.write(0, &bytes).map_err(|e| OpenError::Unavailable(e.to_string()))?;
        drop(bytes);

        load(&builder().create_with_backend(copy)?)
    }
}

pub(super) fn builder() -> Builder {
    let mut builder = Builder::new();
    builder.set_cache_size(CACHE_BYTES).set_check_integrity_on_open(true);
    builder
}

fn load(database: &Database) -> Result<DatabaseContent, OpenError> {
    let read = database.begin_read().map_err(redb::Error::from)?;
    format::check(&read, FORMAT).map_err(OpenError::Newer)?;

    let table = |definition: TableDefinition<'_, &str, &[u8]>| -> Result<_, redb::Error> {
        let mut held = BTreeMap::new();
        let Some(table) = format::open_table(&read, definition)? else { return Ok(held) };
        for entry in table.iter()? {
            let (key, value) = entry?;
            held.insert(key.value().to_string(), value.value().to_vec());
        }
        Ok(held)
    };

    let meta = Meta { entries: table(META)? };
    let tables = Tables {
        records: table(RECORDS)?,
        set_aside: table(SET_ASIDE)?,
        overrides: table(OVERRIDES)?,
        authored: table(AUTHORED)?,
    };

    let state =
        encoding::assemble(&meta, &tables).map_err(|why| OpenError::Damaged(why.to_string()))?;
    Ok(DatabaseContent { state, fallback: encoding::fallbacks(table(FALLBACK)?) })
}

/// An unused name in the same directory for a corrupt file.
pub(super) fn free_name(path: &Path) -> PathBuf {
    let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    (1..)
        .map(|number: u32| path.with_file_name(format!("{name}.damaged-{number}")))
        .find(|path| !path.exists())
        .unwrap_or_else(|| path.with_extension("damaged"))
}

/// Makes a created or renamed file durable, which needs a sync of its directory.
pub(super) fn sync_directory_of(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), |directory| File::open(directory)?.sync_all())
}

impl From<redb::Error> for OpenError {
    fn from(error: redb::Error) -> Self {
        match error {
            redb::Error::DatabaseAlreadyOpen => OpenError::InUse,
            redb::Error::Io(error) => error.into(),
            other => OpenError::Damaged(other.to_string()),
        }
    }
}

impl From<DatabaseError> for OpenError {
    fn from(error: DatabaseError) -> Self {
        redb::Error::from(error).into()
    }
}

impl From<StorageError> for OpenError {
    fn from(error: StorageError) -> Self {
        redb::Error::from(error).into()
    }
}

impl From<io::Error> for OpenError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            // The file is truncated.
            io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData => {
                OpenError::Damaged(error.to_string())
            }
            _ => OpenError::Unavailable(error.to_string()),
        }
    }
}

/// The size of the database's cache. It is small, because the node holds its state in memory.
const CACHE_BYTES: usize = 16 << 20;
