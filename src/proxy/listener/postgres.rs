//! How a PostgreSQL client asks for TLS: it sends an SSLRequest, and begins its handshake after the
//! response.
//!
//! Invariant: nothing that the client has sent in clear text reaches a target (CVE-2021-23214).

use std::io::{self, ErrorKind};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The SSLRequest message, which consists of a length and a code (PostgreSQL manual, "Message
/// Formats").
pub(super) const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f];
const GSSENC_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x30];
/// The first byte of a PostgreSQL client. Neither TLS nor HTTP begins with this byte.
pub(super) const FIRST_BYTE: u8 = 0;
pub(super) const ALPN: &[u8] = b"postgresql";

/// Accepts a client's SSLRequest. Fails for any other message, because only TLS provides a server
/// name.
pub(super) async fn accept_tls(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
) -> io::Result<()> {
    let mut request = read_request(stream).await?;
    // Decline GSSAPI encryption, which a client with a Kerberos ticket asks for before TLS.
    if request == GSSENC_REQUEST {
        stream.write_all(b"N").await?;
        request = read_request(stream).await?;
    }

    if request != SSL_REQUEST {
        return Err(io::Error::new(
            ErrorKind::InvalidData,
            "the PostgreSQL client did not request TLS; connect with sslmode=require",
        ));
    }
    stream.write_all(b"S").await
}

/// Reads a request, together with any bytes that have already arrived after it.
async fn read_request(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut request = Vec::with_capacity(2 * SSL_REQUEST.len());
    while request.len() < SSL_REQUEST.len() {
        if stream.read_buf(&mut request).await? == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(request)
}
