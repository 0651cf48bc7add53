//! TLS with targets: the trusted certificate authorities and the node's client certificate.
//!
//! A target's certificate is verified against the configured CAs, or else the public roots. The
//! filter `targetTls` overrides both for its rule.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use rustls::pki_types::ServerName;
use rustls::{AlertDescription, ClientConfig};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tradewind_model::lock::Locked;
use tradewind_platform::delegate_writes;
use tradewind_platform::tls::certified_key::UnusableFile;
use tradewind_platform::tls::client_files::{Alpn, ClientFiles};
use tradewind_platform::tls::verifier::reason;

use crate::transport::failure::RequestFailure;
use crate::upstream::endpoint::Endpoint;
use crate::upstream::stream::TargetStream;

/// The TLS configuration for targets, which can be reloaded from its files.
pub struct TargetTls {
    files: ClientFiles,
    /// When a TLS problem was last logged, by target name.
    logged: Mutex<BTreeMap<String, Instant>>,
}

impl TargetTls {
    /// Reads the files; see [`ClientFiles::new`].
    pub fn new(
        authorities: &[PathBuf],
        identity: Option<&Path>,
    ) -> Result<TargetTls, UnusableFile> {
        ClientFiles::new(authorities, identity).map(TargetTls::of)
    }

    pub fn of(files: ClientFiles) -> TargetTls {
        TargetTls { files, logged: Mutex::default() }
    }

    /// Reads the files again if they have changed, and returns whether they have.
    pub fn reload(&self) -> Result<bool, UnusableFile> {
        self.files.reload()
    }

    /// Returns the TLS configuration for fetching the keys of token issuers. It trusts both the
    /// public roots and the configured CAs, because a node may use public and private issuers.
    pub fn issuer_config(&self) -> Arc<ClientConfig> {
        self.files.current().issuers.clone()
    }

    /// Performs the TLS handshake with a target, and also returns whether HTTP/2 was negotiated.
    pub(crate) async fn connect<T>(
        &self,
        stream: T,
        endpoint: &Endpoint,
        alpn: Alpn,
    ) -> Result<(TlsStream<T>, bool), RequestFailure>
    where
        T: AsyncRead + AsyncWrite + Unpin,
    {
        let name = endpoint.name();
        let server =
            ServerName::try_from(name.to_string()).map_err(|_| RequestFailure::TlsCertificate)?;
        let config = self.files.for_target(endpoint.trust.as_ref(), alpn).map_err(|why| {
            self.log_refusal(name, &why.to_string());
            RequestFailure::TlsCertificate
        })?;

        let handshake = TlsConnector::from(config).connect(server, stream);
        let stream =
            handshake.await.map_err(|error| self.handshake_failure(&error, endpoint, alpn))?;

        let http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
        Ok((stream, http2))
    }

    /// Classifies and logs a handshake error.
    fn handshake_failure(
        &self,
        error: &io::Error,
        endpoint: &Endpoint,
        alpn: Alpn,
    ) -> RequestFailure {
        let name = endpoint.name();
        match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(rustls::Error::InvalidCertificate(why)) => {
                self.log_refusal(name, &reason(why));
                RequestFailure::TlsCertificate
            }
            Some(rustls::Error::AlertReceived(AlertDescription::NoApplicationProtocol))
                if alpn != Alpn::Any =>
            {
                RequestFailure::NoUpgrade
            }
            // The dialer tries again with other settings, so nothing is logged yet.
            _ if endpoint.after_refusal(RequestFailure::TlsFailed).is_some() => {
                RequestFailure::TlsFailed
            }
            _ => {
                self.log_failure(name, error);
                RequestFailure::TlsFailed
            }
        }
    }

    /// Returns whether a problem with `name` may be logged now, which is at most once a minute per
    /// name.
    fn claim_log(&self, name: &str) -> bool {
        let mut logged = self.logged.locked();
        logged.retain(|_, at| at.elapsed() < LOG_INTERVAL);

        let is_news = logged.len() < MAX_LOGGED_NAMES && !logged.contains_key(name);
        if is_news {
            logged.insert(name.to_string(), Instant::now());
        }
        is_news
    }

    fn log_failure(&self, name: &str, why: &io::Error) {
        if self.claim_log(name) {
            tracing::warn!(
                %name,
                %why,
                "TLS handshake with a target failed; the target must support TLS 1.2 or 1.3 and \
                 use an RSA, P-256, P-384 or Ed25519 key (or P-521 with TLS 1.3)"
            );
        }
    }

    fn log_refusal(&self, name: &str, why: &str) {
        if self.claim_log(name) {
            tracing::warn!(
                %name,
                %why,
                "target certificate verification failed; trust the CA or self-signed certificate \
                 with --target-ca or the targetTls filter. For a name mismatch, set serverName"
            );
        }
    }
}

/// A TLS connection that sends a closure alert when it is dropped (RFC 9112, section 9.8), as far
/// as that is possible without waiting.
pub(crate) struct ClosingTls<T: TargetStream> {
    stream: TlsStream<T>,
    is_reset: bool,
}

impl<T: TargetStream> ClosingTls<T> {
    pub(crate) fn new(stream: TlsStream<T>) -> ClosingTls<T> {
        ClosingTls { stream, is_reset: false }
    }
}

impl<T: TargetStream> TargetStream for ClosingTls<T> {
    fn rebind(&mut self) -> io::Result<()> {
        self.stream.rebind()
    }

    fn carrier(&self) -> Option<&TcpStream> {
        self.stream.carrier()
    }

    fn reset_on_drop(&mut self) {
        self.is_reset = true;
        self.stream.reset_on_drop();
    }

    fn missed_acknowledgements(&self) -> Option<u32> {
        self.stream.missed_acknowledgements()
    }
}

impl<T: TargetStream> Drop for ClosingTls<T> {
    fn drop(&mut self) {
        if !self.is_reset {
            let mut cx = Context::from_waker(Waker::noop());
            // An error only means that the alert was already sent or the connection is closed.
            let _ = Pin::new(&mut self.stream).poll_shutdown(&mut cx);
        }
    }
}

impl<T: TargetStream> AsyncRead for ClosingTls<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

delegate_writes!([T: TargetStream] ClosingTls<T>, stream);

impl std::fmt::Debug for TargetTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TargetTls")
    }
}

/// The minimum time between two log messages about the same target.
const LOG_INTERVAL: Duration = Duration::from_mins(1);
/// The maximum number of targets that are logged per `LOG_INTERVAL`.
const MAX_LOGGED_NAMES: usize = 64;
