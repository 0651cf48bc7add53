//! A proxy with a protected rule, its target and an auth service.

use std::io::Write;
use std::net::TcpStream;

use http::Request;
use serde_json::{Value, json};
use tradewind_model::network::Network;
use tradewind_model::rule::Rule;
use tradewind_rules::documents::document::rule_data_from_json;

use crate::tests::downstream::http2;
use crate::tests::test_proxy::{Origin, Setup, TestProxy, block_on, field, ok, status};

/// The header with the password `secret` of the user `anna`.
pub(crate) const ANNA: &str = "authorization: Basic YW5uYTpzZWNyZXQ=\r\n";

/// The rule `one` takes every host but `login`, which is that of the auth service. Clients on
/// loopback are trusted proxies.
pub(crate) struct AuthProxy {
    pub(crate) inner: TestProxy,
    pub(crate) target: Origin,
    pub(crate) service: Origin,
}

impl AuthProxy {
    pub(crate) fn start(filters: &[Value]) -> AuthProxy {
        AuthProxy::with_target(filters, Origin::start(ok))
    }

    pub(crate) fn with_target(filters: &[Value], target: Origin) -> AuthProxy {
        let service = Origin::start(decide);
        let trusted_proxies = vec![Network::parse("127.0.0.0/8").unwrap()];
        let setup = Setup { trusted_proxies, ..Setup::default() };
        let mut proxy =
            TestProxy::set_up(protected(filters, &format!("http://{}", target.address)), setup);
        let targets = json!([{ "url": format!("http://{}", service.address) }]);
        let login = rule(&json!({ "match": { "hosts": ["login"] }, "targets": targets }));
        assert!(proxy.put("login", login).is_empty());
        AuthProxy { inner: proxy, target, service }
    }

    /// Replaces the filters of the rule.
    pub(crate) fn set_filters(&mut self, filters: &[Value]) {
        let rule = protected(filters, &format!("http://{}", self.target.address));
        assert!(self.inner.put("one", rule).is_empty());
    }

    /// Gives the host `shop` a site with these filters.
    pub(crate) fn set_site(&mut self, filters: &[Value]) {
        let site = json!({ "match": { "hosts": ["shop"] }, "site": {}, "filters": filters });
        assert!(self.inner.put("site", rule(&site)).is_empty());
    }

    /// The status of a request such as `GET /` to the host `shop`, with these header lines.
    pub(crate) fn status(&self, request: &str, headers: &str) -> u16 {
        let head =
            format!("{request} HTTP/1.1\r\nhost: shop\r\nconnection: close\r\n{headers}\r\n");
        status(&self.inner.raw(&head))
    }

    /// The `grpc-status` in the response head of a call without credentials.
    pub(crate) fn grpc_status(&self, path: &str) -> String {
        let call = Request::post(format!("http://shop{path}"));
        let call = call.header("content-type", "application/grpc").body(()).unwrap();
        block_on(async {
            let client = http2::connect(&self.inner, &h2::client::Builder::new()).await;
            let (response, _) = client.ready().await.unwrap().send_request(call, true).unwrap();
            response.await.unwrap().headers()["grpc-status"].to_str().unwrap().to_owned()
        })
    }

    /// The head that the target receives of a request that passes.
    pub(crate) fn forwarded(&self, request: &str, headers: &str) -> String {
        assert_eq!(self.status(request, headers), 200, "{request} with {headers}");
        self.target.next().1
    }
}

/// A rule for all hosts with these filters and one target.
pub(crate) fn protected(filters: &[Value], url: &str) -> Rule {
    rule(&json!({ "filters": filters, "targets": [{ "url": url }] }))
}

/// A `basicAuth` filter for `anna`, with further settings.
pub(crate) fn basic_auth(mut settings: Value) -> Value {
    settings["users"] = json!(["anna:$apr1$b8x0aGYf$cF76lu4eTlli2lgyZBsEi."]);
    json!({ "basicAuth": settings })
}

/// A `forwardAuth` filter for the service of the proxy, with further settings.
pub(crate) fn forward_auth(mut settings: Value) -> Value {
    settings["rule"] = json!("login");
    settings["path"] = json!("/check");
    json!({ "forwardAuth": settings })
}

/// The values that a CGI program gets for a header, in whatever spelling it was sent.
pub(crate) fn variable<'h>(head: &'h str, name: &str) -> Vec<&'h str> {
    let normal = |key: &str| key.to_lowercase().replace(|it: char| !it.is_alphanumeric(), "-");
    let fields = head.lines().filter_map(|line| line.split_once(':'));
    fields.filter(|(key, _)| normal(key) == name).map(|(_, value)| value.trim()).collect()
}

fn rule(data: &Value) -> Rule {
    rule_data_from_json("one", data).unwrap_or_else(|problems| panic!("{problems}")).rule
}

/// The auth service. It knows bob by a cookie or an API key and anna by her password, and allows
/// all clients to access `/public`.
fn decide(head: &str, stream: &mut TcpStream) -> bool {
    let has_session = field(head, "cookie").is_some_and(|cookie| cookie.contains("session=bob"));
    let answer = if has_session || field(head, "x-api-key") == Some("bob") {
        "200 OK\r\nremote-user: bob\r\nauthorization: Bearer for-bob"
    } else if head.contains(ANNA) {
        "200 OK\r\nremote-user: anna@example.com\r\nremote-groups: staff"
    } else if field(head, "x-forwarded-uri") == Some("/public") {
        "200 OK\r\nremote-user: "
    } else {
        "401 Unauthorized"
    };
    stream.write_all(format!("HTTP/1.1 {answer}\r\ncontent-length: 0\r\n\r\n").as_bytes()).is_ok()
}
