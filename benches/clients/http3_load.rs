//! Loads a server over HTTP/3, for `benches/http3.py`: `http3_load ADDRESS CERTIFICATE REQUESTS CONNECTIONS STREAMS PATH`.
//!
//! Sends the same bytes again and again, and reads no more of a response than its status: most of what is
//! measured shall be the server. Fails unless every response is a 200.

use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::Instant;

use quinn::crypto::rustls::QuicClientConfig;
use quinn::{ClientConfig, Connection, Endpoint};
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

type AnyError = Box<dyn Error + Send + Sync>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), AnyError> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [address, certificate, requests, connections, streams, path] = &arguments[..] else {
        return Err("see the first lines of benches/clients/http3_load.rs".into());
    };
    let address: SocketAddr = address.parse()?;
    let config = config(certificate)?;
    let endpoint = Endpoint::client(SocketAddr::from(([127, 0, 0, 1], 0)))?;
    let (left, request) = (Arc::new(AtomicI64::new(requests.parse()?)), Arc::new(request(path)));
    let begun = Instant::now();
    let mut tasks = Vec::new();
    for _ in 0..connections.parse()? {
        let connection = endpoint.connect_with(config.clone(), address, "localhost")?.await?;
        // The control stream, with empty settings.
        let mut control = connection.open_uni().await?;
        control.write_all(&[0, 4, 0]).await?;
        for _ in 0..streams.parse()? {
            let (connection, left, request) = (connection.clone(), left.clone(), request.clone());
            tasks.push(tokio::spawn(async move {
                while left.fetch_sub(1, Relaxed) > 0 {
                    ask(&connection, &request).await?;
                }
                Ok::<_, AnyError>(())
            }));
        }
        tokio::spawn(async move {
            let _open = control;
            std::future::pending::<()>().await
        });
    }
    for task in tasks {
        task.await??;
    }
    println!("{requests} succeeded in {:.3} s", begun.elapsed().as_secs_f64());
    Ok(())
}

async fn ask(connection: &Connection, request: &[u8]) -> Result<(), AnyError> {
    let (mut to, mut from) = connection.open_bi().await?;
    to.write_all(request).await?;
    to.finish()?;
    let mut beginning = Vec::new();
    while let Some(chunk) = from.read_chunk(usize::MAX, true).await? {
        beginning.extend(chunk.bytes.iter().take(16 - beginning.len().min(16)));
    }
    // Behind the header of the frame, the status 200 has one byte of its own.
    match beginning.contains(&0xd9) {
        true => Ok(()),
        false => Err(format!("another status: {beginning:?}").into()),
    }
}

/// HEADERS with GET, https, the authority and the path, by the static table (RFC 9204).
fn request(path: &str) -> Vec<u8> {
    let mut section = vec![0, 0, 0xd1, 0xd7];
    for (name, value) in [(0x50, "localhost"), (0x51, path)] {
        section.extend([name, value.len() as u8]);
        section.extend(value.bytes());
    }
    [&[1, section.len() as u8][..], &section].concat()
}

fn config(certificate: &str) -> Result<ClientConfig, AnyError> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(certificate)?)?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut tls = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_root_certificates(roots)
        .with_no_client_auth();
    tls.alpn_protocols = vec![b"h3".to_vec()];
    Ok(ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls)?)))
}
