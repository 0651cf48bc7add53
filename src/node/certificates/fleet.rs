//! The ordered and uploaded certificates of the fleet, at this node: follows their records in the
//! ledger, gets the keys that open them, and gives them to the traffic ports.
//!
//! Everything that is needed is on the disk, so that a node also serves them after a restart without an
//! orchestrator. Keys come from an orchestrator, or else from a neighbour. A provisional node gets
//! them from its seed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use arc_swap::ArcSwap;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::sync::watch;
use tradewind_control::wire::certificate_proto::decode;
use tradewind_model::ids::{RuleId, Version};
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::certificate::{
    CertificateRecord, FleetCertificate, SealingKeyId, Upload,
};
use tradewind_model::ledger::head::Position;
use tradewind_model::lock::Locked;
use tradewind_platform::identity::sealing::{KeyRing, SealingKey};
use tradewind_platform::tls::on_demand::Demand;
use tradewind_platform::tls::store::{Certificate, Certificates};
use tradewind_proxy::phases::acme::Challenges;

use crate::blocking::run_blocking;
use crate::peers::client::PeerClient;
use crate::subscriber::writes::Orchestrators;
use crate::view::View;

/// The keys that this node has, shared with its peer port.
#[derive(Clone)]
pub(crate) struct SealingKeys(Arc<Mutex<KeyRing>>);

/// The fleet's certificates at this node.
pub(crate) struct FleetCertificates {
    view: Arc<ArcSwap<View>>,
    keys: SealingKeys,
    challenges: Arc<ArcSwap<Challenges>>,
    certificates: Option<Arc<Certificates>>,
    demand: Arc<Demand>,
    /// The records of the ledger that were read; none before the node has a ledger.
    seen: Option<Vec<(RuleId, Version)>>,
    /// What they say.
    records: BTreeMap<RuleId, (Version, CertificateRecord)>,
    /// Those that could be opened, by the id of their record.
    opened: BTreeMap<RuleId, (Version, Arc<Certificate>)>,
    /// Those that cannot be used, although their key is known.
    unusable: BTreeSet<(RuleId, Version)>,
    /// The keys that are missing.
    missing: BTreeSet<SealingKeyId>,
}

/// Who has the keys.
pub(crate) struct KeySources {
    pub(crate) orchestrators: Orchestrators,
    pub(crate) peers: PeerClient,
}

impl SealingKeys {
    /// Those on the disk. If they cannot be read, others can send them again.
    pub(crate) fn open(data: &Path) -> SealingKeys {
        let ring = KeyRing::open(data).unwrap_or_else(|error| {
            tracing::warn!(%error, "the keys of the fleet's certificates cannot be read");
            KeyRing::empty(data)
        });
        SealingKeys(Arc::new(Mutex::new(ring)))
    }

    pub(crate) fn all(&self) -> Vec<SealingKey> {
        self.lock().keys().cloned().collect()
    }

    /// Takes the keys of a seed in place of those that this node has.
    pub(crate) fn replace(&self, keys: Vec<SealingKey>) {
        let ids: BTreeSet<SealingKeyId> = keys.iter().map(SealingKey::id).collect();
        self.update(keys, &ids);
    }

    /// Adds keys, and forgets all that are not `needed`.
    fn update(&self, found: Vec<SealingKey>, needed: &BTreeSet<SealingKeyId>) {
        self.lock().update(found, |id| needed.contains(&id));
    }

    fn lock(&self) -> MutexGuard<'_, KeyRing> {
        self.0.locked()
    }
}

impl FleetCertificates {
    /// `certificates` are those of the ports for HTTPS; none without such a port. What is on the disk is
    /// ready when this returns.
    pub(crate) fn new(
        view: Arc<ArcSwap<View>>,
        keys: SealingKeys,
        challenges: Arc<ArcSwap<Challenges>>,
        (certificates, demand): (Option<Arc<Certificates>>, Arc<Demand>),
    ) -> FleetCertificates {
        let mut all = FleetCertificates {
            view,
            keys,
            challenges,
            certificates,
            demand,
            seen: None,
            records: BTreeMap::default(),
            opened: BTreeMap::default(),
            unusable: BTreeSet::default(),
            missing: BTreeSet::default(),
        };
        all.update();
        all
    }

    /// Follows the ledger until the node ends; `changes` wakes it. Without `sources`, as in a fleet without
    /// certificates for nodes, there are no keys.
    pub(crate) async fn run(
        mut self,
        sources: Option<KeySources>,
        mut changes: watch::Receiver<Option<Position>>,
        mut ended: watch::Receiver<bool>,
    ) {
        loop {
            changes.mark_unchanged();
            if !self.is_current() || self.has_new_keys() {
                run_blocking(|| self.update());
            }
            if let Some(sources) = sources.as_ref().filter(|_| !self.missing.is_empty()) {
                let found = sources.ask(&self.view.load_full(), &self.missing).await;
                if !found.is_empty() {
                    run_blocking(|| {
                        self.keys.update(found, &self.needed());
                        self.update();
                    });
                }
            }
            let waits = sources.is_some() && !self.missing.is_empty();
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(RETRY_INTERVAL), if waits => {}
                _ = ended.wait_for(|ended| *ended) => return,
            }
        }
    }

    /// Whether the ledger has the records that are known. Asked after each change of a rule.
    fn is_current(&self) -> bool {
        let view = self.view.load();
        let Some(ledger) = &view.status.rule_set.ledger else { return true };
        let found = ledger.certificates().map(|record| (&record.id, record.version));
        self.seen.as_ref().is_some_and(|seen| found.eq(seen.iter().map(|(id, it)| (id, *it))))
    }

    /// Whether a seed has sent a key that was missing.
    fn has_new_keys(&self) -> bool {
        self.missing.iter().any(|id| self.keys.lock().key(*id).is_some())
    }

    /// Takes in what the ledger says now.
    fn update(&mut self) {
        let view = self.view.load_full();
        let Some(ledger) = &view.status.rule_set.ledger else { return };
        self.follow(ledger);
        self.challenges.store(Arc::new(self.answers()));
        self.demand.set(self.records.values().any(|(_, record)| {
            matches!(record, CertificateRecord::Account(account) if account.on_demand)
        }));
        self.open_all(ledger);
        let keys = self.keys.lock();
        self.missing = self.needed().into_iter().filter(|id| keys.key(*id).is_none()).collect();
    }

    /// Reads the records that have changed.
    fn follow(&mut self, ledger: &Ledger) {
        let all = ledger.certificates();
        self.seen = Some(all.map(|record| (record.id.clone(), record.version)).collect());
        let mut before = std::mem::take(&mut self.records);
        for record in ledger.certificates() {
            let Some(data) = record.body.data() else { continue };
            let held = before.remove(&record.id).filter(|(version, _)| *version == record.version);
            let read = match held {
                Some((_, held)) => Ok(Some(held)),
                None => decode(data),
            };
            match read {
                // One of a later release.
                Ok(None) => {}
                Ok(Some(read)) => {
                    self.records.insert(record.id.clone(), (record.version, read));
                }
                Err(error) => {
                    tracing::warn!(record = %record.id, %error, "cannot read a certificate record");
                }
            }
        }
    }

    /// The answers to ACME challenges.
    fn answers(&self) -> Challenges {
        let mut challenges = Challenges::default();
        for (_, record) in self.records.values() {
            match record {
                CertificateRecord::Account(account) => {
                    challenges.thumbprint.clone_from(&account.thumbprint);
                }
                CertificateRecord::Name(name) => {
                    challenges.names.insert(name.name.clone());
                }
                CertificateRecord::Certificate(_)
                | CertificateRecord::Upload(_)
                | CertificateRecord::UploadKey(_) => {}
            }
        }
        challenges
    }

    /// Gives the traffic ports every certificate whose key can be opened.
    fn open_all(&mut self, ledger: &Ledger) {
        let Some(certificates) = &self.certificates else { return };
        let mut opened = BTreeMap::new();
        let keys = self.keys.lock();
        for (id, (version, record)) in &self.records {
            let (certificate, upload) = match record {
                CertificateRecord::Certificate(certificate) => (certificate, None),
                CertificateRecord::Upload(upload) => (&upload.certificate, Some(upload)),
                _ => continue,
            };
            let held = self.opened.get(id).filter(|(held, _)| held == version);
            let ready = held.map(|(_, certificate)| certificate.clone());
            let is_unusable = self.unusable.contains(&(id.clone(), *version));
            let key = keys.key(certificate.key.key).filter(|_| ready.is_none() && !is_unusable);
            let ready = ready.or_else(|| {
                open(certificate, upload, key?)
                    .inspect_err(|why| {
                        let name = &certificate.name;
                        tracing::error!(%name, %why, "a certificate of the fleet cannot be used");
                        self.unusable.insert((id.clone(), *version));
                    })
                    .ok()
            });
            // The one before serves until the new one can.
            let ready =
                ready.map(|ready| (*version, ready)).or_else(|| self.opened.get(id).cloned());
            opened.extend(ready.map(|ready| (id.clone(), ready)));
        }
        drop(keys);
        let is_certificate = |(_, record): &(Version, CertificateRecord)| {
            matches!(record, CertificateRecord::Certificate(_) | CertificateRecord::Upload(_))
        };
        // A node that only waits for a key fails the handshake, so that clients try another node.
        certificates.set_fleet_has_none(!self.records.values().any(is_certificate));
        let versions = opened.iter().map(|(id, (version, _))| (id, version));
        if !versions.eq(self.opened.iter().map(|(id, (version, _))| (id, version))) {
            // The oldest record first: that is the default, which further certificates must not change.
            let mut by_age: Vec<_> = opened.iter().collect();
            by_age.sort_by_cached_key(|(id, _)| ledger.record(id).map(|record| record.created));
            let all: Vec<_> = by_age.into_iter().map(|(_, (_, one))| one.clone()).collect();
            tracing::info!(count = all.len(), "serving certificates of the fleet");
            certificates.set_fleet(&all);
            self.opened = opened;
        }
    }

    /// The keys of all certificates, and of those that are ordered next.
    fn needed(&self) -> BTreeSet<SealingKeyId> {
        let key = |(_, record): &(Version, CertificateRecord)| match record {
            CertificateRecord::Account(account) => Some(account.next_key),
            CertificateRecord::Certificate(certificate) => Some(certificate.key.key),
            CertificateRecord::Upload(upload) => Some(upload.certificate.key.key),
            CertificateRecord::Name(_) | CertificateRecord::UploadKey(_) => None,
        };
        self.records.values().filter_map(key).collect()
    }
}

/// A certificate for the traffic ports.
fn open(
    certificate: &FleetCertificate,
    upload: Option<&Upload>,
    key: &SealingKey,
) -> Result<Arc<Certificate>, String> {
    let FleetCertificate { name, chain, key: sealed, .. } = certificate;
    let secret = key.open(sealed, name).map_err(|error| error.to_string())?;
    let chain = chain.iter().map(|der| CertificateDer::from(der.to_vec())).collect();
    let secret = PrivateKeyDer::try_from(secret).map_err(str::to_owned)?;
    let opened = Certificate::of_fleet(name, chain, secret).map_err(|error| error.to_string())?;
    Ok(Arc::new(match upload {
        Some(upload) => opened.limited_to(upload),
        None => opened,
    }))
}

impl KeySources {
    /// What an orchestrator gives, and what it lacks from the neighbours.
    async fn ask(&self, view: &View, missing: &BTreeSet<SealingKeyId>) -> Vec<SealingKey> {
        let mut found = self.orchestrators.sealing_keys().await.unwrap_or_default();
        let mut neighbours = view.neighbours.iter().take(NEIGHBOURS);
        while !missing.iter().all(|id| found.iter().any(|key| key.id() == *id)) {
            let Some(neighbour) = neighbours.next() else { break };
            found.extend(self.peers.sealing_keys(neighbour.card.address).await.unwrap_or_default());
        }
        found
    }
}

/// The pause between two attempts to get keys.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Neighbours that are asked for keys at a time.
const NEIGHBOURS: usize = 4;
