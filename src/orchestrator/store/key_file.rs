//! The file of the cluster key, which is separate from the store and changes only with a rotation.
//!
//! After a rotation, the file also has the links from the cluster's first key to the current key.
//!
//! Invariant: a key gets its final file name only once its store exists. An interrupted first start
//! leaves the key under a temporary name, and the next start continues from there.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use rand::TryRng;
use rand::rngs::SysRng;
use tradewind_control::messages::certificate_proto::{
    decode_previous_account_key, encode_previous_account_key,
};
use tradewind_control::messages::ledger_proto::{decode_key_link, encode_key_link};
use tradewind_identity::sealing::SealingKey;
use tradewind_model::ids::ClusterId;
use tradewind_model::ledger::key::{KeyLink, PrivateKey, Signature};
use tradewind_model::ledger::trust::Trust;
use tradewind_model::limits::SMALL_FILE_BYTES;
use tradewind_model::text::file_text;
use tradewind_platform::storage::text_file;

use super::error::StoreError;

/// The current cluster key, and the rotations that led to it.
#[derive(Clone)]
pub(crate) struct ClusterKeys {
    pub(crate) key: PrivateKey,
    /// The rotations, oldest first.
    pub(crate) links: Vec<KeyLink>,
    /// The previous key's signature on the CA that was created with the current key. It lets nodes
    /// that do not know of the rotation accept that CA.
    pub(crate) vouched: Option<Signature>,
    /// The keys that encrypted the ACME account before each rotation, by the rotation's serial
    /// number. They let the fleet keep its account, and reveal nothing about the previous cluster
    /// keys.
    pub(crate) previous_account_keys: BTreeMap<u64, SealingKey>,
}

impl ClusterKeys {
    pub(crate) fn first(key: PrivateKey) -> ClusterKeys {
        ClusterKeys {
            key,
            links: Vec::new(),
            vouched: None,
            previous_account_keys: BTreeMap::new(),
        }
    }

    /// The id of the cluster, which is derived from its first key.
    pub(crate) fn cluster(&self) -> ClusterId {
        let first = self.links.first().map_or_else(|| self.key.public(), |link| link.old);
        first.cluster()
    }

    /// Returns the set of trusted keys: the first cluster key and all its successors.
    pub(crate) fn trust(&self) -> Trust {
        let first = self.links.first().map_or_else(|| self.key.public(), |link| link.old);
        let mut trust = Trust::configured(vec![first]);
        for link in &self.links {
            trust.follow(link);
        }
        trust
    }
}

/// The final path of the key file, and the temporary path that it has during the first start.
pub(crate) struct KeyFile {
    path: PathBuf,
    new_path: PathBuf,
}

impl KeyFile {
    pub(crate) fn within(directory: &Path) -> KeyFile {
        KeyFile { path: directory.join(NAME), new_path: directory.join(NEW_NAME) }
    }

    /// Reads the key under its final name, which exists once a first start has completed.
    pub(crate) fn settled(&self) -> Result<Option<ClusterKeys>, StoreError> {
        read(&self.path)
    }

    /// Returns the key for a first start. Creates it under its temporary name if there is none.
    pub(crate) fn begun(&self) -> Result<ClusterKeys, StoreError> {
        if let Some(key) = read(&self.new_path)? {
            return Ok(key);
        }

        let key = ClusterKeys::first(new_key(&self.path)?);
        // A draft is written and renamed, so that a partly written file is never taken for a key.
        let draft = self.new_path.with_extension("draft");
        write(&draft, &key).map_err(StoreError::io("write", &draft))?;
        fs::rename(&draft, &self.new_path).map_err(StoreError::io("rename", &draft))?;
        self.sync_directory()?;
        Ok(key)
    }

    /// The key of a first start that was cut short, if there was one.
    pub(crate) fn unfinished(&self) -> Result<Option<ClusterKeys>, StoreError> {
        read(&self.new_path)
    }

    /// Renames the key to its final name. Call this once the store exists.
    pub(crate) fn settle(&self) -> Result<(), StoreError> {
        self.sync_directory()?;
        fs::rename(&self.new_path, &self.path).map_err(StoreError::io("rename", &self.new_path))?;
        self.sync_directory()
    }

    /// Rewrites the key file of a running orchestrator, if the file is gone.
    pub(crate) fn restore(&self, keys: &ClusterKeys) -> Result<(), StoreError> {
        if self.settled()?.is_some() { Ok(()) } else { self.replace(keys) }
    }

    /// Replaces the key file atomically.
    pub(crate) fn replace(&self, keys: &ClusterKeys) -> Result<(), StoreError> {
        let directory = self.path.parent().unwrap_or(Path::new("."));
        fs::create_dir_all(directory).map_err(StoreError::io("make", directory))?;

        let draft = self.new_path.with_extension("draft");
        write(&draft, keys).map_err(StoreError::io("write", &draft))?;
        fs::rename(&draft, &self.path).map_err(StoreError::io("rename", &draft))?;
        self.sync_directory()
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    fn sync_directory(&self) -> Result<(), StoreError> {
        let directory = self.path.parent().unwrap_or(Path::new("."));
        File::open(directory)
            .and_then(|opened| opened.sync_all())
            .map_err(StoreError::io("sync", directory))
    }
}

/// A random key for the file at `path`.
pub(crate) fn new_key(path: &Path) -> Result<PrivateKey, StoreError> {
    let mut seed = [0u8; 32];
    SysRng.try_fill_bytes(&mut seed).map_err(|_| {
        StoreError::io("generate a key", path)(io::Error::other(
            "the system's random number generator failed",
        ))
    })?;
    Ok(PrivateKey::from_seed(seed))
}

fn read(path: &Path) -> Result<Option<ClusterKeys>, StoreError> {
    let text = match text_file::read_bytes(path, SMALL_FILE_BYTES) {
        // Editors may have added a byte-order mark and carriage returns to a copy.
        Ok(bytes) => file_text::decode_lossy(&bytes).text.replace('\r', ""),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(StoreError::io("read", path)(error)),
    };

    let keys = text.strip_prefix(HEADER).and_then(parse);
    keys.map(Some).ok_or_else(|| StoreError::BadKey(path.to_owned()))
}

/// Parses a key file: the seed of the key, then `link HEX` for each rotation, and `vouched HEX`.
fn parse(text: &str) -> Option<ClusterKeys> {
    let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let seed = HEXLOWER_PERMISSIVE.decode(lines.next()?.as_bytes()).ok()?.try_into().ok()?;
    let mut keys = ClusterKeys::first(PrivateKey::from_seed(seed));

    for line in lines {
        let (word, value) = line.split_once(' ')?;
        let value = HEXLOWER_PERMISSIVE.decode(value.as_bytes()).ok()?;
        match word {
            "link" => {
                let link = decode_key_link(&value).ok()?;
                let account_key = SealingKey::read(&decode_previous_account_key(&value));
                keys.previous_account_keys.extend(account_key.map(|key| (link.serial, key)));
                keys.links.push(link);
            }
            "vouched" => keys.vouched = Some(Signature(value.try_into().ok()?)),
            _ => return None,
        }
    }

    // Reject the file unless its chain of rotations ends at its key. Otherwise it was pieced
    // together from different files.
    (keys.trust().newest() == Some(keys.key.public())).then_some(keys)
}

fn write(path: &Path, keys: &ClusterKeys) -> io::Result<()> {
    let mut options = OpenOptions::new();
    let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(path)?;
    file.write_all(HEADER.as_bytes())?;
    writeln!(file, "{}", HEXLOWER.encode(&keys.key.seed()))?;

    for link in &keys.links {
        let mut bytes = encode_key_link(link);
        // The account key is stored inside the link, because readers of the file refuse unknown
        // lines but ignore unknown fields.
        if let Some(key) = keys.previous_account_keys.get(&link.serial) {
            bytes.extend(encode_previous_account_key(&key.bytes()));
        }
        writeln!(file, "link {}", HEXLOWER.encode(&bytes))?;
    }

    if let Some(vouched) = &keys.vouched {
        writeln!(file, "vouched {}", HEXLOWER.encode(&vouched.0))?;
    }
    file.sync_all()
}

const NAME: &str = "cluster.key";
const NEW_NAME: &str = "cluster.key.new";
const HEADER: &str = "tradewind cluster key v1: keep a copy in a safe place\n";

#[cfg(test)]
mod tests {
    use tradewind_model::ids::Epoch;

    use super::*;

    #[test]
    fn reads_key_file_with_bom_and_crlf() {
        let directory = tempfile::tempdir().unwrap();
        let file = KeyFile::within(directory.path());
        let mut keys = file.begun().unwrap();
        let (old, cluster) = (keys.key.clone(), keys.cluster());
        keys.key = PrivateKey::from_seed([7; 32]);
        keys.links.push(KeyLink::sign(&old, keys.key.public(), (cluster, 1, Epoch(9))));
        keys.vouched = Some(Signature([5; 64]));
        keys.previous_account_keys.insert(1, SealingKey::for_account(&old));
        file.replace(&keys).unwrap();

        fs::rename(&file.path, &file.new_path).unwrap();
        let text = fs::read_to_string(&file.new_path).unwrap();
        fs::write(&file.path, format!("\u{feff}{}", text.replace('\n', "\r\n"))).unwrap();

        let read = file.settled().unwrap().unwrap();
        assert_eq!(read.key.seed(), keys.key.seed());
        assert_eq!(read.cluster(), cluster);
        assert_eq!(read.previous_account_keys, keys.previous_account_keys);
        assert_eq!((read.links, read.vouched), (keys.links, keys.vouched));

        fs::write(&file.path, text.replace("link ", "knot ")).unwrap();
        assert!(file.settled().is_err());
    }
}
