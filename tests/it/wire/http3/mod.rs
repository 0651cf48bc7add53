//! HTTP/3 for cases that are written for other versions: what the client of a case sends goes to the proxy
//! over HTTP/3, and what comes back is brought to it in the version of the case.

mod messages;
mod streams;

use std::net::SocketAddr;
use std::sync::Arc;

use quinn::crypto::rustls::QuicClientConfig;
use quinn::{ClientConfig, Connection, Endpoint};
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};

/// Two listeners in front of a proxy that speaks HTTP/3.
pub struct Translator {
    pub http1: SocketAddr,
    pub http2: SocketAddr,
    /// Dropped to end all connections.
    _runtime: Runtime,
}

impl Translator {
    /// For a proxy with this certificate, which is its own authority.
    pub fn start(proxy: SocketAddr, certificate: CertificateDer<'static>) -> Translator {
        let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        let [http1, http2] = runtime.block_on(async {
            let config = client_config(certificate);
            let mut addresses = Vec::new();
            for is_http2 in [false, true] {
                let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
                addresses.push(listener.local_addr().unwrap());
                tokio::spawn(accept(listener, config.clone(), proxy, is_http2));
            }
            addresses.try_into().unwrap()
        });
        Translator { http1, http2, _runtime: runtime }
    }
}

fn client_config(certificate: CertificateDer<'static>) -> ClientConfig {
    let mut roots = RootCertStore::empty();
    roots.add(certificate).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let tls = rustls::ClientConfig::builder_with_provider(provider);
    let tls = tls.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
    let mut tls = tls.with_no_client_auth();
    tls.alpn_protocols = vec![b"h3".to_vec()];
    ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).unwrap()))
}

/// Each connection of a client becomes one to the proxy, with its own UDP socket. A shared socket would
/// overflow during the flood of one case, and drop the handshakes of others.
async fn accept(listener: TcpListener, config: ClientConfig, proxy: SocketAddr, is_http2: bool) {
    while let Ok((stream, _)) = listener.accept().await {
        stream.set_nodelay(true).unwrap();
        let endpoint = Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
        let connecting = endpoint.connect_with(config.clone(), proxy, SERVER_NAME).unwrap();
        tokio::spawn(async move {
            let connection = connecting.await.expect("a connection over QUIC");
            translate(stream, connection, is_http2).await;
        });
    }
}

async fn translate(stream: TcpStream, connection: Connection, is_http2: bool) {
    if is_http2 {
        streams::translate(stream, &connection).await;
    } else {
        messages::translate(stream, &connection).await;
        connection.close(NO_ERROR.into(), b"");
    }
}

/// A name that the certificate has.
pub const SERVER_NAME: &str = "wire.test";
/// See RFC 9114, section 8.1.
const NO_ERROR: u32 = 0x100;
