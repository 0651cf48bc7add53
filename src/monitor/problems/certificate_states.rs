//! The state of each certificate of a fleet, and of the certificates for the hosts of a rule.
//!
//! Certificates are ordered by orchestrators, are uploaded, or are files at nodes. Cost: O(n log n) for
//! n names, and four lookups for each host.

use std::collections::BTreeMap;

use tradewind_model::ids::NodeId;
use tradewind_model::ledger::certificate::{FleetCertificate, ManagedName, Upload};
use tradewind_model::moment::{Moment, WallTime};
use tradewind_model::reports::expiry::{FileCertificate, is_ending};
use tradewind_model::rule::HostPattern;
use tradewind_model::words;

use crate::traffic::fleet_traffic::FleetTraffic;

words! {
    /// The state of the certificate for a name, ordered from best to worst.
    pub enum CertificateState {
        /// Nothing is wrong.
        Valid = "valid",
        /// The first certificate is being ordered.
        Ordering = "ordering",
        /// No certificate covers the name.
        Uncovered = "none",
        /// The certificate should have been renewed by now.
        Expiring = "expiring",
        /// The last order has failed. An earlier certificate may still be valid.
        Failing = "failing",
        /// The certificate has expired.
        Expired = "expired",
    }
}

/// The certificate for one name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateStatus {
    /// A host name, or a wildcard such as `*.example.com`.
    pub name: String,
    /// The state of the certificate.
    pub state: CertificateState,
    /// When the certificate expires. `None` before the first certificate is issued.
    pub expires: Option<WallTime>,
    /// Why the last order has failed, and when the next attempt is made.
    pub failure: Option<(String, WallTime)>,
    /// The node at which the certificate expires first, if the certificate is a file.
    pub node: Option<NodeId>,
    /// The source of the certificate, if it was uploaded.
    pub source: Option<String>,
    /// Whether the certificate is a self-signed upload.
    pub is_self_signed: bool,
}

/// The certificates of a fleet.
#[derive(Clone, Debug, Default)]
pub struct CertificateStates {
    /// The ordered and uploaded certificates, by name.
    of_fleet: BTreeMap<String, Vec<CertificateStatus>>,
    files: BTreeMap<String, CertificateStatus>,
    /// Whether all nodes have reported all names in their files.
    knows_all_files: bool,
}

impl CertificateStatus {
    /// The status of a name that orchestrators order certificates for.
    pub fn of_ordered(
        name: &ManagedName,
        certificate: Option<&FleetCertificate>,
        now: WallTime,
    ) -> CertificateStatus {
        let failure = (!name.failure.is_empty()).then(|| (name.failure.clone(), name.retry));
        let state = match certificate {
            Some(certificate) if certificate.ends <= now => CertificateState::Expired,
            _ if failure.is_some() => CertificateState::Failing,
            Some(certificate) if certificate.is_late(now) => CertificateState::Expiring,
            Some(_) => CertificateState::Valid,
            None => CertificateState::Ordering,
        };

        let expires = certificate.map(|certificate| certificate.ends);
        let name = name.name.clone();
        CertificateStatus {
            name,
            state,
            expires,
            failure,
            node: None,
            source: None,
            is_self_signed: false,
        }
    }

    /// The status of an uploaded certificate.
    pub fn of_upload(upload: &Upload, now: WallTime) -> CertificateStatus {
        let FleetCertificate { name, begins, ends, .. } = &upload.certificate;
        let state = if *ends <= now {
            CertificateState::Expired
        } else if is_ending(*begins, *ends, now) {
            CertificateState::Expiring
        } else {
            CertificateState::Valid
        };

        CertificateStatus {
            name: name.clone(),
            state,
            expires: Some(*ends),
            failure: None,
            node: None,
            source: Some(upload.source.clone()),
            is_self_signed: upload.is_self_signed,
        }
    }

    fn of_file(file: &FileCertificate, node: &NodeId, now: WallTime) -> CertificateStatus {
        let state = if file.ends <= now {
            CertificateState::Expired
        } else if file.is_ending {
            CertificateState::Expiring
        } else {
            CertificateState::Valid
        };

        CertificateStatus {
            name: file.name.clone(),
            state,
            expires: Some(file.ends),
            failure: None,
            node: Some(node.clone()),
            source: None,
            is_self_signed: false,
        }
    }

    fn is_usable(&self) -> bool {
        self.expires.is_some() && self.state != CertificateState::Expired
    }
}

impl CertificateStates {
    /// Combines the ordered and uploaded certificates with the files that nodes have reported
    /// recently.
    pub fn new(
        in_ledger: Vec<CertificateStatus>,
        traffic: &FleetTraffic,
        now: Moment,
        wall: WallTime,
    ) -> CertificateStates {
        let mut files: BTreeMap<String, CertificateStatus> = BTreeMap::new();
        let mut knows_all_files = traffic.nodes(now).next().is_some();
        for (node, summary) in traffic.nodes(now) {
            let reported = summary.file_certificates.as_ref();
            knows_all_files &= reported.is_some_and(|reported| !reported.is_partial);
            for file in reported.iter().flat_map(|reported| &reported.names) {
                if files.get(&file.name).is_none_or(|known| Some(file.ends) < known.expires) {
                    files.insert(file.name.clone(), CertificateStatus::of_file(file, node, wall));
                }
            }
        }

        let mut of_fleet: BTreeMap<String, Vec<CertificateStatus>> = BTreeMap::new();
        for status in in_ledger {
            of_fleet.entry(status.name.clone()).or_default().push(status);
        }

        CertificateStates { of_fleet, files, knows_all_files }
    }

    /// Returns all certificates, sorted by worst state and then by earliest expiry.
    pub fn worst_first(&self) -> Vec<&CertificateStatus> {
        let mut all: Vec<&CertificateStatus> =
            self.of_fleet.values().flatten().chain(self.files.values()).collect();
        all.sort_by_key(|status| (std::cmp::Reverse(status.state), status.expires));
        all
    }

    /// Returns the worst state among `hosts`, and the earliest expiry of a certificate in that
    /// state.
    ///
    /// Returns `None` if there are no hosts, or if no host has a known certificate but nodes may
    /// have unreported files.
    pub fn of_hosts(&self, hosts: &[HostPattern]) -> Option<(CertificateState, Option<WallTime>)> {
        // Skip `.invalid` hosts, which no client requests. The marker rules of `sync` and auth
        // services use them.
        let is_real = |host: &&HostPattern| !matches!(host, HostPattern::Exact(name) if name.ends_with(".invalid"));
        let states = hosts.iter().filter(is_real).filter_map(|host| match self.of_host(host) {
            Some(status) => Some((status.state, status.expires)),
            None => self.knows_all_files.then_some((CertificateState::Uncovered, None)),
        });
        states.min_by_key(|(state, expires)| (std::cmp::Reverse(*state), *expires))
    }

    /// Returns the certificate that clients get for `host`. As in `tls::store`, files come first,
    /// and self-signed uploads and then expired certificates come last. A wildcard covers one
    /// label.
    fn of_host(&self, host: &HostPattern) -> Option<&CertificateStatus> {
        let (exact, parent) = match host {
            HostPattern::Exact(name) => (Some(name), name.split_once('.').map(|(_, rest)| rest)),
            HostPattern::Suffix(suffix) => (None, Some(suffix.as_str())),
        };
        let wildcard = parent.map(|parent| format!("*.{parent}"));
        let names = || exact.into_iter().chain(&wildcard);

        let files = names().filter_map(|name| self.files.get(name));
        let of_fleet = names().filter_map(|name| self.of_fleet.get(name)).flatten();
        let mut candidates: Vec<&CertificateStatus> = files.chain(of_fleet).collect();
        candidates.sort_by_key(|status| {
            (status.node.is_none(), status.is_self_signed, std::cmp::Reverse(status.expires))
        });

        candidates.iter().find(|status| status.is_usable()).or(candidates.first()).copied()
    }
}

#[cfg(test)]
#[path = "../tests/certificate_states.rs"]
mod tests;
