//! Checks in the responses and in the access log that a proxy has done all the work of `--work
//! site`.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use flate2::read::GzDecoder;
use http::header::{
    CONTENT_ENCODING, REFERRER_POLICY, STRICT_TRANSPORT_SECURITY, X_CONTENT_TYPE_OPTIONS,
    X_FRAME_OPTIONS,
};
use http::response::Parts;
use http::{HeaderName, StatusCode};
use memchr::memmem;

use super::content::{PREFIX, Resource};
use crate::lab::load::AnyError;

/// What the filter `responseHeaders` adds for `security: true`.
const SECURITY_HEADERS: [HeaderName; 4] =
    [STRICT_TRANSPORT_SECURITY, X_CONTENT_TYPE_OPTIONS, X_FRAME_OPTIONS, REFERRER_POLICY];

/// Checks the status and the security headers. Also checks that text is gzipped, and that images
/// are not.
pub(super) fn head(resource: &Resource, head: &Parts) -> Result<(), AnyError> {
    if head.status != StatusCode::OK {
        return Err(format!("unexpected status {}", head.status).into());
    }
    if let Some(name) = SECURITY_HEADERS.iter().find(|name| !head.headers.contains_key(*name)) {
        return Err(format!("missing header {name}").into());
    }

    let coding = head.headers.get(CONTENT_ENCODING).map_or(Ok("identity"), |it| it.to_str())?;
    let expected = if resource.is_text() { "gzip" } else { "identity" };
    if coding != expected {
        return Err(format!("expected content encoding {expected}, got {coding}").into());
    }
    Ok(())
}

/// Checks that a body is the origin's, and that text has become smaller.
pub(super) fn body(resource: &Resource, received: &[u8]) -> Result<(), AnyError> {
    let mut decoded = Vec::new();
    if resource.is_text() {
        GzDecoder::new(received).read_to_end(&mut decoded)?;
    } else {
        decoded.extend_from_slice(received);
    }

    if decoded != resource.body {
        return Err("the response body differs from the origin's body".into());
    }
    if resource.is_text() && received.len() >= decoded.len() {
        return Err("compression did not reduce the body size".into());
    }
    Ok(())
}

/// Follows an access log of any format.
pub(super) struct LogReader {
    file: File,
    /// The beginning of a line that is not yet complete.
    rest: Vec<u8>,
    lines: usize,
}

impl LogReader {
    pub(super) fn open(path: &Path) -> io::Result<LogReader> {
        Ok(LogReader { file: File::open(path)?, rest: Vec::new(), lines: 0 })
    }

    /// Reads new lines, and returns the total number of lines with a path of the site.
    pub(super) fn requests(&mut self) -> io::Result<usize> {
        self.file.read_to_end(&mut self.rest)?;
        let end = memchr::memrchr(b'\n', &self.rest).map_or(0, |last| last + 1);
        let lines = self.rest[..end].split(|byte| *byte == b'\n');
        self.lines += lines.filter(|line| memmem::find(line, PREFIX.as_bytes()).is_some()).count();
        self.rest.drain(..end);
        Ok(self.lines)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::super::content::PAGE_VIEW;
    use super::*;

    #[test]
    fn benchmark_rejects_responses_that_skip_required_work() {
        let (text, image) = (&PAGE_VIEW[0], &PAGE_VIEW[PAGE_VIEW.len() - 1]);
        let (mut parts, ()) = http::Response::new(()).into_parts();
        for name in SECURITY_HEADERS {
            assert!(head(image, &parts).unwrap_err().to_string().contains(name.as_str()));
            parts.headers.insert(name, "x".parse().unwrap());
        }
        for (coding, is_compressed) in [("identity", false), ("gzip", true)] {
            parts.headers.insert(CONTENT_ENCODING, coding.parse().unwrap());
            assert_eq!(head(text, &parts).is_ok(), is_compressed, "{coding}");
            assert_eq!(head(image, &parts).is_ok(), !is_compressed, "{coding}");
        }
        parts.status = StatusCode::TOO_MANY_REQUESTS;
        assert!(head(text, &parts).is_err());

        let gzip = |bytes: &[u8], level| {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::new(level));
            encoder.write_all(bytes).unwrap();
            encoder.finish().unwrap()
        };
        assert!(body(text, &gzip(&text.body, 1)).is_ok());
        assert!(body(text, &gzip(&text.body, 0)).is_err());
        assert!(body(text, &gzip(&text.body[1..], 1)).is_err());
        assert!(body(image, &image.body).is_ok());
        assert!(body(image, &image.body[1..]).is_err());
    }

    #[test]
    fn log_reader_counts_only_complete_lines() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        let mut log = LogReader::open(file.path()).unwrap();
        write!(file, "started\nGET /shop/a /shop/a\nGET /sh").unwrap();
        assert_eq!(log.requests().unwrap(), 1);
        writeln!(file, "op/b").unwrap();
        assert_eq!([log.requests().unwrap(), log.requests().unwrap()], [2, 2]);
    }
}
