//! The certificate service. It manages the fleet's certificates, and gives nodes the sealing keys
//! that decrypt the private keys.

use std::sync::Arc;

use bytes::Bytes;
use tonic::{Request, Response, Status};
use tradewind_control::port::caller::Caller;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_identity::sealing::SealingKey;
use tradewind_model::ledger::certificate::{Challenge, NameOrigin};
use tradewind_model::limits;
use tradewind_proto::v1::certificate_service_server::CertificateService;
use tradewind_proto::v1::{
    AddCertificatesRequest, AddCertificatesResponse, CertificateStatus, GetSealingKeysRequest,
    GetSealingKeysResponse, ListCertificatesRequest, ListCertificatesResponse,
    PutCertificateRequest, PutCertificateResponse, RemoveCertificateRequest,
    RemoveCertificateResponse, RemoveUploadsRequest, RemoveUploadsResponse,
    RenewCertificateRequest, RenewCertificateResponse, RequestCertificateRequest,
    RequestCertificateResponse,
};
use tradewind_rules::syntax::text::host_pattern;

use super::grpc_connection::GrpcConnectInfo;
use super::permissions::CallerPermissions;
use super::uploads::refused;
use super::{Reply, status, uploads};
use crate::acme_settings::AcmeSettings;
use crate::acme_status::{AcmeStatus, SkippedHost};
use crate::certificates::names;
use crate::certificates::names::{NameError, read_name};
use crate::certificates::permission::agrees;
use crate::certificates::uploads::UploadKeys;
use crate::identity::ClusterIdentity;
use crate::indexes::certificate_records::HeldName;
use crate::records::LedgerRecords;

/// Shows and changes the fleet's certificates.
pub(crate) struct CertificateCalls {
    pub(crate) records: ErasedArc<LedgerRecords>,
    pub(crate) cluster: ErasedArc<ClusterIdentity>,
    /// The ACME settings, or `None` if this orchestrator orders no certificates.
    pub(crate) acme: Option<AcmeSettings>,
    pub(crate) status: Arc<AcmeStatus>,
}

impl CertificateCalls {
    /// Normalises the names, and checks that the caller may manage their certificates.
    async fn allowed_names(
        &self,
        permissions: CallerPermissions,
        names: &[String],
    ) -> Result<Vec<String>, Status> {
        let names: Result<Vec<String>, NameError> =
            names.iter().map(|name| read_name(name)).collect();
        let names = names.map_err(|error| refused(&error))?;

        let patterns: Result<Vec<_>, _> = names.iter().map(|name| host_pattern(name)).collect();
        let patterns = patterns.map_err(|error| Status::invalid_argument(error.detail))?;
        permissions.check_certificates(&self.records, patterns).await?;
        Ok(names)
    }

    /// Returns the status of each managed name, followed by the hosts of rules for which no
    /// certificate was ordered.
    fn rows(&self) -> Vec<CertificateStatus> {
        let held = self.records.certificates();
        let skipped = self.status.skipped_hosts().clone().into_iter();
        let skipped = skipped.filter(|(host, _)| !held.names.contains_key(host));
        let skipped: Vec<_> = skipped.map(|(host, skipped)| skipped_row(host, skipped)).collect();

        let account = held.account.as_ref().map(|held| &held.value);
        let directory = account.map_or("", |it| self.status.directory(self.acme.as_ref(), it));
        let is_moving = account.is_some_and(|account| account.directory != directory);
        let account_failure = self.status.account_failure().clone();

        let managed = held.names.into_values().map(|held| {
            let is_of_other_ca = held.state.value.is_of_other_ca(directory);
            let mut row = row(held);
            if is_of_other_ca {
                row.renew_ms = 0;
            }
            if is_of_other_ca && is_moving {
                row.failure = account_failure.clone().unwrap_or_default();
            }
            row
        });
        managed.chain(skipped).collect()
    }

    /// Returns the keys that encrypt the private keys of existing and future ACME certificates,
    /// newest first.
    fn keys_of_ordered(&self) -> Vec<SealingKey> {
        let held = self.records.certificates();
        let Some(account) = held.account else { return Vec::new() };
        let sealed = held.names.values().filter_map(|held| held.certificate.as_ref());
        let mut needed: Vec<_> = sealed.map(|held| held.value.key.key).collect();
        needed.push(account.value.next_key);

        let newest = account.value.generation;
        let generations = (newest.saturating_sub(MAX_KEY_GENERATIONS)..=newest).rev();
        generations
            .map(|generation| SealingKey::for_certificates(&self.cluster.keys.key, generation))
            .filter(|key| needed.contains(&key.id()))
            .collect()
    }

    /// Refuses a name whose challenge cannot succeed.
    fn check_challenge(&self, name: &str, chosen: Option<Challenge>) -> Result<(), Status> {
        let is_wildcard = name.starts_with("*.");
        let wildcard = || format!("{name}: wildcard certificates require the DNS challenge");
        if is_wildcard && chosen == Some(Challenge::Http) {
            return Err(status::with_next(&wildcard(), "add it without --http"));
        }

        // Require a DNS hook only if this orchestrator orders certificates. Without --acme it
        // leaves all orders to the others, whose flags it does not know.
        let has_no_hook = self.acme.as_ref().is_some_and(|acme| acme.dns_hook.is_none());
        let next = "start the orchestrator with --acme-dns-hook PROGRAM";
        if has_no_hook && is_wildcard {
            return Err(status::with_next(&wildcard(), next));
        }
        if has_no_hook && chosen == Some(Challenge::Dns) {
            let why =
                format!("{name}: the DNS challenge requires a hook program to create TXT records");
            return Err(status::with_next(&why, next));
        }
        Ok(())
    }

    /// Normalises a name, and checks that the caller may manage its certificate.
    async fn allowed_name(
        &self,
        permissions: CallerPermissions,
        name: &str,
    ) -> Result<String, Status> {
        Ok(self.allowed_names(permissions, &[name.to_owned()]).await?.remove(0))
    }
}

#[tonic::async_trait]
impl CertificateService for CertificateCalls {
    async fn add_certificates(
        &self,
        request: Request<AddCertificatesRequest>,
    ) -> Reply<AddCertificatesResponse> {
        let author = author(&request);
        if self.acme.is_none() && self.records.certificates().account.is_none() {
            let why = "ACME is not enabled for this fleet";
            return Err(status::with_next(why, "start the orchestrator with --acme letsencrypt"));
        }

        let (names, challenge) = requested_names(request.get_ref())?;
        if names.is_empty() || names.len() > limits::MANAGED_NAMES {
            let detail = format!("between 1 and {} names are required", limits::MANAGED_NAMES);
            return Err(Status::invalid_argument(detail));
        }

        let mut names = self.allowed_names(CallerPermissions::of(&request), names).await?;
        names.sort_unstable();
        names.dedup();
        for name in &names {
            self.check_challenge(name, challenge)?;
        }

        let origin = NameOrigin::Operator;
        let added = names::add_with_challenge(&self.records, &names, origin, challenge, &author);
        let added = added.await.map_err(|error| refused(&error))?;
        Ok(Response::new(AddCertificatesResponse { added }))
    }

    async fn list_certificates(
        &self,
        _: Request<ListCertificatesRequest>,
    ) -> Reply<ListCertificatesResponse> {
        let uploads = uploads::rows(&self.records, &self.cluster);
        Ok(Response::new(ListCertificatesResponse { certificates: self.rows(), uploads }))
    }

    async fn put_certificate(
        &self,
        request: Request<PutCertificateRequest>,
    ) -> Reply<PutCertificateResponse> {
        let changed = uploads::put(&self.records, &self.cluster, request).await?;
        Ok(Response::new(PutCertificateResponse { changed }))
    }

    async fn remove_uploads(
        &self,
        request: Request<RemoveUploadsRequest>,
    ) -> Reply<RemoveUploadsResponse> {
        uploads::remove(&self.records, request).await?;
        Ok(Response::new(RemoveUploadsResponse {}))
    }

    async fn renew_certificate(
        &self,
        request: Request<RenewCertificateRequest>,
    ) -> Reply<RenewCertificateResponse> {
        let author = author(&request);
        let name =
            self.allowed_name(CallerPermissions::of(&request), &request.get_ref().name).await?;
        let renewed = names::renew(&self.records, &name, &author).await;
        renewed.map_err(|error| refused(&error))?;
        Ok(Response::new(RenewCertificateResponse {}))
    }

    async fn remove_certificate(
        &self,
        request: Request<RemoveCertificateRequest>,
    ) -> Reply<RemoveCertificateResponse> {
        let author = author(&request);
        let name =
            self.allowed_name(CallerPermissions::of(&request), &request.get_ref().name).await?;
        let removed = names::forget(&self.records, &name, &author).await;
        removed.map_err(|error| refused(&error))?;
        Ok(Response::new(RemoveCertificateResponse {}))
    }

    async fn request_certificate(
        &self,
        request: Request<RequestCertificateRequest>,
    ) -> Reply<RequestCertificateResponse> {
        let reply = |agreed| Ok(Response::new(RequestCertificateResponse { agreed }));
        let Some(acme) = &self.acme else { return reply(false) };
        let name = read_name(&request.get_ref().name).ok().filter(|name| !name.starts_with("*."));
        let (Some(url), Some(name)) = (&acme.ask, name) else { return reply(false) };

        if let Some(held) = self.records.certificates().names.get(&name) {
            // The name is already managed. Decline if its order has failed, so that the node does
            // not keep clients waiting.
            return reply(held.state.value.failure.is_empty());
        }

        if agrees(&acme.ask_dialer, url, &name).await != Some(true) {
            return reply(false);
        }

        let added = names::add(&self.records, &[name], NameOrigin::Demand, "").await;
        added.map_err(|error| refused(&error))?;
        reply(true)
    }

    async fn get_sealing_keys(
        &self,
        request: Request<GetSealingKeysRequest>,
    ) -> Reply<GetSealingKeysResponse> {
        let connection = request.extensions().get::<GrpcConnectInfo>();
        let peer = connection.and_then(|connection| connection.peer.as_ref());
        if !self.cluster.token.is_certified_node(peer) {
            let detail = "a node certificate is required to fetch certificate encryption keys";
            return Err(Status::permission_denied(detail));
        }

        let mut keys = self.keys_of_ordered();
        keys.extend(UploadKeys::of(&self.records.uploads(), &self.cluster.keys).used().cloned());
        let keys = keys.iter().map(|key| Bytes::copy_from_slice(&key.bytes()));
        Ok(Response::new(GetSealingKeysResponse { keys: keys.collect() }))
    }
}

/// The names of a request, and the challenge that it chooses for them.
fn requested_names(
    request: &AddCertificatesRequest,
) -> Result<(&[String], Option<Challenge>), Status> {
    match (&request.names[..], &request.dns_names[..], &request.http_names[..]) {
        (names, [], []) => Ok((names, None)),
        ([], names, []) => Ok((names, Some(Challenge::Dns))),
        ([], [], names) => Ok((names, Some(Challenge::Http))),
        _ => {
            Err(Status::invalid_argument("only one of names, dns_names and http_names may be set"))
        }
    }
}

fn row(held: HeldName) -> CertificateStatus {
    let state = held.state.value;
    let certificate = held.certificate.map(|certificate| certificate.value);
    let (begins, ends) =
        certificate.map_or((0, 0), |certificate| (certificate.begins.0, certificate.ends.0));

    CertificateStatus {
        name: state.name,
        origin: state.origin.as_str().to_owned(),
        challenge: state.challenge.as_str().to_owned(),
        begins_ms: begins,
        expires_ms: ends,
        renew_ms: state.renew.0,
        ordered_by: state.order.map_or_else(String::new, |order| order.by),
        failure: state.failure,
        retry_ms: state.retry.0,
        failures: state.failures,
    }
}

fn skipped_row(host: String, skipped: SkippedHost) -> CertificateStatus {
    CertificateStatus {
        name: host,
        origin: NameOrigin::Rule.as_str().to_owned(),
        challenge: Challenge::Http.as_str().to_owned(),
        failure: skipped.why,
        retry_ms: skipped.retry.0,
        failures: skipped.failures,
        ..CertificateStatus::default()
    }
}

fn author<T>(request: &Request<T>) -> String {
    let caller = request.extensions().get::<Caller>();
    caller.and_then(Caller::author).unwrap_or_default().to_owned()
}

/// How many generations of sealing keys are searched. Revoking a node starts a new generation, and
/// after this many no certificate still uses an older key.
const MAX_KEY_GENERATIONS: u64 = 1_000;
