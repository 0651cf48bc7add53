//! The fuzz target `hello`: the server name in the first bytes of a TLS connection.

use rustls::server::Acceptor;

use crate::listener::hello::{handshake_length, server_name};

/// Returns whether the bytes begin with a hello that has a server name.
///
/// # Panics
/// If rustls accepts the hello and reads another name, or if a target would not get all of the hello.
pub fn check(bytes: &[u8]) -> bool {
    let name = server_name(bytes);
    assert_eq!(server_name(&bytes[..handshake_length(bytes)]), name);

    let mut acceptor = Acceptor::default();
    let mut unread = bytes;
    while matches!(acceptor.read_tls(&mut unread), Ok(1..)) {}
    if let Ok(Some(accepted)) = acceptor.accept() {
        let hello = accepted.client_hello();
        assert_eq!(name.as_deref(), hello.server_name().map(|it| it.trim_end_matches('.')));
    }

    name.is_some()
}

#[cfg(test)]
mod tests {
    #[test]
    fn sni_parser_matches_rustls_on_fuzz_seeds() {
        crate::fuzzing::seeds::run("hello", super::check);
    }
}
