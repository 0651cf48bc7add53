//! The byte stream of a connection to a target: TCP or TLS, possibly with a simulated distance.

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// The byte stream of a connection to a target.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin {
    /// Makes the drop of the stream reset the connection instead of closing it (RFC 9293, section
    /// 3.5.2).
    fn reset_on_drop(&mut self) {}

    /// The socket, if the stream passes bytes to and from it as they are.
    fn socket(&self) -> Option<&TcpStream> {
        None
    }
}

impl Stream for TcpStream {
    fn reset_on_drop(&mut self) {
        // If this fails the connection is closed as usual.
        let _ = self.set_zero_linger();
    }

    fn socket(&self) -> Option<&TcpStream> {
        Some(self)
    }
}

impl Stream for Box<dyn Stream> {
    fn reset_on_drop(&mut self) {
        (**self).reset_on_drop();
    }

    fn socket(&self) -> Option<&TcpStream> {
        (**self).socket()
    }
}
