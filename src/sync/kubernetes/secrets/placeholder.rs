//! A self-signed fallback certificate for hosts without a certificate, as ingress-nginx has.
//!
//! CDNs and load balancers that encrypt without verifying depend on it.

use bytes::Bytes;
use rcgen::{CertificateParams, KeyPair};
use tradewind_client::api::UploadRow;
use tradewind_client::failure::CommandFailure;
use tradewind_model::ledger::certificate::DEFAULT_SOURCE;

use crate::prefix::SharedPrefix;

const NAME: &str = "default.tradewind.invalid";

/// Uploads the placeholder certificate unless `held` has a usable one. Also removes the placeholder
/// from `held`, so that it is not deleted as obsolete.
pub(super) async fn ensure_uploaded(
    prefix: &SharedPrefix,
    held: &mut Vec<UploadRow>,
) -> Result<(), CommandFailure> {
    let source = format!("{}{DEFAULT_SOURCE}", prefix.text);
    let known = held.extract_if(.., |row| row.source == source && row.name == NAME).next();
    if known.is_some_and(|row| !row.exposed) {
        return Ok(());
    }

    let names = [NAME.to_owned()];
    let failed = |error: rcgen::Error| CommandFailure::failed(error.to_string());
    let pair = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(failed)?;
    let parameters = CertificateParams::new(names.clone()).map_err(failed)?;
    let certificate = parameters.self_signed(&pair).map_err(failed)?;

    let chain = [Bytes::copy_from_slice(certificate.der())];
    let key = Bytes::from(pair.serialize_der());
    prefix.client.put_certificate(&chain, &key, &names, &source).await.map(drop)
}
