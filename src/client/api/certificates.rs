//! Client of CertificateService.

use bytes::Bytes;
use tradewind_identity::grant::Grant;
use tradewind_model::ledger::certificate::Challenge;
use tradewind_model::limits;
use tradewind_proto::v1 as proto;
use tradewind_proto::v1::certificate_service_client::CertificateServiceClient;

use super::OrchestratorClient;
use crate::failure::CommandFailure;

/// The status of a name for which the fleet has certificates. Times are in milliseconds since 1970,
/// or 0 if absent.
pub type CertificateRow = proto::CertificateStatus;

/// An uploaded certificate, for one of its names. Times are in milliseconds since 1970.
pub type UploadRow = proto::UploadStatus;

/// The fleet's certificates, both ordered and uploaded.
pub type CertificateList = proto::ListCertificatesResponse;

impl OrchestratorClient {
    fn certificate_service(&self) -> CertificateServiceClient<tonic::transport::Channel> {
        CertificateServiceClient::new(self.channel())
            .max_decoding_message_size(super::rules::MESSAGE_BYTES)
    }

    /// Orders certificates for `names`, and returns the names that are new. Without a `challenge`,
    /// known names keep their current challenge type.
    pub async fn add_certificates(
        &self,
        names: &[String],
        challenge: Option<Challenge>,
    ) -> Result<Vec<String>, CommandFailure> {
        let mut message = proto::AddCertificatesRequest::default();
        match challenge {
            None => message.names = names.to_vec(),
            Some(Challenge::Dns) => message.dns_names = names.to_vec(),
            Some(Challenge::Http) => message.http_names = names.to_vec(),
        }

        let mut client = self.certificate_service();
        let added = client.add_certificates(self.request(message));
        Ok(self.ask("failed to order the certificate", added).await?.added)
    }

    pub async fn certificates(&self) -> Result<CertificateList, CommandFailure> {
        let request = self.request(proto::ListCertificatesRequest {});
        let mut client = self.certificate_service();
        let listed = client.list_certificates(request);
        self.ask("failed to list certificates", listed).await
    }

    /// Fails unless the connection is encrypted, which it is only with a personal token.
    pub fn check_encrypted(&self) -> Result<(), CommandFailure> {
        if self.token.current().as_deref().and_then(Grant::parse).is_some() {
            return Ok(());
        }

        let cause = "refusing to send the private key over an unencrypted connection to the \
                     orchestrator";
        Err(CommandFailure::usage(cause).next(
            "start the orchestrator with --advertise HOST, and use a token created with `tradewind \
             token NAME`",
        ))
    }

    /// Uploads a certificate for `names`. Returns the names whose certificate has changed.
    pub async fn put_certificate(
        &self,
        chain: &[Bytes],
        key: &Bytes,
        names: &[String],
        source: &str,
    ) -> Result<Vec<String>, CommandFailure> {
        self.check_encrypted()?;

        let request = self.request(proto::PutCertificateRequest {
            chain: chain.to_vec(),
            key: key.clone(),
            names: names.to_vec(),
            source: source.to_owned(),
        });

        let mut client = self.certificate_service();
        let stored = client.put_certificate(request);
        let stored = self.ask("failed to store the certificate", stored).await;
        Ok(stored?.changed)
    }

    /// Removes the certificates that `source` has uploaded for `names`.
    pub async fn remove_uploads(
        &self,
        source: &str,
        names: &[String],
    ) -> Result<(), CommandFailure> {
        let mut client = self.certificate_service();
        for names in names.chunks(limits::UPLOAD_NAMES) {
            let message =
                proto::RemoveUploadsRequest { source: source.to_owned(), names: names.to_vec() };
            let removed = client.remove_uploads(self.request(message));
            self.ask("failed to remove the certificate", removed).await?;
        }
        Ok(())
    }

    pub async fn renew_certificate(&self, name: &str) -> Result<(), CommandFailure> {
        let request = self.request(proto::RenewCertificateRequest { name: name.to_owned() });
        let mut client = self.certificate_service();
        let renewed = client.renew_certificate(request);
        self.ask("failed to order the certificate", renewed).await.map(drop)
    }

    pub async fn remove_certificate(&self, name: &str) -> Result<(), CommandFailure> {
        let request = self.request(proto::RemoveCertificateRequest { name: name.to_owned() });
        let mut client = self.certificate_service();
        let removed = client.remove_certificate(request);
        self.ask("failed to remove the certificate", removed).await.map(drop)
    }
}
