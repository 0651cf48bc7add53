//! Reads a client's TLS hello, and finds its server name.
//!
//! rustls shows the name only if it could go on with the handshake, which it cannot with TLS 1.0 and 1.1.
//! For passthrough, only the target has to understand the rest of the hello.

use std::io::{self, ErrorKind};

use rustls::pki_types::DnsName;
use rustls::server::{Accepted, AcceptedAlert, Acceptor};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The most bytes that are kept. A hello with post-quantum keys has about 2 KiB.
pub(super) const HELLO_MAX: usize = 64 << 10;
/// The first byte of a handshake (RFC 8446, section 5.1).
pub(super) const HANDSHAKE_RECORD: u8 = 22;
/// The room for one read. rustls takes this much at once.
const READ_BYTES: usize = 4 << 10;
/// The content type and the version, which precede the length of a record.
const RECORD_PREFIX_BYTES: usize = 3;
/// The type of the message, and the length of its version and its random (RFC 8446, section 4.1.2).
const CLIENT_HELLO: [u8; 1] = [1];
const FIXED_BYTES: usize = 34;
/// The type of the extension, and that of its entry (RFC 6066, section 3).
const SERVER_NAME: [u8; 2] = [0, 0];
const HOST_NAME: [u8; 1] = [0];

/// The first bytes of a client.
pub(super) struct Hello {
    pub(super) bytes: Vec<u8>,
    /// What rustls makes of them.
    pub(super) accepted: Result<Accepted, (rustls::Error, AcceptedAlert)>,
}

/// Bytes that are read from the front.
struct Reader<'b>(&'b [u8]);

impl Hello {
    /// Reads until rustls accepts or refuses the bytes. The client gets no answer yet.
    pub(super) async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Hello> {
        let (mut acceptor, mut bytes) = (Acceptor::default(), Vec::new());
        while bytes.len() <= HELLO_MAX {
            let before = bytes.len();
            bytes.reserve(READ_BYTES);
            if (&mut *stream).take(READ_BYTES as u64).read_buf(&mut bytes).await? == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            let mut new = &bytes[before..];
            while !new.is_empty() && acceptor.read_tls(&mut new)? > 0 {}
            if let Some(accepted) = acceptor.accept().transpose() {
                return Ok(Hello { bytes, accepted });
            }
        }
        Err(io::Error::new(ErrorKind::InvalidData, "the hello exceeds 64 KiB"))
    }

    /// Begins this node's own handshake, or sends the alert that says why there is none.
    pub(super) async fn accept(
        self,
        stream: &mut (impl AsyncWrite + Unpin),
    ) -> io::Result<Accepted> {
        let (error, mut alert) = match self.accepted {
            Ok(accepted) => return Ok(accepted),
            Err(refusal) => refusal,
        };
        let mut record = Vec::new();
        alert.write_all(&mut record)?;
        // The error of the hello says more than that of a client that has left.
        let _ = stream.write_all(&record).await;
        Err(io::Error::new(ErrorKind::InvalidData, error))
    }
}

/// The server name of a complete hello, in lower case. A hello with several names has none, because its
/// target might read another one.
pub(crate) fn server_name(bytes: &[u8]) -> Option<String> {
    let mut records = Reader(bytes);
    let message = std::iter::from_fn(|| records.handshake_record()).collect::<Vec<_>>().concat();
    let mut hello = Reader(message.strip_prefix(&CLIENT_HELLO)?).vector(3)?;
    hello.bytes(FIXED_BYTES)?;
    let _session_id = hello.vector(1)?;
    let _cipher_suites = hello.vector(2)?;
    let _compression_methods = hello.vector(1)?;
    let mut extensions = hello.vector(2)?;
    let mut found = None;
    while let Some(kind) = extensions.bytes(2) {
        let content = extensions.vector(2)?;
        if kind == SERVER_NAME && found.replace(content).is_some() {
            return None;
        }
    }
    let mut names = Reader(found?.vector(2)?.0.strip_prefix(&HOST_NAME)?);
    let name = DnsName::try_from(names.vector(2)?.0).ok()?;
    let is_single = !names.0.starts_with(&HOST_NAME);
    is_single.then(|| name.as_ref().trim_end_matches('.').to_ascii_lowercase())
}

/// The length of the complete handshake records with which these bytes begin.
pub(crate) fn handshake_length(bytes: &[u8]) -> usize {
    let mut records = Reader(bytes);
    while records.handshake_record().is_some() {}
    bytes.len() - records.0.len()
}

impl<'b> Reader<'b> {
    fn bytes(&mut self, count: usize) -> Option<&'b [u8]> {
        self.0.split_off(..count)
    }

    /// The content behind a length of so many bytes (RFC 8446, section 3.4).
    fn vector(&mut self, length_bytes: usize) -> Option<Reader<'b>> {
        let digits = self.bytes(length_bytes)?;
        let length = digits.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte));
        self.bytes(length).map(Reader)
    }

    /// The content of the next record. Nothing is consumed unless that is a complete handshake record.
    fn handshake_record(&mut self) -> Option<&'b [u8]> {
        let mut rest = Reader(self.0);
        let [HANDSHAKE_RECORD, ..] = rest.bytes(RECORD_PREFIX_BYTES)? else { return None };
        let content = rest.vector(2)?;
        *self = rest;
        Some(content.0)
    }
}
