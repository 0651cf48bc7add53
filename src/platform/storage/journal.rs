//! A file of records that is appended to, and rewritten when it has grown too large.
//!
//! Each record begins with its length and a checksum, which reveal a record that a crash has
//! truncated. The first write creates the file. Every write reopens it, because two processes use
//! it during a hot restart. Records are read and written one at a time, so memory use does not grow
//! with the file.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::time::Duration;

use super::{deferred, private_file};

/// How long the owner of a journal waits before it retries a failed `append`.
pub const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The size of a record's header, which holds the length and the checksum.
const HEADER_BYTES: u64 = 4 + 8;

/// A file of records. Its methods block.
#[derive(Debug)]
pub struct JournalFile {
    path: PathBuf,
    /// The size beyond which the file is rewritten.
    max_bytes: u64,
    /// Whether the file may end in an incomplete record, which would hide those appended after it.
    is_damaged: bool,
}

impl JournalFile {
    /// Opens a file that may not exist, and passes its intact records to `take`.
    pub fn open(path: PathBuf, max_bytes: u64, take: impl FnMut(&[u8])) -> JournalFile {
        let is_damaged = match File::open(&path).and_then(|file| read_records(file, take)) {
            Ok(is_intact) => !is_intact,
            Err(error) if error.kind() == io::ErrorKind::NotFound => false,
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "failed to read a journal file");
                true
            }
        };
        JournalFile { path, max_bytes, is_damaged }
    }

    /// Appends records and syncs them. If the file is too large or corrupt, it is replaced by the
    /// records of `all` instead, which have to include the new ones.
    ///
    /// After an error, `deferred::failure` reports the file until a later call succeeds. That call
    /// needs no new records.
    pub fn append(
        &mut self,
        records: impl IntoIterator<Item = Vec<u8>>,
        all: impl IntoIterator<Item = Vec<u8>>,
    ) -> io::Result<()> {
        let result = self.write(records, all);
        deferred::record(&self.path, &result);
        result
    }

    fn write(
        &mut self,
        records: impl IntoIterator<Item = Vec<u8>>,
        all: impl IntoIterator<Item = Vec<u8>>,
    ) -> io::Result<()> {
        let size = fs::metadata(&self.path).map_or(0, |file| file.len());
        let must_rewrite = self.is_damaged || size > self.max_bytes;

        // Mark the file as corrupt until the write has succeeded, so that a failure causes a
        // rewrite.
        self.is_damaged = true;
        if must_rewrite {
            private_file::replace_with(&self.path, |file| write_records(file, all))?;
        } else {
            let mut file =
                OpenOptions::new().append(true).create(true).mode(0o600).open(&self.path)?;
            write_records(&mut file, records)?;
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

fn write_records(file: &mut File, records: impl IntoIterator<Item = Vec<u8>>) -> io::Result<()> {
    for record in records {
        let length = u32::try_from(record.len()).unwrap_or(u32::MAX).to_be_bytes();
        // Each record takes a single write, so that the records of two processes do not interleave.
        file.write_all(&[&length[..], &checksum(&record), &record].concat())?;
    }
    Ok(())
}

/// Passes records to `take` up to the first corrupt record. Returns whether the whole file is
/// intact.
fn read_records(file: File, mut take: impl FnMut(&[u8])) -> io::Result<bool> {
    let mut reader = BufReader::new(file);
    let mut read = |length: u64| -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        reader.by_ref().take(length).read_to_end(&mut bytes)?;
        Ok(bytes)
    };

    loop {
        let header = read(HEADER_BYTES)?;
        let Some((length, expected)) = header.split_first_chunk::<4>() else {
            return Ok(header.is_empty());
        };

        let record = read(u32::from_be_bytes(*length).into())?;
        if checksum(&record) != *expected {
            return Ok(false);
        }
        take(&record);
    }
}

fn checksum(record: &[u8]) -> [u8; 8] {
    let mut first = [0; 8];
    first.copy_from_slice(&blake3::hash(record).as_bytes()[..8]);
    first
}

#[cfg(test)]
mod tests {
    use std::iter;

    use super::*;

    fn open(path: &std::path::Path, max_bytes: u64) -> (JournalFile, Vec<Vec<u8>>) {
        let mut records = Vec::new();
        let journal = JournalFile::open(path.to_owned(), max_bytes, |it| records.push(it.to_vec()));
        (journal, records)
    }

    #[test]
    fn journal_recovers_from_truncated_record() {
        let [one, two, three] = ["one", "two", "three"].map(|text| text.as_bytes().to_vec());
        for missing in 1..HEADER_BYTES as usize + two.len() {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("journal");
            let (mut journal, records) = open(&path, 1_000);
            assert!(records.is_empty() && !path.exists());
            let unused = iter::from_fn(|| unreachable!("the file is small"));
            journal.append([one.clone(), two.clone()], unused).unwrap();
            let bytes = fs::read(&path).unwrap();
            fs::write(&path, &bytes[..bytes.len() - missing]).unwrap();
            let (mut journal, records) = open(&path, 1_000);
            assert_eq!(records, std::slice::from_ref(&one));
            let all = vec![one.clone(), three.clone()];
            journal.append([three.clone()], all.clone()).unwrap();
            assert_eq!(open(&path, 1_000).1, all);
        }
    }

    #[test]
    fn failed_append_is_reported_until_retry_succeeds() {
        let home = tempfile::tempdir().unwrap();
        let data = home.path().join("unmounted");
        let path = data.join("journal");
        let all = vec![b"one".to_vec()];
        let (mut journal, _) = open(&path, 1_000);

        assert!(journal.append(all.clone(), all.clone()).is_err());
        assert!(deferred::failure(&data).unwrap().contains("journal"));

        fs::create_dir(&data).unwrap();
        journal.append([], all.clone()).unwrap();

        assert_eq!(deferred::failure(&data), None);
        assert_eq!(open(&path, 1_000).1, all);
    }

    #[test]
    fn journal_file_size_stays_bounded() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("journal");
        let (mut journal, _) = open(&path, 100);
        for number in 0..10 {
            let newest = vec![vec![number; 30]];
            journal.append(newest.clone(), newest.clone()).unwrap();
            assert!(fs::metadata(&path).unwrap().len() <= 100 + 42);
            assert_eq!(open(&path, 100).1.last(), newest.last());
        }
    }

    #[test]
    fn journal_rewrite_streams_records_without_buffering() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("journal");
        fs::write(&path, "damaged").unwrap();
        let all = (0..3).map(|number| {
            let written = fs::metadata(directory.path().join("journal.new")).unwrap().len();
            assert_eq!(written, number * (HEADER_BYTES + 30));
            vec![0; 30]
        });
        open(&path, 100).0.append([], all).unwrap();
        assert_eq!(open(&path, 100).1.len(), 3);
    }
}
