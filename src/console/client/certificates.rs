//! Client of CertificateService.

use super::Client;
use crate::console::failure::Failure;
use crate::wire::proto;
use crate::wire::proto::certificate_service_client::CertificateServiceClient;

/// A name that the fleet has certificates for. Times are in milliseconds since 1970; 0 for none.
#[derive(Clone, Debug, Default)]
pub(crate) struct CertificateRow {
    pub(crate) name: String,
    /// Why it is there.
    pub(crate) origin: String,
    pub(crate) begins: u64,
    pub(crate) expires: u64,
    /// When the next certificate is ordered.
    pub(crate) renewed: u64,
    /// The orchestrator that orders one now.
    pub(crate) ordered_by: String,
    /// Why the last attempt failed.
    pub(crate) failure: String,
    pub(crate) retry: u64,
}

impl Client {
    fn certificate_service(&self) -> CertificateServiceClient<tonic::transport::Channel> {
        CertificateServiceClient::new(self.channel())
            .max_decoding_message_size(super::rules::MESSAGE_BYTES)
    }

    /// Orders certificates for names; gives those that were not there before.
    pub(crate) async fn add_certificates(&self, names: &[String]) -> Result<Vec<String>, Failure> {
        let request = self.request(proto::AddCertificatesRequest { names: names.to_vec() });
        let mut client = self.certificate_service();
        let added = client.add_certificates(request);
        Ok(self.ask("no certificate is ordered", added).await?.added)
    }

    pub(crate) async fn certificates(&self) -> Result<Vec<CertificateRow>, Failure> {
        let request = self.request(proto::ListCertificatesRequest {});
        let mut client = self.certificate_service();
        let listed = client.list_certificates(request);
        let listed = self.ask("the certificates cannot be listed", listed).await?.certificates;
        let row = |one: proto::CertificateStatus| CertificateRow {
            name: one.name,
            origin: one.origin,
            begins: one.begins_ms,
            expires: one.expires_ms,
            renewed: one.renew_ms,
            ordered_by: one.ordered_by,
            failure: one.failure,
            retry: one.retry_ms,
        };
        Ok(listed.into_iter().map(row).collect())
    }

    pub(crate) async fn renew_certificate(&self, name: &str) -> Result<(), Failure> {
        let request = self.request(proto::RenewCertificateRequest { name: name.to_owned() });
        let mut client = self.certificate_service();
        let renewed = client.renew_certificate(request);
        self.ask("no certificate is ordered", renewed).await.map(drop)
    }

    pub(crate) async fn remove_certificate(&self, name: &str) -> Result<(), Failure> {
        let request = self.request(proto::RemoveCertificateRequest { name: name.to_owned() });
        let mut client = self.certificate_service();
        let removed = client.remove_certificate(request);
        self.ask("the certificate stays in use", removed).await.map(drop)
    }
}
