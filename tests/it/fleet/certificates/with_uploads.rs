//! Ordered certificates for names that also have an uploaded one.

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};

use super::{WAIT, connect, with_authority};
use crate::harness::eventually;

const NAME: &str = "shop.example.com";

#[test]
fn uploaded_certificate_takes_precedence_over_acme() {
    let (authority, mut fleet) = with_authority(1);
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = CertificateParams::new(vec![NAME.to_owned()]).unwrap();
    params.not_after = date_time_ymd(2100, 1, 1);
    let (mut ca, ca_key) = (
        CertificateParams::default(),
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
    );
    ca.distinguished_name.push(DnType::CommonName, "company");
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let uploaded = fleet.home.path().join("company.pem");
    std::fs::write(&uploaded, ca.self_signed(&ca_key).unwrap().pem()).unwrap();
    let issued = params.signed_by(&key, &Issuer::from_params(&ca, &ca_key)).unwrap();
    std::fs::write(fleet.home.path().join("shop.pem"), issued.pem() + &key.serialize_pem())
        .unwrap();
    fleet.ok(&["certificate", "put", "shop.pem"]);
    // It lasts for centuries, but neither prevents an order nor displaces its certificate.
    let placeholder = rcgen::generate_simple_self_signed(["b.example.com".to_owned()]).unwrap();
    let pem = placeholder.cert.pem() + &placeholder.signing_key.serialize_pem();
    std::fs::write(fleet.home.path().join("placeholder.pem"), pem).unwrap();
    fleet.ok(&["certificate", "put", "placeholder.pem"]);
    let rule = format!(
        "{{id: a, data: {{match: {{hosts: [{NAME}, b.example.com]}}, respond: {{status: 200}}}}}}"
    );
    std::fs::write(fleet.home.path().join("rule.yaml"), rule).unwrap();
    fleet.ok(&["apply", "rule.yaml"]);
    fleet.orchestrator.take().unwrap().terminate();
    fleet.arguments.push("--acme-rules".to_owned());
    fleet.start_orchestrator();
    let https = fleet.nodes[0].https;
    let serves = |name: &str, root: &std::path::Path| {
        eventually(WAIT, name, || connect(https, name, root).ok());
    };
    serves("b.example.com", &authority.root);
    let listed = fleet.ok(&["certificate", "list"]);
    assert_eq!(listed.matches(NAME).count(), 1);
    assert!(listed.contains("not in use: self-signed, so"), "{listed}");

    fleet.ok(&["certificate", "add", NAME]);
    serves(NAME, &uploaded);
    assert_eq!(fleet.run(&["certificate", "remove", NAME]).status.code(), Some(2), "which one?");
    fleet.ok(&["certificate", "remove", NAME, "--from", "upload"]);
    serves(NAME, &authority.root);
}
