//! The response headers with which a relay confirms that it has understood a request.

use std::sync::Arc;

use http::{HeaderMap, Method, Request};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::requests::{address, node, only_from_sin, relay};
use crate::tests::test_proxy::{block_on, closed_port};
use crate::transport::node_identity::{RELAY_ALPN, client_config};

/// Sends a request with one header to a relay as another node, and returns the response headers.
fn response_headers(method: Method, name: &str, value: &str) -> HeaderMap {
    let relay = relay(only_from_sin(&[closed_port()]), &Arc::default());
    let identity = node("fra", &Arc::default()).identity.unwrap();
    let connector = TlsConnector::from(Arc::new(client_config(&*identity, RELAY_ALPN)));
    let request = Request::builder().method(method).uri("https://tradewind/").header(name, value);

    block_on(async {
        let stream = TcpStream::connect(address(&relay)).await.unwrap();
        let stream = connector.connect("tradewind".try_into().unwrap(), stream).await.unwrap();
        let (mut sender, connection) = h2::client::handshake(stream).await.unwrap();
        tokio::spawn(connection);

        let (response, _) = sender.send_request(request.body(()).unwrap(), true).unwrap();
        response.await.unwrap().headers().clone()
    })
}

#[test]
fn relay_confirms_expiry() {
    let headers = response_headers(Method::POST, "tradewind-expiry", "0 60000 head");

    assert_eq!(headers["tradewind-expiry"], "1");
}

#[test]
fn relay_marks_health_report() {
    let headers = response_headers(Method::GET, "tradewind-health", "1");

    assert_eq!(headers["tradewind-health"], "1");
}
