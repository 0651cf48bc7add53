//! Pingora in front of one origin, with nothing logged: for `tradewind bench proxy` and `warm.py`.
//!
//! pingora-bench LISTEN TLS_LISTEN CERTIFICATE KEY ORIGIN [THREADS [ORIGIN_CA]]
//!
//! The default is one thread. With a CA file, the origin is reached over TLS as `localhost`.

use std::error::Error;
use std::net::SocketAddr;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use async_trait::async_trait;
use pingora::http::{RequestHeader, ResponseHeader};
use pingora::proxy::{ProxyHttp, Session, http_proxy_service};
use pingora::server::Server;
use pingora::server::configuration::ServerConf;
use pingora::upstreams::peer::HttpPeer;

const USAGE: &str = "pingora-bench LISTEN TLS_LISTEN CERTIFICATE KEY ORIGIN [THREADS [ORIGIN_CA]]";
/// The requests that share an HTTP/2 connection to the origin. Pingora's default is one.
const MAX_STREAMS: usize = 100;

/// Every request goes to the same place.
struct ToOrigin {
    address: SocketAddr,
    uses_tls: bool,
}

#[async_trait]
impl ProxyHttp for ToOrigin {
    /// The request's id.
    type CTX = String;

    fn new_ctx(&self) -> String {
        static REQUESTS: AtomicU64 = AtomicU64::new(0);
        REQUESTS.fetch_add(1, Relaxed).to_string()
    }

    async fn upstream_peer(
        &self,
        _session: &mut Session,
        _id: &mut String,
    ) -> pingora::Result<Box<HttpPeer>> {
        if !self.uses_tls {
            return Ok(Box::new(HttpPeer::new(self.address, false, String::new())));
        }

        let mut peer = HttpPeer::new(self.address, true, "localhost".to_owned());
        peer.options.set_http_version(2, 1);
        peer.options.max_h2_streams = MAX_STREAMS;
        Ok(Box::new(peer))
    }

    /// Adds the fields that Tradewind adds.
    async fn upstream_request_filter(
        &self,
        session: &mut Session,
        request: &mut RequestHeader,
        id: &mut String,
    ) -> pingora::Result<()> {
        if let Some(address) = session.client_addr().and_then(|address| address.as_inet()) {
            request.insert_header("X-Forwarded-For", address.ip().to_string())?;
        }
        if let Some(host) = request.headers.get("host").cloned() {
            request.insert_header("X-Forwarded-Host", host)?;
        }

        let uses_tls = session.digest().is_some_and(|digest| digest.ssl_digest.is_some());
        request.insert_header("X-Forwarded-Proto", if uses_tls { "https" } else { "http" })?;
        request.insert_header("Via", "1.1 bench")?;
        request.insert_header("CDN-Loop", "bench")?;
        request.insert_header("X-Request-Id", id.as_str())
    }

    async fn response_filter(
        &self,
        _session: &mut Session,
        response: &mut ResponseHeader,
        id: &mut String,
    ) -> pingora::Result<()> {
        response.insert_header("X-Request-Id", id.as_str())
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [listen, tls_listen, certificate, key, origin, optional @ ..] = arguments.as_slice() else {
        return Err(USAGE.into());
    };
    let settings = ServerConf {
        threads: optional.first().map_or(Ok(1), |threads| threads.parse())?,
        ca_file: optional.get(1).cloned(),
        ..ServerConf::default()
    };
    let proxy = ToOrigin { address: origin.parse()?, uses_tls: settings.ca_file.is_some() };

    let mut server = Server::new_with_opt_and_conf(None, settings);
    server.bootstrap();
    let mut service = http_proxy_service(&server.configuration, proxy);
    service.add_tcp(listen);
    service.add_tls(tls_listen, certificate, key)?;
    server.add_service(service);
    server.run_forever()
}
