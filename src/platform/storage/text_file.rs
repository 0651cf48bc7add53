//! Reads the files and streams that users or other programs provide, each up to a limit.
//!
//! A regular file that is too long is refused by its length, and anything else, such as a pipe or
//! `/dev/zero`, as soon as it exceeds the limit. The error is `FileTooLarge`, and names the limit.
//! A limit applies to the text, so a byte-order mark does not count, and UTF-16 gets twice the
//! bytes.
//!
//! The data that a process has stored itself is out of scope, because it must open at any size.

use std::cell::Cell;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use tokio::io::{AsyncRead, AsyncReadExt};
use tradewind_model::limits::{FILE_SET_BYTES, RESPOND_BODY_BYTES};
use tradewind_model::text::file_text;

const UTF8_MARK: &[u8] = b"\xef\xbb\xbf";
const UTF16_MARKS: [&[u8]; 2] = [b"\xff\xfe", b"\xfe\xff"];

/// Reads a file as text. An invalid encoding is `InvalidData`.
pub fn read(path: &Path, limit: usize) -> io::Result<String> {
    decode(&read_bytes(path, limit)?)
}

/// Reads a stream, such as standard input, as text. An invalid encoding is `InvalidData`.
pub fn read_from(source: impl Read, limit: usize) -> io::Result<String> {
    decode(&read_limited(source, 0, limit)?)
}

/// Reads a file without decoding it.
pub fn read_bytes(path: &Path, limit: usize) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    let length = file.metadata()?.len();
    read_limited(file, length, limit)
}

/// Reads the output of a child process without decoding it.
pub async fn read_output(source: impl AsyncRead + Unpin, limit: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    source.take(limit as u64 + 1).read_to_end(&mut bytes).await?;
    if bytes.len() > limit {
        return Err(too_large("the output", limit));
    }
    Ok(bytes)
}

/// Decodes the content of a file. An invalid encoding is `InvalidData`.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    file_text::decode(bytes).map_err(|why| io::Error::new(ErrorKind::InvalidData, why))
}

/// Checks the total length of files that are about to be read, each with `limit`.
///
/// A file that is missing, or too long in any encoding, does not count. Reading it fails
/// immediately, with an error that can name the file.
pub fn check_total(
    paths: impl IntoIterator<Item = impl AsRef<Path>>,
    limit: usize,
) -> io::Result<()> {
    let longest = max_length(UTF16_MARKS[0], limit);
    let lengths = paths.into_iter().filter_map(|path| Some(path.as_ref().metadata().ok()?.len()));
    check_sum(lengths.filter(|length| *length <= longest).sum())
}

/// Reads the error pages that rule files include, and limits their sum. A page counts each time it
/// is included, because each rule gets its own copy.
#[derive(Default)]
pub struct IncludedPages {
    total_bytes: Cell<u64>,
}

impl IncludedPages {
    pub fn read(&self, path: &Path) -> io::Result<String> {
        check_sum(self.total_bytes.get())?;

        let bytes = read_bytes(path, RESPOND_BODY_BYTES)?;
        self.total_bytes.update(|total| total + bytes.len() as u64);
        check_sum(self.total_bytes.get())?;
        decode(&bytes)
    }
}

/// Reads a source whose metadata states `length`. Pipes and devices state zero, and a file may grow
/// while it is read.
fn read_limited(mut source: impl Read, length: u64, limit: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let head_length = source.by_ref().take(UTF8_MARK.len() as u64).read_to_end(&mut bytes)?;
    let max_length = max_length(&bytes, limit);
    if length > max_length {
        return Err(too_large("the input", limit));
    }

    // A terminal signals the end of its input only once, so do not read beyond it.
    if head_length == UTF8_MARK.len() {
        bytes.reserve_exact(length as usize);
        source.take((max_length + 1).saturating_sub(head_length as u64)).read_to_end(&mut bytes)?;
    }

    if bytes.len() as u64 > max_length {
        return Err(too_large("the input", limit));
    }
    Ok(bytes)
}

/// The most bytes of a file that begins with `head`.
fn max_length(head: &[u8], limit: usize) -> u64 {
    let length = if head.starts_with(UTF8_MARK) {
        UTF8_MARK.len() + limit
    } else if let Some(mark) = UTF16_MARKS.iter().find(|mark| head.starts_with(mark)) {
        mark.len() + 2 * limit
    } else {
        limit
    };
    length as u64
}

fn check_sum(total_bytes: u64) -> io::Result<()> {
    if total_bytes > FILE_SET_BYTES as u64 {
        return Err(too_large("all files together", FILE_SET_BYTES));
    }
    Ok(())
}

fn too_large(subject: &str, limit: usize) -> io::Error {
    let size = if limit.is_multiple_of(1 << 20) {
        format!("{} MiB", limit >> 20)
    } else {
        format!("{} KiB", limit >> 10)
    };
    io::Error::new(ErrorKind::FileTooLarge, format!("{subject} must not exceed {size}"))
}

#[cfg(test)]
mod tests {
    use tempfile::NamedTempFile;
    use tradewind_model::limits::RULE_TEXT_BYTES;
    use tradewind_test_support::saved_forms;

    use super::*;

    const LIMIT: usize = 1 << 10;

    fn sparse_file(length: usize) -> NamedTempFile {
        let file = NamedTempFile::new().unwrap();
        file.as_file().set_len(length as u64).unwrap();
        file
    }

    #[test]
    fn limit_applies_to_text_in_every_encoding() {
        let file = NamedTempFile::new().unwrap();
        let longest = "a".repeat(LIMIT);

        for bytes in saved_forms(&longest) {
            std::fs::write(&file, &bytes).unwrap();
            assert_eq!(read(file.path(), LIMIT).unwrap(), longest);
            assert_eq!(read_from(&bytes[..], LIMIT).unwrap(), longest);
        }
        for bytes in saved_forms(&"a".repeat(LIMIT + 1)) {
            std::fs::write(&file, &bytes).unwrap();
            assert_eq!(read(file.path(), LIMIT).unwrap_err().kind(), ErrorKind::FileTooLarge);
            assert_eq!(read_from(&bytes[..], LIMIT).unwrap_err().kind(), ErrorKind::FileTooLarge);
        }
    }

    #[test]
    fn input_shorter_than_byte_order_mark_is_read() {
        for text in ["", "a", "ab", "abc"] {
            assert_eq!(read_from(text.as_bytes(), LIMIT).unwrap(), text);
        }
    }

    #[test]
    fn long_file_is_refused_before_it_is_read() {
        let mut content = io::Cursor::new([b'a'; LIMIT + 1]);

        let error = read_limited(&mut content, LIMIT as u64 + 1, LIMIT).unwrap_err();

        assert_eq!(error.to_string(), "the input must not exceed 1 KiB");
        assert_eq!(content.position(), UTF8_MARK.len() as u64);
    }

    #[test]
    fn endless_file_is_refused_at_limit() {
        let error = read(Path::new("/dev/zero"), 1 << 20).unwrap_err();

        assert_eq!(error.to_string(), "the input must not exceed 1 MiB");
    }

    #[tokio::test]
    async fn endless_output_is_refused_at_limit() {
        let longest = read_output(&[b'a'; LIMIT][..], LIMIT).await.unwrap();
        let error = read_output(tokio::io::repeat(b'a'), LIMIT).await.unwrap_err();

        assert_eq!(longest.len(), LIMIT);
        assert_eq!(error.kind(), ErrorKind::FileTooLarge);
    }

    #[test]
    fn total_length_of_files_is_limited() {
        let quarter = sparse_file(FILE_SET_BYTES / 4);
        let mut files = vec![&quarter; 4];
        assert!(check_total(&files, RULE_TEXT_BYTES).is_ok());

        let oversized = sparse_file(FILE_SET_BYTES);
        files.push(&oversized);
        assert!(check_total(&files, RULE_TEXT_BYTES).is_ok(), "its own error is more precise");

        let one_byte = sparse_file(1);
        files.push(&one_byte);
        let error = check_total(&files, RULE_TEXT_BYTES).unwrap_err();
        assert_eq!(error.to_string(), "all files together must not exceed 256 MiB");
    }

    #[test]
    fn page_counts_each_time_it_is_included() {
        let page = NamedTempFile::new().unwrap();
        std::fs::write(&page, "gone").unwrap();
        let pages = IncludedPages { total_bytes: Cell::new(FILE_SET_BYTES as u64 - 4) };

        assert_eq!(pages.read(page.path()).unwrap(), "gone");
        assert_eq!(pages.read(page.path()).unwrap_err().kind(), ErrorKind::FileTooLarge);
    }
}
