//! Claims about joining and renewing with the token of a group, at the gRPC port of an orchestrator.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use hyper_util::rt::TokioIo;
use rcgen::{KeyPair, PublicKeyData};
use rustls::pki_types::CertificateDer;
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};
use tradewind_platform::identity::grant::cluster_key_of;
use tradewind_platform::identity::name::Identity;
use tradewind_platform::identity::stream;
use tradewind_platform::identity::tls::{ControlTls, Credentials};
use tradewind_proto::v1::fleet_service_client::FleetServiceClient;
use tradewind_proto::v1::identity_service_client::IdentityServiceClient;
use tradewind_proto::v1::{
    CreateGroupTokenRequest, JoinRequest, ListNodesRequest, RenewRequest, RevokeGroupRequest,
};

use crate::{Orchestrator, OrchestratorOptions};

/// An orchestrator with a CA.
struct Cluster {
    orchestrator: Orchestrator,
    operator: String,
    _home: TempDir,
}

fn group(name: &str) -> CreateGroupTokenRequest {
    let (group, region) = (name.to_owned(), "fra".to_owned());
    CreateGroupTokenRequest { group, region, valid_ms: 3_600_000, ..Default::default() }
}

impl Cluster {
    async fn start() -> Cluster {
        let home = tempfile::tempdir().unwrap();
        let advertise = Some("127.0.0.1".to_owned());
        let options = OrchestratorOptions { advertise, ..OrchestratorOptions::local(home.path()) };
        let orchestrator = Orchestrator::start(options).await.unwrap();
        let operator = std::fs::read_to_string(home.path().join("operator.token")).unwrap();
        Cluster { orchestrator, operator, _home: home }
    }

    fn tls(&self, credentials: Option<Credentials>) -> Arc<ControlTls> {
        ControlTls::new(vec![cluster_key_of(&self.operator).unwrap()], credentials).unwrap()
    }

    async fn channel(&self, credentials: Option<Credentials>) -> Channel {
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
        let mut request = Request::new(message);
        let bearer = format!("Bearer {}", self.operator).parse().unwrap();
        request.metadata_mut().insert("authorization", bearer);
        request
    }

    async fn token(&self, request: CreateGroupTokenRequest) -> Result<String, Status> {
        let mut client = IdentityServiceClient::new(self.channel(None).await);
        Ok(client.create_group_token(self.as_operator(request)).await?.into_inner().token)
    }

    async fn revoke(&self, group: &str, tokens_only: bool) {
        let request = self.as_operator(RevokeGroupRequest { group: group.to_owned(), tokens_only });
        IdentityServiceClient::new(self.channel(None).await).revoke_group(request).await.unwrap();
    }

    async fn revision(&self) -> u64 {
        let mut client = FleetServiceClient::new(self.channel(None).await);
        let listed = client.list_nodes(self.as_operator(ListNodesRequest::default())).await;
        listed.unwrap().into_inner().head.unwrap().head.unwrap().revision
    }

    async fn join(&self, token: &str) -> Result<Credentials, Status> {
        let pair = KeyPair::generate().unwrap();
        let public_key = Bytes::copy_from_slice(pair.der_bytes());
        let mut client = IdentityServiceClient::new(self.channel(None).await);
        let joined = client.join(JoinRequest { token: token.to_owned(), public_key }).await?;
        Ok(credentials(&pair, &joined.into_inner().certificates))
    }

    async fn renew(&self, node: &Credentials, token: &str) -> Result<Identity, Code> {
        let pair = KeyPair::generate().unwrap();
        let public_key = Bytes::copy_from_slice(pair.der_bytes());
        let mut client = IdentityServiceClient::new(self.channel(Some(node.clone())).await);
        let renewed = client.renew(RenewRequest { public_key, token: token.to_owned() }).await;
        let renewed = renewed.map_err(|status| status.code())?.into_inner();
        Ok(self.identity(&credentials(&pair, &renewed.certificates)))
    }

    fn identity(&self, node: &Credentials) -> Identity {
        self.tls(None).peer(&node.chain).unwrap().identity
    }
}

fn credentials(pair: &KeyPair, chain: &[Bytes]) -> Credentials {
    let chain = chain.iter().map(|one| CertificateDer::from(one.to_vec())).collect();
    Credentials { chain, key: pair.serialize_der() }
}

#[tokio::test]
async fn two_hundred_nodes_join_at_once_from_one_address_and_write_no_record() {
    let cluster = Arc::new(Cluster::start().await);
    let token = cluster.token(group("edge")).await.unwrap();
    let before = cluster.revision().await;
    let mut joining = JoinSet::new();
    for _ in 0..200 {
        let (cluster, token) = (cluster.clone(), token.clone());
        joining.spawn(async move { cluster.identity(&cluster.join(&token).await.unwrap()).name });
    }
    let names: BTreeSet<String> = joining.join_all().await.into_iter().collect();
    assert_eq!(names.len(), 200);
    assert_eq!(cluster.revision().await, before);
}

#[tokio::test]
async fn a_certificate_is_renewed_only_with_a_valid_token_of_its_group_and_region() {
    let cluster = Cluster::start().await;
    let first = cluster.token(group("edge")).await.unwrap();
    let node = cluster.join(&first).await.unwrap();
    let elsewhere = CreateGroupTokenRequest { region: "iad".to_owned(), ..group("edge") };
    let outside =
        CreateGroupTokenRequest { from: vec!["192.0.2.0/24".to_owned()], ..group("edge") };
    for wrong in [group("other"), elsewhere, outside] {
        let token = cluster.token(wrong.clone()).await.unwrap();
        assert_eq!(cluster.renew(&node, &token).await, Err(Code::PermissionDenied), "{wrong:?}");
    }
    assert_eq!(cluster.renew(&node, "").await, Err(Code::PermissionDenied), "a copied disk");
    assert_eq!(cluster.renew(&node, &cluster.operator).await, Err(Code::PermissionDenied));

    let next = CreateGroupTokenRequest { write: vec!["shop-".to_owned()], ..group("edge") };
    let renewed = cluster.renew(&node, &cluster.token(next).await.unwrap()).await.unwrap();
    assert_eq!(renewed.name, cluster.identity(&node).name);
    assert!(renewed.may_write("shop-a"), "it has the rights of the newer token");
    assert!(!cluster.renew(&node, &first).await.unwrap().may_write("shop-a"), "both are valid");
}

#[tokio::test]
async fn one_record_revokes_the_tokens_or_the_whole_group_until_now() {
    let cluster = Cluster::start().await;
    let first = cluster.token(group("edge")).await.unwrap();
    let other = cluster.token(group("other")).await.unwrap();
    let node = cluster.join(&first).await.unwrap();
    let before = cluster.revision().await;

    cluster.revoke("edge", true).await;
    assert_eq!(cluster.join(&first).await.unwrap_err().code(), Code::PermissionDenied);
    assert_eq!(cluster.renew(&node, &first).await, Err(Code::PermissionDenied));
    let second = cluster.token(group("edge")).await.unwrap();
    assert!(cluster.renew(&node, &second).await.is_ok(), "its certificate is still valid");

    cluster.revoke("edge", false).await;
    assert_eq!(cluster.revision().await, before + 2);
    assert!(cluster.join(&second).await.unwrap_err().message().contains("revoked"));
    let third = cluster.token(group("edge")).await.unwrap();
    assert_eq!(cluster.renew(&node, &third).await, Err(Code::Unauthenticated));
    let node = cluster.join(&third).await.unwrap();
    assert!(cluster.renew(&node, &third).await.is_ok() && cluster.join(&other).await.is_ok());

    cluster.revoke("edge", false).await;
    assert_eq!(cluster.renew(&node, &third).await, Err(Code::Unauthenticated), "a second time");
}

#[tokio::test]
async fn no_token_is_made_of_invalid_arguments() {
    let cluster = Cluster::start().await;
    let texts = |text: &str, count: usize| vec![text.to_owned(); count];
    let most = CreateGroupTokenRequest {
        from: texts("::1", 64),
        write: texts("a", 63),
        region: "a".repeat(256),
        ..group("a")
    };
    assert!(cluster.token(most).await.is_ok());
    for wrong in [
        group("Edge"),
        CreateGroupTokenRequest { region: "a".repeat(257), ..group("a") },
        CreateGroupTokenRequest { write: texts(&"a".repeat(257), 1), ..group("a") },
        CreateGroupTokenRequest { valid_ms: 0, ..group("a") },
        CreateGroupTokenRequest { from: texts("10.0.0.0/33", 1), ..group("a") },
        CreateGroupTokenRequest { from: texts("::1", 65), ..group("a") },
        CreateGroupTokenRequest { write: texts("", 1), ..group("a") },
        CreateGroupTokenRequest { write: texts("a", 64), ..group("a") },
        CreateGroupTokenRequest { write: texts(&"a".repeat(128), 63), ..group("a") },
    ] {
        let refused = cluster.token(wrong.clone()).await.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument, "{wrong:?}");
    }
}
