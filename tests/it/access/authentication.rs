//! `jwt` and `basicAuth` through a running node, with keys and users that the node has to load.
//!
//! The RSA keys in `tests/data/jwt/` were made for these tests with `openssl genpkey`.

mod sources;

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{KeyPair, RSA_PKCS1_SHA256, RsaKeyPair, RsaPublicKeyComponents};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject;
use serde_json::{Value, json};

use crate::harness::{HttpResponse, Process, eventually, free_ports, http, http_with, with_rules};
use crate::target::{response, serve};

const TIMEOUT: Duration = Duration::from_secs(20);
/// The hash of the password `secret`.
const SECRET_HASH: &str = "$apr1$b8x0aGYf$cF76lu4eTlli2lgyZBsEi.";

#[test]
fn jwt_is_verified_with_keys_from_url() {
    let issuer = Issuer::with_key("issuer.pem");
    let keys = issuer.key_set();
    let server = start_server(move |head| match head.split(' ').nth(1) {
        Some("/keys?tenant=shop") => (200, keys.clone()),
        _ => (404, String::new()),
    });
    let filter = jwt_filter("keysUrl", &format!("http://{server}/keys?tenant=shop"));
    assert_only_valid_tokens_pass(&Node::start(&filter, &[]), &issuer);
}

#[test]
fn jwt_is_verified_with_keys_from_file() {
    let issuer = Issuer::with_key("issuer.pem");
    let filter = jwt_filter("keysFile", "keys.json");
    let node = Node::start(&filter, &[("keys.json", &issuer.key_set())]);
    assert_only_valid_tokens_pass(&node, &issuer);
}

#[test]
fn copied_jwt_claims_replace_spoofed_headers() {
    let issuer = Issuer::with_key("issuer.pem");
    let filter = jwt_filter("keysFile", "keys.json");
    let node = Node::start(&filter, &[("keys.json", &issuer.key_set())]);
    let authorization = issuer.bearer(&claims());
    node.wait_for_status(&authorization, 200);

    let headers = [("authorization", &*authorization), ("x-user", "root"), ("x-team", "owners")];
    let received = node.get(&headers).body;
    assert_eq!(header_values(&received, "x-user"), ["anna"]);
    assert_eq!(header_values(&received, "x-level"), ["3"]);
    assert!(header_values(&received, "x-team").is_empty(), "the token has no team: {received}");
}

#[test]
fn jwt_in_header_or_cookie_requires_scope_and_role() {
    let issuer = Issuer::with_key("issuer.pem");
    let filter = json!({ "jwt": {
        "keysFile": "keys.json",
        "audience": ["shop"],
        "tokenHeader": "x-token",
        "tokenCookie": "token",
        "claims": { "scope": "orders:read", "realm_access.roles": "admin" },
        "copyClaims": { "realm_access.roles": "x-roles" },
    } });
    let node = Node::start(&filter, &[("keys.json", &issuer.key_set())]);
    let token = |scope: &str, role: &str| {
        let mut claims = claims();
        claims["scope"] = json!(scope);
        claims["realm_access"] = json!({ "roles": [role] });
        issuer.bearer(&claims).replace("Bearer ", "")
    };
    let valid = token("openid orders:read", "admin");
    node.wait_for_status(&format!("Bearer {valid}"), 401);

    let received = node.get(&[("x-token", &valid)]).body;
    assert_eq!(header_values(&received, "x-roles"), ["[\"admin\"]"]);
    let received = node.get(&[("cookie", &format!("token={valid}; a=1; token=forged"))]).body;
    assert_eq!(header_values(&received, "cookie"), [format!("token={valid}; a=1")]);

    let other_role = node.get(&[("x-token", &token("orders:read", "user"))]);
    assert_challenge(&other_role, "Bearer error=\"invalid_token\"", "another role");
    let other_scope = node.get(&[("x-token", &token("orders:readers", "admin"))]);
    assert_eq!(other_scope.status, 403);
    let challenge = header_values(&other_scope.head, "www-authenticate");
    assert_eq!(challenge, ["Bearer error=\"insufficient_scope\""]);
}

#[test]
fn jwt_auth_returns_503_when_keys_fail_to_load() {
    let issuer = Issuer::with_key("issuer.pem");
    let keys = issuer.key_set();
    // The body of an error response is not used, even if it is a valid key set.
    let server = start_server(move |_| (500, keys.clone()));
    let url = format!("http://{server}/keys");
    for (field, source) in [("keysUrl", &*url), ("keysFile", "missing.json")] {
        let node = Node::start(&jwt_filter(field, source), &[]);
        node.wait_for_warning_about(source);
        let response = node.get(&[("authorization", &issuer.bearer(&claims()))]);
        assert_eq!(response.status, 503, "{field}");
    }
}

#[test]
fn basic_auth_accepts_inline_users_and_password_file() {
    let filter = json!({ "basicAuth": {
        "realm": "Staff",
        "users": [format!("ben:{SECRET_HASH}")],
        "usersFile": "staff",
        "userHeader": "x-user",
    } });
    let node = Node::start(&filter, &[("staff", &format!("anna:{SECRET_HASH}\n"))]);
    node.wait_for_status(&basic("anna", "secret"), 200);

    for user in ["anna", "ben"] {
        let response = node.get(&[("authorization", &basic(user, "secret")), ("x-user", "root")]);
        assert_eq!(header_values(&response.body, "x-user"), [user]);
        assert!(header_values(&response.body, "authorization").is_empty(), "{response:?}");
    }
    for refused in [
        node.get(&[]),
        node.get(&[("authorization", &basic("anna", "wrong"))]),
        node.get(&[("authorization", &basic("carl", "secret"))]),
    ] {
        assert_challenge(&refused, "Basic realm=\"Staff\", charset=\"UTF-8\"", "no valid password");
    }
}

#[test]
fn basic_auth_rejects_user_removed_from_password_file() {
    let filter = json!({ "basicAuth": { "usersFile": "staff" } });
    let node = Node::start(&filter, &[("staff", &format!("anna:{SECRET_HASH}\n"))]);
    let anna = basic("anna", "secret");
    let ben = basic("ben", "secret");
    node.wait_for_status(&anna, 200);

    let changed = format!("this line has no hash\nben:{SECRET_HASH}\n");
    write_auth_file(node.directory.path(), "staff", &changed);
    node.wait_for_status(&ben, 200);
    assert_eq!(node.get(&[("authorization", &anna)]).status, 401, "anna was removed");
    node.wait_for_warning_about("line 1: a user entry must have the form NAME:HASH");

    node.remove_auth_file("staff");
    node.wait_for_status(&ben, 503);
    assert_eq!(node.get(&[]).status, 503);
    node.wait_for_warning_about("a required file cannot be used");
}

#[test]
fn only_inline_users_pass_when_password_file_is_missing() {
    let users = [format!("ben:{SECRET_HASH}")];
    let node = Node::start(&json!({ "basicAuth": { "users": users, "usersFile": "staff" } }), &[]);
    assert_eq!(node.get(&[]).status, 401, "browsers have to ask for the password");
    assert_eq!(node.get(&[("authorization", &basic("ben", "secret"))]).status, 200);
    assert_eq!(node.get(&[("authorization", &basic("anna", "secret"))]).status, 503);

    write_auth_file(node.directory.path(), "staff", &format!("anna:{SECRET_HASH}\n"));
    node.wait_for_status(&basic("anna", "secret"), 200);
}

#[test]
fn jwt_auth_fails_closed_when_key_file_is_unusable() {
    let issuer = Issuer::with_key("issuer.pem");
    let token = issuer.bearer(&claims());
    let node =
        Node::start(&jwt_filter("keysFile", "keys.json"), &[("keys.json", &issuer.key_set())]);
    node.wait_for_status(&token, 200);

    write_auth_file(node.directory.path(), "keys.json", "{ \"keys\": [");
    node.wait_for_status(&token, 503);
    write_auth_file(node.directory.path(), "keys.json", &issuer.key_set());
    node.wait_for_status(&token, 200);
    node.remove_auth_file("keys.json");
    node.wait_for_status(&token, 503);
}

fn assert_only_valid_tokens_pass(node: &Node, issuer: &Issuer) {
    node.wait_for_status(&issuer.bearer(&claims()), 200);
    assert_challenge(&node.get(&[]), "Bearer", "no token");

    let with_claim = |name: &str, value: Value| {
        let mut claims = claims();
        claims[name] = value;
        issuer.bearer(&claims)
    };
    let unsigned = format!("Bearer {}.{}.", encode(&json!({ "alg": "none" })), encode(&claims()));
    for (case, authorization) in [
        ("expired", with_claim("exp", json!(now_seconds() - 600))),
        ("no expiry", with_claim("exp", Value::Null)),
        ("not valid yet", with_claim("nbf", json!(now_seconds() + 600))),
        ("wrong audience", with_claim("aud", json!("blog"))),
        ("wrong issuer", with_claim("iss", json!("https://other.example"))),
        ("wrong required claim", with_claim("role", json!("reader"))),
        ("wrong key", Issuer::with_key("other.pem").bearer(&claims())),
        ("unsigned", unsigned),
    ] {
        let response = node.get(&[("authorization", &authorization)]);
        assert_challenge(&response, "Bearer error=\"invalid_token\"", case);
    }
}

fn assert_challenge(response: &HttpResponse, challenge: &str, case: &str) {
    assert_eq!(response.status, 401, "{case}");
    assert_eq!(header_values(&response.head, "www-authenticate"), [challenge], "{case}");
}

/// A node with one rule, whose target responds with the request head that it received.
struct Node {
    traffic: SocketAddr,
    process: Process,
    directory: tempfile::TempDir,
}

impl Node {
    /// `files` are the names and contents of files in the node's directory `logins`.
    fn start(filter: &Value, files: &[(&str, &str)]) -> Node {
        let directory = tempfile::tempdir().unwrap();
        for (name, content) in files {
            write_auth_file(directory.path(), name, content);
        }
        let target = start_server(|head| (200, head.to_owned()));
        let targets = json!([{ "url": format!("http://{target}") }]);
        let rule = json!({ "id": "app", "data": { "filters": [filter], "targets": targets } });
        let rules = directory.path().join("rules.json");
        std::fs::write(&rules, rule.to_string()).unwrap();

        let ports = free_ports(2);
        let data = directory.path().join("data");
        let flags = ["--traffic-threads", "1"];
        let arguments = with_rules("edge", (ports[0], ports[1]), &data, &rules, &flags);
        let process = Process::start(&arguments);
        eventually(TIMEOUT, "the rule is active", || {
            http(ports[0], "GET", "/", None).filter(|response| response.status != 404)
        });
        Node { traffic: ports[0], process, directory }
    }

    fn get(&self, headers: &[(&str, &str)]) -> HttpResponse {
        http_with(self.traffic, "GET", "/", headers, None).expect("the node responds")
    }

    /// The node looks for changed files in the background.
    fn wait_for_status(&self, authorization: &str, status: u16) {
        eventually(TIMEOUT, &format!("the credentials get a {status}"), || {
            (self.get(&[("authorization", authorization)]).status == status).then_some(())
        });
    }

    fn remove_auth_file(&self, name: &str) {
        std::fs::remove_file(self.directory.path().join("data/logins").join(name)).unwrap();
    }

    fn wait_for_warning_about(&self, source: &str) {
        eventually(TIMEOUT, &format!("the node warns about {source}"), || {
            let log = self.process.log();
            log.lines().any(|line| line.contains("WARN") && line.contains(source)).then_some(())
        });
    }
}

/// Replaces the file in one step, so that the node never reads a part of it.
fn write_auth_file(node_directory: &Path, name: &str, content: &str) {
    let directory = node_directory.join("data/logins");
    std::fs::create_dir_all(&directory).unwrap();
    let temporary = node_directory.join("temporary");
    std::fs::write(&temporary, content).unwrap();
    std::fs::rename(temporary, directory.join(name)).unwrap();
}

/// Signs tokens with RS256. All issuers use the same key id, so only the signature differs.
struct Issuer(RsaKeyPair);

impl Issuer {
    fn with_key(file: &str) -> Issuer {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/jwt").join(file);
        let key = PrivatePkcs8KeyDer::from_pem_file(path).unwrap();
        Issuer(RsaKeyPair::from_pkcs8(key.secret_pkcs8_der()).unwrap())
    }

    fn key_set(&self) -> String {
        let public = RsaPublicKeyComponents::<Vec<u8>>::from(self.0.public_key());
        let key = json!({
            "kty": "RSA",
            "use": "sig",
            "alg": "RS256",
            "kid": "first",
            "n": URL_SAFE_NO_PAD.encode(public.n),
            "e": URL_SAFE_NO_PAD.encode(public.e),
        });
        json!({ "keys": [key] }).to_string()
    }

    /// The value of `Authorization` for a token with these claims.
    fn bearer(&self, claims: &Value) -> String {
        let header = json!({ "alg": "RS256", "typ": "JWT", "kid": "first" });
        let message = format!("{}.{}", encode(&header), encode(claims));
        let mut signature = vec![0; self.0.public_modulus_len()];
        let random = SystemRandom::new();
        self.0.sign(&RSA_PKCS1_SHA256, &random, message.as_bytes(), &mut signature).unwrap();
        format!("Bearer {message}.{}", URL_SAFE_NO_PAD.encode(signature))
    }
}

fn jwt_filter(keys_field: &str, source: &str) -> Value {
    json!({ "jwt": {
        keys_field: source,
        "issuer": "https://id.example",
        "audience": ["shop"],
        "claims": { "role": "admin" },
        "copyClaims": { "sub": "x-user", "level": "x-level", "team": "x-team" },
    } })
}

/// Claims that `jwt_filter` accepts.
fn claims() -> Value {
    json!({
        "iss": "https://id.example",
        "aud": ["wiki", "shop"],
        "exp": now_seconds() + 600,
        "role": "admin",
        "sub": "anna",
        "level": 3,
    })
}

fn now_seconds() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

fn encode(part: &Value) -> String {
    URL_SAFE_NO_PAD.encode(part.to_string())
}

fn basic(user: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
}

fn header_values<'h>(head: &'h str, name: &str) -> Vec<&'h str> {
    let fields = head.lines().filter_map(|line| line.split_once(':'));
    fields.filter(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, text)| text.trim()).collect()
}

/// Starts an HTTP server; `respond` turns a request head into a status and a body.
fn start_server(respond: impl Fn(&str) -> (u16, String) + Send + 'static) -> SocketAddr {
    serve(move |head| {
        let (status, body) = respond(head);
        response(status, &[], &body)
    })
}
