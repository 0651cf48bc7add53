//! Supplies the traffic ports with the fleet's ACME and uploaded certificates.
//!
//! The certificates are records in the ledger, and their private keys are encrypted with *sealing
//! keys*. The node fetches sealing keys from an orchestrator, or else from a neighbour. A node that
//! no orchestrator has admitted yet receives them from its seed, the peer that it joined through.
//!
//! The records and the sealing keys are stored on disk, so the node can serve the certificates
//! after a restart without an orchestrator.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use arc_swap::ArcSwap;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::sync::watch;
use tradewind_control::messages::certificate_proto::decode;
use tradewind_identity::sealing::{KeyRing, SealingKey};
use tradewind_model::ids::{RuleId, Version};
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::certificate::{
    CertificateRecord, FleetCertificate, NameOrigin, SealingKeyId, Upload, name_id,
};
use tradewind_model::ledger::head::Position;
use tradewind_model::lock::Locked;
use tradewind_platform::tls::on_demand::Demand;
use tradewind_platform::tls::store::{Certificate, Certificates};
use tradewind_proxy::phases::acme::Challenges;

use crate::blocking::run_blocking;
use crate::peers::client::PeerClient;
use crate::subscriber::writes::OrchestratorClients;
use crate::view::NodeView;

/// The keys that decrypt the private keys of the fleet's certificates. Other nodes can fetch them
/// from the peer port.
#[derive(Clone)]
pub(crate) struct SealingKeys(Arc<Mutex<KeyRing>>);

/// Keeps the certificates of the traffic ports in step with the ledger.
pub(crate) struct FleetCertificateLoader {
    view: Arc<ArcSwap<NodeView>>,
    keys: SealingKeys,
    challenges: Arc<ArcSwap<Challenges>>,
    certificates: Option<Arc<Certificates>>,
    demand: Arc<Demand>,
    /// The ids and versions of the certificate records last read. `None` until the node has a
    /// ledger.
    seen: Option<Vec<(RuleId, Version)>>,
    records: BTreeMap<RuleId, (Version, CertificateRecord)>,
    /// The certificates whose private key was decrypted, by the id of their record.
    opened: BTreeMap<RuleId, (CertificateState, Arc<Certificate>)>,
    /// The records whose certificate cannot be used, although the node has their sealing key.
    unusable: BTreeSet<(RuleId, Version)>,
    /// The sealing keys that the records need and that this node lacks.
    missing: BTreeSet<SealingKeyId>,
}

/// What a decrypted certificate was built from. It is built again when this changes.
#[derive(Clone, Copy, PartialEq, Eq)]
struct CertificateState {
    version: Version,
    is_on_demand: bool,
}

/// The clients through which missing sealing keys are fetched.
pub(crate) struct KeySources {
    pub(crate) orchestrators: OrchestratorClients,
    pub(crate) peers: PeerClient,
}

impl SealingKeys {
    /// Reads the stored keys. Starts empty if they are unreadable, since they can be fetched again.
    pub(crate) fn open(data: &Path) -> SealingKeys {
        let ring = KeyRing::open(data).unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to read the keys for the fleet's certificates");
            KeyRing::empty(data)
        });
        SealingKeys(Arc::new(Mutex::new(ring)))
    }

    pub(crate) fn all(&self) -> Vec<SealingKey> {
        self.lock().keys().cloned().collect()
    }

    /// Replaces this node's keys with those from its seed, the peer that it joined through.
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

impl FleetCertificateLoader {
    /// Loads the stored certificates, which are ready for use when this returns. `certificates` is
    /// the store of the HTTPS ports, or `None` if the node has no such port.
    pub(crate) fn new(
        view: Arc<ArcSwap<NodeView>>,
        keys: SealingKeys,
        challenges: Arc<ArcSwap<Challenges>>,
        (certificates, demand): (Option<Arc<Certificates>>, Arc<Demand>),
    ) -> FleetCertificateLoader {
        let mut all = FleetCertificateLoader {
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

    /// Updates the certificates whenever `changes` signals, until the node shuts down.
    ///
    /// Without `sources`, as in a fleet that has no CA, no sealing keys are fetched.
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

            // Fetch missing sealing keys, and decrypt the certificates that need them.
            if let Some(sources) = &sources
                && !self.missing.is_empty()
            {
                let found = sources.ask(&self.view.load_full(), &self.missing).await;
                if !found.is_empty() {
                    run_blocking(|| {
                        self.keys.update(found, &self.needed());
                        self.update();
                    });
                }
            }

            // Wait for the next change, or for a retry if keys are still missing.
            let waits = sources.is_some() && !self.missing.is_empty();
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(RETRY_INTERVAL), if waits => {}
                _ = ended.wait_for(|ended| *ended) => return,
            }
        }
    }

    /// Whether the ledger's certificate records are unchanged since the last update. This runs
    /// after every rule change.
    fn is_current(&self) -> bool {
        let view = self.view.load();
        let Some(ledger) = &view.status.rule_set.ledger else { return true };
        let found = ledger.certificates().map(|record| (&record.id, record.version));
        self.seen.as_ref().is_some_and(|seen| found.eq(seen.iter().map(|(id, it)| (id, *it))))
    }

    /// Whether a missing sealing key has arrived from a seed node since the last update.
    fn has_new_keys(&self) -> bool {
        self.missing.iter().any(|id| self.keys.lock().key(*id).is_some())
    }

    /// Updates the certificates, the ACME challenges and the set of missing keys from the ledger.
    fn update(&mut self) {
        let view = self.view.load_full();
        let Some(ledger) = &view.status.rule_set.ledger else { return };

        self.read_records(ledger);
        self.challenges.store(Arc::new(self.answers()));
        self.demand.set(self.records.values().any(|(_, record)| {
            matches!(record, CertificateRecord::Account(account) if account.on_demand)
        }));

        self.open_all(ledger);
        let keys = self.keys.lock();
        self.missing = self.needed().into_iter().filter(|id| keys.key(*id).is_none()).collect();
    }

    /// Reads the records that have changed.
    fn read_records(&mut self, ledger: &Ledger) {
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
                // The record is of a kind that a later release has added.
                Ok(None) => {}
                Ok(Some(read)) => {
                    self.records.insert(record.id.clone(), (record.version, read));
                }
                Err(error) => {
                    tracing::warn!(
                        record = %record.id, %error,
                        "failed to read a certificate record"
                    );
                }
            }
        }
    }

    /// Collects the responses to ACME challenges from the certificate records.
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

    /// Passes every certificate whose private key can be decrypted to the traffic ports.
    fn open_all(&mut self, ledger: &Ledger) {
        let Some(certificates) = &self.certificates else { return };

        // Decrypt each new or changed certificate, and reuse the others.
        let mut opened = BTreeMap::new();
        let keys = self.keys.lock();
        for (id, (version, record)) in &self.records {
            let (certificate, upload) = match record {
                CertificateRecord::Certificate(certificate) => (certificate, None),
                CertificateRecord::Upload(upload) => (&upload.certificate, Some(upload)),
                _ => continue,
            };

            let state =
                CertificateState { version: *version, is_on_demand: self.is_on_demand(record) };
            let held = self.opened.get(id).filter(|(held, _)| *held == state);
            let mut ready = held.map(|(_, certificate)| certificate.clone());
            let is_unusable = self.unusable.contains(&(id.clone(), *version));
            if ready.is_none()
                && !is_unusable
                && let Some(key) = keys.key(certificate.key.key)
            {
                match open(certificate, upload, state, key) {
                    Ok(decrypted) => ready = Some(decrypted),
                    Err(why) => {
                        let name = &certificate.name;
                        tracing::error!(%name, %why, "failed to load a fleet certificate");
                        self.unusable.insert((id.clone(), *version));
                    }
                }
            }

            // The previous version of a certificate is served until the new version is usable.
            let ready = ready.map(|ready| (state, ready)).or_else(|| self.opened.get(id).cloned());
            opened.extend(ready.map(|ready| (id.clone(), ready)));
        }
        drop(keys);

        // Pass the certificates to the ports if any has changed.
        let states = opened.iter().map(|(id, (state, _))| (id, state));
        if !states.eq(self.opened.iter().map(|(id, (state, _))| (id, state))) {
            // Sort the oldest first. The first certificate is the default, and a new one must not
            // take its place.
            let mut by_age: Vec<_> = opened.iter().collect();
            by_age.sort_by_cached_key(|(id, _)| ledger.record(id).map(|record| record.created));
            let all: Vec<_> = by_age.into_iter().map(|(_, (_, one))| one.clone()).collect();

            tracing::info!(count = all.len(), "serving fleet certificates");
            certificates.set_fleet(&all);
            self.opened = opened;
        }

        // Check the records, not only the decrypted certificates. A node that is waiting for a
        // sealing key must fail the handshake, so that clients try another node.
        let has_no_default = self.records.iter().all(|(id, (_, record))| match record {
            CertificateRecord::Certificate(_) | CertificateRecord::Upload(_) => {
                self.is_on_demand(record) && self.opened.contains_key(id)
            }
            _ => true,
        });
        certificates.set_fleet_has_none(has_no_default);
    }

    /// Whether a record is a certificate that was ordered on demand. Its name belongs to a
    /// customer, so other clients must not see it.
    fn is_on_demand(&self, record: &CertificateRecord) -> bool {
        let CertificateRecord::Certificate(certificate) = record else { return false };
        matches!(
            self.records.get(&name_id(&certificate.name)),
            Some((_, CertificateRecord::Name(name))) if name.origin == NameOrigin::Demand
        )
    }

    /// Returns the ids of the sealing keys for all certificates, and for the next ACME orders.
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

/// Decrypts a certificate's private key, and builds the certificate for the traffic ports.
fn open(
    certificate: &FleetCertificate,
    upload: Option<&Upload>,
    state: CertificateState,
    key: &SealingKey,
) -> Result<Arc<Certificate>, String> {
    let FleetCertificate { name, chain, key: sealed, .. } = certificate;
    let secret = key.open(sealed, name).map_err(|error| error.to_string())?;
    let chain = chain.iter().map(|der| CertificateDer::from(der.to_vec())).collect();
    let secret = PrivateKeyDer::try_from(secret).map_err(str::to_owned)?;

    let opened = Certificate::of_fleet(name, chain, secret).map_err(|error| error.to_string())?;
    Ok(Arc::new(match upload {
        Some(upload) => opened.limited_to(upload),
        None if state.is_on_demand => opened.never_default(),
        None => opened,
    }))
}

impl KeySources {
    /// Fetches sealing keys from an orchestrator, and then from neighbours while any are missing.
    async fn ask(&self, view: &NodeView, missing: &BTreeSet<SealingKeyId>) -> Vec<SealingKey> {
        let mut found = self.orchestrators.sealing_keys().await.unwrap_or_default();
        let mut neighbours = view.neighbours.iter().take(MAX_NEIGHBOURS_ASKED);
        while !missing.iter().all(|id| found.iter().any(|key| key.id() == *id)) {
            let Some(neighbour) = neighbours.next() else { break };
            found.extend(self.peers.sealing_keys(neighbour.card.address).await.unwrap_or_default());
        }
        found
    }
}

/// The pause between two attempts to get keys.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The most neighbours that one attempt asks for keys.
const MAX_NEIGHBOURS_ASKED: usize = 4;

#[cfg(test)]
mod tests {
    use tradewind_model::ledger::certificate::ManagedName;
    use tradewind_model::moment::WallTime;
    use tradewind_model::samples;

    use super::*;

    fn loader(data: &Path, certificates: Arc<Certificates>) -> FleetCertificateLoader {
        let view = Arc::new(ArcSwap::from_pointee(crate::view::tests::restarted(None)));
        let served = (Some(certificates), Arc::new(Demand::new().0));
        FleetCertificateLoader::new(view, SealingKeys::open(data), Arc::default(), served)
    }

    /// Adds the records of a name and its certificate.
    fn order(loader: &mut FleetCertificateLoader, name: &str, origin: NameOrigin) {
        let key = SealingKey::for_certificates(&samples::key(1), 0);
        let issued = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
        let certificate = CertificateRecord::Certificate(FleetCertificate {
            name: name.to_owned(),
            chain: vec![issued.cert.der().to_vec().into()],
            key: key.seal(&issued.signing_key.serialize_der(), name).unwrap(),
            begins: WallTime(0),
            ends: WallTime(u64::MAX),
        });

        for record in [CertificateRecord::Name(ManagedName::new(name, origin)), certificate] {
            loader.records.insert(record.id(), (Version::FIRST, record));
        }
        loader.keys.replace(vec![key]);
        loader.open_all(&Ledger::genesis(samples::cluster(), |_| samples::signed_head()));
    }

    #[test]
    fn on_demand_certificate_is_never_the_default() {
        let data = tempfile::tempdir().unwrap();
        let certificates = Arc::new(Certificates::of_fleet());
        let mut loader = loader(data.path(), certificates.clone());
        let served = |name| certificates.choose(name).unwrap().file().display().to_string();
        let strangers = [None, Some("stranger.example")];

        order(&mut loader, "customer.example", NameOrigin::Demand);
        assert_eq!(served(Some("customer.example")), "customer.example");
        for name in strangers {
            assert!(certificates.choose(name).unwrap().is_fallback(), "{name:?}");
        }

        order(&mut loader, "shop.example", NameOrigin::Operator);
        assert_eq!(strangers.map(served), ["shop.example"; 2]);

        order(&mut loader, "shop.example", NameOrigin::Demand);
        assert!(certificates.choose(None).unwrap().is_fallback(), "only the origin has changed");
    }
}
