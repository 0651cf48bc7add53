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
use rustls::crypto::ring;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::sign::SingleCertAndKey;
use rustls::{AlertDescription, ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::proxy::transport::delegate::delegate_writes;
use crate::proxy::transport::failure::Failure;
use crate::proxy::upstream::stream::Stream;
use crate::proxy::upstream::verifier::{TargetVerifier, reason};
use crate::tls::certified_key::{CertificateError, CertificateFiles, digest, unsupported_curve};
use crate::tls::files::{authority_files, certificate_files};
use crate::tls::pem::Pem;

/// The TLS configuration for targets, which can be reloaded from its files.
pub(crate) struct TargetTls {
    authorities: Vec<PathBuf>,
    identity: Option<PathBuf>,
    current: ArcSwap<Configs>,
    /// When the refusal of a certificate was logged, by the name of the target.
    logged: Mutex<BTreeMap<String, Instant>>,
}

/// The TLS configuration of one moment.
struct Configs {
    /// Offers HTTP/2 and HTTP/1.1.
    any: Arc<ClientConfig>,
    /// Offers only HTTP/1.1, for exchanges that HTTP/2 cannot carry.
    http1: Arc<ClientConfig>,
    /// The digest of the files.
    content: blake3::Hash,
}

/// A file that is not valid. The previous configuration stays in use.
#[derive(Debug)]
pub(crate) struct Unusable {
    path: PathBuf,
    why: CertificateError,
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
    ) -> Result<TargetTls, Unusable> {
        let configs = Configs::new(&Contents::read(authorities, identity)?)?;
        let (authorities, identity) = (authorities.to_vec(), identity.map(Path::to_path_buf));
        Ok(TargetTls {
            authorities,
            identity,
            current: ArcSwap::from_pointee(configs),
            logged: Mutex::default(),
        })
    }

    /// Reads the files again; true if they have changed. New connections use them.
    pub(crate) fn reload(&self) -> Result<bool, Unusable> {
        let contents = Contents::read(&self.authorities, self.identity.as_deref())?;
        if contents.digest() == self.current.load().content {
            return Ok(false);
        }
        self.current.store(Arc::new(Configs::new(&contents)?));
        Ok(true)
    }

    /// For other connections that are verified in the same way.
    pub(crate) fn client_config(&self) -> Arc<ClientConfig> {
        self.current.load().any.clone()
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
                 with an RSA, P-256, P-384 or Ed25519 key"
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
                "refused the certificate of a target: name its authority, or a self-signed \
                 certificate itself, with --target-ca; set serverName if it has another name"
            );
        }
    }
}

impl Configs {
    fn new(contents: &Contents) -> Result<Configs, Unusable> {
        let provider = Arc::new(ring::default_provider());
        let source = contents.identity.as_ref().map_or(Path::new("TLS"), |(path, _)| path);
        let tls = unusable(source, CertificateError::Tls);
        let builder = ClientConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .map_err(&tls)?;
        let builder = if contents.authorities.is_empty() {
            let mut roots = RootCertStore::empty();
            roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
            builder.with_root_certificates(roots)
        } else {
            let verifier = TargetVerifier::new(contents.trusted()?, provider).map_err(&tls)?;
            builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier))
        };
        let mut any = match &contents.identity {
            None => builder.with_no_client_auth(),
            Some((path, files)) => {
                let certified = files.certified_key().map_err(unusable(path, |why| why))?;
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certified)))
            }
        };
        any.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let mut http1 = any.clone();
        http1.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Configs { any: Arc::new(any), http1: Arc::new(http1), content: contents.digest() })
    }
}

impl Contents {
    fn read(authorities: &[PathBuf], identity: Option<&Path>) -> Result<Contents, Unusable> {
        let mut contents = Contents { authorities: Vec::new(), identity: None };
        for path in authorities {
            let files = authority_files(path).map_err(unusable(path, CertificateError::Read))?;
            if files.is_empty() {
                // Without any authority, the public ones would be trusted.
                return Err(no_certificate(path));
            }
            for file in files {
                let text = std::fs::read(&file).map_err(unusable(&file, CertificateError::Read))?;
                contents.authorities.push((file, text));
            }
        }
        if let Some(path) = identity {
            let files = certificate_files(path).map_err(unusable(path, CertificateError::Read))?;
            let file = files.first().ok_or_else(|| no_certificate(path))?;
            let read = CertificateFiles::read(file).map_err(unusable(file, |why| why))?;
            contents.identity = Some((file.clone(), read));
        }
        Ok(contents)
    }

    /// The certificates of all authorities that can be used to verify others.
    fn trusted(&self) -> Result<Vec<CertificateDer<'static>>, Unusable> {
        let (mut trusted, mut unsupported) = (Vec::new(), None);
        for (path, text) in &self.authorities {
            let pem =
                Pem::read(text).map_err(unusable(path, |why| CertificateError::Pem(None, why)))?;
            if pem.certificates.is_empty() {
                let why = CertificateError::NoCertificate(pem.others);
                return Err(Unusable { path: path.clone(), why });
            }
            for der in pem.certificates {
                let anchor = webpki::anchor_from_trusted_cert(&der).map_err(|why| {
                    let why = rustls::Error::General(format!("{why:?}"));
                    unusable(path, CertificateError::Tls)(why)
                })?;
                match unsupported_curve(&anchor.subject_public_key_info) {
                    None => trusted.push(der),
                    Some(curve) => {
                        let file = path.display();
                        tracing::warn!(%file, %curve, "skipped an authority: its key is not supported");
                        unsupported = Some((path, curve));
                    }
                }
            }
        }
        match unsupported {
            Some((path, curve)) if trusted.is_empty() => {
                Err(unusable(path, CertificateError::UnsupportedAuthority)(curve))
            }
            _ => Ok(trusted),
        }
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

fn no_certificate(path: &Path) -> Unusable {
    Unusable { path: path.to_path_buf(), why: CertificateError::NoCertificate(Vec::new()) }
}

fn unusable<E>(path: &Path, why: impl Fn(E) -> CertificateError) -> impl Fn(E) -> Unusable {
    move |error| Unusable { path: path.to_path_buf(), why: why(error) }
}

impl std::fmt::Debug for TargetTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TargetTls")
    }
}

impl std::fmt::Display for Unusable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.path.display(), self.why)
    }
}

impl std::error::Error for Unusable {}

/// Between two log messages about certificates that were refused.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Names that are logged in that time.
const LOGGED_NAMES: usize = 64;
