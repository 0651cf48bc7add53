//! Validates and authorises the calls that upload and remove certificates.
//!
//! Invariant: no response and no error contains a private key.

use bytes::Bytes;
use tonic::{Request, Status};
use tradewind_control::port::caller::{Caller, Right};
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_identity::name::Identity;
use tradewind_model::ledger::certificate::{MANUAL_SOURCE, Upload, chain_digest};
use tradewind_model::limits;
use tradewind_model::rule::HostPattern;
use tradewind_platform::tls::upload::CertificatePair;
use tradewind_proto::v1::{PutCertificateRequest, RemoveUploadsRequest, UploadStatus};
use tradewind_rules::syntax::section::Normal;
use tradewind_rules::syntax::text::host_pattern;

use super::permissions::CallerPermissions;
use super::status;
use crate::certificates::names::NameError;
use crate::certificates::uploads;
use crate::certificates::uploads::{NewUpload, UploadKeys};
use crate::identity::ClusterIdentity;
use crate::records::LedgerRecords;

/// Returns the status of each uploaded certificate, sorted by name.
pub(super) fn rows(records: &LedgerRecords, cluster: &ClusterIdentity) -> Vec<UploadStatus> {
    let held = records.uploads();
    let keys = UploadKeys::of(&held, &cluster.keys);
    held.all.iter().map(|upload| row(&upload.value, &keys)).collect()
}

fn row(upload: &Upload, keys: &UploadKeys) -> UploadStatus {
    let digest = keys.key_of(upload).map(|_| chain_digest(&upload.certificate.chain));
    UploadStatus {
        name: upload.name().to_owned(),
        source: upload.source.clone(),
        begins_ms: upload.certificate.begins.0,
        expires_ms: upload.certificate.ends.0,
        digest: digest.map_or_else(Bytes::new, |digest| Bytes::copy_from_slice(&digest)),
        exposed: keys.is_exposed(upload),
        self_signed: upload.is_self_signed,
    }
}

/// Handles `PutCertificate`, and returns the names whose certificate has changed.
pub(super) async fn put(
    records: &ErasedArc<LedgerRecords>,
    cluster: &ClusterIdentity,
    request: Request<PutCertificateRequest>,
) -> Result<Vec<String>, Status> {
    let caller = caller(&request);
    let PutCertificateRequest { chain, key, names, source } = request.into_inner();
    check_source(&caller, &source)?;
    if cluster.authority.is_none() {
        let why = "private keys are only sent to nodes that joined with a certificate";
        return Err(status::with_next(why, "start the orchestrator with --advertise HOST"));
    }

    let (names, patterns) = read_names(&names)?;
    CallerPermissions::new(Some(caller.clone())).check_certificates(records, patterns).await?;

    // Check that the certificate is well-formed, covers the names and has not expired.
    let mut pair = CertificatePair::of_der(chain, key);
    if source == MANUAL_SOURCE {
        pair = pair.and_then(CertificatePair::with_names);
    }
    let pair = pair.map_err(|why| Status::invalid_argument(format!("the certificate {why}")))?;

    if let Some(name) = names.iter().find(|name| !pair.names.is_empty() && !pair.covers(name)) {
        let why = format!("the certificate is for {}, not for {name}", pair.names.join(", "));
        return Err(Status::invalid_argument(why));
    }
    if pair.ends <= records.clock.wall() {
        return Err(Status::invalid_argument("the certificate has expired; renew it first"));
    }

    let team = caller.limited_to_hosts().map(|holder| holder.chain().swap_remove(0).name);
    let new = NewUpload { pair, names, source, team };
    let author = caller.author().unwrap_or_default();
    uploads::store(records, &cluster.keys, &new, author).await.map_err(|error| refused(&error))
}

/// Handles `RemoveUploads`.
pub(super) async fn remove(
    records: &ErasedArc<LedgerRecords>,
    request: Request<RemoveUploadsRequest>,
) -> Result<(), Status> {
    let caller = caller(&request);
    let RemoveUploadsRequest { source, names } = request.into_inner();
    check_source(&caller, &source)?;
    let (names, patterns) = read_names(&names)?;

    // Skip the check of hosts if the token is limited only by prefixes and the source is its own.
    // It may remove these uploads even if another team has taken their hosts since.
    let is_own = source != MANUAL_SOURCE
        && caller.limited_to_hosts().is_some_and(Identity::has_unclaimed_hosts);
    if !is_own {
        CallerPermissions::new(Some(caller.clone())).check_certificates(records, patterns).await?;
    }

    let author = caller.author().unwrap_or_default();
    uploads::forget(records, &source, &names, author).await.map_err(|error| refused(&error))
}

/// The status for a change of certificates that has failed.
pub(super) fn refused(error: &NameError) -> Status {
    match error {
        NameError::Invalid(why) => Status::invalid_argument(why),
        NameError::Unknown(_) => Status::not_found(error.to_string()),
        NameError::Contested => Status::aborted(error.to_string()),
        NameError::Driver(error) => status::failed(error),
    }
}

fn caller<T>(request: &Request<T>) -> Caller {
    request.extensions().get::<Caller>().cloned().unwrap_or(Caller::Trusted)
}

/// Checks that the source is valid and that the caller may use it. Manual uploads require an
/// operator. A writer may use the sources that begin with one of its prefixes.
fn check_source(caller: &Caller, source: &str) -> Result<(), Status> {
    let is_allowed = match caller {
        // Refuse nodes. They have the right to write only so that they can pass on the rules of
        // others.
        _ if caller.certificate().is_some() => false,
        _ if source == MANUAL_SOURCE => caller.has(Right::OperateOwn),
        Caller::Known(identity) => caller.has(Right::Write) && identity.may_write(source),
        _ => caller.has(Right::Write),
    };

    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._/".contains(&byte);
    if !(1..=limits::UPLOAD_SOURCE_BYTES).contains(&source.len()) || !source.bytes().all(is_plain) {
        return Err(Status::invalid_argument(format!(
            "the source must be 1 to {} characters long and contain only letters, digits and -._/",
            limits::UPLOAD_SOURCE_BYTES
        )));
    }

    if is_allowed {
        return Ok(());
    }
    Err(Status::permission_denied(match source {
        MANUAL_SOURCE => {
            format!("{caller} may not upload or remove certificates; an operator token is required")
        }
        _ => format!("{caller} may not change the certificates from {source}"),
    }))
}

/// Parses host names. Returns them normalised and deduplicated, and also as host patterns.
fn read_names(texts: &[String]) -> Result<(Vec<String>, Vec<HostPattern>), Status> {
    if !(1..=limits::UPLOAD_NAMES).contains(&texts.len()) {
        return Err(Status::invalid_argument(format!(
            "between 1 and {} names are required",
            limits::UPLOAD_NAMES
        )));
    }

    let patterns: Result<Vec<_>, _> = texts.iter().map(|text| host_pattern(text)).collect();
    let patterns = patterns.map_err(|error| Status::invalid_argument(error.detail))?;

    let mut names: Vec<String> = patterns.iter().map(|it| it.normal().into_owned()).collect();
    names.sort_unstable();
    names.dedup();
    Ok((names, patterns))
}
