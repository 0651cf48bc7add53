//! The machine's trust store applies to targets, unless a flag names other CAs.

use std::time::Duration;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::json;

use crate::harness::{RulesNode, eventually, free_ports, http};

const TIMEOUT: Duration = Duration::from_secs(20);

#[test]
fn system_trust_store_is_used_unless_ca_is_configured() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).display().to_string();
    let [company, _] = ["company", "other"].map(|name| {
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name.push(DnType::CommonName, name);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let ca = CertifiedIssuer::self_signed(
            parameters,
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
        )
        .unwrap();
        std::fs::write(path(name), ca.pem()).unwrap();
        ca
    });
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let parameters = CertificateParams::new(["shop.example".to_owned()]).unwrap();
    let chain = parameters.signed_by(&key, &company).unwrap().pem();
    std::fs::write(path("itself"), &chain).unwrap();
    std::fs::write(path("shop.pem"), chain + &key.serialize_pem()).unwrap();
    let address = free_ports(1)[0].to_string();
    let flags = ["--listen-tls", &address, "--certificate", &path("shop.pem")];
    let _target =
        RulesNode::serving_with("target", "{ id: a, data: { respond: {} } }", &flags, TIMEOUT);

    let rule = json!({ "id": "shop", "data": {
        "filters": [{ "rewrite": { "host": "shop.example" } }],
        "targets": [{ "url": format!("https://{address}"), "serverName": "shop.example" }],
    } });
    for (store, flags, status) in [
        ("company", &[][..], 200),
        ("company", &["--target-ca", &path("other")], 502),
        ("itself", &[], 200),
        ("missing", &[], 502),
    ] {
        let variables = [("SSL_CERT_FILE", &*path(store))];
        let node = RulesNode::with_variables("one", &rule.to_string(), flags, &variables);
        let answer =
            eventually(TIMEOUT, "the node answers", || http(node.traffic, "GET", "/", None));
        assert_eq!(answer.status, status, "{store} {flags:?}");
    }
}
