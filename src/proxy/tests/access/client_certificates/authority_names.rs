//! The CAs that a handshake names, by which clients choose their certificate.

use std::sync::Mutex;

use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use tradewind_platform::tls::x509::X509;

use super::*;

/// A client without a certificate, which keeps the names of the last request for one.
#[derive(Debug, Default)]
struct Visitor(Mutex<Option<Vec<Vec<u8>>>>);

impl ResolvesClientCert for Visitor {
    fn resolve(&self, names: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        *self.0.lock().unwrap() = Some(names.iter().map(|name| name.to_vec()).collect());
        None
    }

    fn has_certs(&self) -> bool {
        true
    }
}

fn trusting(host: &str, ca: &str) -> Rule {
    let filters = json!([{ "clientCertificate": { "ca": ca } }]);
    let data = json!({ "site": {}, "match": { "hosts": [host] }, "filters": filters });
    rule_data_from_json("any", &data).unwrap().rule
}

#[test]
fn a_handshake_names_the_current_authorities_of_its_host_or_none_if_they_are_too_many() {
    let [a, b] = ["a", "b"].map(authority);
    let name = |ca: &Authority| X509::parse(ca.der()).unwrap().authority_name().to_vec();
    for version in rustls::ALL_VERSIONS {
        let mut shop = Shop::requiring(&json!({ "ca": a.pem() }));
        let visitor = Arc::new(Visitor::default());
        let mut client = shop.wardrobe.client_of(&[version]);
        client.client_auth_cert_resolver = visitor.clone();
        let client = Arc::new(client);
        let mut names_beside = |host: &str, ca: &str| {
            shop.proxy.put("other", trusting(host, ca));
            assert_eq!(status_of(&mut shop.connect(&client, API), API, "/"), 403);
            visitor.0.lock().unwrap().take()
        };
        assert_eq!(names_beside(WWW, &b.pem()), Some(vec![name(&a)]));
        assert_eq!(names_beside(API, &a.pem()), None, "with the same names, it resumes");
        let listed = pem(&issue(&b, |_| ()).0[0]);
        assert_eq!(names_beside("*.shop.example", &listed), Some(vec![name(&a), name(&b)]));
        for (length, count) in [(15_000, 2), (16_000, 0)] {
            let long = authority_params(&"c".repeat(length));
            let long = long
                .signed_by(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(), &b)
                .unwrap();
            assert_eq!(names_beside(API, &long.pem()).unwrap().len(), count);
        }
        assert_eq!(names_beside(WWW, &b.pem()), Some(vec![name(&a)]));
    }
}

#[test]
fn a_client_that_has_chosen_for_the_authorities_of_another_host_is_told_to_reconnect() {
    let [a, b] = ["a", "b"].map(authority);
    let mut shop = Shop::requiring(&json!({ "ca": a.pem() }));
    for (of_other_host, issuer, expected) in
        [(&b, None, 421), (&b, Some(&b), 421), (&b, Some(&a), 200), (&a, Some(&b), 403)]
    {
        shop.proxy.put("other", trusting(WWW, &of_other_host.pem()));
        let client = shop.client(issuer.map(|ca| issue(ca, |_| ())).as_ref());
        assert_eq!(status_of(&mut shop.connect(&client, WWW), API, "/"), expected);
    }
}
