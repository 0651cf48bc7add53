//! The node's private key: 32 bytes in a file that only its owner can read.
//!
//! The key is created at the first start, and synced to disk before use. An unreadable file is
//! never replaced. A file of the wrong length is renamed and replaced. This is logged as an error,
//! because overrides that were signed with the old key are lost.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use rand::Rng;
use tradewind_model::ledger::key::PrivateKey;

pub(super) fn read_or_create(path: &Path) -> io::Result<PrivateKey> {
    match fs::read(path) {
        Ok(bytes) => match <[u8; 32]>::try_from(bytes.as_slice()) {
            Ok(seed) => return Ok(PrivateKey::from_seed(seed)),
            Err(_) => {
                let renamed = super::file::free_name(path);
                tracing::error!(
                    length = bytes.len(), renamed_to = %renamed.display(),
                    "the node's key file is corrupt and has been renamed; generating a new key"
                );
                fs::rename(path, renamed)?;
            }
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }

    let mut seed = [0u8; 32];
    rand::rng().fill_bytes(&mut seed);
    write(path, &seed)?;
    Ok(PrivateKey::from_seed(seed))
}

/// Writes the key, and syncs it to the disk.
pub(super) fn write(path: &Path, seed: &[u8; 32]) -> io::Result<()> {
    let new = path.with_extension("key.new");
    let mut options = fs::OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600);

    let mut file = options.open(&new)?;
    file.write_all(seed)?;
    file.sync_all()?;

    fs::rename(&new, path)?;
    super::file::sync_directory_of(path)
}
