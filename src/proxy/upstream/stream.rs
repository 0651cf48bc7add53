//! The byte stream of a connection to a target: TCP or TLS, possibly with a simulated distance.

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;
use tradewind_platform::net::distance::Delayed;
use tradewind_platform::net::tcp;

pub(crate) trait TargetStream: AsyncRead + AsyncWrite + Unpin {
    /// Makes dropping the stream reset the connection instead of closing it (RFC 9293, section
    /// 3.5.2).
    fn reset_on_drop(&mut self) {}

    /// Returns [`tcp::missed_acknowledgements`] for the socket, which takes several system calls.
    fn missed_acknowledgements(&self) -> Option<u32> {
        None
    }

    /// Returns the TCP socket beneath TLS and other layers. It is only for kernel queries, not for
    /// I/O.
    fn carrier(&self) -> Option<&TcpStream> {
        None
    }

    /// Returns the TCP socket if no layer transforms the bytes, so that it can be used for I/O.
    fn socket(&self) -> Option<&TcpStream> {
        None
    }
}

impl<T: TargetStream> TargetStream for Delayed<T> {
    fn carrier(&self) -> Option<&TcpStream> {
        self.inner().carrier()
    }

    fn reset_on_drop(&mut self) {
        self.inner_mut().reset_on_drop();
    }

    fn missed_acknowledgements(&self) -> Option<u32> {
        self.inner().missed_acknowledgements()
    }
}

impl TargetStream for TcpStream {
    fn carrier(&self) -> Option<&TcpStream> {
        Some(self)
    }

    fn reset_on_drop(&mut self) {
        // If this fails the connection is closed as usual.
        let _ = self.set_zero_linger();
    }

    fn missed_acknowledgements(&self) -> Option<u32> {
        tcp::missed_acknowledgements(self)
    }

    fn socket(&self) -> Option<&TcpStream> {
        Some(self)
    }
}

impl<T: TargetStream> TargetStream for TlsStream<T> {
    fn carrier(&self) -> Option<&TcpStream> {
        self.get_ref().0.carrier()
    }

    fn reset_on_drop(&mut self) {
        self.get_mut().0.reset_on_drop();
    }

    fn missed_acknowledgements(&self) -> Option<u32> {
        self.get_ref().0.missed_acknowledgements()
    }
}

impl<T: TargetStream + ?Sized> TargetStream for Box<T> {
    fn carrier(&self) -> Option<&TcpStream> {
        (**self).carrier()
    }

    fn reset_on_drop(&mut self) {
        (**self).reset_on_drop();
    }

    fn missed_acknowledgements(&self) -> Option<u32> {
        (**self).missed_acknowledgements()
    }

    fn socket(&self) -> Option<&TcpStream> {
        (**self).socket()
    }
}
