//! An abstraction over TCP and TLS connections, with or without simulated latency.

use hyper_util::client::legacy::connect::{Connected, Connection};
use tokio::io::{AsyncRead, AsyncWrite};

/// A bidirectional byte stream over any transport.
pub trait IoStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> IoStream for T {}

/// Lets hyper's client use a boxed stream.
impl Connection for Box<dyn IoStream> {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}
