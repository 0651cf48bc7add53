//! A node with a certificate is known to its neighbours only by the name in that certificate.

use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use bytes::Bytes;
use http::{Request, StatusCode};
use serde_json::json;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tradewind_control::connect::connector::Connector;
use tradewind_control::port::connections::{self, PortBounds};
use tradewind_control::port::own_address::OwnAddress;
use tradewind_control::port::signature::{NODE_HEADER, PeerAuth, Signer};
use tradewind_identity::authority::{ClusterCa, Voucher};
use tradewind_identity::name::{Identity, Role};
use tradewind_identity::stream::ControlPortTls;
use tradewind_model::ids::{NodeId, PeerAddr};
use tradewind_model::moment::WallTime;
use tradewind_model::samples::{cluster, key};
use tradewind_platform::http_client::client::{HttpClient, HttpClientOptions};

use super::several_orchestrators::{end, options};
use crate::joined::Joined;
use crate::peers::client::PeerClient;
use crate::{Node, NodeOptions};

const TIMEOUT: Duration = Duration::from_secs(30);

/// Issues a certificate to a node, with the CA in `home`.
fn join(home: &TempDir, name: &str) -> Joined {
    let key = key(1);
    let voucher = Voucher { cluster: cluster(), key: &key, links: &[], vouched: None };
    let authority = ClusterCa::open(home.path(), voucher).unwrap();
    let identity = Identity {
        cluster: cluster(),
        role: Role::Node,
        name: name.to_owned(),
        region: String::new(),
        writes: Vec::new(),
        hosts: Vec::new(),
        issued: WallTime(1),
        issuers: Vec::new(),
    };

    let data = home.path().join(name);
    std::fs::create_dir(&data).unwrap();
    let certify =
        |point: &[u8]| Ok(authority.certify(&identity, point, &[], TIMEOUT * 100).unwrap());
    Joined::certified_by(&data, "127.0.0.1:1".to_owned(), key.public(), certify).unwrap()
}

fn connector(joined: &Joined) -> Connector {
    Connector::new(None).with_tls(Some(joined.tls.clone()), false)
}

async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

#[tokio::test(flavor = "multi_thread")]
async fn digest_under_another_name_is_refused() {
    let home = tempfile::tempdir().unwrap();
    let (_listener, sender) = listen().await;
    let joined = Some(join(&home, "a"));
    let options = options(&home.path().join("a"), sender);
    let options = NodeOptions { joined, token: None, orchestrators: Vec::new(), ..options };
    let node = Node::start(options).await.unwrap();
    let client = HttpClient::new(connector(&join(&home, "b")), HttpClientOptions::new(TIMEOUT));
    let introduce = async |name: &str| {
        let digest = json!({ "from": format!("http://{sender}"), "node": name, "versions": {} });
        let request = Request::post(format!("http://{}/v1/configuration-update", node.peer))
            .header("content-type", "application/json")
            .body(Bytes::from(digest.to_string()));
        client.send(request.unwrap()).await.unwrap().status()
    };
    let names =
        || Vec::from_iter(node.server.view.load().neighbours.iter().map(|it| it.card.node.clone()));

    assert_eq!(introduce("c").await, StatusCode::FORBIDDEN);
    assert_eq!(names(), []);

    assert_eq!(introduce("b").await, StatusCode::OK);
    assert_eq!(names(), [NodeId::parse("b")]);
    end(node).await;
}

#[tokio::test]
async fn certificate_overrides_name_in_response() {
    let home = tempfile::tempdir().unwrap();
    let (listener, address) = listen().await;
    let router = Router::new().fallback(async || ([(NODE_HEADER, "c")], "[]"));
    let tls = ControlPortTls { cluster: Some(join(&home, "b").tls), files: None };
    let (_running, ended) = watch::channel(false);
    tokio::spawn(connections::serve(listener, router, PortBounds::default(), tls, ended));
    let signer = Signer::new(None, PeerAuth::default());
    let own = OwnAddress::new(None, address, false);
    let client = PeerClient::new(connector(&join(&home, "a")), signer, own, Default::default());

    let (_, card, _) = client.neighbours(PeerAddr(address)).await.unwrap();

    assert_eq!(card.unwrap().node, NodeId::parse("b"));
}
