//! Single certificates that a filter refuses, and what becomes of their open tunnels and streams.

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::HEXUPPER;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::*;
use crate::tests::test_proxy::eventually;

/// Opens a WebSocket or a response without an end, and returns all bytes that follow the head.
fn endless(head: &str, stream: &mut TcpStream) -> bool {
    let start = match field(head, "upgrade") {
        Some(_) => "101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket",
        None => "200 OK\r\ncontent-type: text/event-stream",
    };
    write!(stream, "HTTP/1.1 {start}\r\n\r\n").unwrap();
    let _ = std::io::copy(&mut &*stream, &mut &*stream);
    false
}

fn numbered(by: &Authority, serial: u64) -> ClientIdentity {
    issue(by, |it| it.serial_number = Some(serial.into()))
}

#[test]
fn certificate_can_be_revoked_by_serial_or_fingerprint() {
    let company = authority("company");
    let [stolen, kept] = [0x8a01, 0x8a010].map(|serial| numbered(&company, serial));
    let fingerprint = digest(&SHA256, &stolen.0[0]);
    let fingerprint =
        Vec::from_iter(fingerprint.as_ref().chunks(1).map(|it| HEXUPPER.encode(it))).join(":");
    for (key, value) in [
        ("revokedSerials", "8A01"),
        ("revokedSerials", "00:8a:01"),
        ("revokedFingerprints", &fingerprint),
    ] {
        let mtls =
            MtlsProxy::requiring(&json!({ "ca": company.pem(), "optional": true, key: [value] }));
        assert_eq!(mtls.outcome(Some(&stolen)), (403, Some(AuthFailure::CertificateRevoked)));
        assert_eq!(mtls.outcome(Some(&kept)), (200, None));
    }
}

#[test]
fn revoking_certificate_closes_only_its_websockets() {
    let company = authority("company");
    let filter = |serials: &[&str]| json!({ "clientCertificate": { "ca": company.pem(), "revokedSerials": serials } });
    let mut mtls = MtlsProxy::start(&json!([filter(&[])]), Origin::start(endless));
    let [mut kept, first, second] = [1, 2, 3].map(|serial| {
        let mut stream = mtls.connect(&mtls.client(Some(&numbered(&company, serial))), API);
        let upgrade = "connection: upgrade\r\nupgrade: websocket";
        write!(stream, "GET / HTTP/1.1\r\nhost: {API}\r\n{upgrade}\r\n\r\n").unwrap();
        assert_eq!(status(&read_until(&mut stream, "\r\n\r\n").unwrap()), 101);
        stream
    });

    let answers =
        |stream: &mut Stream| stream.write_all(b"!").is_ok() && read_until(stream, "!").is_some();
    let closed = json!({ "access": { "deny": [{ "path": { "prefix": "/" } }] } });

    for (serial, mut stolen) in [("2", first), ("3", second)] {
        assert!(answers(&mut stolen));
        mtls.proxy.put("api", site(&json!([filter(&[serial]), closed])));
        eventually("the WebSocket ends", || !answers(&mut stolen));
        assert!(answers(&mut kept), "other filters do not apply to open tunnels");
    }

    assert!(mtls.proxy.shown().contains("tradewind_terminations_total{reason=\"revoked\"} 2"));
}

#[test]
fn removing_ca_resets_only_protected_http2_streams() {
    let filters = |ca: &Authority| {
        let when = json!([{ "path": { "prefix": "/orders" } }]);
        json!([{ "clientCertificate": { "ca": ca.pem() }, "when": when }])
    };

    let company = authority("company");
    let mut mtls = MtlsProxy::start(&filters(&company), Origin::start(endless));
    let mut config = (*mtls.client(Some(&issue(&company, |_| ())))).clone();
    config.alpn_protocols = vec![b"h2".to_vec()];

    with_runtime(async {
        let socket =
            tokio::net::TcpStream::connect(mtls.proxy.handle.addresses()[0]).await.unwrap();
        let stream = TlsConnector::from(Arc::new(config)).connect(API.try_into().unwrap(), socket);
        let (client, connection) = h2::client::handshake(stream.await.unwrap()).await.unwrap();
        tokio::spawn(connection);
        let open = async |path: &str| {
            let request = http::Request::post(format!("https://{API}{path}")).body(()).unwrap();
            let mut client = client.clone().ready().await.unwrap();
            let (response, mut upload) = client.send_request(request, false).unwrap();
            upload.send_data("first".into(), false).unwrap();
            (response.await.unwrap().into_body(), upload)
        };

        let (mut public, mut upload) = open("/news").await;
        let (protected, _upload) = open("/orders").await;

        mtls.proxy.put("api", site(&filters(&authority("next"))));

        assert!(
            timeout(TEST_TIMEOUT, http2::whole(protected)).await.unwrap().unwrap_err().is_reset()
        );
        upload.send_data("!".into(), false).unwrap();
        while !timeout(TEST_TIMEOUT, public.data()).await.unwrap().unwrap().unwrap().contains(&b'!')
        {
        }
    });
}
