//! Client certificates of X.509 version 1.

use rcgen::{Issuer, SigningKey};
use tradewind_platform::tls::der::{BIT_STRING, SEQUENCE, element, fields};

use super::*;

/// A certificate without the version and the extensions, followed by its issuer.
fn version1(by: &Authority, change: impl FnOnce(&mut CertificateParams)) -> ClientIdentity {
    let ClientIdentity(chain, key) = issue(by, change);
    let parts = fields(&chain[0]).unwrap();
    let content = element(SEQUENCE, &fields(parts[0]).unwrap()[1..7]);
    let signature = element(BIT_STRING, &[&[0], &by.key().sign(&content).unwrap()]);
    ClientIdentity(
        vec![element(SEQUENCE, &[&content, parts[1], &signature]).into(), by.der().clone()],
        key,
    )
}

#[test]
fn x509_v1_certificates_are_validated_like_v3() {
    use AuthFailure::*;

    let company = authority("company");
    let below = |params| {
        Authority::signed_by(
            params,
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
            &company,
        )
        .unwrap()
    };

    let mut partner = authority_params("partner");
    partner.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::DnsName("partner.example".to_owned())],
        excluded_subtrees: Vec::new(),
    });
    let partner = below(partner);
    let of_partner =
        |name| version1(&partner, |it| it.distinguished_name.push(DnType::CommonName, name));
    let mtls = MtlsProxy::requiring(&json!({ "ca": company.pem() }));

    for (identity, refusal) in [
        (version1(&company, |_| ()), None),
        (of_partner(NAME), None),
        (of_partner("billing.company.example"), Some(BadCertificate)),
        (version1(&authority("company"), |_| ()), Some(UnknownCa)),
        (version1(&below(CertificateParams::default()), |_| ()), Some(BadCertificate)),
        (
            version1(&company, |it| it.not_after = date_time_ymd(2001, 1, 1)),
            Some(CertificateExpired),
        ),
        (
            version1(&company, |it| it.not_before = date_time_ymd(4000, 1, 1)),
            Some(CertificateNotYetValid),
        ),
    ] {
        assert_eq!(mtls.outcome(Some(&identity)), (refusal.map_or(200, |_| 403), refusal));
    }
}

#[test]
fn client_certificate_cannot_act_as_ca() {
    let company = authority("company");
    for client in [version1(&company, |_| ()), issue(&company, |_| ())] {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let issuer = Issuer::new(authority_params("Billing"), &client.1);
        let forged = CertificateParams::default().signed_by(&key, &issuer).unwrap();
        let forged = ClientIdentity(vec![forged.into(), client.0[0].clone()], key);
        for ca in [company.pem(), pem(&client.0[0])] {
            let mtls = MtlsProxy::requiring(&json!({ "ca": ca }));
            assert_eq!(mtls.outcome(Some(&client)).0, 200);
            assert_eq!(mtls.outcome(Some(&forged)).0, 403);
        }
    }
}
