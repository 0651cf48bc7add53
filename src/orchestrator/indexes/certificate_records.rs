//! An index of the ledger's certificate records.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use tradewind_control::messages::certificate_proto::decode;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::certificate::{
    AcmeAccount, CertificateRecord, FleetCertificate, ManagedName, Upload,
};
use tradewind_model::lock::Locked;
use tradewind_model::moment::WallTime;
use tradewind_model::record_kind::RecordKind;

use super::ledger_index::LedgerIndex;

/// The decoded certificate records. Each query first brings them up to date with the ledger.
#[derive(Debug, Default)]
pub(crate) struct CertificateRecords(Mutex<LedgerIndex<Versioned<CertificateRecord>>>);

/// A record with its version, which a write must name to change the record. The version is 0 if the
/// record does not exist.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Versioned<T> {
    pub(crate) version: u64,
    pub(crate) value: T,
}

/// The records about uploaded certificates.
#[derive(Clone, Debug, Default)]
pub(crate) struct HeldUploads {
    /// The generation of the key that seals new uploads.
    pub(crate) generation: Versioned<u64>,
    /// The uploads, sorted by name and then by source.
    pub(crate) all: Vec<Versioned<Upload>>,
}

/// The ACME account, and the names for which certificates are ordered.
#[derive(Clone, Debug, Default)]
pub(crate) struct HeldCertificates {
    pub(crate) account: Option<Versioned<AcmeAccount>>,
    pub(crate) names: BTreeMap<String, HeldName>,
}

/// A name and its certificate.
#[derive(Clone, Debug)]
pub(crate) struct HeldName {
    pub(crate) state: Versioned<ManagedName>,
    pub(crate) certificate: Option<Versioned<FleetCertificate>>,
    /// Whether the account has moved to another CA since the certificate was issued.
    is_from_previous_ca: bool,
}

impl HeldName {
    /// Returns when the certificate is due for renewal. 0 means immediately.
    pub(crate) fn renewal(&self) -> WallTime {
        if self.is_from_previous_ca { WallTime(0) } else { self.state.value.renew }
    }
}

impl CertificateRecords {
    /// Calls `read` for each name and its certificate. Unlike `of`, it copies no certificate.
    pub(crate) fn map_names<T>(
        &self,
        ledger: &Ledger,
        read: impl Fn(&ManagedName, Option<&FleetCertificate>) -> T,
    ) -> Vec<T> {
        let index = self.index(ledger);

        let mut names = Vec::new();
        let mut certificates = BTreeMap::new();
        for record in index.rules.values() {
            match &record.value {
                CertificateRecord::Account(_)
                | CertificateRecord::Upload(_)
                | CertificateRecord::UploadKey(_) => {}
                CertificateRecord::Name(name) => names.push(name),
                CertificateRecord::Certificate(issued) => {
                    certificates.insert(&issued.name, issued);
                }
            }
        }

        names.into_iter().map(|name| read(name, certificates.get(&name.name).copied())).collect()
    }

    pub(crate) fn uploads(&self, ledger: &Ledger) -> HeldUploads {
        let mut held = HeldUploads::default();
        for Versioned { version, value } in self.index(ledger).rules.values() {
            let version = *version;
            match value {
                CertificateRecord::Upload(upload) => {
                    held.all.push(Versioned { version, value: upload.clone() });
                }
                CertificateRecord::UploadKey(generation) => {
                    held.generation = Versioned { version, value: *generation };
                }
                _ => {}
            }
        }

        held.all.sort_by(|Versioned { value: one, .. }, Versioned { value: other, .. }| {
            one.name().cmp(other.name()).then_with(|| one.source.cmp(&other.source))
        });
        held
    }

    fn index(&self, ledger: &Ledger) -> MutexGuard<'_, LedgerIndex<Versioned<CertificateRecord>>> {
        let mut index = self.0.locked();
        index.follow(ledger, |record| {
            if record.id.kind() != RecordKind::Certificate {
                return None;
            }

            let version = record.version.get();
            let value = decode(record.body.data()?).ok()??;
            Some(Versioned { version, value })
        });
        index
    }

    pub(crate) fn of(&self, ledger: &Ledger) -> HeldCertificates {
        let index = self.index(ledger);

        // Sort the records by kind.
        let mut held = HeldCertificates::default();
        let mut certificates = BTreeMap::new();
        for Versioned { version, value } in index.rules.values() {
            let version = *version;
            match value.clone() {
                CertificateRecord::Account(value) => {
                    held.account = Some(Versioned { version, value });
                }
                CertificateRecord::Name(value) => {
                    let name = value.name.clone();
                    let state = Versioned { version, value };
                    held.names.insert(
                        name,
                        HeldName { state, certificate: None, is_from_previous_ca: false },
                    );
                }
                CertificateRecord::Certificate(value) => {
                    certificates.insert(value.name.clone(), Versioned { version, value });
                }
                CertificateRecord::Upload(_) | CertificateRecord::UploadKey(_) => {}
            }
        }

        // Attach each certificate to its name.
        let directory = held.account.as_ref().map_or("", |account| &account.value.directory);
        for (name, certificate) in certificates {
            if let Some(held) = held.names.get_mut(&name) {
                held.certificate = Some(certificate);
                let issued_by = &mut held.state.value.issued_by;
                if issued_by.is_empty() {
                    directory.clone_into(issued_by);
                }
                held.is_from_previous_ca = issued_by != directory;
            }
        }
        held
    }
}
