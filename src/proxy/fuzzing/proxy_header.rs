//! The fuzz target `proxy_header`: the first bytes of a connection from a load balancer.
//!
//! The PROXY protocol parser needs a real socket, because it peeks. A pair of Unix sockets stands
//! in for TCP, so no port is used.

use std::io::Write;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};

use crate::listener::proxy_protocol;
use crate::listener::proxy_protocol::Announced;

/// The longest input. It exceeds the longest header, but fits into a socket's buffer.
const INPUT_BYTES_MAX: usize = 4_096;

thread_local! {
    static RUNTIME: Runtime =
        Builder::new_current_thread().enable_io().build().expect("a runtime can be created");
}

/// Reads bytes as the start of a connection; returns whether they begin with a valid header.
///
/// # Panics
/// If the reader consumes more or less than the header, if the bytes after the header change the
/// result, or if an incomplete header is accepted.
pub fn check(bytes: &[u8]) -> bool {
    let bytes = &bytes[..bytes.len().min(INPUT_BYTES_MAX)];
    let Some((announced, rest)) = read(bytes) else { return false };

    let (header, payload) = bytes.split_at(header_length(bytes));
    assert_eq!(rest, payload);
    assert_eq!(read(header), Some((announced, Vec::new())));
    assert_eq!(read(&header[..header.len() - 1]), None);
    true
}

/// The length of an accepted header according to `proxy-protocol.txt`, sections 2.1 and 2.2.
fn header_length(bytes: &[u8]) -> usize {
    if bytes.starts_with(b"\r\n\r\n\0\r\nQUIT\n") {
        return 16 + usize::from(u16::from_be_bytes([bytes[14], bytes[15]]));
    }

    assert!(bytes.starts_with(b"PROXY "));
    let line_end = bytes.windows(2).position(|pair| pair == b"\r\n");
    let length = line_end.expect("version 1 ends with CR LF") + 2;
    assert!(length <= 107);
    length
}

/// Returns the header and the bytes that are left in the socket.
fn read(bytes: &[u8]) -> Option<(Announced, Vec<u8>)> {
    let (mut sender, receiver) = UnixStream::pair().expect("two descriptors are available");
    sender.write_all(bytes).expect("the input fits into the socket's buffer");
    drop(sender);
    receiver.set_nonblocking(true).expect("the socket is open");

    RUNTIME.with(|runtime| {
        runtime.block_on(async {
            let stream = TcpStream::from_std(OwnedFd::from(receiver).into());
            let mut stream = stream.expect("the runtime has an IO driver");
            let announced = proxy_protocol::read(&mut stream).await.ok()?;

            let mut rest = Vec::new();
            stream.read_to_end(&mut rest).await.expect("the sender has closed the socket");
            Some((announced, rest))
        })
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn proxy_protocol_parser_never_overreads_fuzz_seeds() {
        crate::fuzzing::seeds::run("proxy_header", super::check);
    }
}
