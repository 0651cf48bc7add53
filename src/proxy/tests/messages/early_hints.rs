//! A target's 103 (Early Hints) all reach the client that they were made for, and no other.

use std::future::poll_fn;
use std::io::Write;
use std::net::TcpStream;

use tokio::time::timeout;

use crate::tests::downstream::tls::TestCertificates;
use crate::tests::downstream::{http2, http3};
use crate::tests::test_proxy::{
    Origin, TEST_TIMEOUT, TestProxy, forward, status, with_runtime as run,
};

/// Sends two hints that name the path. Except for `/slow`, the response is in the same packet.
fn hinting(head: &str, stream: &mut TcpStream) -> bool {
    let path = head.split(' ').nth(1).unwrap();
    let hint = |kind| format!("HTTP/1.1 103 Early Hints\r\nlink: <{path}.{kind}>\r\n\r\n");
    let response = if path == "/slow" { "" } else { "HTTP/1.1 204 No Content\r\n\r\n" };
    stream.write_all((hint("css") + &hint("js") + response).as_bytes()).is_ok()
}

/// The links of the first two hints that an HTTP/2 client receives.
async fn links(proxy: &TestProxy, path: &str) -> Vec<String> {
    let sender = http2::connect(proxy, &h2::client::Builder::new()).await;
    let request = http2::get(&format!("http://a{path}"));
    let (mut response, _) = sender.ready().await.unwrap().send_request(request, true).unwrap();
    let mut links = Vec::new();
    for _ in 0..2 {
        let hint = timeout(TEST_TIMEOUT, poll_fn(|cx| response.poll_informational(cx))).await;
        let hint = hint.unwrap().expect("a hint before the response").unwrap();
        links.push(hint.headers()["link"].to_str().unwrap().to_owned());
    }
    links
}

#[test]
fn early_hints_do_not_leak_across_reused_connection() {
    let origin = Origin::start(hinting);
    let proxy = TestProxy::start(forward(&[origin.address]));
    // An HTTP/1.1 client cannot receive its hints.
    assert_eq!(status(&proxy.get()), 204);
    run(async {
        assert_eq!(links(&proxy, "/anna").await, ["</anna.css>", "</anna.js>"]);
        assert_eq!(links(&proxy, "/slow").await, ["</slow.css>", "</slow.js>"]);
    });
    assert_eq!([origin.next().0, origin.next().0, origin.next().0], [0; 3], "one connection");
}

#[test]
fn http3_client_receives_all_early_hints() {
    let origin = Origin::start(hinting);
    let tls_files = TestCertificates::new();
    let proxy = http3::proxy(&origin, &tls_files, 1);
    run(async {
        let mut client = http3::Client::connect(&tls_files, proxy.handle.addresses()[0]).await;
        for path in ["/anna", "/slow"] {
            let request = http3::get(&format!("https://shop.example{path}"));
            let mut stream = client.sender.send_request(request).await.unwrap();
            stream.finish().await.unwrap();
            for kind in ["css", "js"] {
                let hint = timeout(TEST_TIMEOUT, stream.recv_response()).await.unwrap().unwrap();
                assert_eq!(hint.status(), 103);
                assert_eq!(hint.headers()["link"], format!("<{path}.{kind}>"));
            }
        }
    });
}
