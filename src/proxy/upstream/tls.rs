//! TLS with targets: the trusted certificate authorities and the node's client certificate.
//!
//! Certificates of targets are always verified: with the public root certificates, or the
//! configured authorities instead of them. Verification cannot be disabled.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use rustls::pki_types::ServerName;
use rustls::{AlertDescription, ClientConfig};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::proxy::transport::delegate::delegate_writes;
use crate::proxy::transport::failure::Failure;
use crate::proxy::upstream::stream::Stream;
use crate::tls::certified_key::{CertificateError, CertificateFiles, UnusableFile, digest};
use crate::tls::client::{self, Trust};
use crate::tls::file_watch::FileWatch;
use crate::tls::files::{authority_files, certificate_files, certificate_inputs};
use crate::tls::verifier::reason;

/// The TLS configuration for targets, which can be reloaded from its files.
pub(crate) struct TargetTls {
    authorities: Vec<PathBuf>,
    identity: Option<PathBuf>,
    current: ArcSwap<Configs>,
    /// The files as they were before the last successful reload.
    watch: Mutex<Option<FileWatch>>,
    /// When the refusal of a certificate was logged, by the name of the target.
    logged: Mutex<BTreeMap<String, Instant>>,
}

/// The TLS configuration of one moment.
struct Configs {
    /// Offers HTTP/2 and HTTP/1.1.
    any: Arc<ClientConfig>,
    /// Offers only HTTP/1.1, for exchanges that HTTP/2 cannot carry.
    http1: Arc<ClientConfig>,
    /// Also trusts the public CAs, and has neither ALPN nor a client certificate.
    issuers: Arc<ClientConfig>,
    /// The digest of the files.
    content: blake3::Hash,
}

/// The files as read.
struct Contents {
    authorities: Vec<(PathBuf, Vec<u8>)>,
    identity: Option<(PathBuf, CertificateFiles)>,
}

impl TargetTls {
    /// Trusts `authorities` (PEM files or their directories; none: the public root certificates),
    /// and authenticates with `identity` (a certificate chain and its key, in one file or beside each
    /// other) where a target requests it.
    pub(crate) fn new(
        authorities: &[PathBuf],
        identity: Option<&Path>,
    ) -> Result<TargetTls, UnusableFile> {
        let configs = Configs::new(&Contents::read(authorities, identity)?)?;
        let (authorities, identity) = (authorities.to_vec(), identity.map(Path::to_path_buf));
        Ok(TargetTls {
            authorities,
            identity,
            current: ArcSwap::from_pointee(configs),
            watch: Mutex::default(),
            logged: Mutex::default(),
        })
    }

    /// Reads the files again if they have changed, and returns whether they have. New connections use
    /// them. After an error the previous configuration stays in use.
    pub(crate) fn reload(&self) -> Result<bool, UnusableFile> {
        let mut watch = self.watch.lock().unwrap_or_else(PoisonError::into_inner);
        if watch.as_mut().is_some_and(|watch| !watch.poll()) {
            return Ok(false);
        }
        *watch = None;
        let next_watch = self.watch_files();
        let contents = Contents::read(&self.authorities, self.identity.as_deref())?;
        let has_changed = contents.digest() != self.current.load().content;
        if has_changed {
            self.current.store(Arc::new(Configs::new(&contents)?));
        }
        *watch = Some(next_watch);
        Ok(has_changed)
    }

    fn watch_files(&self) -> FileWatch {
        let configured: Vec<PathBuf> =
            self.authorities.iter().chain(&self.identity).cloned().collect();
        let authorities = self.authorities.iter().filter_map(|path| authority_files(path).ok());
        let identity = self.identity.as_deref().map(certificate_inputs);
        FileWatch::new(&configured, authorities.chain(identity).flatten().collect())
    }

    /// For other connections that are verified in the same way.
    pub(crate) fn client_config(&self) -> Arc<ClientConfig> {
        self.current.load().any.clone()
    }

    /// For fetching the keys of issuers. One node may use both a public and a private issuer.
    pub(crate) fn issuer_config(&self) -> Arc<ClientConfig> {
        self.current.load().issuers.clone()
    }

    /// Performs the handshake with a target whose certificate must cover `name`; also returns
    /// whether HTTP/2 was negotiated.
    pub(crate) async fn connect<T>(
        &self,
        stream: T,
        name: &str,
        http1_only: bool,
    ) -> Result<(TlsStream<T>, bool), Failure>
    where
        T: AsyncRead + AsyncWrite + Unpin,
    {
        let server = ServerName::try_from(name.to_string()).map_err(|_| Failure::TlsCertificate)?;
        let configs = self.current.load_full();
        let config = if http1_only { &configs.http1 } else { &configs.any };
        let handshake = TlsConnector::from(config.clone()).connect(server, stream);
        let stream = handshake.await.map_err(|error| {
            let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
            match inner {
                Some(rustls::Error::InvalidCertificate(why)) => {
                    self.log_refusal(name, why);
                    Failure::TlsCertificate
                }
                Some(rustls::Error::AlertReceived(AlertDescription::NoApplicationProtocol))
                    if http1_only =>
                {
                    Failure::NoUpgrade
                }
                _ => {
                    self.log_failure(name, &error);
                    Failure::TlsFailed
                }
            }
        })?;
        let http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
        Ok((stream, http2))
    }

    /// Whether to log a problem with this name: at most once a minute for each.
    fn is_news(&self, name: &str) -> bool {
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        logged.retain(|_, at| at.elapsed() < LOG_INTERVAL);
        let is_news = logged.len() < LOGGED_NAMES && !logged.contains_key(name);
        if is_news {
            logged.insert(name.to_string(), Instant::now());
        }
        is_news
    }

    /// Logs why there is no TLS connection to a target.
    fn log_failure(&self, name: &str, why: &io::Error) {
        if self.is_news(name) {
            tracing::warn!(
                %name,
                %why,
                "the TLS handshake with a target failed: it needs TLS 1.2 or 1.3, and a certificate \
                 with an RSA, P-256, P-384 or Ed25519 key, or with TLS 1.3 a P-521 key"
            );
        }
    }

    /// Logs why the certificate of a target is not accepted.
    fn log_refusal(&self, name: &str, why: &rustls::CertificateError) {
        if self.is_news(name) {
            let why = reason(why);
            tracing::warn!(
                %name,
                %why,
                "refused the certificate of a target: name its CA, or a self-signed \
                 certificate itself, with --target-ca; set serverName if it has another name"
            );
        }
    }
}

impl Configs {
    fn new(contents: &Contents) -> Result<Configs, UnusableFile> {
        let trust = if contents.authorities.is_empty() {
            Trust::Public
        } else {
            Trust::from_pem(&contents.authorities)?
        };
        let identity = match &contents.identity {
            Some((path, files)) => Some(files.certified_key().map_err(|why| why.at(path))?),
            None => None,
        };
        let source = contents.authorities.first().map_or(Path::new("TLS"), |(path, _)| path);
        let unusable = |why| CertificateError::Tls(why).at(source);
        let issuers =
            Arc::new(client::config(trust.clone().with_public(), None).map_err(unusable)?);
        let mut any = client::config(trust, identity).map_err(unusable)?;
        any.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let mut http1 = any.clone();
        http1.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Configs {
            any: Arc::new(any),
            http1: Arc::new(http1),
            issuers,
            content: contents.digest(),
        })
    }
}

impl Contents {
    fn read(authorities: &[PathBuf], identity: Option<&Path>) -> Result<Contents, UnusableFile> {
        let mut contents = Contents { authorities: Vec::new(), identity: None };
        for path in authorities {
            let files = authority_files(path).map_err(unreadable(path))?;
            if files.is_empty() {
                // Without any authority, the public ones would be trusted.
                return Err(no_certificate(path));
            }
            for file in files {
                let text = std::fs::read(&file).map_err(unreadable(&file))?;
                contents.authorities.push((file, text));
            }
        }
        if let Some(path) = identity {
            let files = certificate_files(path).map_err(unreadable(path))?;
            let file = files.first().ok_or_else(|| no_certificate(path))?;
            let read = CertificateFiles::read(file).map_err(|why| why.at(file))?;
            contents.identity = Some((file.clone(), read));
        }
        Ok(contents)
    }

    fn digest(&self) -> blake3::Hash {
        let identity = self.identity.as_ref().map(|(_, files)| files.digest());
        let authorities = self.authorities.iter().map(|(_, text)| &text[..]);
        digest(authorities.chain(identity.as_ref().map(|hash| &hash.as_bytes()[..])))
    }
}

/// A TLS connection that sends a closure alert when it is dropped (RFC 9112, section 9.8), as far
/// as that is possible without waiting.
pub(crate) struct ClosingTls<T: Stream> {
    stream: TlsStream<T>,
    is_reset: bool,
}

impl<T: Stream> ClosingTls<T> {
    pub(crate) fn new(stream: TlsStream<T>) -> ClosingTls<T> {
        ClosingTls { stream, is_reset: false }
    }
}

impl<T: Stream> Stream for ClosingTls<T> {
    fn reset_on_drop(&mut self) {
        self.is_reset = true;
        self.stream.get_mut().0.reset_on_drop();
    }
}

impl<T: Stream> Drop for ClosingTls<T> {
    fn drop(&mut self) {
        if !self.is_reset {
            let mut cx = Context::from_waker(Waker::noop());
            // The alert may have been sent before, or the connection be closed.
            let _ = Pin::new(&mut self.stream).poll_shutdown(&mut cx);
        }
    }
}

impl<T: Stream> AsyncRead for ClosingTls<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

delegate_writes!([T: Stream] ClosingTls<T>, stream);

fn no_certificate(path: &Path) -> UnusableFile {
    CertificateError::NoCertificate(Vec::new()).at(path)
}

fn unreadable(path: &Path) -> impl Fn(io::Error) -> UnusableFile {
    move |error| CertificateError::Read(error).at(path)
}

impl std::fmt::Debug for TargetTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TargetTls")
    }
}

/// Between two log messages about certificates that were refused.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Names that are logged in that time.
const LOGGED_NAMES: usize = 64;
