//! Every request of the table in docs/reference/permissions.md with every kind of credential, over TLS.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::request::Builder;
use http::{HeaderMap, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};

use crate::access::identity::Cluster;
use crate::harness::{DEADLINE, eventually};

/// The table: each request, and for whom it is, in the order of `COLUMNS`.
pub fn table() -> Vec<(String, String, Vec<bool>)> {
    let manual = include_str!("../../../docs/reference/permissions.md");
    let mut table = Vec::new();
    for (callers, requests) in
        manual.lines().filter_map(|it| it.strip_prefix("| ")?.split_once(" | "))
    {
        let allowed = COLUMNS.map(|name| callers.split(", ").any(|caller| caller == name));
        for request in requests.split('`').skip(1).step_by(2) {
            let (method, path) = request.split_once(' ').unwrap();
            table.push((method.to_owned(), path.to_owned(), allowed.to_vec()));
        }
    }
    assert!(table.len() > 90, "the table was not found");
    table
}

const COLUMNS: [&str; 7] =
    ["no credentials", "reader", "writer", "limited operator", "operator", "node", "purger"];

/// A connection with one credential to one port.
pub struct Client {
    sender: SendRequest<Full<Bytes>>,
    token: Option<String>,
}

/// What a port said to a request.
struct ResponseHead {
    status: StatusCode,
    headers: HeaderMap,
}

impl Client {
    pub async fn connect(at: SocketAddr, token: Option<&str>, membership: Option<&Path>) -> Client {
        let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AcceptAnyCertificate));
        let mut config = match membership {
            None => config.with_no_client_auth(),
            Some(path) => {
                let stored = std::fs::read(path).unwrap();
                let stored: serde_json::Value = serde_json::from_slice(&stored).unwrap();
                let bytes = |value: &serde_json::Value| -> Vec<u8> {
                    let bytes = value.as_array().unwrap().iter();
                    bytes.map(|byte| u8::try_from(byte.as_u64().unwrap()).unwrap()).collect()
                };
                let chain = stored["chain"].as_array().unwrap().iter();
                let chain = chain.map(|one| CertificateDer::from(bytes(one))).collect();
                let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(bytes(&stored["key"])));
                config.with_client_auth_cert(chain, key).unwrap()
            }
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        let stream = tokio::net::TcpStream::connect(at).await.unwrap();
        let name = ServerName::from(at.ip());
        let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
        let stream = connector.connect(name, stream).await.unwrap();
        let (sender, connection) =
            handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        Client { sender, token: token.map(str::to_owned) }
    }

    /// Sends a request with the credential.
    pub async fn send(&mut self, mut request: Builder, body: Bytes) -> Response<Incoming> {
        if let Some(token) = &self.token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let request = request.header("te", "trailers").body(Full::new(body)).unwrap();
        let what = format!("{} {}", request.method(), request.uri());
        self.sender.ready().await.unwrap();
        let answer = tokio::time::timeout(TIMEOUT, self.sender.send_request(request)).await;
        answer.unwrap_or_else(|_| panic!("{what} was not answered")).unwrap()
    }

    async fn ask(&mut self, at: SocketAddr, method: &str, path: &str) -> ResponseHead {
        let is_grpc = path.starts_with("/tradewind.") || path.starts_with("/grpc.");
        let uri = format!("https://{at}{}", path.replace("{}", "other"));
        let mut request = Request::builder().method(method).uri(uri);
        let (kind, body) = match is_grpc {
            // An empty message.
            true => ("application/grpc", Bytes::from_static(&[0; 5])),
            false if method == "POST" && path.starts_with("/v1/configuration/") => {
                ("application/json", Bytes::from_static(RULE.as_bytes()))
            }
            false => ("application/json", Bytes::new()),
        };
        if method == "POST" && path != "/login" {
            request = request.header("content-type", kind);
        }
        let (head, _) = self.send(request, body).await.into_parts();
        ResponseHead { status: head.status, headers: head.headers }
    }
}

impl ResponseHead {
    /// Whether the credential was not enough.
    fn is_refusal(&self) -> bool {
        let grpc = self.headers.get("grpc-status").map(|status| status.as_bytes());
        matches!(self.status.as_u16(), 401 | 403) || matches!(grpc, Some(b"7" | b"16"))
    }
}

/// At which port a request is served; the page and health are at two.
pub fn ports(cluster: &Cluster, peer: SocketAddr, path: &str) -> Vec<SocketAddr> {
    let of_orchestrator =
        ["/v1/rules", "/v1/nodes", "/v1/scrape-targets", "/v1/propagation", "/v1/history"];
    let of_both = ["/v1/fleet", "/v1/explain", "/v1/purge"];
    let begins = |starts: &[&str]| starts.iter().any(|start| path.starts_with(start));
    if path.starts_with("/tradewind.") || path.starts_with("/grpc.") {
        vec![cluster.grpc]
    } else if begins(&of_orchestrator) {
        vec![cluster.http]
    } else if !path.starts_with("/v1/") || begins(&of_both) {
        vec![cluster.http, peer]
    } else {
        vec![peer]
    }
}

#[test]
fn every_endpoint_enforces_documented_permissions() {
    let cluster = Cluster::start();
    let joining = cluster.ok(&["join-token", "--id", "fra1"]);
    let (_node, peer) = cluster.node("fra1", &joining);
    eventually(DEADLINE, "fra1 follows", || cluster.live("fra1").then_some(()));
    let make = |name: &str, role: &str| cluster.ok(&["token", name, "--role", role]);
    let elsewhere = Cluster::start();
    let mut tokens = BTreeMap::from([
        ("reader", make("bob", "reader")),
        ("writer", make("anna", "writer")),
        ("operator", make("eve", "operator")),
        (
            "limited operator",
            cluster.ok(&["token", "ops", "--role", "operator", "--host", "a.test"]),
        ),
        ("purger", cluster.ok(&["token", "ci", "--role", "purger", "--host", "a.test"])),
        ("revoked", make("mallory", "operator")),
        ("expired", cluster.ok(&["token", "old", "--role", "operator", "--valid", "1ms"])),
        ("of another fleet", elsewhere.ok(&["token", "eve", "--role", "operator"])),
        ("for joining", cluster.ok(&["join-token", "--id", "fra2"])),
        ("limited", cluster.ok(&["token", "shop", "--role", "writer", "--prefix", "shop-"])),
    ]);
    cluster.ok(&["revoke", "mallory"]);
    tokens.insert("malformed", "tw1-AAAA".to_owned());
    let membership = cluster.home.path().join("fra1").join("membership");

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let wrong = runtime.block_on(async {
        let mut wrong = Vec::new();
        let (rows, mut asked) = (table(), 0);
        assert!(rows.len() > 60, "the table was not found");
        let credentials = COLUMNS
            .iter()
            .chain(["revoked", "expired", "of another fleet", "for joining", "malformed"].iter());
        for credential in credentials {
            let column = COLUMNS.iter().position(|column| column == credential);
            let mut clients = BTreeMap::new();
            for at in [cluster.grpc, cluster.http, peer] {
                let membership = (*credential == "node").then_some(membership.as_path());
                let token = tokens.get(credential).map(String::as_str);
                clients.insert(at, Client::connect(at, token, membership).await);
            }
            for (method, path, cells) in &rows {
                // Health needs no credential, and a bad one is refused or not looked at. These two have
                // a credential of its own.
                if column.is_none() && cells[0]
                    || ["/Join", "/login"].iter().any(|it| path.ends_with(it))
                {
                    continue;
                }
                let may = column.is_some_and(|column| cells[column]);
                for at in ports(&cluster, peer, path) {
                    let said = clients.get_mut(&at).unwrap().ask(at, method, path).await;
                    asked += 1;
                    if said.is_refusal() == may {
                        wrong.push(format!("{credential}: {method} {path}: {}", said.status));
                    }
                }
            }
        }
        let mut limited = Client::connect(peer, Some(&tokens["limited"]), None).await;
        let said = limited.ask(peer, "POST", "/v1/configuration/{}").await;
        assert_eq!(said.status, StatusCode::FORBIDDEN, "a rule beyond the prefix");
        assert!(asked > 500, "{asked}");
        wrong
    });
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Skips server verification, because these tests only check the client's permissions.
#[derive(Debug)]
struct AcceptAnyCertificate;

impl ServerCertVerifier for AcceptAnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        aws_lc_rs::default_provider().signature_verification_algorithms.supported_schemes()
    }
}

/// For the host of the limited operator.
const RULE: &str = r#"{"data":{"match":{"hosts":["a.test"]},"respond":{}}}"#;
const TIMEOUT: Duration = Duration::from_secs(10);
