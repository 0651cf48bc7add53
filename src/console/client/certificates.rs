//! Client of CertificateService.

use super::Client;
use crate::console::failure::Failure;
use crate::model::certificate::Challenge;
use crate::wire::proto;
use crate::wire::proto::certificate_service_client::CertificateServiceClient;

/// How an older orchestrator refuses a request whose names are in a list that it does not know.
const NO_NAMES: &str = "give at least one name";

/// A name that the fleet has certificates for. Times are in milliseconds since 1970; 0 for none.
#[derive(Clone, Debug)]
pub(crate) struct CertificateRow {
    pub(crate) name: String,
    /// Why it is there.
    pub(crate) origin: String,
    pub(crate) challenge: Challenge,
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

    /// Orders certificates for names; gives those that were not there before. Without a `challenge`,
    /// known names keep theirs.
    pub(crate) async fn add_certificates(
        &self,
        names: &[String],
        challenge: Option<Challenge>,
    ) -> Result<Vec<String>, Failure> {
        let mut message = proto::AddCertificatesRequest::default();
        match challenge {
            None => message.names = names.to_vec(),
            Some(Challenge::Dns) => message.dns_names = names.to_vec(),
            Some(Challenge::Http) => message.http_names = names.to_vec(),
        }
        let what = "no certificate is ordered";
        let added = self.certificate_service().add_certificates(self.request(message)).await;
        match (added, challenge) {
            (Ok(added), _) => Ok(added.into_inner().added),
            (Err(status), Some(challenge)) if status.message() == NO_NAMES => {
                let flag = challenge.as_str();
                let cause = format!("{what}: this orchestrator is of a release without --{flag}");
                Err(Failure::failed(cause).next("upgrade all orchestrators"))
            }
            (Err(status), _) => Err(self.failed(what, &status)),
        }
    }

    pub(crate) async fn certificates(&self) -> Result<Vec<CertificateRow>, Failure> {
        let request = self.request(proto::ListCertificatesRequest {});
        let mut client = self.certificate_service();
        let listed = client.list_certificates(request);
        let listed = self.ask("the certificates cannot be listed", listed).await?.certificates;
        let row = |one: proto::CertificateStatus| CertificateRow {
            challenge: Challenge::parse_or_default(&one.challenge, &one.name),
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
