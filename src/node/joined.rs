//! The membership of a node in a cluster with a CA: its key, its certificate, and where the
//! orchestrators are.
//!
//! The membership is stored in one file of the data directory, which only its owner can read. A
//! membership without a certificate is *provisional*: the name and the region are known, but no
//! orchestrator has confirmed them.
//!
//! Nothing here uses the network. The `joining` module decides when a node joins and renews.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use rcgen::{KeyPair, PublicKeyData};
use rustls::pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tradewind_control::port::own_address::OwnAddress;
use tradewind_identity::name::Identity;
use tradewind_identity::tls::{ClusterCredentials, ControlTls};
use tradewind_model::ledger::key::PublicKey;
use tradewind_model::ledger::marks::retirement_of_key;
use tradewind_model::ledger::trust::keys_since;
use tradewind_model::lock::Locked;
use tradewind_model::protocol::group::GroupMembership;
use tradewind_platform::storage::deferred;

use super::disk::MEMBERSHIP;
use super::join_token::{JoinTokenSource, SignedToken};
use super::machine;
use super::view::{NodeView, Revocation};

/// A node's certificate, followed by the certificate of its CA.
pub(crate) type Chain = Vec<CertificateDer<'static>>;

/// A node's membership in a cluster. Clones share the certificate.
#[derive(Clone)]
pub struct Joined {
    /// The node's identity at start-up. Its cluster, name and region never change in a running
    /// process.
    pub identity: Identity,
    /// The gRPC URLs of the orchestrators, from the flags, the token and the stored membership.
    pub orchestrators: Vec<String>,
    /// The cluster key.
    pub key: PublicKey,
    /// The TLS settings for control connections. They have no certificate while the membership is
    /// provisional.
    pub tls: Arc<ControlTls>,
    /// The TLS settings of the peer port. Until an orchestrator certifies the node, they hold a
    /// self-signed certificate, so that browsers and Prometheus can use TLS. Other nodes do not
    /// accept that certificate.
    pub(crate) port_tls: Arc<ControlTls>,
    /// The token of `--join`.
    pub(crate) token: Option<JoinTokenSource>,
    /// The join token that was read from `token` at start-up, if there was one.
    pub(crate) first_token: Option<SignedToken>,
    path: PathBuf,
    current: Arc<Mutex<MembershipState>>,
    /// Why the provisional membership was refused. The node must then shut down.
    refusal: watch::Sender<Option<String>>,
}

/// Why the membership file cannot be used. The file was not changed.
#[derive(Debug, thiserror::Error)]
pub enum MembershipReadError {
    #[error("{} is corrupt; rejoin the fleet with a new token", .0.display())]
    Damaged(PathBuf),
    #[error("failed to read {}: {}", .0.display(), .1)]
    Unreadable(PathBuf, std::io::Error),
}

struct MembershipState {
    stored: StoredMembership,
    /// The identity in the current certificate.
    identity: Identity,
    /// Whether this process obtained the certificate, rather than reading it from disk.
    is_new: bool,
    peer_port: Option<OwnAddress>,
}

/// The content of the membership file. A file may lack the optional fields.
#[derive(Clone, Default, Serialize, Deserialize)]
struct StoredMembership {
    /// The address of an orchestrator, as `HOST:PORT`.
    address: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    other_addresses: Vec<String>,
    cluster_key: String,
    /// The node's private key, as PKCS #8 in DER.
    key: Vec<u8>,
    /// The certificate chain. It is empty while the membership is provisional.
    chain: Vec<Vec<u8>>,
    /// The URI of the identity, while there is no certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    provisional: Option<String>,
    /// The `machine::id` of the machine that wrote the file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    machine: Option<String>,
    /// An orchestrator has refused the certificate as revoked.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    revoked: bool,
    /// The certificate was revoked with `--drain`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    drained: bool,
}

impl Joined {
    /// Reads the membership from the data directory, if there is one.
    pub fn read(data: &Path) -> Result<Option<Joined>, MembershipReadError> {
        let path = data.join(MEMBERSHIP);
        let text = match std::fs::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(MembershipReadError::Unreadable(path, error)),
        };

        let joined = serde_json::from_slice(&text).ok().and_then(|it| Joined::of(it, data));
        joined.map(Some).ok_or(MembershipReadError::Damaged(path))
    }

    /// Creates a provisional membership with a new key, for a node that wants to join with `token`.
    /// Nothing is written until `save` or `certify`.
    pub(crate) fn candidate(data: &Path, token: &SignedToken) -> Result<Joined, String> {
        let pair = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
            .map_err(|error| error.to_string())?;

        let mut addresses = token.content.addresses().into_iter();
        let stored = StoredMembership {
            address: addresses.next().unwrap_or_default(),
            other_addresses: addresses.collect(),
            cluster_key: token.key().to_string(),
            key: pair.serialize_der(),
            provisional: Some(token.identity(pair.der_bytes()).uri()),
            ..StoredMembership::default()
        };
        Joined::of(stored, data)
            .ok_or_else(|| "the token does not contain a valid identity".to_owned())
    }

    /// Replaces the stored membership without a token, for a node whose orchestrator runs in the
    /// same process and listens at `address`. `certify` issues the certificate for a public key.
    pub fn certified_by(
        data: &Path,
        address: String,
        cluster_key: PublicKey,
        certify: impl FnOnce(&[u8]) -> Result<Chain, String>,
    ) -> Result<Joined, String> {
        let pair = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
            .map_err(|error| error.to_string())?;
        let stored = StoredMembership {
            address,
            cluster_key: cluster_key.to_string(),
            key: pair.serialize_der(),
            chain: certify(pair.der_bytes())?.iter().map(|one| one.to_vec()).collect(),
            ..StoredMembership::default()
        };

        let joined = Joined::of(stored, data).ok_or(INVALID_CERTIFICATE)?;
        joined.current().is_new = true;
        joined.save()?;
        Ok(joined)
    }

    fn of(stored: StoredMembership, data: &Path) -> Option<Joined> {
        let key = PublicKey::parse(&stored.cluster_key)?;
        let tls_with = |credentials| ControlTls::new(vec![key], credentials).ok();

        // Build the TLS settings. Without a certificate, the peer port uses a self-signed one.
        let (identity, tls, port_tls) = if let Some(uri) = &stored.provisional {
            let identity = Identity::parse(uri)?;
            KeyPair::try_from(stored.key.as_slice()).ok()?;
            let port_tls = tls_with(Some(self_signed(&identity.name)?))?;
            (identity, tls_with(None)?, port_tls)
        } else {
            let chain: Chain = stored.chain.iter().cloned().map(CertificateDer::from).collect();
            let tls = tls_with(Some(ClusterCredentials {
                chain: chain.clone(),
                key: stored.key.clone(),
            }))?;
            (tls.peer(&chain)?.identity, tls.clone(), tls)
        };

        let addresses = std::iter::once(&stored.address).chain(&stored.other_addresses);
        Some(Joined {
            identity: identity.clone(),
            orchestrators: addresses.map(|address| format!("http://{address}")).collect(),
            key,
            tls,
            port_tls,
            token: None,
            first_token: None,
            path: data.join(MEMBERSHIP),
            current: Arc::new(Mutex::new(MembershipState {
                stored,
                identity,
                is_new: false,
                peer_port: None,
            })),
            refusal: watch::Sender::new(None),
        })
    }

    /// Whether no orchestrator has certified the node yet.
    pub(crate) fn is_provisional(&self) -> bool {
        self.current().stored.provisional.is_some()
    }

    /// The node's group, including the token for which the current certificate was issued.
    pub(crate) fn group(&self) -> Option<GroupMembership> {
        self.current().identity.group()
    }

    /// Whether the present certificate allows a rule with this id to be written at the node.
    pub(crate) fn may_write(&self, id: &str) -> bool {
        self.current().identity.may_write(id)
    }

    /// Whether the membership file was written on another machine. False if either machine id is
    /// unknown.
    pub(crate) fn is_of_other_machine(&self) -> bool {
        let stored = self.current().stored.machine.clone();
        stored.zip(machine::id()).is_some_and(|(stored, own)| stored != own)
    }

    /// The addresses of the peer port. The next certificate should contain one of them.
    pub(crate) fn peer_port(&self) -> Option<OwnAddress> {
        self.current().peer_port
    }

    pub(crate) fn set_peer_port(&self, port: OwnAddress) {
        self.current().peer_port = Some(port);
    }

    /// Whether the certificate comes from an earlier process and lacks the node's advertised
    /// address.
    pub(crate) fn lacks_own_address(&self) -> bool {
        let MembershipState { is_new: false, peer_port: Some(port), .. } = *self.current() else {
            return false;
        };
        !self.tls.addresses().into_iter().any(|ip| port.is_advertised(ip))
    }

    pub(crate) fn key_pair(&self) -> KeyPair {
        let pair = KeyPair::try_from(self.current().stored.key.as_slice());
        pair.expect("`of` has parsed this key, or `certify` has serialized it")
    }

    /// Stores a certificate for the key `pair`, and uses it for new connections. `cluster_key` is
    /// the key to trust after a restart.
    pub(crate) fn certify(
        &self,
        pair: &KeyPair,
        chain: Chain,
        cluster_key: PublicKey,
    ) -> Result<(), String> {
        let identity = self.tls.peer(&chain).map(|peer| peer.identity);
        let identity = identity.filter(|it| it.name == self.identity.name);
        let identity = identity.ok_or(INVALID_CERTIFICATE)?;

        let credentials = ClusterCredentials { chain, key: pair.serialize_der() };
        self.update(|stored| {
            stored.cluster_key = cluster_key.to_string();
            stored.key.clone_from(&credentials.key);
            stored.chain = credentials.chain.iter().map(|one| one.to_vec()).collect();
            stored.provisional = None;
            stored.revoked = false;
        })?;

        self.current().identity = identity;
        self.current().is_new = true;
        self.port_tls.renew(credentials.clone()).map_err(|error| error.to_string())?;
        self.tls.renew(credentials).map_err(|error| error.to_string())
    }

    /// Whether a restart would load the current membership.
    pub(crate) fn is_stored(&self) -> bool {
        !deferred::is_waiting(&self.path)
    }

    /// Writes the membership as it is, with the id of this machine.
    pub(crate) fn save(&self) -> Result<(), String> {
        self.update(|_| ())
    }

    /// Returns the stored revocation, if an orchestrator has refused the certificate as revoked.
    /// The node must store this itself, because it never receives the ledger update that revokes
    /// it.
    pub(crate) fn revocation(&self) -> Option<Revocation> {
        let stored = &self.current().stored;
        stored.revoked.then_some(if stored.drained {
            Revocation::Drained
        } else {
            Revocation::Serving
        })
    }

    /// Stores whether an orchestrator has reported the certificate as revoked.
    pub(crate) fn note_revocation(&self, revocation: Option<Revocation>) -> Result<(), String> {
        // The state in memory changes first, so that it applies even if the write fails.
        self.current().stored.drained = revocation == Some(Revocation::Drained);
        self.current().stored.revoked = revocation.is_some();
        self.save()
    }

    /// Deletes a refused provisional membership, so that a restart does not use it, and wakes
    /// `refused`.
    pub(crate) fn refuse(&self, why: String) {
        deferred::remove(&self.path);
        self.refusal.send_replace(Some(why));
    }

    /// Resolves with the reason when the provisional membership is refused.
    pub async fn refused(&self) -> String {
        let mut refusal = self.refusal.subscribe();
        let why = refusal.wait_for(Option::is_some).await.ok().and_then(|why| why.clone());
        why.expect("`self` holds the sender")
    }

    /// Replaces the trusted cluster keys. The newest key comes last.
    pub(crate) fn trust(&self, keys: Vec<PublicKey>) {
        self.port_tls.trust(keys.clone());
        self.tls.trust(keys);
    }

    /// Returns the cluster keys whose signatures on credentials are valid, the newest last.
    pub(crate) fn valid_cluster_keys(&self, view: &NodeView) -> Vec<PublicKey> {
        let ledger = view.status.rule_set.ledger.as_ref();
        let is_retired = |key: &PublicKey| {
            retirement_of_key(key)
                .is_some_and(|id| ledger.is_some_and(|it| it.record(&id).is_some()))
        };

        // Start from the oldest key in the chain of rotations, if there is a ledger. Older keys
        // stay valid until the ledger retires them.
        let is_on_chain = view.links.iter().any(|link| link.new == self.key);
        let first = match view.links.first() {
            Some(link) if is_on_chain && ledger.is_some() => link.old,
            _ => self.key,
        };

        let mut keys = keys_since(first, &view.links);
        let newest = keys.pop();
        keys.retain(|key| !is_retired(key));
        keys.extend(newest);
        keys
    }

    /// Applies `change` and writes the membership file. A failed write is an error only for the
    /// first membership. Later changes take effect anyway, and their write is retried.
    fn update(&self, change: impl FnOnce(&mut StoredMembership)) -> Result<(), String> {
        let mut current = self.current();
        let mut stored = current.stored.clone();
        change(&mut stored);
        stored.machine = machine::id().or(stored.machine);

        let path = &self.path;
        let fail = |error: std::io::Error| format!("failed to write {}: {error}", path.display());
        if let Some(directory) = path.parent() {
            std::fs::create_dir_all(directory).map_err(fail)?;
        }
        let text = serde_json::to_vec(&stored).map_err(|error| error.to_string())?;
        deferred::create_or_write(path, &text).map_err(fail)?;

        current.stored = stored;
        Ok(())
    }

    fn current(&self) -> MutexGuard<'_, MembershipState> {
        self.current.locked()
    }
}

fn self_signed(name: &str) -> Option<ClusterCredentials> {
    let pair = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).ok()?;
    let parameters = rcgen::CertificateParams::new([name.to_owned()]).ok()?;
    let certificate = parameters.self_signed(&pair).ok()?;
    Some(ClusterCredentials { chain: vec![certificate.der().clone()], key: pair.serialize_der() })
}

const INVALID_CERTIFICATE: &str =
    "the orchestrator sent a certificate that was not issued for this node";
