//! A small certificate authority for tests (RFC 8555, with profiles and renewal information), on loopback.
//!
//! It issues real certificates and asks the nodes of a name for the response to each challenge. It
//! checks only that a request is signed by the key of its account; `pebble` checks the rest. Shared
//! with `tests/it`, so it uses nothing of this crate.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime};

use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED, UnparsedPublicKey};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rcgen::{
    BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, PKCS_ECDSA_P256_SHA256,
    PublicKeyData, SignatureAlgorithm,
};
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

/// A running authority.
pub(crate) struct Authority {
    pub(crate) address: SocketAddr,
    /// PEM file with its own root.
    pub(crate) root: PathBuf,
    state: Arc<Mutex<State>>,
    _home: tempfile::TempDir,
    runtime: Option<tokio::runtime::Runtime>,
}

/// What it does, and what it was asked.
pub(crate) struct State {
    /// Where names lead, one after another; none is not asked.
    pub(crate) nodes: Vec<SocketAddr>,
    /// How long certificates are valid.
    pub(crate) life: Duration,
    /// When certificates should be renewed, in seconds since 1970; none leaves it to the client.
    pub(crate) window: Option<(u64, u64)>,
    /// While this is true, it decides on no challenge.
    pub(crate) holds: bool,
    /// The next orders get this problem and status.
    pub(crate) refusal: Option<(u16, Value)>,
    /// Each signed request is refused this many times for its nonce before it is accepted.
    pub(crate) bad_nonces: u64,
    pub(crate) orders: Vec<Order>,
    pub(crate) accounts: u64,
    /// The public key of each account.
    pub(crate) keys: Vec<Value>,
    pub(crate) key_changes: KeyChanges,
    /// Whether it refuses a second account, as for an external account key that works once.
    pub(crate) has_one_account: bool,
    /// While this is true, every request gets a 503.
    pub(crate) is_down: bool,
    /// While this is true, revocations get a 503.
    pub(crate) fails_revocations: bool,
    /// How many certificates were revoked.
    pub(crate) revoked: u64,
    /// Which node was asked for each challenge.
    pub(crate) asked: Vec<SocketAddr>,
    requests: u64,
    signed: u64,
    root: Issuer<'static, KeyPair>,
}

/// What happens to requests that change the key of an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyChanges {
    Work,
    AreNotOffered,
    AreUnavailable,
    /// The key is changed, but the response is an error.
    LoseTheResponse,
    /// The same, and the CA is down afterwards.
    EndInAnOutage,
}

/// An order as the client made it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Order {
    pub(crate) name: String,
    pub(crate) profile: Option<String>,
    pub(crate) replaces: Option<String>,
    pub(crate) status: &'static str,
    certificate: String,
    error: Option<String>,
}

impl Authority {
    pub(crate) fn start() -> Authority {
        let home = tempfile::tempdir().unwrap();
        let (issuer, root) = new_root();
        let path = home.path().join("root.pem");
        std::fs::write(&path, &root).unwrap();
        let acceptor = acceptor(&issuer);
        let state = State {
            nodes: Vec::new(),
            life: Duration::from_hours(90 * 24),
            window: None,
            holds: false,
            refusal: None,
            bad_nonces: 0,
            orders: Vec::new(),
            accounts: 0,
            keys: Vec::new(),
            key_changes: KeyChanges::Work,
            has_one_account: false,
            is_down: false,
            fails_revocations: false,
            revoked: 0,
            asked: Vec::new(),
            requests: 0,
            signed: 0,
            root: issuer,
        };
        let state = Arc::new(Mutex::new(state));
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build().unwrap();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap();
        let served = state.clone();
        runtime.spawn(async move {
            let listener = TcpListener::from_std(listener).unwrap();
            serve(listener, acceptor, address, served).await;
        });
        Authority { address, root: path, state, _home: home, runtime: Some(runtime) }
    }

    pub(crate) fn directory(&self) -> String {
        format!("https://{}/directory", self.address)
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }
}

impl Drop for Authority {
    fn drop(&mut self) {
        // A runtime must not wait for its tasks within another one.
        self.runtime.take().unwrap().shutdown_background();
    }
}

fn new_root() -> (Issuer<'static, KeyPair>, String) {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut parameters = CertificateParams::default();
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let pem = parameters.self_signed(&key).unwrap().pem();
    (Issuer::new(parameters, key), pem)
}

fn acceptor(issuer: &Issuer<'static, KeyPair>) -> TlsAcceptor {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let parameters = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
    let certificate = parameters.signed_by(&key, issuer).unwrap();
    let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key.serialize_der()));
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider);
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = config.with_single_cert(vec![certificate.der().clone()], key).unwrap();
    TlsAcceptor::from(Arc::new(config))
}

async fn serve(
    listener: TcpListener,
    acceptor: TlsAcceptor,
    address: SocketAddr,
    state: Arc<Mutex<State>>,
) {
    while let Ok((stream, _)) = listener.accept().await {
        let (acceptor, state) = (acceptor.clone(), state.clone());
        tokio::spawn(async move {
            let Ok(stream) = acceptor.accept(stream).await else { return };
            let service = service_fn(move |request| answer(address, state.clone(), request));
            // Clients come and go.
            let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
        });
    }
}

async fn answer(
    address: SocketAddr,
    state: Arc<Mutex<State>>,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, hyper::Error> {
    let (head, body) = request.into_parts();
    let body = body.collect().await?.to_bytes();
    let signed: Value = serde_json::from_slice(&body).unwrap_or_default();
    let (header, payload) = (decoded(&signed["protected"]), decoded(&signed["payload"]));
    let account = header["kid"].as_str().and_then(|url| url.rsplit('/').next()?.parse().ok());
    let parts: Vec<String> = head.uri.path().split('/').skip(1).map(str::to_owned).collect();
    let number = parts.get(1).and_then(|number| number.parse::<usize>().ok()).unwrap_or(0);
    let base = format!("https://{address}");
    if parts[0] == "challenge" {
        let checked = state.clone();
        // It asks a node, which takes its time.
        let _ = tokio::task::spawn_blocking(move || check(&checked, number)).await;
    }
    let mut state = state.lock().unwrap();
    state.requests += 1;
    state.signed += u64::from(head.method == Method::POST);
    let bad = !state.signed.is_multiple_of(state.bad_nonces + 1);
    let (status, location, text) = match &*parts[0] {
        _ if bad && head.method == Method::POST => (400, None, problem("badNonce", "an old nonce")),
        _ if state.is_down => unavailable(),
        _ if account.is_some_and(|account: usize| !is_signed_by(&signed, &state.keys[account])) => {
            (400, None, problem("malformed", "the signature is wrong"))
        }
        "directory" => (200, None, state.directory(&base)),
        "nonce" => (200, None, String::new()),
        "account" => state.account(&base, &header["jwk"], &payload),
        "key" => state.change_key(account.unwrap(), &payload),
        "orders" => state.new_order(&base, &payload),
        "order" => (200, None, state.order(&base, number)),
        "authorization" => (200, None, state.authorization(&base, number)),
        "challenge" => (200, None, state.challenge(&base, number).to_string()),
        "finalize" => {
            state.issue(number, &payload);
            (200, None, state.order(&base, number))
        }
        "certificate" => (200, None, state.orders[number].certificate.clone()),
        "renewal" => (200, None, state.renewal()),
        "revoke" if state.fails_revocations => unavailable(),
        "revoke" => {
            state.revoked += 1;
            (200, None, String::new())
        }
        _ => (404, None, problem("malformed", "there is no such resource")),
    };
    let mut response = Response::builder().status(StatusCode::from_u16(status).unwrap());
    response = response.header("replay-nonce", format!("nonce-{}", state.requests));
    if status >= 400 || parts[0] == "renewal" {
        response = response.header("retry-after", "3600");
    }
    if let Some(location) = location {
        response = response.header("location", location);
    }
    Ok(response.body(Full::from(text)).unwrap())
}

/// The JSON in a part of a JSON Web Signature; null if it is empty.
fn decoded(part: &Value) -> Value {
    let bytes = BASE64.decode(part.as_str().unwrap_or_default()).unwrap();
    serde_json::from_slice(&bytes).unwrap_or_default()
}

fn is_signed_by(signed: &Value, key: &Value) -> bool {
    let bytes = |value: &Value| BASE64.decode(value.as_str().unwrap()).unwrap();
    let point = [vec![4], bytes(&key["x"]), bytes(&key["y"])].concat();
    let message = ["protected", "payload"].map(|part| signed[part].as_str().unwrap()).join(".");
    let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point);
    key.verify(message.as_bytes(), &bytes(&signed["signature"])).is_ok()
}

fn unavailable() -> (u16, Option<String>, String) {
    (503, None, problem("serverInternal", "down for maintenance"))
}

fn problem(kind: &str, detail: &str) -> String {
    json!({ "type": format!("urn:ietf:params:acme:error:{kind}"), "detail": detail }).to_string()
}

impl State {
    fn directory(&self, base: &str) -> String {
        let mut directory = json!({
            "newNonce": format!("{base}/nonce"),
            "newAccount": format!("{base}/account"),
            "newOrder": format!("{base}/orders"),
            "revokeCert": format!("{base}/revoke"),
            "meta": { "profiles": { "shortlived": "six days" } },
        });
        if self.window.is_some() {
            directory["renewalInfo"] = format!("{base}/renewal").into();
        }
        if self.key_changes != KeyChanges::AreNotOffered {
            directory["keyChange"] = format!("{base}/key").into();
        }
        directory.to_string()
    }

    fn account(&mut self, base: &str, key: &Value, asked: &Value) -> (u16, Option<String>, String) {
        let number = match self.keys.iter().position(|known| known["x"] == key["x"]) {
            Some(number) => number,
            None if asked["onlyReturnExisting"] == true => {
                return (400, None, problem("accountDoesNotExist", "no account has this key"));
            }
            None if self.has_one_account => {
                return (401, None, problem("unauthorized", "the external account is bound"));
            }
            None => {
                self.accounts += 1;
                self.keys.push(key.clone());
                self.keys.len() - 1
            }
        };
        (201, Some(format!("{base}/account/{number}")), json!({ "status": "valid" }).to_string())
    }

    fn change_key(&mut self, account: usize, inner: &Value) -> (u16, Option<String>, String) {
        if self.key_changes == KeyChanges::AreUnavailable {
            return unavailable();
        }
        let key = decoded(&inner["protected"])["jwk"].clone();
        assert!(is_signed_by(inner, &key));
        assert_eq!(decoded(&inner["payload"])["oldKey"]["x"], self.keys[account]["x"]);
        self.keys[account] = key;
        self.is_down = self.key_changes == KeyChanges::EndInAnOutage;
        if self.key_changes == KeyChanges::Work {
            (200, None, String::new())
        } else {
            unavailable()
        }
    }

    fn new_order(&mut self, base: &str, asked: &Value) -> (u16, Option<String>, String) {
        if let Some((status, refusal)) = self.refusal.take() {
            return (status, None, refusal.to_string());
        }
        let text = |value: &Value| value.as_str().map(str::to_owned);
        self.orders.push(Order {
            name: text(&asked["identifiers"][0]["value"]).unwrap(),
            profile: text(&asked["profile"]),
            replaces: text(&asked["replaces"]),
            status: "pending",
            ..Order::default()
        });
        let number = self.orders.len() - 1;
        (201, Some(format!("{base}/order/{number}")), self.order(base, number))
    }

    fn order(&self, base: &str, number: usize) -> String {
        let Order { name, profile, replaces, status, .. } = &self.orders[number];
        let mut order = json!({
            "status": status,
            "identifiers": [{ "type": "dns", "value": name }],
            "authorizations": [format!("{base}/authorization/{number}")],
            "finalize": format!("{base}/finalize/{number}"),
        });
        if *status == "valid" {
            order["certificate"] = format!("{base}/certificate/{number}").into();
        }
        let more = BTreeMap::from([("profile", profile), ("replaces", replaces)]);
        for (key, value) in more {
            if let Some(value) = value {
                order[key] = value.as_str().into();
            }
        }
        order.to_string()
    }

    fn authorization(&self, base: &str, number: usize) -> String {
        let Order { name, status, .. } = &self.orders[number];
        let status = match *status {
            "pending" | "invalid" => status,
            _ => "valid",
        };
        json!({
            "status": status,
            "identifier": { "type": "dns", "value": name.trim_start_matches("*.") },
            "wildcard": name.starts_with("*."),
            "challenges": [self.challenge(base, number)],
        })
        .to_string()
    }

    fn challenge(&self, base: &str, number: usize) -> Value {
        let Order { name, error, status, .. } = &self.orders[number];
        let kind = if name.starts_with("*.") { "dns-01" } else { "http-01" };
        let status = match *status {
            "pending" | "invalid" => status,
            _ => "valid",
        };
        let url = format!("{base}/challenge/{number}");
        let mut challenge =
            json!({ "type": kind, "url": url, "token": token(number), "status": status });
        if let Some(error) = error {
            challenge["error"] = serde_json::from_str(&problem("unauthorized", error)).unwrap();
        }
        challenge
    }

    fn issue(&mut self, number: usize, asked: &Value) {
        let request = BASE64.decode(asked["csr"].as_str().unwrap()).unwrap();
        // The key of the request: a bit string with an uncompressed point.
        let at = request.windows(4).position(|part| part == [3, 0x42, 0, 4]).unwrap() + 3;
        let key = Point(request[at..at + 65].to_vec());
        let name = self.orders[number].name.clone();
        let mut parameters = CertificateParams::new(vec![name]).unwrap();
        let now = SystemTime::now();
        (parameters.not_before, parameters.not_after) = (now.into(), (now + self.life).into());
        parameters.use_authority_key_identifier_extension = true;
        let certificate = parameters.signed_by(&key, &self.root).unwrap();
        (self.orders[number].certificate, self.orders[number].status) =
            (certificate.pem(), "valid");
    }

    fn renewal(&self) -> String {
        let (start, end) = self.window.unwrap();
        let time = |seconds| prost_types::Timestamp { seconds, nanos: 0 }.to_string();
        let [start, end] = [start, end].map(|at| time(i64::try_from(at).unwrap()));
        json!({ "suggestedWindow": { "start": start, "end": end } }).to_string()
    }
}

fn token(number: usize) -> String {
    format!("token-{number}")
}

/// Asks the next node for the response to a challenge. DNS is not checked.
fn check(state: &Mutex<State>, number: usize) {
    while state.lock().unwrap().holds {
        std::thread::sleep(Duration::from_millis(5));
    }
    let (name, node) = {
        let mut state = state.lock().unwrap();
        let node = state.nodes.first().copied();
        if !state.nodes.is_empty() {
            state.nodes.rotate_left(1);
        }
        state.asked.extend(node);
        (state.orders[number].name.clone(), node)
    };
    let token = token(number);
    let said = match node {
        Some(node) if !name.starts_with("*.") => ask(node, &name, &token),
        _ => format!("200 {token}."),
    };
    let order = &mut state.lock().unwrap().orders[number];
    if said.starts_with("200 ") && said.contains(&format!("{token}.")) {
        order.status = "ready";
    } else {
        order.status = "invalid";
        order.error = Some(format!("wrong answer: {said}"));
    }
}

/// The status and the body of a response.
fn ask(node: SocketAddr, name: &str, token: &str) -> String {
    let Ok(mut stream) = TcpStream::connect(node) else { return "no connection".to_owned() };
    let request = format!(
        "GET /.well-known/acme-challenge/{token} HTTP/1.1\r\nhost: {name}\r\nconnection: close\r\n\r\n"
    );
    let mut answer = String::new();
    let asked =
        stream.write_all(request.as_bytes()).and_then(|()| stream.read_to_string(&mut answer));
    let status = answer.split(' ').nth(1).unwrap_or_default();
    let body = answer.split("\r\n\r\n").nth(1).unwrap_or_default();
    asked.map_or_else(|error| error.to_string(), |_| format!("{status} {body}"))
}

/// The public key of a request.
struct Point(Vec<u8>);

impl PublicKeyData for Point {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}
