//! The server certificates of a node, selected by the server name that a client requests (SNI).
//!
//! If a name has several certificates, the valid certificate that expires last is used. A
//! self-signed upload is used only if no other valid certificate covers the name, and an expired
//! certificate only if no other covers it. An upload without DNS names comes last.
//!
//! Certificates are read from PEM files, and reloaded when the files change. If a file is invalid,
//! its last valid certificate stays in use, and other files are not affected. The fleet may provide
//! further certificates, but files take precedence.
//!
//! Open connections keep their certificate. Each certificate has its own TLS configuration, so that
//! a session is never resumed with another certificate.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use arc_swap::{ArcSwap, ArcSwapOption};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs::Ticketer;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ProducesTickets, ResolvesServerCert};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use tradewind_model::ledger::certificate::{DEFAULT_SOURCE, LAST_DEFAULT_NAME, Upload, covers};
use tradewind_model::lock::Locked;

use crate::tls::certificate_request::CertificateRequest;
use crate::tls::certified_key::{self, CertificateError, CertificateFiles};
use crate::tls::file_watch::FileWatch;
use crate::tls::files::{certificate_files, certificate_inputs};
use crate::tls::on_demand::Demand;
use crate::tls::server::{self, OfferedGroups, ServerConfigs, TlsPortKind};
use crate::tls::x509::X509;

/// The certificates of a node, which can be reloaded.
pub struct Certificates {
    /// The configured files and directories; empty if all certificates come from the fleet.
    paths: Vec<PathBuf>,
    current: Arc<ArcSwap<CertificateSet>>,
    /// The lock for replacing `current`, because files and the fleet's certificates change
    /// independently.
    replacing: Mutex<()>,
    /// The state of the files just before they were last read, and the time of that read.
    watch: Mutex<(FileWatch, Instant)>,
    /// An error message for each file that was unusable at the last read.
    unusable: ArcSwap<Vec<String>>,
    /// Requests missing certificates on demand.
    demand: OnceLock<Arc<Demand>>,
    /// The self-signed certificate that is served while the fleet is known to have no default
    /// certificate. It is not part of `current`, so look-ups by name and reports ignore it.
    fallback: ArcSwapOption<Certificate>,
}

/// An immutable snapshot of a node's certificates.
pub(crate) struct CertificateSet {
    /// The certificates from files, followed by the fleet's certificates. The name of the first
    /// valid entry is the default for clients that request no name or an unknown one.
    all: Vec<Arc<Certificate>>,
    /// The number of entries in `all` that come from files.
    of_files: usize,
    /// Indexes into `all` by exact name, with the latest expiry first.
    exact: HashMap<String, Vec<usize>>,
    /// Indexes into `all` by wildcard, with the latest expiry first. The key for `*.example.com` is
    /// `example.com`.
    wildcard: HashMap<String, Vec<usize>>,
}

/// One certificate, with its key.
pub struct Certificate {
    /// The certificate's file, or the name for which the fleet ordered the certificate.
    path: PathBuf,
    /// The digest of the file's content.
    content: blake3::Hash,
    /// DNS names in lower case; wildcards include their `*.`.
    names: Vec<String>,
    /// Whether the certificate is also valid for an IP address.
    has_address: bool,
    /// For an uploaded certificate, the only name for which it is selected. `None` for other
    /// certificates, which are selected for all their names.
    only_for: Option<String>,
    /// Whether the certificate may be served to clients that request no name or an unknown name.
    may_be_default: bool,
    /// Whether the certificate is a self-signed upload. Such placeholders often last ten years, and
    /// must not be preferred for their late expiry.
    is_placeholder: bool,
    /// When the certificate becomes valid, in seconds since 1970.
    begins: u64,
    /// When the certificate expires, in seconds since 1970.
    expires: u64,
    key: Arc<CertifiedKey>,
    configs: ServerConfigs,
    /// The ticket keys for hosts that ask for a client certificate.
    asking_tickets: OnceLock<Result<Arc<dyn ProducesTickets>, rustls::Error>>,
}

/// The server certificate that was selected for one connection.
pub struct SelectedCertificate {
    /// A handle to the node's current certificates. It is not a snapshot, because that would keep
    /// replaced certificates in memory for as long as the connection lasts.
    current: Arc<ArcSwap<CertificateSet>>,
    certificate: Arc<Certificate>,
    name: Option<String>,
    /// Whether the certificate covers the name that the client requested.
    matched: bool,
    is_fallback: bool,
}

/// The error messages for invalid certificate files, one per file. Each file's last valid
/// certificate stays in use.
#[derive(Debug)]
pub struct Unusable(Vec<String>);

impl Certificates {
    /// Reads certificate files, and directories of such files. Each file holds a chain, with its
    /// key in the same file or beside it.
    ///
    /// Fails only if no certificate is usable. `warnings` reports the unusable files.
    pub fn read(paths: Vec<PathBuf>) -> Result<Certificates, Unusable> {
        let certificates = Certificates::new(paths);
        match certificates.reload() {
            Err(unusable) if certificates.current.load().all.is_empty() => Err(unusable),
            _ => Ok(certificates),
        }
    }

    /// Creates a store without files, which is empty until the fleet provides certificates.
    pub fn of_fleet() -> Certificates {
        Certificates::new(Vec::new())
    }

    fn new(paths: Vec<PathBuf>) -> Certificates {
        Certificates {
            paths,
            current: Arc::new(ArcSwap::from_pointee(CertificateSet::new(Vec::new(), &[]))),
            replacing: Mutex::default(),
            watch: Mutex::new(watch(&[])),
            unusable: ArcSwap::default(),
            demand: OnceLock::new(),
            fallback: ArcSwapOption::empty(),
        }
    }

    /// Whether all certificates come from the fleet, because no files are configured.
    pub fn are_of_fleet(&self) -> bool {
        self.paths.is_empty()
    }

    /// Replaces the certificates of the fleet.
    pub fn set_fleet(&self, fleet: &[Arc<Certificate>]) {
        let _alone = self.replacing.locked();
        let before = self.current.load();
        let of_files = before.all[..before.of_files].to_vec();
        self.current.store(Arc::new(CertificateSet::new(of_files, fleet)));

        if let Some(demand) = self.demand.get() {
            demand.certificates_changed();
        }
    }

    /// Records whether the fleet has no default certificate. Clients with an unknown name then get
    /// a self-signed one, so that an ACME challenge works even if a redirect or a CDN sends it over
    /// HTTPS.
    pub fn set_fleet_has_none(&self, has_none: bool) {
        if !has_none || !self.are_of_fleet() {
            self.fallback.store(None);
        } else if self.fallback.load().is_none() {
            self.fallback.store(self_signed().map(Arc::new));
        }
    }

    /// Attaches the `Demand` through which missing certificates are requested.
    pub fn offer(&self, demand: Arc<Demand>) {
        // This cannot fail, because it is called only once, at start-up.
        let _ = self.demand.set(demand);
    }

    /// Waits for an on-demand certificate if `name` has no certificate yet and the fleet orders
    /// them on demand.
    pub async fn wait_for(&self, name: Option<&str>) {
        let Some(demand) = self.demand.get() else { return };
        let Some(name) = name else { return };

        let name = name.to_ascii_lowercase();
        let name = name.trim_end_matches('.');
        let has = || self.covers(name);
        if !has() {
            Box::pin(demand.wait(name, has)).await;
        }
    }

    /// Whether any certificate covers `name`, which must be in lower case.
    pub fn covers(&self, name: &str) -> bool {
        self.current.load().covering(name).next().is_some()
    }

    /// Whether the fleet orders certificates when clients ask for them.
    pub fn are_on_demand(&self) -> bool {
        self.demand.get().is_some_and(|demand| demand.is_on())
    }

    /// Reloads the files, and returns whether they have changed. Valid files are used even if
    /// others are invalid.
    pub fn reload(&self) -> Result<bool, Unusable> {
        if self.are_of_fleet() {
            return Ok(false);
        }

        let _alone = self.replacing.locked();
        *self.watch.locked() = watch(&self.paths);
        let before = self.current.load();
        let (of_files, fleet) = before.all.split_at(before.of_files);
        let (all, flaws) = read_all(&self.paths, of_files);

        let same = |(new, old): (&Arc<Certificate>, &Arc<Certificate>)| Arc::ptr_eq(new, old);
        let changed = all.len() != of_files.len() || !all.iter().zip(of_files).all(same);
        if changed && !all.is_empty() {
            self.current.store(Arc::new(CertificateSet::new(all, fleet)));
        }

        self.unusable.store(Arc::new(flaws.clone()));
        if flaws.is_empty() { Ok(changed) } else { Err(Unusable(flaws)) }
    }

    /// Like `reload`, but reads the files only if their metadata has changed.
    pub fn reload_if_changed(&self) -> Result<bool, Unusable> {
        let unusable = self.unusable.load_full();
        let is_due = {
            let (watch, read_at) = &mut *self.watch.locked();
            watch.poll() || !unusable.is_empty() && read_at.elapsed() >= RETRY_INTERVAL
        };

        if is_due {
            self.reload()
        } else if unusable.is_empty() {
            Ok(false)
        } else {
            Err(Unusable(unusable.to_vec()))
        }
    }

    /// Selects the certificate for a client's requested server name. Returns `None` if there is no
    /// certificate to serve yet.
    pub fn choose(&self, name: Option<&str>) -> Option<SelectedCertificate> {
        let set = self.current.load();
        let name = name.map(|name| name.trim_end_matches('.').to_ascii_lowercase());
        let now = seconds(SystemTime::now());
        let found = name.as_deref().and_then(|name| set.find(name, now));

        let index = found.or_else(|| set.default(now));
        let certificate = match index {
            Some(index) => set.all.get(index)?.clone(),
            None => self.fallback.load_full()?,
        };

        let current = self.current.clone();
        let is_fallback = index.is_none();
        Some(SelectedCertificate {
            current,
            certificate,
            name,
            matched: found.is_some(),
            is_fallback,
        })
    }

    /// Returns the expiry of each file's certificate, and the earliest expiry among the fleet's
    /// certificates, in seconds since 1970.
    pub fn expiries(&self) -> BTreeMap<PathBuf, u64> {
        let set = self.current.load();
        let (of_files, fleet) = set.all.split_at(set.of_files);
        let expiry = |it: &Arc<Certificate>| (it.path.clone(), it.expires);
        let first = fleet.iter().map(|certificate| certificate.expires).min();
        let first = first.map(|expires| (PathBuf::from(FLEET), expires));
        of_files.iter().map(expiry).chain(first).collect()
    }

    /// Returns the files whose certificates are currently served, each with the start and end of
    /// its validity in seconds since 1970.
    pub fn used(&self) -> Vec<(PathBuf, u64, u64)> {
        let set = self.current.load();
        let now = seconds(SystemTime::now());

        let used = (0..set.of_files).filter(|index| set.is_used(*index, now));
        let used = used.map(|index| &set.all[index]);
        used.map(|it| (it.path.clone(), it.begins, it.expires)).collect()
    }

    /// Returns the names that are served with a certificate from a file, each with the start and
    /// end of that certificate's validity in seconds since 1970.
    pub fn names_of_files(&self) -> Vec<(String, u64, u64)> {
        let set = self.current.load();
        let now = seconds(SystemTime::now());

        let mut names = Vec::new();
        for (index, file) in set.all[..set.of_files].iter().enumerate() {
            let served = file.names.iter().filter(|name| set.find(name, now) == Some(index));
            names.extend(served.map(|name| (name.clone(), file.begins, file.expires)));
        }
        names
    }

    /// Returns a warning for each unusable file, and for each file whose certificate is not valid
    /// at the time `at` or is never served.
    pub fn warnings(&self, at: SystemTime) -> Vec<String> {
        [self.unusable.load().to_vec(), self.current.load().warnings(seconds(at))].concat()
    }
}

impl SelectedCertificate {
    /// The TLS configuration of this connection.
    pub fn config(&self, groups: OfferedGroups) -> Arc<ServerConfig> {
        self.certificate.configs.offering(groups)
    }

    /// The certificate's chain and private key.
    pub fn key(&self) -> Arc<CertifiedKey> {
        self.certificate.key.clone()
    }

    /// Builds a TLS configuration for this connection that requests a client certificate from the
    /// CAs with these names.
    pub fn asking_config(
        &self,
        groups: OfferedGroups,
        names: &[Arc<[u8]>],
    ) -> Result<Arc<ServerConfig>, rustls::Error> {
        let Certificate { key, asking_tickets, .. } = &*self.certificate;
        let tickets = asking_tickets.get_or_init(Ticketer::new).clone()?;
        let port = TlsPortKind::TcpAsking(Arc::new(CertificateRequest::new(names, tickets)));
        server::config(&port, groups, SingleCertAndKey::from(key.clone())).map(Arc::new)
    }

    /// The name that the client has requested, in lower case.
    pub fn requested_name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    /// Whether this is the self-signed fallback, which is served while the fleet has no default
    /// certificate.
    pub fn is_fallback(&self) -> bool {
        self.is_fallback
    }

    /// Whether the certificate is meant for a client that has requested this name. A client that
    /// connects to an IP address requests none (RFC 6066, section 3).
    pub fn suits(&self, name: Option<&str>) -> bool {
        self.matched || name.is_none() && self.certificate.has_address
    }

    pub fn file(&self) -> &Path {
        &self.certificate.path
    }

    /// Whether the connection may carry requests for `host`, which is in lower case and has no port
    /// (RFC 9110, section 15.5.20).
    ///
    /// A host is allowed if the connection's certificate covers it. A connection that got the
    /// default certificate also allows:
    ///
    /// - any host without a certificate;
    /// - the name from its handshake, even if that name has since got a certificate.
    pub fn serves(&self, host: &str) -> bool {
        let mut names = self.certificate.names.iter().chain(&self.certificate.only_for);
        let is_covered = names.any(|name| covers(name, host));
        let has_no_other = || self.current.load().with_name(host).next().is_none();
        is_covered || !self.matched && (self.requested_name() == Some(host) || has_no_other())
    }
}

impl CertificateSet {
    fn new(mut all: Vec<Arc<Certificate>>, fleet: &[Arc<Certificate>]) -> CertificateSet {
        let mut exact = HashMap::new();
        let mut wildcard = HashMap::new();
        let of_files = all.len();
        all.extend_from_slice(fleet);

        let mut longest_first: Vec<usize> = (0..all.len()).collect();
        longest_first.sort_by_key(|index| Reverse(all[*index].expires));
        for index in longest_first {
            for name in all[index].selected_for() {
                let with_name: &mut Vec<usize> = match name.strip_prefix("*.") {
                    Some(suffix) => wildcard.entry(suffix.to_string()).or_default(),
                    None => exact.entry(name.clone()).or_default(),
                };
                with_name.push(index);
            }
        }

        CertificateSet { all, of_files, exact, wildcard }
    }

    /// The certificates for a name in order of preference, with files before the fleet. A wildcard
    /// matches one label (RFC 9525, section 6.3).
    fn with_name(&self, name: &str) -> impl Iterator<Item = usize> {
        let wildcard = name.split_once('.').and_then(|(_, rest)| self.wildcard.get(rest));
        let all = self.exact.get(name).into_iter().chain(wildcard).flatten().copied();
        let of_files = all.clone().filter(|index| *index < self.of_files);
        of_files.chain(all.filter(|index| *index >= self.of_files))
    }

    /// The certificates for a name, except for uploads without DNS names.
    fn covering(&self, name: &str) -> impl Iterator<Item = usize> {
        self.with_name(name).filter(|index| !self.all[*index].is_nameless_upload())
    }

    /// Selects the first valid certificate for a name, or the first certificate if none is valid.
    fn find(&self, name: &str, now: u64) -> Option<usize> {
        let first = || self.covering(name).chain(self.with_name(name)).next();
        self.first_valid(self.covering(name), now).or_else(first)
    }

    /// Returns the first valid certificate among `indexes`. A self-signed upload is returned only
    /// if no other certificate is valid.
    fn first_valid(&self, indexes: impl Iterator<Item = usize>, now: u64) -> Option<usize> {
        let mut placeholder = None;
        for index in indexes.filter(|index| self.all[*index].is_valid(now)) {
            if !self.all[index].is_placeholder {
                return Some(index);
            }
            placeholder = placeholder.or(Some(index));
        }
        placeholder
    }

    /// The certificate for clients that request no name, or an unknown one.
    fn default(&self, now: u64) -> Option<usize> {
        let mut all = (0..self.all.len()).filter(|index| self.all[*index].may_be_default);
        let mut allowed = all.clone().filter(|index| !self.all[*index].is_nameless_upload());
        let valid = allowed.clone().find(|index| self.all[*index].is_valid(now));
        let first = valid.or_else(|| allowed.next()).or_else(|| all.next())?;

        let name = self.all[first].selected_for().first();
        let preferred = name.and_then(|name| self.find(name, now));
        Some(preferred.filter(|index| self.all[*index].may_be_default).unwrap_or(first))
    }

    fn is_used(&self, index: usize, now: u64) -> bool {
        let mut names = self.all[index].names.iter();
        Some(index) == self.default(now) || names.any(|name| self.find(name, now) == Some(index))
    }

    fn warnings(&self, now: u64) -> Vec<String> {
        let mut lines = Vec::new();
        for (index, certificate) in self.all[..self.of_files].iter().enumerate() {
            // `find` also works for a name such as `*.example.com`, because it treats `*` like any
            // other label.
            let mut chosen = certificate.names.iter().filter_map(|name| self.find(name, now));
            let is_used = self.is_used(index, now);
            let instead =
                if is_used { None } else { chosen.next().map(|other| &self.all[other].path) };

            let why = if certificate.expires < now {
                format!("expired on {}", date(certificate.expires))
            } else if certificate.begins > now {
                format!("is not valid before {}", date(certificate.begins))
            } else if is_used {
                continue;
            } else {
                "is not used".to_string()
            };

            let path = certificate.path.display();
            lines.push(match instead {
                Some(other) => format!("{path} {why}; serving {} instead", other.display()),
                None if is_used => format!("{path} {why}, but is still being served"),
                None => format!("{path} {why}; it has no DNS name"),
            });
        }
        lines
    }
}

impl Certificate {
    fn selected_for(&self) -> &[String] {
        self.only_for.as_ref().map_or(self.names.as_slice(), std::slice::from_ref)
    }

    fn is_nameless_upload(&self) -> bool {
        self.only_for.is_some() && self.names.is_empty()
    }

    fn is_valid(&self, now: u64) -> bool {
        (self.begins..=self.expires).contains(&now)
    }

    /// Reads a file. Returns `before` if its content is the same, so that its sessions can still be
    /// resumed.
    fn read(
        path: &Path,
        before: Option<&Arc<Certificate>>,
    ) -> Result<Arc<Certificate>, CertificateError> {
        let files = CertificateFiles::read(path)?;
        let content = files.digest();
        match before.filter(|before| before.content == content) {
            Some(same) => Ok(same.clone()),
            None => parse(path, content, files.certified_key()?).map(Arc::new),
        }
    }

    /// Builds the certificate that the fleet has for `name`.
    pub fn of_fleet(
        name: &str,
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
    ) -> Result<Certificate, Unusable> {
        let name = Path::new(name);
        // No digest is needed, because the fleet's certificates are compared by version.
        let content = blake3::Hash::from_bytes([0; 32]);
        let parsed = certified_key::from_der(chain, key).map_err(CertificateError::Tls);
        let parsed = parsed.and_then(|certified| parse(name, content, certified));
        parsed.map_err(|why| Unusable(vec![why.at(name).to_string()]))
    }

    /// Serves the certificate only to clients that request one of its names.
    pub fn never_default(self) -> Certificate {
        Certificate { may_be_default: false, ..self }
    }

    /// Restricts the certificate to the name for which it was uploaded.
    ///
    /// The certificate of a Kubernetes Secret becomes the default only with
    /// `--default-certificate`. Otherwise one team's certificate would be served for the hosts of
    /// other teams. A certificate without names claims no host, so it may be the default of last
    /// resort.
    pub fn limited_to(self, upload: &Upload) -> Certificate {
        let only_for = Some(upload.name().to_owned());
        let may_be_default = upload.is_manual()
            || upload.source.ends_with(DEFAULT_SOURCE)
            || self.names.is_empty() && upload.name() == LAST_DEFAULT_NAME;
        Certificate { only_for, may_be_default, is_placeholder: upload.is_self_signed, ..self }
    }
}

fn parse(
    path: &Path,
    content: blake3::Hash,
    certified: CertifiedKey,
) -> Result<Certificate, CertificateError> {
    let first = certified.end_entity_cert().map_err(CertificateError::Tls)?;
    let certificate = X509::parse(first).map_err(CertificateError::X509)?;
    let names = certificate.dns_names();
    let has_address = !certificate.addresses().is_empty();
    let (begins, expires) = certificate.validity();

    let key = Arc::new(certified);
    let configs = ServerConfigs::new(&TlsPortKind::Tcp, SingleCertAndKey::from(key.clone()))
        .map_err(CertificateError::Tls)?;

    Ok(Certificate {
        path: path.to_path_buf(),
        content,
        names,
        has_address,
        only_for: None,
        may_be_default: true,
        is_placeholder: false,
        begins,
        expires,
        key,
        configs,
        asking_tickets: OnceLock::new(),
    })
}

fn self_signed() -> Option<Certificate> {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).ok()?;
    let mut params = rcgen::CertificateParams::new([FALLBACK.to_owned()]).ok()?;
    params.distinguished_name.push(rcgen::DnType::CommonName, "Tradewind has no certificate yet");
    let chain = vec![params.self_signed(&key).ok()?.into()];
    Certificate::of_fleet(FALLBACK, chain, PrivateKeyDer::Pkcs8(key.serialize_der().into())).ok()
}

/// Builds a configuration that refuses every handshake with an alert, for use while there is no
/// certificate.
pub fn refusal() -> Result<Arc<ServerConfig>, rustls::Error> {
    server::config(&TlsPortKind::Tcp, OfferedGroups::Usual, NoCertificate).map(Arc::new)
}

#[derive(Debug)]
struct NoCertificate;

impl ResolvesServerCert for NoCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        None
    }
}

/// Seconds since 1970.
fn seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// Formats a time in seconds since 1970 as a readable date.
fn date(seconds: u64) -> String {
    // `httpdate` cannot format a time after `LAST_DATE`.
    let time = UNIX_EPOCH + Duration::from_secs(seconds.min(LAST_DATE));
    httpdate::fmt_http_date(time)
}

/// How often the files are reread while one of them is unusable. An I/O error can go away without
/// any change to the file.
const RETRY_INTERVAL: Duration = Duration::from_mins(1);
/// The name in the self-signed fallback certificate.
const FALLBACK: &str = "fallback.tradewind.invalid";
/// The metric label that the fleet's certificates have in place of a path.
const FLEET: &str = "fleet";
/// The end of the year 9999, which is the latest date that certificates and HTTP can express.
const LAST_DATE: u64 = 253_402_300_799;

fn watch(paths: &[PathBuf]) -> (FileWatch, Instant) {
    let inputs = paths.iter().flat_map(|path| certificate_inputs(path)).collect();
    (FileWatch::new(paths, inputs), Instant::now())
}

/// Reads all certificates, and returns them with the error messages. An unusable path keeps its
/// certificates from `before`.
fn read_all(
    paths: &[PathBuf],
    before: &[Arc<Certificate>],
) -> (Vec<Arc<Certificate>>, Vec<String>) {
    let previous: BTreeMap<&Path, &Arc<Certificate>> =
        before.iter().map(|certificate| (certificate.path.as_path(), certificate)).collect();
    // Look up the previous certificates of a path by prefix, because it may be a directory.
    let below = |path: &Path| -> Vec<Arc<Certificate>> {
        previous
            .iter()
            .filter(|(at, _)| at.starts_with(path))
            .map(|(_, it)| (*it).clone())
            .collect()
    };

    // Read each file. After an error, keep its previous certificates.
    let mut all = Vec::new();
    let mut flaws = Vec::new();
    for path in paths {
        let files = match certificate_files(path) {
            Ok(files) => files,
            Err(why) => {
                all.extend(below(path));
                flaws.push(CertificateError::Read(why).at(path).to_string());
                continue;
            }
        };

        for file in files {
            match Certificate::read(&file, previous.get(file.as_path()).copied()) {
                Ok(certificate) => all.push(certificate),
                Err(why) => {
                    all.extend(below(&file));
                    flaws.push(why.at(&file).to_string());
                }
            }
        }
    }

    // Finding no file at all is an error too.
    if all.is_empty() && flaws.is_empty() {
        let why = CertificateError::NoCertificate(Vec::new());
        flaws.push(why.at(&paths.first().cloned().unwrap_or_default()).to_string());
    }
    (all, flaws)
}

impl std::fmt::Debug for Certificates {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Certificates({:?})", self.paths)
    }
}

impl std::fmt::Display for Unusable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0.join("; "))
    }
}

impl std::error::Error for Unusable {}

#[cfg(test)]
mod tests {
    use super::*;

    fn issued(name: &str) -> Arc<Certificate> {
        Arc::new(Certificate { names: vec![name.to_owned()], ..self_signed().unwrap() })
    }

    #[test]
    fn connection_retains_only_its_certificate_after_reload() {
        let certificates = Certificates::of_fleet();
        let [shop, blog] = ["shop.example", "blog.example"].map(issued);
        certificates.set_fleet(&[shop.clone(), blog.clone()]);
        let connection = certificates.choose(Some("shop.example")).unwrap();
        certificates.set_fleet(&[issued("shop.example")]);
        assert_eq!([&shop, &blog].map(Arc::strong_count), [2, 1]);
        assert!(connection.serves("shop.example") && !connection.serves("blog.example"));
        assert!(!connection.config(OfferedGroups::Usual).session_storage.can_cache());
    }

    #[test]
    fn connection_with_default_certificate_keeps_serving_its_sni_host() {
        let certificates = Certificates::of_fleet();
        certificates.set_fleet(&[issued("first.example")]);
        let connection = certificates.choose(Some("shop.example")).unwrap();
        assert!(connection.serves("shop.example") && connection.serves("blog.example"));
        certificates.set_fleet(&["first.example", "shop.example", "blog.example"].map(issued));
        assert!(connection.serves("shop.example") && !connection.serves("blog.example"));
    }

    #[test]
    fn uploaded_certificate_without_sans_has_lowest_priority() {
        let nameless = |name: &str| {
            let only_for = Some(name.to_owned());
            let may_be_default = name == LAST_DEFAULT_NAME;
            Arc::new(Certificate {
                names: Vec::new(),
                only_for,
                may_be_default,
                ..self_signed().unwrap()
            })
        };
        let all =
            [nameless("a.shop.example"), nameless(LAST_DEFAULT_NAME), issued("*.shop.example")];
        let certificates = Certificates::of_fleet();
        let chosen = |name| {
            let chosen = certificates.choose(name).unwrap().certificate;
            all.iter().position(|it| Arc::ptr_eq(it, &chosen)).unwrap()
        };
        let names = [Some("a.shop.example"), Some("blog.example"), None];

        certificates.set_fleet(&all[..2]);
        assert_eq!(names.map(chosen), [0, 1, 1]);
        assert!(certificates.choose(names[0]).unwrap().serves("a.shop.example"));
        assert!(!certificates.covers("a.shop.example"), "one may still be ordered");

        certificates.set_fleet(&all);
        assert_eq!(names.map(chosen), [2, 2, 2]);
    }
}
