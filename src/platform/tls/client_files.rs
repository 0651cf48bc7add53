//! A client's TLS configuration, which is built from CA and certificate files and reloaded when
//! they change.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use rustls::ClientConfig;
use tradewind_model::limits::SMALL_FILE_BYTES;
use tradewind_model::lock::Locked;
use tradewind_model::rule::target_trust::TargetTrust;

use super::certified_key::{CertificateError, CertificateFiles, UnusableFile, digest};
use super::client::{self, KeyExchange, ServerTrust};
use super::file_watch::FileWatch;
use super::files::{authority_files, certificate_files, certificate_inputs};
use crate::storage::text_file;

/// The most cached TLS configurations for rules with `targetTls`. Without a limit, configurations
/// for CAs that rules no longer use would accumulate.
const MAX_RULE_CONFIGS: usize = 1_024;

/// A client's TLS configuration, which can be reloaded from its files.
pub struct ClientFiles {
    authorities: Vec<PathBuf>,
    identity: Option<PathBuf>,
    key_exchange: KeyExchange,
    current: ArcSwap<ClientTlsConfigs>,
    /// The state of the files just before the last successful reload.
    watch: Mutex<Option<FileWatch>>,
}

/// The protocols that a connection offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Alpn {
    /// HTTP/2 and HTTP/1.1.
    Any,
    Http1,
    Http2,
}

/// The TLS configurations built from one version of the files.
pub struct ClientTlsConfigs {
    /// Offers HTTP/2 and HTTP/1.1.
    pub any: Arc<ClientConfig>,
    /// Offers only HTTP/1.1, for exchanges that HTTP/2 cannot carry.
    pub http1: Arc<ClientConfig>,
    /// Offers only HTTP/2, for gRPC.
    http2: Arc<ClientConfig>,
    /// The configuration for fetching the keys of JWT issuers. It also trusts the public CAs, and
    /// has neither ALPN nor a client certificate.
    pub issuers: Arc<ClientConfig>,
    /// The digest of the files.
    content: blake3::Hash,
    /// The configurations for rules with `targetTls`, keyed by the arguments of `for_target`. Each
    /// has its own session cache. A resumed session is not verified again, so a shared cache could
    /// bypass a rule's CAs.
    of_rules: Mutex<HashMap<(TargetTrust, Alpn), Arc<ClientConfig>>>,
}

/// The contents of the CA files and of the client certificate's files.
struct ClientFileContents {
    authorities: Vec<(PathBuf, Vec<u8>)>,
    identity: Option<(PathBuf, CertificateFiles)>,
}

impl ClientFiles {
    /// Loads a client's TLS configuration.
    ///
    /// `authorities` are PEM files or directories with the trusted CAs. If there are none, the
    /// public CAs are trusted. `identity` is the certificate chain for servers that request one,
    /// with its key in the same file or beside it.
    pub fn new(
        authorities: &[PathBuf],
        identity: Option<&Path>,
    ) -> Result<ClientFiles, UnusableFile> {
        ClientFiles::offering(KeyExchange::default(), authorities, identity)
    }

    /// Loads a configuration like `new`, with the given key exchange groups.
    pub fn offering(
        key_exchange: KeyExchange,
        authorities: &[PathBuf],
        identity: Option<&Path>,
    ) -> Result<ClientFiles, UnusableFile> {
        let configs =
            ClientTlsConfigs::new(&ClientFileContents::read(authorities, identity)?, key_exchange)?;
        Ok(ClientFiles {
            authorities: authorities.to_vec(),
            identity: identity.map(Path::to_path_buf),
            key_exchange,
            current: ArcSwap::from_pointee(configs),
            watch: Mutex::default(),
        })
    }

    /// Reloads the files for new connections, and returns whether they have changed. After an
    /// error, the previous configuration stays in use.
    pub fn reload(&self) -> Result<bool, UnusableFile> {
        let mut watch = self.watch.locked();
        let may_have_changed = watch.as_mut().is_none_or(FileWatch::poll);
        if !may_have_changed {
            return Ok(false);
        }

        // The watch stays unset after an error, so that the next call reads the files again.
        *watch = None;
        let next_watch = self.watch_files();
        let contents = ClientFileContents::read(&self.authorities, self.identity.as_deref())?;
        let has_changed = contents.digest() != self.current.load().content;
        if has_changed {
            self.current.store(Arc::new(ClientTlsConfigs::new(&contents, self.key_exchange)?));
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

    /// Returns the configuration for a new connection to a target. `trust` is the rule's own
    /// `targetTls` setting, if it has one.
    pub fn for_target(
        &self,
        trust: Option<&TargetTrust>,
        alpn: Alpn,
    ) -> Result<Arc<ClientConfig>, UnusableFile> {
        let configs = self.current.load();
        let usual = match alpn {
            Alpn::Any => &configs.any,
            Alpn::Http1 => &configs.http1,
            Alpn::Http2 => &configs.http2,
        };
        let Some(trust) = trust else { return Ok(usual.clone()) };

        // Reuse the configuration for this `targetTls`, if it is cached.
        let key = (trust.clone(), alpn);
        let mut known = configs.of_rules.locked();
        if let Some(config) = known.get(&key) {
            return Ok(config.clone());
        }

        // Otherwise build one with the rule's CAs and the usual client certificate and ALPN.
        let source = Path::new("targetTls.ca");
        let trust = match trust {
            TargetTrust::Any => ServerTrust::Any,
            TargetTrust::Authorities(pem) => {
                ServerTrust::from_pem(&[(source.into(), pem.as_bytes().into())])?
            }
        };

        let mut config = client::config_with(trust, None, self.key_exchange)
            .map_err(|why| CertificateError::Tls(why).at(source))?;
        config.client_auth_cert_resolver = usual.client_auth_cert_resolver.clone();
        config.alpn_protocols.clone_from(&usual.alpn_protocols);

        if known.len() >= MAX_RULE_CONFIGS {
            known.clear();
        }
        Ok(known.entry(key).or_insert(Arc::new(config)).clone())
    }

    /// The configurations for a new connection.
    pub fn current(&self) -> Arc<ClientTlsConfigs> {
        self.current.load_full()
    }
}

impl ClientTlsConfigs {
    fn new(
        contents: &ClientFileContents,
        key_exchange: KeyExchange,
    ) -> Result<ClientTlsConfigs, UnusableFile> {
        // Parse the CAs and the client certificate.
        let trust = if contents.authorities.is_empty() {
            ServerTrust::Public
        } else {
            ServerTrust::from_pem(&contents.authorities)?
        };
        let identity = match &contents.identity {
            Some((path, files)) => Some(files.client_key().map_err(|why| why.at(path))?),
            None => None,
        };

        // Build one configuration for JWT issuers, and one for targets.
        let source = contents.authorities.first().map_or(Path::new("TLS"), |(path, _)| path);
        let unusable = |why| CertificateError::Tls(why).at(source);
        let issuers = Arc::new(
            client::config_with(trust.clone().with_public(), None, key_exchange)
                .map_err(unusable)?,
        );
        let config = client::config_with(trust, identity, key_exchange).map_err(unusable)?;

        // Copy the targets' configuration for each ALPN offer.
        let offering = |protocols: &[&str]| {
            let mut config = config.clone();
            config.alpn_protocols = protocols.iter().map(|it| it.as_bytes().to_vec()).collect();
            Arc::new(config)
        };
        Ok(ClientTlsConfigs {
            any: offering(&["h2", "http/1.1"]),
            http1: offering(&["http/1.1"]),
            http2: offering(&["h2"]),
            issuers,
            content: contents.digest(),
            of_rules: Mutex::default(),
        })
    }
}

impl ClientFileContents {
    fn read(
        authorities: &[PathBuf],
        identity: Option<&Path>,
    ) -> Result<ClientFileContents, UnusableFile> {
        let mut authority_paths = Vec::new();
        for path in authorities {
            let files = authority_files(path).map_err(unreadable(path))?;
            if files.is_empty() {
                // An empty directory is an error, because the public CAs would otherwise be
                // trusted.
                return Err(no_certificate(path));
            }

            authority_paths.extend(files);
            text_file::check_total(&authority_paths, SMALL_FILE_BYTES).map_err(unreadable(path))?;
        }

        let mut contents = ClientFileContents { authorities: Vec::new(), identity: None };
        for file in authority_paths {
            let text = text_file::read_bytes(&file, SMALL_FILE_BYTES).map_err(unreadable(&file))?;
            contents.authorities.push((file, text));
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

fn no_certificate(path: &Path) -> UnusableFile {
    CertificateError::NoCertificate(Vec::new()).at(path)
}

fn unreadable(path: &Path) -> impl Fn(io::Error) -> UnusableFile {
    move |error| CertificateError::Read(error).at(path)
}
