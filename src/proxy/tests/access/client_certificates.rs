//! Client certificates: the handshake only asks, and each request is decided by its own rule.

mod authority_names;
mod revocation;
mod version1;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, KeyPair, KeyUsagePurpose, NameConstraints, SanType, date_time_ymd,
};
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ClientConnection, HandshakeKind, ProtocolVersion, StreamOwned};
use serde_json::{Value, json};
use tradewind_model::reports::refusal::RefusalCause;
use tradewind_model::rule::Rule;
use tradewind_platform::auth_failure::AuthFailure;
use tradewind_rules::documents::document::rule_data_from_json;

use crate::tests::downstream::tls::{Stream, TestCertificates};
use crate::tests::downstream::{http2, http3};
use crate::tests::test_proxy::{
    Http3Setup, Origin, Setup, TEST_TIMEOUT, TestProxy, field, forward, ok, read_all, read_until,
    status, with_runtime,
};

const API: &str = "api.shop.example";
/// An open host with the same certificate.
const WWW: &str = "www.shop.example";
const NAME: &str = "billing.partner.example";

type Authority = CertifiedIssuer<'static, KeyPair>;

/// A chain, and the key with which its client signs.
struct ClientIdentity(Vec<CertificateDer<'static>>, KeyPair);

/// A proxy whose rule for all hosts is open, and whose site for `API` has filters.
struct MtlsProxy {
    proxy: TestProxy,
    origin: Origin,
    tls_files: TestCertificates,
}

fn authority_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

fn authority(name: &str) -> Authority {
    Authority::self_signed(
        authority_params(name),
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
    )
    .unwrap()
}

fn issue(by: &Authority, change: impl FnOnce(&mut CertificateParams)) -> ClientIdentity {
    let mut params = CertificateParams::new([NAME.to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, "Billing");
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    change(&mut params);
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    ClientIdentity(vec![params.signed_by(&key, by).unwrap().into()], key)
}

fn pem(der: &[u8]) -> String {
    format!(
        "-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n",
        BASE64_STANDARD.encode(der)
    )
}

fn site(filters: &Value) -> Rule {
    let data = json!({ "site": {}, "match": { "hosts": [API] }, "filters": filters });
    rule_data_from_json("api", &data).unwrap().rule
}

impl MtlsProxy {
    fn requiring(settings: &Value) -> MtlsProxy {
        MtlsProxy::start(&json!([{ "clientCertificate": settings }]), Origin::start(ok))
    }

    fn start(filters: &Value, origin: Origin) -> MtlsProxy {
        let tls_files = TestCertificates::new();
        let certificates = Some(tls_files.certificates.clone());
        let http3 = Some(Http3Setup { threads: 1, before: None });
        let setup = Setup { certificates, http3, ..Setup::default() };
        let mut proxy = TestProxy::set_up(forward(&[origin.address]), setup);
        proxy.put("api", site(filters));
        MtlsProxy { proxy, origin, tls_files }
    }

    /// A client with a session cache of its own.
    fn client(&self, identity: Option<&ClientIdentity>) -> Arc<ClientConfig> {
        self.client_of(rustls::DEFAULT_VERSIONS, identity)
    }

    fn client_of(
        &self,
        versions: &[&'static rustls::SupportedProtocolVersion],
        identity: Option<&ClientIdentity>,
    ) -> Arc<ClientConfig> {
        let mut config = self.tls_files.client_of(versions);
        if let Some(ClientIdentity(chain, key)) = identity {
            let key = any_supported_type(&PrivateKeyDer::Pkcs8(key.serialize_der().into()));
            let certified = CertifiedKey::new(chain.clone(), key.unwrap());
            config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(certified));
        }
        Arc::new(config)
    }

    fn connect(&self, client: &Arc<ClientConfig>, name: &str) -> Stream {
        let name = ServerName::try_from(name.to_owned()).unwrap();
        StreamOwned::new(ClientConnection::new(client.clone(), name).unwrap(), self.proxy.client())
    }

    /// The status for a new client of `API`, and the reason in the log.
    fn outcome(&self, identity: Option<&ClientIdentity>) -> (u16, Option<AuthFailure>) {
        let head = get(&mut self.connect(&self.client(identity), API), API, "/").unwrap();
        let record = self.proxy.records.lock().unwrap().recv_timeout(TEST_TIMEOUT).unwrap();
        (status(&head), record.auth_failure)
    }
}

/// The head of the response to a request with a forged name; none if the connection fails.
fn get(stream: &mut (impl Read + Write), host: &str, path: &str) -> Option<String> {
    let request = format!("GET {path} HTTP/1.1\r\nhost: {host}\r\nX_Client: boss\r\n\r\n");
    stream.write_all(request.as_bytes()).ok()?;
    let head = read_until(stream, "\r\n\r\n")?;
    let length = field(&head, "content-length").map_or(0, |length| length.parse().unwrap());
    stream.read_exact(&mut vec![0; length]).ok().map(|()| head)
}

fn status_of(stream: &mut Stream, host: &str, path: &str) -> u16 {
    status(&get(stream, host, path).unwrap())
}

#[test]
fn invalid_client_certificate_is_rejected_with_reason() {
    use AuthFailure::*;

    let company = authority("company");
    let mut expired_ca = authority_params("former");
    expired_ca.not_after = date_time_ymd(2001, 1, 1);
    let expired_ca = Authority::self_signed(
        expired_ca,
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
    )
    .unwrap();
    let mtls =
        MtlsProxy::requiring(&json!({ "ca": company.pem() + &expired_ca.pem(), "names": [NAME] }));
    let for_encryption = vec![KeyUsagePurpose::KeyEncipherment];
    let for_servers = vec![ExtendedKeyUsagePurpose::ServerAuth];

    for (identity, reason) in [
        (issue(&company, |it| it.not_after = date_time_ymd(2001, 1, 1)), CertificateExpired),
        (issue(&company, |it| it.not_before = date_time_ymd(4000, 1, 1)), CertificateNotYetValid),
        (issue(&company, |it| it.extended_key_usages = for_servers), NotAClientCertificate),
        (issue(&company, |it| it.key_usages = for_encryption), NotAClientCertificate),
        (issue(&company, |it| it.subject_alt_names.clear()), WrongName),
        (issue(&expired_ca, |_| ()), CertificateExpired),
        (issue(&authority("foreign"), |_| ()), UnknownCa),
        (issue(&authority("company"), |_| ()), UnknownCa),
    ] {
        assert_eq!(mtls.outcome(Some(&identity)), (403, Some(reason)));
    }
    assert_eq!(mtls.outcome(None), (403, Some(NoCertificate)));
    assert!(mtls.origin.is_left_alone());

    let signing = issue(&company, |it| it.key_usages = vec![KeyUsagePurpose::DigitalSignature]);
    assert_eq!(mtls.outcome(Some(&signing)), (200, None));
}

#[test]
fn ca_name_constraints_apply_to_all_client_names() {
    use AuthFailure::{BadCertificate, WrongName};
    const INSIDE: &str = "shop.partner.example";
    const OUTSIDE: &str = "billing.company.example";

    let company = authority("company");
    let mut partner = authority_params("partner");
    partner.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::DnsName("partner.example".to_owned())],
        excluded_subtrees: Vec::new(),
    });
    let partner = Authority::signed_by(
        partner,
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
        &company,
    )
    .unwrap();
    let dns = |name: &str| vec![SanType::DnsName(name.try_into().unwrap())];

    for trusted in [&company, &partner] {
        let mtls =
            MtlsProxy::requiring(&json!({ "ca": trusted.pem(), "names": [INSIDE, OUTSIDE] }));
        for (common_name, alternatives, refusal) in [
            (INSIDE, Vec::new(), None),
            (OUTSIDE, Vec::new(), Some(BadCertificate)),
            (OUTSIDE, dns(NAME), Some(WrongName)),
            (OUTSIDE, dns(INSIDE), None),
            ("Billing", vec![SanType::URI(OUTSIDE.try_into().unwrap())], Some(BadCertificate)),
        ] {
            let mut identity = issue(&partner, |it| {
                it.distinguished_name.push(DnType::CommonName, common_name);
                it.subject_alt_names = alternatives;
            });
            identity.0.push(partner.der().clone());
            assert_eq!(mtls.outcome(Some(&identity)), (refusal.map_or(200, |_| 403), refusal));
        }
    }
}

#[test]
fn common_name_allowlist_ignores_subject_alt_names() {
    let company = authority("company");
    let identity =
        issue(&company, |it| it.subject_alt_names.push(SanType::URI("a:b".try_into().unwrap())));
    for (key, name, expected) in [
        ("commonNames", "Billing", 200),
        ("commonNames", NAME, 403),
        ("commonNames", "a:b", 403),
        ("names", NAME, 200),
    ] {
        let mtls = MtlsProxy::requiring(&json!({ "ca": company.pem(), key: [name] }));
        assert_eq!(mtls.outcome(Some(&identity)).0, expected, "{key}: {name}");
    }
}

#[test]
fn common_name_may_contain_non_ascii_letters() {
    let company = authority("company");
    let mtls = MtlsProxy::requiring(&json!({ "ca": company.pem(), "names": ["Jörg"] }));
    for (name, expected) in [("Jörg", 200), ("Jorg", 403)] {
        let identity = issue(&company, |it| it.distinguished_name.push(DnType::CommonName, name));
        assert_eq!(mtls.outcome(Some(&identity)).0, expected);
    }
}

#[test]
fn client_certificate_check_survives_session_resumption() {
    let company = authority("company");
    let mtls = MtlsProxy::requiring(&json!({ "ca": company.pem() }));
    let good = issue(&company, |_| ());

    for version in rustls::ALL_VERSIONS {
        for (identity, expected) in [(None, 403), (Some(&good), 200)] {
            let client = mtls.client_of(&[version], identity);
            for is_resumed in [false, true] {
                let mut stream = mtls.connect(&client, API);
                assert_eq!(status_of(&mut stream, API, "/"), expected);
                let kind = stream.conn.handshake_kind();
                assert_eq!(kind == Some(HandshakeKind::Resumed), is_resumed);
                let used: Option<ProtocolVersion> = stream.conn.protocol_version();
                assert_eq!(used, Some(version.version));
            }
        }
    }
}

#[test]
fn client_certificate_without_its_private_key_is_rejected() {
    let company = authority("company");
    let mtls = MtlsProxy::requiring(&json!({ "ca": company.pem() }));
    let good = issue(&company, |_| ());
    let stolen = ClientIdentity(
        good.0.clone(),
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
    );

    for version in rustls::ALL_VERSIONS {
        let thief = mtls.client_of(&[version], Some(&stolen));
        assert_eq!(get(&mut mtls.connect(&thief, API), API, "/"), None);
    }
}

#[test]
fn client_chain_needs_intermediates_within_length_limit() {
    let company = authority("company");
    let team = Authority::signed_by(
        authority_params("team"),
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
        &company,
    );
    let (team, mtls) = (team.unwrap(), MtlsProxy::requiring(&json!({ "ca": company.pem() })));
    let mut identity = issue(&team, |_| ());
    assert_eq!(mtls.outcome(Some(&identity)), (403, Some(AuthFailure::UnknownCa)));
    identity.0.resize(8, team.der().clone());
    assert_eq!(mtls.outcome(Some(&identity)), (200, None));
    identity.0.push(team.der().clone());
    assert_eq!(get(&mut mtls.connect(&mtls.client(Some(&identity)), API), API, "/"), None);
}

#[test]
fn self_signed_certificate_is_accepted_only_if_listed() {
    let [listed, other] = [(); 2].map(|()| {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let certificate = authority_params("device").self_signed(&key).unwrap();
        (certificate.pem(), ClientIdentity(vec![certificate.into()], key))
    });
    let mtls = MtlsProxy::requiring(&json!({ "ca": listed.0 }));
    assert_eq!(mtls.outcome(Some(&listed.1)).0, 200);
    assert_eq!(mtls.outcome(Some(&other.1)).0, 403);
}

#[test]
fn mtls_host_rejects_connection_without_certificate_request() {
    let company = authority("company");
    let mut mtls = MtlsProxy::requiring(&json!({ "ca": company.pem() }));
    let client = mtls.client(Some(&issue(&company, |_| ())));

    let mut other = mtls.connect(&client, WWW);
    let head = get(&mut other, API, "/").unwrap();
    assert_eq!((status(&head), field(&head, "alt-svc")), (421, Some("clear")));
    // Unlike the 401 before a sign-in, it pauses a rollout: a CDN without SNI never gets through.
    let record = mtls.proxy.records.lock().unwrap().recv_timeout(TEST_TIMEOUT).unwrap();
    assert_eq!(record.refusal.unwrap().cause, RefusalCause::Authentication);

    with_runtime(async {
        let at = mtls.proxy.handle.addresses()[0];
        let quic = http3::Client::try_connect(&mtls.tls_files, at, API).await.unwrap();
        let (response, ..) = quic.ask(http2::get(&format!("https://{API}/")), b"").await.unwrap();
        assert_eq!(response.status(), 421);
        assert_eq!(response.headers()["alt-svc"], "clear");
    });

    let mut plain = TestProxy::start(forward(&[mtls.origin.address]));
    plain.put("api", site(&json!([{ "clientCertificate": { "ca": company.pem() } }])));
    assert_eq!(status(&get(&mut plain.client(), API, "/").unwrap()), 403);
    assert!(mtls.origin.is_left_alone());

    // The connection stays open, and responses for its own host still advertise HTTP/3.
    let head = get(&mut other, WWW, "/").unwrap();
    assert!(field(&head, "alt-svc").unwrap().starts_with("h3="), "{head}");

    mtls.proxy.put("api", site(&json!([])));
    let head = get(&mut mtls.connect(&client, API), API, "/").unwrap();
    assert!(field(&head, "alt-svc").unwrap().starts_with("h3="), "it is no longer asked: {head}");
}

#[test]
fn mtls_changes_apply_to_existing_connections() {
    let (company, next) = (authority("company"), authority("next"));
    let trusting = |ca: &Authority| site(&json!([{ "clientCertificate": { "ca": ca.pem() } }]));
    let mut mtls = MtlsProxy::start(&json!([]), Origin::start(ok));
    let client = mtls.client(Some(&issue(&company, |_| ())));
    let mut earlier = mtls.connect(&client, API);
    assert_eq!(status_of(&mut earlier, API, "/"), 200);

    mtls.proxy.put("api", trusting(&company));
    assert_eq!(status_of(&mut earlier, API, "/"), 421);
    assert_eq!(read_all(&mut earlier), "", "it is closed, so that the client connects again");
    let mut asked = mtls.connect(&client, API);
    assert_eq!(status_of(&mut asked, API, "/"), 200, "the ticket from before is not used");

    mtls.proxy.put("api", trusting(&next));
    assert_eq!(status_of(&mut asked, API, "/"), 403);
    assert_eq!(status_of(&mut mtls.connect(&client, API), API, "/"), 403);
}

#[test]
fn target_receives_only_verified_certificate_headers() {
    let company = authority("company");
    let fields = json!({
        "name": "x-client", "subject": "x-subject", "issuer": "x-issuer", "pem": "x-pem",
        "verified": "x-verified",
    });
    let uri = "spiffe://example.com/shop";
    let settings =
        json!({ "ca": company.pem(), "optional": true, "names": [uri], "copyFields": fields });
    let mtls = MtlsProxy::requiring(&settings);
    let good =
        issue(&company, |it| it.subject_alt_names.push(SanType::URI(uri.try_into().unwrap())));
    assert_eq!(mtls.outcome(Some(&good)).0, 200);
    let (_, head) = mtls.origin.next();
    let seen = ["x-client", "x-subject", "x-issuer", "x-verified"].map(|name| field(&head, name));
    assert_eq!(seen, [uri, "CN=Billing", "CN=company", "SUCCESS"].map(Some));
    let pem = percent_encoding::percent_decode_str(field(&head, "x-pem").unwrap());
    let pem = tradewind_platform::tls::pem::Pem::read(&Vec::from_iter(pem)).unwrap();
    assert_eq!(pem.certificates, good.0);

    assert_eq!(mtls.outcome(None).0, 200);
    let (_, head) = mtls.origin.next();
    assert_eq!(field(&head, "x-verified"), Some("NONE"));
    assert!(!head.contains("boss") && !head.contains("x-client"), "{head}");
    assert_eq!(mtls.outcome(Some(&issue(&authority("foreign"), |_| ()))).0, 403);
}

#[test]
fn path_obfuscation_does_not_bypass_mtls() {
    let when = json!([{ "path": { "prefix": "/orders" } }]);
    let filters =
        json!([{ "clientCertificate": { "ca": authority("company").pem() }, "when": when }]);
    let mtls = MtlsProxy::start(&filters, Origin::start(ok));
    let mut stream = mtls.connect(&mtls.client(None), API);
    for (path, expected) in
        [("/docs", 200), ("/orders", 403), ("//orders", 403), ("/%6frders", 403)]
    {
        assert_eq!(status_of(&mut stream, API, path), expected, "{path}");
    }
}

#[test]
fn mtls_response_is_cached_unless_identity_is_forwarded() {
    fn cacheable(_: &str, stream: &mut TcpStream) -> bool {
        write!(stream, "HTTP/1.1 200 OK\r\ncache-control: max-age=60\r\ncontent-length: 0\r\n\r\n")
            .is_ok()
    }
    let cdn = authority("cdn");
    for (fields, is_stored) in [(json!({}), true), (json!({ "name": "x-client" }), false)] {
        let settings = json!({ "ca": cdn.pem(), "copyFields": fields });
        let filters = json!([{ "clientCertificate": settings }, { "cache": {} }]);
        let mtls = MtlsProxy::start(&filters, Origin::start(cacheable));
        let mut stream = mtls.connect(&mtls.client(Some(&issue(&cdn, |_| ()))), API);
        let [_, second] = [(); 2].map(|()| get(&mut stream, API, "/").unwrap());
        assert_eq!(field(&second, "cache-status").unwrap().contains("hit"), is_stored, "{second}");
        assert_eq!(status_of(&mut mtls.connect(&mtls.client(None), API), API, "/"), 403);
    }
}

#[test]
fn auth_approval_is_cached_per_client_certificate() {
    let (company, service) = (authority("company"), Origin::start(ok));
    let settings = json!({ "ca": company.pem(), "copyFields": { "name": "x-client" } });
    let mut mtls = MtlsProxy::requiring(&settings);
    let rule = |data: Value, target: &Origin| {
        let mut data = data;
        data["targets"] = json!([{ "url": format!("http://{}", target.address) }]);
        rule_data_from_json("any", &data).unwrap().rule
    };
    mtls.proxy.put("login", rule(json!({ "match": { "hosts": ["login.invalid"] } }), &service));
    let login = json!({ "rule": "login", "path": "/", "remember": "1m" });
    mtls.proxy.put("one", rule(json!({ "filters": [{ "forwardAuth": login }] }), &mtls.origin));

    let (billing, other) =
        (issue(&company, |_| ()), issue(&company, |it| it.subject_alt_names.clear()));
    for identity in [&billing, &billing, &other] {
        assert_eq!(status_of(&mut mtls.connect(&mtls.client(Some(identity)), API), API, "/"), 200);
    }

    for name in [NAME, "Billing"] {
        assert_eq!(field(&service.next().1, "x-client"), Some(name));
    }
    assert!(service.is_left_alone());
}
