//! A signature counts at one receiver, for one request, once.

use std::assert_matches;

use bytes::Bytes;
use http::header::{HOST, HeaderMap, HeaderValue};
use http::{Method, Request, StatusCode};
use tradewind_model::ids::PeerAddr;

use super::*;

const TOKEN: &str = "0123456789abcdef";
const PATH: &str = "/v1/configuration-update";

fn signer(mode: PeerAuth) -> Signer {
    Signer::new(Some(HeaderValue::from_static("Bearer 0123456789abcdef")), mode)
}

fn peer() -> PeerAddr {
    PeerAddr::parse("http://10.0.0.2:7500").unwrap()
}

/// What a peer answers that wants signatures.
fn challenge(verifier: &SignatureVerifier) -> HeaderMap {
    HeaderMap::from_iter([(
        "accept-signature".parse().unwrap(),
        verifier.accept_signature().unwrap(),
    )])
}

/// A request that is signed for `peer()`, after its challenge.
fn signed(signer: &Signer, verifier: &SignatureVerifier, body: &'static str) -> Request<()> {
    let unknown = PeerCredentials::Unknown;
    signer.learn(peer(), &unknown, StatusCode::UNAUTHORIZED, &challenge(verifier));
    let credentials = signer.credentials(peer());
    assert_matches!(credentials, PeerCredentials::Signature(_));
    let mut request = Request::post(PATH).header(HOST, "10.0.0.2:7500").body(()).unwrap();
    let covered = (&Method::POST, peer(), PATH);
    signer.apply(&credentials, covered, &Bytes::from(body), request.headers_mut());
    request
}

fn set(request: &mut Request<()>, name: &'static str, value: &str) {
    request.headers_mut().insert(name, value.parse().unwrap());
}

#[test]
fn signed_request_authenticates_once_without_sending_token() {
    let (signer, verifier) = (signer(PeerAuth::Signed), SignatureVerifier::new(TOKEN));
    assert_eq!(signer.credentials(peer()), PeerCredentials::Unknown);
    let request = signed(&signer, &verifier, "digest");
    let all = format!("{:?}", request.headers());
    assert!(!all.contains(TOKEN) && !all.contains("authorization"), "{all}");
    let digest = verifier.verify(&request, &[peer().0]).unwrap();
    assert!(digest.matches(b"digest") && !digest.matches(b"other"));
    assert!(verifier.verify(&request, &[peer().0]).is_none(), "a second time");
}

#[test]
fn signature_is_invalid_for_modified_or_redirected_request() {
    let (signer, verifier) = (signer(PeerAuth::Signed), SignatureVerifier::new(TOKEN));
    let fresh = || signed(&signer, &verifier, "digest");
    let own = [peer().0];

    assert!(verifier.verify(&fresh(), &["10.0.0.3:7500".parse().unwrap()]).is_none(), "relayed");

    let changes: [fn(&mut Request<()>); 7] = [
        |request| *request.method_mut() = Method::GET,
        |request| *request.uri_mut() = "/v1/configuration-update?a".parse().unwrap(),
        |request| set(request, "host", "10.0.0.3:7500"),
        |request| set(request, "content-digest", "sha-256=::"),
        |request| set(request, "signature", "peer=::"),
        |request| set(request, "signature", ""),
        |request| {
            let input = request.headers()["signature-input"].to_str().unwrap();
            let input = input.replace("nonce=\"", "nonce=\"0");
            set(request, "signature-input", &input);
        },
    ];

    for (index, change) in changes.iter().enumerate() {
        let mut request = fresh();
        change(&mut request);
        assert!(verifier.verify(&request, &own).is_none(), "change {index}");
        let wildcard = ["10.0.0.2:7500".parse().unwrap(), "10.0.0.3:7500".parse().unwrap()];
        assert!(verifier.verify(&request, &wildcard).is_none(), "change {index}, other address");
    }

    let other = SignatureVerifier::new("another token 16");
    assert!(other.verify(&signed(&signer, &other, ""), &own).is_none(), "another cluster");
    assert!(SignatureVerifier::new(TOKEN).verify(&fresh(), &own).is_none(), "another process");
    assert!(verifier.verify(&fresh(), &own).is_some());
}

#[test]
fn only_compatible_mode_sends_bearer_token() {
    let old = HeaderMap::new();
    let refused = StatusCode::UNAUTHORIZED;
    let compatible = signer(PeerAuth::Compatible);
    assert!(compatible.learn(peer(), &PeerCredentials::Unknown, refused, &old));
    assert_eq!(compatible.credentials(peer()), PeerCredentials::Token);
    assert!(!compatible.learn(peer(), &PeerCredentials::Token, refused, &old), "a wrong token");
    let mut headers = HeaderMap::new();
    let get = (&Method::GET, peer(), "/");
    compatible.apply(&PeerCredentials::Token, get, &Bytes::new(), &mut headers);
    assert_eq!(headers["authorization"], "Bearer 0123456789abcdef");
    // The peer now accepts signatures.
    let verifier = SignatureVerifier::new(TOKEN);
    assert!(compatible.learn(peer(), &PeerCredentials::Token, refused, &challenge(&verifier)));
    assert_matches!(compatible.credentials(peer()), PeerCredentials::Signature(_));

    for mode in [PeerAuth::Signed, PeerAuth::default()] {
        let strict = signer(mode);
        assert!(!strict.learn(peer(), &PeerCredentials::Unknown, refused, &old));
        assert_eq!(strict.credentials(peer()), PeerCredentials::Unknown);
    }
}

#[test]
fn reports_refusing_node_until_it_offers_challenge() {
    let signer = signer(PeerAuth::default());
    let refuse = |headers: &HeaderMap| {
        signer.learn(peer(), &PeerCredentials::Unknown, StatusCode::UNAUTHORIZED, headers);
        signer.refusing_peers()
    };
    let with_name = |mut headers: HeaderMap| {
        headers.insert(NODE_HEADER, "fra1".parse().unwrap());
        headers
    };
    let node = tradewind_model::ids::NodeId::parse("fra1").unwrap();

    assert_eq!(refuse(&HeaderMap::new()), [], "another server is not a node");
    assert_eq!(refuse(&with_name(HeaderMap::new())), [RefusingPeer { node, address: peer() }]);
    assert_eq!(refuse(&with_name(challenge(&SignatureVerifier::new(TOKEN)))), []);
}

#[test]
fn sends_no_credentials_to_peers_without_token() {
    let signer = signer(PeerAuth::Signed);
    assert!(signer.learn(
        peer(),
        &PeerCredentials::Unknown,
        StatusCode::BAD_REQUEST,
        &HeaderMap::new()
    ));
    assert_eq!(signer.credentials(peer()), PeerCredentials::Nothing);
    let open = Signer::new(None, PeerAuth::Signed);
    assert_eq!(open.credentials(peer()), PeerCredentials::Nothing);
}

#[test]
fn signature_base_follows_rfc_9421() {
    let covered = Covered {
        method: "POST",
        authority: "10.0.0.2:7500",
        target: "/v1/x?y=1",
        digest: "sha-256=:AA==:",
        parameters: &parameters("aa", Some("bb")),
    };
    let expected = concat!(
        "\"@method\": POST\n\"@authority\": 10.0.0.2:7500\n\"@request-target\": /v1/x?y=1\n",
        "\"content-digest\": sha-256=:AA==:\n\"@signature-params\": ",
        "(\"@method\" \"@authority\" \"@request-target\" \"content-digest\");keyid=\"aa\";",
        "nonce=\"bb\";alg=\"hmac-sha256\";tag=\"tradewind-peer\""
    );
    assert_eq!(covered.base(), expected);
    assert_eq!(parse_parameters(&parameters("aa", None)), Some(("aa", None)));
    assert_eq!(parse_parameters(&parameters("a\"a", None)), None);
}
