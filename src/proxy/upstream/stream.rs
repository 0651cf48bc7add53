//! The byte stream of a connection to a target: TCP or TLS, possibly with a simulated distance.

use std::io;
use std::os::fd::AsFd;

use tokio::io::{AsyncRead, AsyncWrite, Empty};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;
use tradewind_platform::net::distance::Delayed;
use tradewind_platform::net::tcp;

use crate::transport::outbox::Socket;

pub(crate) trait TargetStream: AsyncRead + AsyncWrite + Unpin + Send {
    /// Registers the stream's socket and timers with the current thread's runtime, after the stream
    /// has moved from another thread.
    fn rebind(&mut self) -> io::Result<()> {
        Ok(())
    }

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
    fn rebind(&mut self) -> io::Result<()> {
        self.renew_timers();
        self.inner_mut().rebind()
    }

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

impl TargetStream for Empty {}

impl TargetStream for Socket {
    fn rebind(&mut self) -> io::Result<()> {
        *self = Socket::new(TcpStream::from_std(self.as_fd().try_clone_to_owned()?.into())?);
        Ok(())
    }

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
    fn rebind(&mut self) -> io::Result<()> {
        self.get_mut().0.rebind()
    }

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
    fn rebind(&mut self) -> io::Result<()> {
        (**self).rebind()
    }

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
