//! The CAs that a handshake names, by which clients choose their certificate.

use std::sync::Mutex;

use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use tradewind_platform::tls::x509::X509;

use super::*;

/// A client without a certificate, which keeps the names of the last request for one.
#[derive(Debug, Default)]
struct RecordingResolver(Mutex<Option<Vec<Vec<u8>>>>);

impl ResolvesClientCert for RecordingResolver {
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
fn handshake_advertises_host_cas_up_to_size_limit() {
    let [a, b] = ["a", "b"].map(authority);
    let name = |ca: &Authority| X509::parse(ca.der()).unwrap().authority_name().to_vec();
    for version in rustls::ALL_VERSIONS {
        let mut mtls = MtlsProxy::requiring(&json!({ "ca": a.pem() }));
        let resolver = Arc::new(RecordingResolver::default());
        let mut client = mtls.tls_files.client_of(&[version]);
        client.client_auth_cert_resolver = resolver.clone();
        let client = Arc::new(client);
        let mut advertised_after_adding = |host: &str, ca: &str| {
            mtls.proxy.put("other", trusting(host, ca));
            assert_eq!(status_of(&mut mtls.connect(&client, API), API, "/"), 403);
            resolver.0.lock().unwrap().take()
        };

        assert_eq!(advertised_after_adding(WWW, &b.pem()), Some(vec![name(&a)]));
        assert_eq!(advertised_after_adding(API, &a.pem()), None, "with the same names, it resumes");
        let listed = pem(&issue(&b, |_| ()).0[0]);
        assert_eq!(
            advertised_after_adding("*.shop.example", &listed),
            Some(vec![name(&a), name(&b)])
        );

        for (length, count) in [(15_000, 2), (16_000, 0)] {
            let long = authority_params(&"c".repeat(length));
            let long = long
                .signed_by(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(), &b)
                .unwrap();
            assert_eq!(advertised_after_adding(API, &long.pem()).unwrap().len(), count);
        }

        assert_eq!(advertised_after_adding(WWW, &b.pem()), Some(vec![name(&a)]));
    }
}

#[test]
fn certificate_chosen_for_another_host_gets_421() {
    let [a, b] = ["a", "b"].map(authority);
    let mut mtls = MtlsProxy::requiring(&json!({ "ca": a.pem() }));
    for (of_other_host, issuer, expected) in
        [(&b, None, 421), (&b, Some(&b), 421), (&b, Some(&a), 200), (&a, Some(&b), 403)]
    {
        mtls.proxy.put("other", trusting(WWW, &of_other_host.pem()));
        let client = mtls.client(issuer.map(|ca| issue(ca, |_| ())).as_ref());
        assert_eq!(status_of(&mut mtls.connect(&client, WWW), API, "/"), expected);
    }
}
