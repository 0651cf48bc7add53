//! The membership of a node in a cluster with a CA: its certificate, and where the
//! orchestrator is.
//!
//! Kept in one file of the data directory, readable for its owner only. A join token is used once: a
//! node that is a member ignores it, so the command of a unit file need not change. A newer token for
//! the same node counts: the certificate was revoked.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use arc_swap::ArcSwap;
use rcgen::{KeyPair, PublicKeyData};
use rustls::pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, watch};

use super::disk::MEMBERSHIP;
use super::message::Message;
use super::net::connect::Connector;
use super::peers::names;
use super::subscriber::joining;
use super::subscriber::writes::Orchestrators;
use super::view::View;
use crate::identity::grant::Grant;
use crate::identity::name::Identity;
use crate::identity::tls::{ControlTls, Credentials};
use crate::model::key::PublicKey;
use crate::model::marks::retirement_of_key;
use crate::model::trust::keys_since;
use crate::storage::private_file;

/// A member of a cluster.
#[derive(Clone)]
pub(crate) struct Joined {
    pub(crate) identity: Identity,
    /// Of the orchestrator, `HOST:PORT`.
    pub(crate) address: String,
    /// The cluster key.
    pub(crate) key: PublicKey,
    pub(crate) tls: Arc<ControlTls>,
    path: PathBuf,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    address: String,
    cluster_key: String,
    /// PKCS #8 and DER.
    key: Vec<u8>,
    chain: Vec<Vec<u8>>,
}

impl Stored {
    fn new(
        address: String,
        cluster_key: PublicKey,
        pair: &KeyPair,
        chain: &[CertificateDer<'_>],
    ) -> Stored {
        Stored {
            address,
            cluster_key: cluster_key.to_string(),
            key: pair.serialize_der(),
            chain: chain.iter().map(|one| one.to_vec()).collect(),
        }
    }
}

impl Joined {
    /// The membership in this directory, or a new one with a join token; none without either.
    pub(crate) async fn open(data: &Path, token: Option<&str>) -> Result<Option<Joined>, String> {
        let path = data.join(MEMBERSHIP);
        match std::fs::read(&path) {
            Ok(text) => {
                let stored: Stored = serde_json::from_slice(&text)
                    .map_err(|error| format!("{} is damaged: {error}", path.display()))?;
                let joined = Joined::of(stored, path)?;
                match token.filter(|token| joined.is_older_than(token)) {
                    Some(token) => Joined::join(data, token).await.map(Some),
                    None => Ok(Some(joined)),
                }
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => match token {
                Some(token) => Joined::join(data, token).await.map(Some),
                None => Ok(None),
            },
            Err(error) => Err(format!("{}: {error}", path.display())),
        }
    }

    /// Whether a token was made for this node after its certificate: the certificate was revoked.
    fn is_older_than(&self, token: &str) -> bool {
        let grant = Grant::parse(token).map(|grant| grant.identity);
        grant.is_some_and(|new| {
            (new.cluster, &new.name) == (self.identity.cluster, &self.identity.name)
                && new.issued > self.identity.issued
        })
    }

    async fn join(data: &Path, token: &str) -> Result<Joined, String> {
        let grant = Grant::parse(token).ok_or(NO_TOKEN)?;
        if !grant.is_for_joining() {
            return Err(format!("this is the token of {}, and no join token", grant.identity));
        }
        let pair = KeyPair::generate().map_err(|error| error.to_string())?;
        // The token goes only to a server that this cluster key has certified.
        let tls = ControlTls::new(vec![grant.key], None).map_err(|error| error.to_string())?;
        let chain = joining::join(&grant.address, tls, token, pair.der_bytes()).await?;
        Joined::create(data, Stored::new(grant.address, grant.key, &pair, &chain))
    }

    /// Replaces the membership in this directory, without a token: `certify` makes the certificate for a
    /// public key. For a node whose orchestrator runs in the same process, at this address.
    pub(crate) fn certified_by(
        data: &Path,
        address: String,
        cluster_key: PublicKey,
        certify: impl FnOnce(&[u8]) -> Result<Vec<CertificateDer<'static>>, String>,
    ) -> Result<Joined, String> {
        let pair = KeyPair::generate().map_err(|error| error.to_string())?;
        let chain = certify(pair.der_bytes())?;
        Joined::create(data, Stored::new(address, cluster_key, &pair, &chain))
    }

    fn create(data: &Path, stored: Stored) -> Result<Joined, String> {
        let path = data.join(MEMBERSHIP);
        store(&path, &stored)?;
        Joined::of(stored, path)
    }

    fn of(stored: Stored, path: PathBuf) -> Result<Joined, String> {
        let damaged = || format!("{} is damaged: join again with a new token", path.display());
        let key = PublicKey::parse(&stored.cluster_key).ok_or_else(damaged)?;
        let chain: Vec<CertificateDer<'static>> =
            stored.chain.into_iter().map(CertificateDer::from).collect();
        let credentials = Credentials { chain: chain.clone(), key: stored.key };
        let tls = ControlTls::new(vec![key], Some(credentials)).map_err(|_| damaged())?;
        let identity = tls.peer(&chain).ok_or_else(damaged)?.identity;
        Ok(Joined { identity, address: stored.address, key, tls, path })
    }

    /// The cluster keys whose signatures count on credentials, the newest last.
    pub(crate) fn counting_keys(&self, view: &View) -> Vec<PublicKey> {
        let ledger = view.status.rule_set.ledger.as_ref();
        let is_retired = |key: &PublicKey| {
            retirement_of_key(key)
                .is_some_and(|id| ledger.is_some_and(|it| it.record(&id).is_some()))
        };
        // The keys before the one of the certificate are valid until the ledger retires them.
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

    /// Renews the certificate after two thirds of its life, and after the cluster key was replaced, until
    /// the node ends.
    pub(crate) async fn renew(
        self,
        orchestrators: Orchestrators,
        (view, driver): (Arc<ArcSwap<View>>, mpsc::Sender<Message>),
        mut ended: watch::Receiver<bool>,
    ) {
        let mut renewed: Option<Instant> = None;
        let (mut next, mut key) = (Instant::now(), self.key);
        loop {
            let keys = self.counting_keys(&view.load());
            let newest = keys.last().copied().unwrap_or(key);
            self.tls.trust(keys);
            if newest != key {
                key = newest;
                // All nodes learn of it at once.
                next = Instant::now() + RENEWAL_WINDOW.mul_f64(rand::random_range(0.0..1.0));
            }
            let pause = KEY_POLL_INTERVAL.min(next.saturating_duration_since(Instant::now()));
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                _ = ended.wait_for(|ended| *ended) => return,
            }
            if Instant::now() < next {
                continue;
            }
            next = Instant::now() + EXPIRY_CHECK_INTERVAL;
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
            let is_due = self.tls.validity().is_none_or(|(from, to)| {
                // The orchestrator's clock was ahead, or that of this machine is behind.
                let is_early =
                    now < from && renewed.is_none_or(|at| at.elapsed() >= NOT_YET_VALID_DELAY);
                is_early || now >= from + (to.saturating_sub(from)) * 2 / 3
            });
            let is_replaced = !self.tls.is_certified_by(&key);
            if !is_due && !is_replaced {
                continue;
            }
            match self.renew_at_any(&orchestrators, key).await {
                Ok(()) => {
                    renewed = Some(Instant::now());
                    if is_replaced {
                        // The driver may have ended.
                        drop(driver.send(Message::Reconnect).await);
                    }
                }
                Err(why) => {
                    // Without a valid one it cannot follow.
                    let has_expired = self.tls.validity().is_some_and(|(_, to)| now >= to);
                    next = Instant::now()
                        + if has_expired { EXPIRED_RETRY_INTERVAL } else { EXPIRY_CHECK_INTERVAL };
                    tracing::warn!(%why, "the certificate of this node cannot be renewed yet");
                }
            }
        }
    }

    /// At the orchestrator that the node joined, or at another one if that is gone.
    async fn renew_at_any(
        &self,
        orchestrators: &Orchestrators,
        key: PublicKey,
    ) -> Result<(), String> {
        let connector = Connector::new(None).with_tls(Some(self.tls.clone()), false);
        let Err(why) = self.renew_at(&self.address, connector.clone(), key).await else {
            return Ok(());
        };
        let connector = connector.for_named(orchestrators.are_on_loopback());
        for url in orchestrators.known().iter() {
            let address = names::authority(url).filter(|address| *address != self.address);
            if let Some(address) = address
                && self.renew_at(address, connector.clone(), key).await.is_ok()
            {
                return Ok(());
            }
        }
        Err(why)
    }

    async fn renew_at(
        &self,
        address: &str,
        connector: Connector,
        key: PublicKey,
    ) -> Result<(), String> {
        let pair = KeyPair::generate().map_err(|error| error.to_string())?;
        let chain = joining::renew(address, connector, pair.der_bytes()).await?;
        let stored = Stored::new(self.address.clone(), key, &pair, &chain);
        store(&self.path, &stored)?;
        let credentials = Credentials { chain, key: stored.key };
        self.tls.renew(credentials).map_err(|error| error.to_string())?;
        tracing::info!("renewed the certificate of this node");
        Ok(())
    }
}

fn store(path: &Path, stored: &Stored) -> Result<(), String> {
    let fail = |error: std::io::Error| format!("{} cannot be written: {error}", path.display());
    if let Some(directory) = path.parent() {
        std::fs::create_dir_all(directory).map_err(fail)?;
    }
    let text = serde_json::to_vec(stored).map_err(|error| error.to_string())?;
    private_file::replace(path, &text).map_err(fail)
}

const NO_TOKEN: &str = "this is no join token, and no file with one: copy it as a whole";
/// How often the keys of the cluster are checked.
const KEY_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Over how long nodes renew their certificates after the cluster key was replaced.
const RENEWAL_WINDOW: Duration = Duration::from_secs(10);
/// How often the node checks whether its certificate is due for renewal.
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// How often a renewal is tried while the certificate has expired.
const EXPIRED_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The pause before a certificate is renewed again because it is not valid yet.
const NOT_YET_VALID_DELAY: Duration = Duration::from_secs(3_600);
