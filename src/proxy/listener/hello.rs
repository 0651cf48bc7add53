//! Reads a client's TLS hello, and finds its server name.
//!
//! The name is parsed here because rustls exposes it only for a hello that it supports, which
//! excludes TLS 1.0 and 1.1. Passthrough must work for these too, since only the target has to
//! understand them.

use std::io::{self, ErrorKind};

use rustls::pki_types::DnsName;
use rustls::server::{Accepted, AcceptedAlert, Acceptor};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The size limit of a buffered hello. A hello with post-quantum keys has about 2 KiB.
pub(super) const HELLO_MAX: usize = 64 << 10;
/// The first byte of a handshake (RFC 8446, section 5.1).
pub(super) const HANDSHAKE_RECORD: u8 = 22;
/// The size of one read, which is as much as rustls consumes at once.
const READ_BYTES: usize = 4 << 10;
/// The size of the content type and version fields, which precede the length of a TLS record.
const RECORD_PREFIX_BYTES: usize = 3;
/// The message type of a ClientHello (RFC 8446, section 4.1.2).
const CLIENT_HELLO: [u8; 1] = [1];
/// The length of the version and random fields at the start of a ClientHello.
const FIXED_BYTES: usize = 34;
/// The type of the server name extension (RFC 6066, section 3).
const SERVER_NAME: [u8; 2] = [0, 0];
/// The type of a host name entry in the server name extension.
const HOST_NAME: [u8; 1] = [0];

/// The first bytes that a TLS client has sent.
pub(super) struct ReceivedHello {
    pub(super) bytes: Vec<u8>,
    /// The result of parsing the bytes with rustls.
    pub(super) accepted: Result<Accepted, (rustls::Error, AcceptedAlert)>,
}

/// A cursor that consumes bytes from the front of a slice.
struct TlsCursor<'b>(&'b [u8]);

impl ReceivedHello {
    /// Reads until rustls accepts or refuses the bytes. The client gets no response yet.
    pub(super) async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<ReceivedHello> {
        let mut acceptor = Acceptor::default();
        let mut bytes = Vec::new();

        while bytes.len() <= HELLO_MAX {
            let before = bytes.len();
            bytes.reserve(READ_BYTES);
            if (&mut *stream).take(READ_BYTES as u64).read_buf(&mut bytes).await? == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }

            let mut new = &bytes[before..];
            while !new.is_empty() && acceptor.read_tls(&mut new)? > 0 {}
            if let Some(accepted) = acceptor.accept().transpose() {
                return Ok(ReceivedHello { bytes, accepted });
            }
        }

        Err(io::Error::new(ErrorKind::InvalidData, "the TLS ClientHello exceeds 64 KiB"))
    }

    /// Returns the accepted hello, with which this node can continue the handshake. If rustls has
    /// refused the hello, sends the alert and fails.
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
        // A write error is ignored, because the hello's error is more informative.
        let _ = stream.write_all(&record).await;
        Err(io::Error::new(ErrorKind::InvalidData, error))
    }
}

/// Returns the server name of a complete hello, in lower case. Returns `None` if there are several
/// names, because the target might choose a different name than this node.
pub(crate) fn server_name(bytes: &[u8]) -> Option<String> {
    let mut records = TlsCursor(bytes);
    let message = std::iter::from_fn(|| records.handshake_record()).collect::<Vec<_>>().concat();

    let mut hello = TlsCursor(message.strip_prefix(&CLIENT_HELLO)?).vector(3)?;
    hello.bytes(FIXED_BYTES)?;
    let _session_id = hello.vector(1)?;
    let _cipher_suites = hello.vector(2)?;
    let _compression_methods = hello.vector(1)?;

    let mut extensions = hello.vector(2)?;
    let mut found = None;
    while let Some(kind) = extensions.bytes(2) {
        let content = extensions.vector(2)?;
        if kind == SERVER_NAME {
            if found.is_some() {
                return None;
            }
            found = Some(content);
        }
    }

    let mut names = TlsCursor(found?.vector(2)?.0.strip_prefix(&HOST_NAME)?);
    let name = DnsName::try_from(names.vector(2)?.0).ok()?;
    let is_single = !names.0.starts_with(&HOST_NAME);
    is_single.then(|| name.as_ref().trim_end_matches('.').to_ascii_lowercase())
}

/// Returns the total length of the complete handshake records at the start of `bytes`.
pub(crate) fn handshake_length(bytes: &[u8]) -> usize {
    let mut records = TlsCursor(bytes);
    while records.handshake_record().is_some() {}
    bytes.len() - records.0.len()
}

impl<'b> TlsCursor<'b> {
    fn bytes(&mut self, count: usize) -> Option<&'b [u8]> {
        self.0.split_off(..count)
    }

    /// Reads a vector whose length prefix has `length_bytes` bytes (RFC 8446, section 3.4).
    fn vector(&mut self, length_bytes: usize) -> Option<TlsCursor<'b>> {
        let digits = self.bytes(length_bytes)?;
        let length = digits.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte));
        self.bytes(length).map(TlsCursor)
    }

    /// Reads the content of the next record. Consumes nothing unless it is a complete handshake
    /// record.
    fn handshake_record(&mut self) -> Option<&'b [u8]> {
        let mut rest = TlsCursor(self.0);
        let [HANDSHAKE_RECORD, ..] = rest.bytes(RECORD_PREFIX_BYTES)? else { return None };
        let content = rest.vector(2)?;
        *self = rest;
        Some(content.0)
    }
}
