//! A file of records that is appended to, and rewritten when it has grown too large.
//!
//! A record has its length and a checksum in front, so one that a crash has cut off is recognised. The
//! file is created by the first write, and opened anew for each: during a hand-over two processes use it.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use super::private_file;

/// The length of a record, and its checksum.
const HEADER_BYTES: usize = 4 + 8;

/// A file of records. Its methods block.
#[derive(Debug)]
pub(crate) struct Journal {
    path: PathBuf,
    /// The size beyond which the file is rewritten.
    max_bytes: u64,
    /// Whether the file may end in an incomplete record, which would hide those appended after it.
    is_damaged: bool,
}

impl Journal {
    /// Opens a file that may not exist, and returns its intact records.
    pub(crate) fn open(path: PathBuf, max_bytes: u64) -> (Journal, Vec<Vec<u8>>) {
        let bytes = fs::read(&path).unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(path = %path.display(), %error, "a journal cannot be read");
            }
            Vec::new()
        });
        let (mut rest, mut records) = (&bytes[..], Vec::new());
        while let Some((record, after)) = split_record(rest) {
            records.push(record.to_vec());
            rest = after;
        }
        (Journal { path, max_bytes, is_damaged: !rest.is_empty() }, records)
    }

    /// Appends records and syncs them. If the file is too large or damaged, it is replaced by the
    /// records of `all` instead, which have to include the new ones.
    pub(crate) fn append(
        &mut self,
        records: &[Vec<u8>],
        all: impl FnOnce() -> Vec<Vec<u8>>,
    ) -> io::Result<()> {
        let size = fs::metadata(&self.path).map_or(0, |file| file.len());
        let must_rewrite = self.is_damaged || size > self.max_bytes;
        self.is_damaged = true;
        if must_rewrite {
            private_file::replace(&self.path, &framed(&all()))?;
        } else {
            let mut file =
                OpenOptions::new().append(true).create(true).mode(0o600).open(&self.path)?;
            file.write_all(&framed(records))?;
            file.sync_data()?;
        }
        if let Some(directory) = self.path.parent()
            && (must_rewrite || size == 0)
        {
            File::open(directory)?.sync_all()?;
        }
        self.is_damaged = false;
        Ok(())
    }
}

fn framed(records: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(records.iter().map(|it| HEADER_BYTES + it.len()).sum());
    for record in records {
        bytes.extend_from_slice(&u32::try_from(record.len()).unwrap_or(u32::MAX).to_be_bytes());
        bytes.extend_from_slice(&blake3::hash(record).as_bytes()[..8]);
        bytes.extend_from_slice(record);
    }
    bytes
}

/// The first record, if it is intact, and the bytes after it.
fn split_record(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (header, rest) = bytes.split_first_chunk::<HEADER_BYTES>()?;
    let (length, checksum) = header.split_first_chunk::<4>()?;
    let (record, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
    (blake3::hash(record).as_bytes()[..8] == *checksum).then_some((record, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_that_was_cut_off_hides_neither_earlier_nor_later_ones() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("journal");
        let [one, two, three] = ["one", "two", "three"].map(|text| text.as_bytes().to_vec());
        let (mut journal, records) = Journal::open(path.clone(), 1_000);
        assert!(records.is_empty() && !path.exists());
        journal.append(&[one.clone(), two], || unreachable!("the file is small")).unwrap();
        let bytes = fs::read(&path).unwrap();
        fs::write(&path, &bytes[..bytes.len() - 1]).unwrap();
        let (mut journal, records) = Journal::open(path.clone(), 1_000);
        assert_eq!(records, std::slice::from_ref(&one));
        let all = vec![one, three];
        journal.append(&all[1..], || all.clone()).unwrap();
        assert_eq!(Journal::open(path, 1_000).1, all);
    }

    #[test]
    fn the_file_stays_near_its_limit() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("journal");
        let (mut journal, _) = Journal::open(path.clone(), 100);
        for number in 0..10 {
            let newest = vec![vec![number; 30]];
            journal.append(&newest, || newest.clone()).unwrap();
            assert!(fs::metadata(&path).unwrap().len() <= 100 + 42);
            assert_eq!(Journal::open(path.clone(), 100).1.last(), newest.last());
        }
    }
}
