//! The identity of the cluster, the orchestrator's own certificate, and the token that `tradewind`
//! commands on the same machine use.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_control::port::token::{ClusterState, PortAuthenticator};
use tradewind_identity::authority::{ClusterCa, SKEW, Voucher, is_cluster_ca};
use tradewind_identity::grant::Grant;
use tradewind_identity::name::{Identity, Role, revocation};
use tradewind_identity::tls::ControlTls;
use tradewind_model::ids::{ClusterId, RuleId};
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::key::{PrivateKey, PublicKey};
use tradewind_model::ledger::marks::retirement_of_key;
use tradewind_model::ledger::trust::Trust;
use tradewind_model::limits::SMALL_FILE_BYTES;
use tradewind_model::moment::{WallTime, millis};
use tradewind_model::network::without_brackets;
use tradewind_monitor::fleet::followers::Followers;
use tradewind_monitor::problems::groups::groups_with_token_of;
use tradewind_platform::storage::{deferred, text_file};
use tradewind_telemetry::clock::Clock;

use super::store::key_file::ClusterKeys;
use super::view::PublishedView;

/// The CA and the TLS credentials of an orchestrator whose fleet has a CA.
pub(crate) struct OwnIdentity {
    pub(crate) authority: Arc<ClusterCa>,
    pub(crate) tls: Arc<ControlTls>,
}

impl OwnIdentity {
    /// Opens or creates the CA, and issues this orchestrator's certificate. Also writes the CA's
    /// certificate and the token for local commands to the data directory.
    pub(crate) fn open(
        (data, keys): (&Path, &Path),
        (advertised, listen): (&str, SocketAddr),
        of: &ClusterKeys,
        (issued, now): (WallTime, WallTime),
    ) -> io::Result<OwnIdentity> {
        let cluster = of.cluster();
        let key = &of.key;
        let voucher = Voucher { cluster, key, links: &of.links, vouched: of.vouched };
        let authority = ClusterCa::open(keys, voucher)?;

        let own = issue_own_credentials(&authority, cluster, advertised, issued)?;
        let tls = ControlTls::new(of.trust().keys(), Some(own)).map_err(io::Error::other)?;

        write_local_token(data, listen, (cluster, key), (issued, now))?;
        write_ca(&data.join(CA_FILE), &authority, &of.trust().keys());
        Ok(OwnIdentity { authority: Arc::new(authority), tls })
    }
}

/// Writes the certificate of the CA, unless the file holds something else. The file name is common,
/// so the user may have such a file for `--target-ca` or `--acme-ca`.
fn write_ca(path: &Path, authority: &ClusterCa, keys: &[PublicKey]) {
    let exists = path.symlink_metadata().is_ok();
    let content = || text_file::read_bytes(path, SMALL_FILE_BYTES);
    if exists && !content().is_ok_and(|file| is_cluster_ca(&file, keys)) {
        tracing::warn!(
            file = %path.display(),
            "existing file does not contain the fleet's CA and was not overwritten; rename it and \
             restart to export the CA for curl or Prometheus"
        );
        return;
    }

    deferred::write(path, authority.pem.as_bytes());
}

/// Writes the token with which `tradewind` commands on this machine authenticate.
fn write_local_token(
    data: &Path,
    listen: SocketAddr,
    (cluster, key): (ClusterId, &PrivateKey),
    (issued, now): (WallTime, WallTime),
) -> io::Result<()> {
    let grant = Grant {
        serial: rand::random(),
        identity: identity(cluster, Role::Operator, LOCAL, issued),
        expires: WallTime(now.0 + millis(LOCAL_TOKEN_LIFETIME)),
        valid: LOCAL_TOKEN_LIFETIME,
        address: local(listen).to_string(),
        other_addresses: Vec::new(),
        key: key.public(),
        signing: None,
    };

    let token = grant.with_signing_key(rand::random(), key).sign(key);
    deferred::create_or_write(&data.join(LOCAL_TOKEN_FILE), token.as_bytes())
}

/// Returns the address at which programs on this machine reach a listener.
fn local(listen: SocketAddr) -> SocketAddr {
    let is_everywhere = listen.ip().is_unspecified();
    if is_everywhere { SocketAddr::from(([127, 0, 0, 1], listen.port())) } else { listen }
}

fn issue_own_credentials(
    authority: &ClusterCa,
    cluster: ClusterId,
    advertised: &str,
    issued: WallTime,
) -> io::Result<tradewind_identity::tls::ClusterCredentials> {
    let host = advertised.rsplit_once(':').map_or(advertised, |(host, _)| host);
    let identity = identity(cluster, Role::Orchestrator, "orchestrator", issued);
    let host = without_brackets(host);
    let names = [host.to_owned(), "localhost".to_owned(), "127.0.0.1".to_owned()];
    authority.credentials(&identity, &names, OWN_CERTIFICATE_LIFETIME).map_err(io::Error::other)
}

fn identity(cluster: ClusterId, role: Role, name: &str, issued: WallTime) -> Identity {
    Identity {
        cluster,
        role,
        name: name.to_owned(),
        region: String::new(),
        writes: Vec::new(),
        hosts: Vec::new(),
        issued,
        issuers: Vec::new(),
    }
}

/// The cluster keys and the ledger records, such as revocations, against which credentials are
/// verified.
#[derive(Clone)]
pub(crate) struct CredentialVerifier {
    pub(crate) cluster: ClusterId,
    pub(crate) trust: Trust,
    pub(crate) current_key: PublicKey,
    pub(crate) published: Arc<PublishedView>,
}

impl ClusterState for CredentialVerifier {
    fn cluster(&self) -> ClusterId {
        self.cluster
    }

    fn keys(&self) -> Vec<PublicKey> {
        let view = self.published.load();
        let is_retired = |key: &PublicKey| {
            retirement_of_key(key).is_some_and(|id| view.ledger.record(&id).is_some())
        };
        let keys = self.trust.keys().into_iter();
        keys.filter(|key| *key == self.current_key || !is_retired(key)).collect()
    }

    fn written(&self, id: &RuleId) -> Option<WallTime> {
        self.published.load().written(id)
    }

    /// Reports the last contact with an orchestrator as the latest possible time, so that an
    /// expired certificate gets no grace period. None is needed here, because a client that reaches
    /// an orchestrator can renew its certificate.
    fn heard(&self) -> WallTime {
        WallTime(u64::MAX)
    }
}

/// The cluster's name and keys, and the credentials and addresses of this orchestrator.
pub(crate) struct ClusterIdentity {
    pub(crate) id: ClusterId,
    pub(crate) name: String,
    pub(crate) keys: ClusterKeys,
    pub(crate) verifier: CredentialVerifier,
    /// Checks the credentials of callers at this orchestrator's ports.
    pub(crate) token: PortAuthenticator,
    /// The TLS credentials of this orchestrator. Like `authority`, they are `None` in a cluster
    /// without a CA.
    pub(crate) tls: Option<Arc<ControlTls>>,
    pub(crate) authority: Option<Arc<ClusterCa>>,
    /// Where other machines reach the gRPC port, `HOST:PORT`.
    pub(crate) advertised: Option<String>,
    pub(crate) grpc_addr: SocketAddr,
    pub(crate) clock: Clock,
}

impl ClusterIdentity {
    /// All keys that the cluster has had, and the links between them.
    pub(crate) fn trust(&self) -> &Trust {
        &self.verifier.trust
    }

    /// The cluster keys whose signatures on credentials are valid, the newest last.
    pub(crate) fn valid_keys(&self) -> Vec<PublicKey> {
        self.verifier.keys()
    }

    /// The previous cluster keys whose signatures are no longer valid.
    pub(crate) fn retired_keys(&self) -> Vec<PublicKey> {
        let valid = self.valid_keys();
        self.trust().keys().into_iter().filter(|key| !valid.contains(key)).collect()
    }

    /// Lists the nodes, groups, people and programs whose certificates or tokens come from a
    /// previous cluster key. Disconnected nodes of groups are omitted.
    pub(crate) fn users_of_previous_keys(&self, followers: &Followers) -> Vec<String> {
        let current = self.keys.key.public();
        let nodes = followers
            .iter()
            .filter(|node| node.hello.certified_by.is_some_and(|key| key != current))
            .filter(|node| node.stream.is_some() || node.hello.group().is_none());
        let nodes = nodes.map(|node| format!("node {}", node.hello.node));

        let mut previous = self.valid_keys();
        previous.retain(|key| *key != current);
        let groups = groups_with_token_of(followers, &previous);
        let groups = groups.iter().map(|group| format!("group {group}"));

        nodes.chain(groups).chain(self.token.users_of_previous_keys()).collect()
    }

    /// The issue time for new credentials, which is after every record of the ledger and before the
    /// next record.
    pub(crate) fn issue_time(&self) -> WallTime {
        issue_time(&self.verifier.published.load().ledger)
    }
}

/// The time of credentials that are issued after all records of this ledger.
pub(crate) fn issue_time(ledger: &Ledger) -> WallTime {
    WallTime(ledger.newest_time().0.saturating_add(1))
}

/// Renews this orchestrator's certificate and the token for local commands, until the orchestrator
/// stops. This happens daily, after a correction of the clock, and after a revocation of the token.
pub(crate) async fn renew(
    cluster: ErasedArc<ClusterIdentity>,
    data: PathBuf,
    stopping: CancellationToken,
) {
    let Some(authority) = &cluster.authority else { return };
    let Some(tls) = &cluster.tls else { return };

    let revocation = revocation(Role::Operator, LOCAL);
    let mut issued = cluster.issue_time();

    loop {
        tls.trust(cluster.valid_keys());
        tokio::select! {
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
            () = stopping.cancelled() => return,
        }

        // Renew only if the local token was revoked or the certificate is due.
        let now = cluster.clock.wall();
        let revoked = revocation.as_ref().and_then(|id| cluster.verifier.written(id));
        let revoked = revoked.filter(|at| *at >= issued);
        if revoked.is_none() && tls.validity().is_some_and(|validity| !is_due(validity, now)) {
            continue;
        }

        let advertised = cluster.advertised.as_deref().unwrap_or_default();
        issued = cluster.issue_time();
        let renewed = issue_own_credentials(authority, cluster.id, advertised, issued)
            .and_then(|own| tls.renew(own).map_err(io::Error::other));
        if let Err(error) = renewed {
            tracing::error!(%error, "failed to renew this orchestrator's certificate");
        }

        let signer = (cluster.id, &cluster.keys.key);
        if let Err(error) = write_local_token(&data, cluster.grpc_addr, signer, (issued, now)) {
            tracing::error!(%error, "failed to renew the token for local commands");
        }
    }
}

/// Whether a certificate is a day old, or was made while the clock was wrong.
fn is_due((from, _): (u64, u64), now: WallTime) -> bool {
    let now = now.0 / 1_000;
    now < from || now >= from + SKEW.as_secs() + DAY.as_secs()
}

/// The operator name in the token for commands on this machine.
pub(super) const LOCAL: &str = "local";
/// The file in the data directory with the token for local commands. Only its owner can read it.
const LOCAL_TOKEN_FILE: &str = "operator.token";
/// The certificate of the CA in the data directory, for programs such as curl.
const CA_FILE: &str = "ca.pem";
const DAY: Duration = Duration::from_hours(24);
/// How often the age of the certificate and revocations are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const OWN_CERTIFICATE_LIFETIME: Duration = Duration::from_hours(30 * 24);
/// The lifetime of the token for local commands, which is rewritten at each start and with each new
/// certificate.
const LOCAL_TOKEN_LIFETIME: Duration = Duration::from_hours(365 * 24);

#[cfg(test)]
mod tests {
    use std::fs;

    use tradewind_model::ids::Epoch;
    use tradewind_model::ledger::key::KeyLink;

    use super::*;

    fn keys(seed: u8) -> ClusterKeys {
        ClusterKeys::first(PrivateKey::from_seed([seed; 32]))
    }

    /// Starts with a new CA, and returns its certificate.
    fn start(data: &Path, keys: &ClusterKeys) -> String {
        let key_directory = tempfile::tempdir().unwrap();
        let addresses = ("127.0.0.1:1", SocketAddr::from(([127, 0, 0, 1], 1)));
        let times = (WallTime(1), WallTime(1));
        let own = OwnIdentity::open((data, key_directory.path()), addresses, keys, times);
        own.unwrap().authority.pem.clone()
    }

    #[test]
    fn never_overwrites_user_provided_ca_file() {
        let data = tempfile::tempdir().unwrap();
        let path = data.path().join(CA_FILE);
        let of_other_fleet = start(data.path(), &keys(2));
        fs::remove_file(&path).unwrap();
        let own = start(data.path(), &keys(1));
        let private = rcgen::generate_simple_self_signed(["ca.test".to_owned()]).unwrap();
        let (certificate, key) = (private.cert.pem(), private.signing_key.serialize_pem());
        let bundles = [format!("{own}{certificate}"), format!("{own}{key}")];

        for content in bundles.into_iter().chain([certificate, of_other_fleet, "text".to_owned()]) {
            fs::write(&path, &content).unwrap();
            start(data.path(), &keys(1));
            assert_eq!(fs::read_to_string(&path).unwrap(), content);
        }

        fs::remove_file(&path).unwrap();
        std::os::unix::fs::symlink("not-mounted/ca.pem", &path).unwrap();
        start(data.path(), &keys(1));
        assert!(path.is_symlink());
    }

    #[test]
    fn rewrites_generated_ca_file_even_after_key_rotation() {
        let data = tempfile::tempdir().unwrap();
        let (first, mut rotated) = (keys(1), keys(2));
        let succession = (first.cluster(), 1, Epoch(9));
        rotated.links.push(KeyLink::sign(&first.key, rotated.key.public(), succession));
        for keys in [&first, &first, &rotated] {
            let written = start(data.path(), keys);
            assert_eq!(fs::read_to_string(data.path().join(CA_FILE)).unwrap(), written);
        }
    }

    #[test]
    fn certificate_is_renewed_daily_and_after_clock_jumps() {
        let made = 1_000_000_000;
        let due = |now: u64| is_due((made - 3_600, made + 30 * 86_400), WallTime(now * 1_000));
        assert!(!due(made) && !due(made + 86_399) && due(made + 86_400));
        assert!(due(made - 30 * 86_400), "the clock was ahead");
        assert!(due(made + 365 * 86_400), "the clock was behind");
        assert!(!due(made - 10), "a few seconds are no matter");
    }
}
