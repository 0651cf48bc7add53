//! An orchestrator with a CA, and the calls of operators and nodes at its gRPC port.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use hyper_util::rt::TokioIo;
use rcgen::{KeyPair, PublicKeyData};
use rustls::pki_types::CertificateDer;
use tempfile::TempDir;
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};
use tradewind_identity::grant::cluster_key_of;
use tradewind_identity::name::Identity;
use tradewind_identity::stream;
use tradewind_identity::tls::{ClusterCredentials, ControlTls};
use tradewind_model::ledger::Ledger;
use tradewind_proto::v1::fleet_service_client::FleetServiceClient;
use tradewind_proto::v1::identity_service_client::IdentityServiceClient;
use tradewind_proto::v1::{
    CreateGroupTokenRequest, JoinRequest, ListNodesRequest, RenewRequest, RevokeGroupRequest,
};
use tradewind_replication::commits::recovery::OfferedLedger;

use crate::command::DriverCommand;
use crate::{Orchestrator, OrchestratorOptions};

/// An orchestrator with a CA.
pub(super) struct Cluster {
    pub(super) orchestrator: Orchestrator,
    pub(super) operator: String,
    home: TempDir,
}

impl Cluster {
    pub(super) async fn start() -> Cluster {
        Cluster::start_in(tempfile::tempdir().unwrap()).await
    }

    /// Stops the orchestrator, calls `meanwhile` with the path of its store, and starts it again.
    pub(super) async fn restart(self, meanwhile: impl FnOnce(&Path)) -> Cluster {
        self.orchestrator.shutdown().await;
        meanwhile(&self.home.path().join("store.redb"));
        Cluster::start_in(self.home).await
    }

    pub(super) fn ledger(&self) -> Ledger {
        self.orchestrator.shared().records.view().ledger.clone()
    }

    /// Merges the ledger of a node, which also recovers a lost store.
    pub(super) async fn merge(&self, ledger: Ledger) {
        let offers = vec![OfferedLedger { from: None, ledger }];
        let recover = |reply| DriverCommand::Recover(offers, Default::default(), reply);
        self.orchestrator.shared().records.ask(recover).await.unwrap().unwrap().unwrap();
    }

    async fn start_in(home: TempDir) -> Cluster {
        let advertise = Some("127.0.0.1".to_owned());
        let options = OrchestratorOptions { advertise, ..OrchestratorOptions::local(home.path()) };
        let orchestrator = Orchestrator::start(options).await.unwrap();
        let operator = std::fs::read_to_string(home.path().join("operator.token")).unwrap();
        Cluster { orchestrator, operator, home }
    }

    fn tls(&self, credentials: Option<ClusterCredentials>) -> Arc<ControlTls> {
        ControlTls::new(vec![cluster_key_of(&self.operator).unwrap()], credentials).unwrap()
    }

    pub(super) async fn channel(&self, credentials: Option<ClusterCredentials>) -> Channel {
        let (at, tls) = (self.orchestrator.grpc_addr(), self.tls(credentials));
        let connector = tower::service_fn(move |_: http::Uri| {
            let tls = tls.clone();
            async move {
                let (stream, _) = stream::connect(TcpStream::connect(at).await?, &tls).await?;
                Ok::<_, std::io::Error>(TokioIo::new(stream))
            }
        });
        let endpoint = Endpoint::from_shared(format!("http://{at}")).unwrap();
        endpoint.connect_with_connector(connector).await.unwrap()
    }

    fn as_operator<T>(&self, message: T) -> Request<T> {
        with_token(&self.operator, message)
    }

    pub(super) async fn token(&self, request: CreateGroupTokenRequest) -> Result<String, Status> {
        let mut client = IdentityServiceClient::new(self.channel(None).await);
        Ok(client.create_group_token(self.as_operator(request)).await?.into_inner().token)
    }

    pub(super) async fn revoke(&self, group: &str, tokens_only: bool) {
        let request = self.as_operator(RevokeGroupRequest {
            group: group.to_owned(),
            tokens_only,
            drain: false,
        });
        IdentityServiceClient::new(self.channel(None).await).revoke_group(request).await.unwrap();
    }

    pub(super) async fn revision(&self) -> u64 {
        let mut client = FleetServiceClient::new(self.channel(None).await);
        let listed = client.list_nodes(self.as_operator(ListNodesRequest::default())).await;
        listed.unwrap().into_inner().head.unwrap().head.unwrap().revision
    }

    pub(super) async fn join(&self, token: &str) -> Result<ClusterCredentials, Status> {
        let pair = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let public_key = Bytes::copy_from_slice(pair.der_bytes());
        let mut client = IdentityServiceClient::new(self.channel(None).await);
        let joined = client
            .join(JoinRequest { token: token.to_owned(), public_key, ..Default::default() })
            .await?;
        Ok(credentials(&pair, &joined.into_inner().certificates))
    }

    pub(super) async fn renew(
        &self,
        node: &ClusterCredentials,
        token: &str,
    ) -> Result<Identity, Code> {
        let pair = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let public_key = Bytes::copy_from_slice(pair.der_bytes());
        let mut client = IdentityServiceClient::new(self.channel(Some(node.clone())).await);
        let renewed = client
            .renew(RenewRequest { public_key, token: token.to_owned(), ..Default::default() })
            .await;
        let renewed = renewed.map_err(|status| status.code())?.into_inner();
        Ok(self.identity(&credentials(&pair, &renewed.certificates)))
    }

    pub(super) fn identity(&self, node: &ClusterCredentials) -> Identity {
        self.tls(None).peer(&node.chain).unwrap().identity
    }
}

fn credentials(pair: &KeyPair, chain: &[Bytes]) -> ClusterCredentials {
    let chain = chain.iter().map(|one| CertificateDer::from(one.to_vec())).collect();
    ClusterCredentials { chain, key: pair.serialize_der() }
}

pub(super) fn with_token<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
    request
}
