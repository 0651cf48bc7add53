//! The fuzz target `control_stream`: a unidirectional stream of an HTTP/3 client.
//!
//! The reader needs a quinn stream, so each input gets a QUIC connection on the loopback. The
//! proxy's close code is compared with a model of RFC 9114, section 6.2.

use std::error::Error;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;

use quinn::{ClientConfig, ConnectionError, Endpoint, ServerConfig, VarInt};
use rustls::RootCertStore;
use rustls::pki_types::PrivatePkcs8KeyDer;
use tokio::runtime::{Builder, Runtime};

use crate::downstream::http3::control;
use crate::transport::http3::{codes, varint};

/// The longest input. It fits into the flow control window, so that the client can write before the
/// server reads.
const INPUT_BYTES_MAX: usize = 16 << 10;

/// How often an input is tried if the client receives a stateless reset instead of the close code.
///
/// A server forgets a closed connection after three probe timeouts (RFC 9000, section 10.2). A
/// stall of the process can therefore cause such a reset, whatever the input is.
const ATTEMPTS_MAX: usize = 5;

thread_local! {
    static ENDPOINTS: QuicEndpoints = QuicEndpoints::new().expect("the loopback has two free UDP ports");
}

/// Sends `bytes` as a stream and closes it. Returns whether the bytes were valid. Closing a
/// control or QPACK stream is itself an error, which is ignored here.
///
/// # Panics
/// If the proxy's close code differs from the model's.
pub fn check(bytes: &[u8]) -> bool {
    let bytes = &bytes[..bytes.len().min(INPUT_BYTES_MAX)];
    let attempt = |endpoints: &QuicEndpoints| {
        let code = endpoints.runtime.block_on(endpoints.close_code(bytes));
        code.expect("a connection on the loopback does not fail")
    };

    let code = (0..ATTEMPTS_MAX).find_map(|_| ENDPOINTS.with(attempt));
    let code = code.expect("not every connection ends with a stateless reset");
    assert_eq!(code, expected_code(bytes));
    code == codes::NO_ERROR || code == codes::CLOSED_CRITICAL_STREAM
}

fn expected_code(mut bytes: &[u8]) -> VarInt {
    const CONTROL: u64 = 0x0;
    const PUSH: u64 = 0x1;
    const QPACK_ENCODER: u64 = 0x2;
    const QPACK_DECODER: u64 = 0x3;

    match varint::read(&mut bytes) {
        Some(CONTROL) => first_violation(bytes).unwrap_or(codes::CLOSED_CRITICAL_STREAM),
        Some(PUSH) => codes::STREAM_CREATION_ERROR,
        Some(QPACK_ENCODER | QPACK_DECODER) => codes::CLOSED_CRITICAL_STREAM,
        _ => codes::NO_ERROR,
    }
}

/// The error code for the first frame that a control stream must not have (RFC 9114, section 7.2).
fn first_violation(mut frames: &[u8]) -> Option<VarInt> {
    const SETTINGS: u64 = 0x4;
    /// DATA, HEADERS, PUSH_PROMISE, and the four types that are reserved because HTTP/2 has them.
    const FORBIDDEN: [u64; 7] = [0x0, 0x1, 0x5, 0x2, 0x6, 0x8, 0x9];

    let mut has_settings = false;
    loop {
        let kind = varint::read(&mut frames)?;
        let length = varint::read(&mut frames)?;
        if !has_settings && kind != SETTINGS {
            return Some(codes::MISSING_SETTINGS);
        }
        if has_settings && (kind == SETTINGS || FORBIDDEN.contains(&kind)) {
            return Some(codes::FRAME_UNEXPECTED);
        }

        has_settings = true;
        frames = frames.get(usize::try_from(length).ok()?..)?;
    }
}

struct QuicEndpoints {
    client: Endpoint,
    server: Endpoint,
    runtime: Runtime,
}

impl QuicEndpoints {
    fn new() -> Result<QuicEndpoints, Box<dyn Error>> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let _entered = runtime.enter();

        let certified = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
        let certificate = certified.cert.der().clone();
        let key = PrivatePkcs8KeyDer::from(certified.signing_key.serialize_der());
        let mut roots = RootCertStore::empty();
        roots.add(certificate.clone())?;

        let loopback = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let config = ServerConfig::with_single_cert(vec![certificate], key.into())?;
        let server = Endpoint::server(config, loopback)?;
        let mut client = Endpoint::client(loopback)?;
        client.set_default_client_config(ClientConfig::with_root_certificates(Arc::new(roots))?);
        Ok(QuicEndpoints { client, server, runtime })
    }

    /// Sends `bytes` on a new connection, and returns the close code that the client receives. The
    /// code is `NO_ERROR` if the proxy leaves the connection open. Returns `None` if the client
    /// receives a stateless reset.
    async fn close_code(&self, bytes: &[u8]) -> Result<Option<VarInt>, Box<dyn Error>> {
        let connecting = self.client.connect(self.server.local_addr()?, "localhost")?;
        let server = self.server.accept().await.ok_or("the endpoint is closed")?.await?;
        let client = connecting.await?;
        let mut stream = client.open_uni().await?;
        stream.write_all(bytes).await?;
        stream.finish()?;

        control::read(server.accept_uni().await?, server.clone(), Rc::default()).await;
        // This has no effect if the proxy has already closed the connection.
        server.close(codes::NO_ERROR, b"");

        match client.closed().await {
            ConnectionError::ApplicationClosed(close) => Ok(Some(close.error_code)),
            ConnectionError::Reset => Ok(None),
            other => Err(other.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn control_stream_fuzz_seeds_close_with_specified_error_code() {
        crate::fuzzing::seeds::run("control_stream", super::check);
    }
}
