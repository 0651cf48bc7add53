//! Claims about who is let in, and about what the HTTP port answers.

use std::assert_matches;
use std::net::SocketAddr;

use bytes::Bytes;
use http_body_util::{BodyExt, Empty};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use tonic::{Code, Request};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;
use tradewind_proto::v1::RecoverRequest;
use tradewind_proto::v1::control_service_client::ControlServiceClient;

use super::fixtures::{channel, eventually, put, rules, start};
use crate::{Orchestrator, OrchestratorError, OrchestratorOptions};

async fn fetch(at: SocketAddr, path: &str, headers: &[(&str, &str)]) -> (u16, String) {
    let mut request = http::Request::get(format!("http://{at}{path}"));
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let client = Client::builder(TokioExecutor::new()).build_http();
    let response = client.request(request.body(Empty::<Bytes>::new()).unwrap()).await.unwrap();
    let status = response.status().as_u16();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    (status, String::from_utf8(body.to_vec()).unwrap())
}

#[tokio::test]
async fn non_loopback_listener_requires_token() {
    let home = tempfile::tempdir().unwrap();
    let open = SocketAddr::from(([0, 0, 0, 0], 0));
    let local = OrchestratorOptions::local(home.path());
    let options = OrchestratorOptions { grpc_listen: open, ..local.clone() };
    let refused = Orchestrator::start(options).await;
    assert!(matches!(refused, Err(OrchestratorError::OpenPort(_))));
    let options = OrchestratorOptions { http_listen: open, ..local.clone() };
    assert!(Orchestrator::start(options).await.is_err());
    let empty = OrchestratorOptions { token: Some(String::new()), ..local };
    assert!(matches!(Orchestrator::start(empty).await, Err(OrchestratorError::BadToken)));
}

#[tokio::test]
async fn only_health_checks_work_without_token() {
    let home = tempfile::tempdir().unwrap();
    let token = Some("a-long-secret".to_owned());
    let options = OrchestratorOptions { token, ..OrchestratorOptions::local(home.path()) };
    assert!(!format!("{options:?}").contains("a-long-secret"));
    let orchestrator = Orchestrator::start(options).await.unwrap();

    let mut client = rules(&orchestrator).await;
    let refused = client.put_rule(put("a", 9001)).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unauthenticated);

    let mut request = Request::new(put("a", 9001));
    let bearer = "Bearer a-long-secret".parse().unwrap();
    request.metadata_mut().insert("authorization", bearer);
    client.put_rule(request).await.unwrap();

    let mut health = HealthClient::new(channel(&orchestrator).await);
    health.check(HealthCheckRequest::default()).await.unwrap();

    let at = orchestrator.http_addr();
    assert_eq!(fetch(at, "/livez", &[]).await.0, 200);
    for path in ["/metrics", "/v1/rules", "/v1/nodes", "/v1/propagation", "/v1/purges"] {
        assert_eq!(fetch(at, path, &[]).await.0, 401, "{path}");
        let bearer = [("authorization", "Bearer a-long-secret")];
        assert_eq!(fetch(at, path, &bearer).await.0, 200, "{path}");
    }
    orchestrator.shutdown().await;
}

#[tokio::test]
async fn fenced_orchestrator_reports_only_rule_service_as_not_serving() {
    use tonic_health::pb::health_check_response::ServingStatus::{self, NotServing, Serving};

    let home = tempfile::tempdir().unwrap();
    start(home.path()).await.shutdown().await;
    std::fs::remove_file(home.path().join("store.redb")).unwrap();
    let orchestrator = start(home.path()).await;
    assert!(orchestrator.fenced().is_some());

    let mut client = HealthClient::new(channel(&orchestrator).await);
    let mut status = async |service: &str| {
        let request = HealthCheckRequest { service: service.to_owned() };
        let answer = client.check(request).await.unwrap().into_inner();
        ServingStatus::try_from(answer.status).unwrap()
    };

    let rules = "tradewind.v1.RuleService";
    assert_eq!(status(rules).await, NotServing);
    for service in ["", "tradewind.v1.FollowService", "tradewind.v1.ControlService"] {
        assert_eq!(status(service).await, Serving, "{service:?}");
    }

    let mut control = ControlServiceClient::new(channel(&orchestrator).await);
    let recover = RecoverRequest { new_fleet: true, ..RecoverRequest::default() };
    control.recover(recover).await.unwrap();
    eventually(async {
        while status(rules).await != Serving {
            tokio::task::yield_now().await;
        }
    })
    .await;
    orchestrator.shutdown().await;
}

#[tokio::test]
async fn http_api_serves_rules_metrics_and_status() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    rules(&orchestrator).await.put_rule(put("shop", 9001)).await.unwrap();
    let at = orchestrator.http_addr();
    for path in ["/", "/livez", "/readyz", "/healthz", "/version", "/v1/nodes"] {
        assert_eq!(fetch(at, path, &[]).await.0, 200, "{path}");
    }

    let (_, listed) = fetch(at, "/v1/rules", &[]).await;
    let listed: serde_json::Value = serde_json::from_str(&listed).unwrap();
    assert_eq!(listed["rules"]["shop"]["version"], 1);
    assert_eq!(listed["rules"]["shop"]["data"]["targets"][0]["url"], "http://127.0.0.1:9001");

    let (_, text) = fetch(at, "/metrics", &[]).await;
    assert!(text.contains("tradewind_commits_total 1"), "{text}");
    let (_, spread) = fetch(at, "/v1/propagation?rule=shop", &[]).await;
    assert!(spread.contains("\"revision\":1"), "{spread}");

    assert_eq!(fetch(at, "/v1/propagation?rule=none", &[]).await.0, 404);
    assert_eq!(fetch(at, "/v1/rules?nonsense=1", &[]).await.0, 400);
    assert_eq!(fetch(at, "/nowhere", &[]).await.0, 404);
    assert_eq!(fetch(at, "/v1/rules", &[("host", "evil.example")]).await.0, 421);
    orchestrator.shutdown().await;
}

#[tokio::test]
async fn http_api_rejects_request_bodies() {
    use std::io::{Read, Write};
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let at = orchestrator.http_addr();
    let connect = move || {
        let stream = std::net::TcpStream::connect(at).unwrap();
        stream.set_read_timeout(Some(super::fixtures::TEST_TIMEOUT)).unwrap();
        stream
    };
    let blocking = tokio::task::spawn_blocking(move || {
        for more in ["content-length: 9000000000", "transfer-encoding: chunked"] {
            let mut client = connect();
            let head = format!("GET /livez HTTP/1.1\r\nhost: localhost\r\n{more}\r\n\r\n");
            client.write_all(head.as_bytes()).unwrap();
            let mut answer = String::new();
            client.read_to_string(&mut answer).unwrap();
            assert!(answer.starts_with("HTTP/1.1 413"), "{answer}");
        }
    });
    blocking.await.unwrap();
    orchestrator.shutdown().await;
}

#[tokio::test]
async fn orchestrators_can_share_process_but_not_data_directory() {
    let homes: Vec<_> = (0..4).map(|_| tempfile::tempdir().unwrap()).collect();
    let mut running = Vec::new();
    for home in &homes {
        running.push(start(home.path()).await);
    }
    let again = Orchestrator::start(OrchestratorOptions::local(homes[0].path())).await;
    assert!(matches!(again, Err(OrchestratorError::Store(_))));
    let clusters: std::collections::BTreeSet<_> =
        running.iter().map(Orchestrator::cluster).collect();
    assert_eq!(clusters.len(), 4);
    for orchestrator in running {
        orchestrator.shutdown().await;
    }
    let orchestrator = start(homes[0].path()).await;
    orchestrator.shutdown().await;
}

#[tokio::test]
async fn grpc_reflection_lists_services_and_descriptors() {
    use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
    use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
    use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;
    use tonic_reflection::pb::v1::{ServerReflectionRequest, ServerReflectionResponse};
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let mut client = ServerReflectionClient::new(channel(&orchestrator).await);

    let mut ask = async |message| -> ServerReflectionResponse {
        let request =
            ServerReflectionRequest { host: String::new(), message_request: Some(message) };
        let answers = client.server_reflection_info(tokio_stream::iter([request])).await.unwrap();
        answers.into_inner().message().await.unwrap().unwrap()
    };

    let listed = ask(MessageRequest::ListServices(String::new())).await.message_response;
    let Some(MessageResponse::ListServicesResponse(listed)) = listed else {
        panic!("a list of services")
    };
    let names: Vec<&str> = listed.service.iter().map(|service| service.name.as_str()).collect();
    for name in ["RuleService", "FollowService", "FleetService", "ControlService"] {
        assert!(names.contains(&format!("tradewind.v1.{name}").as_str()), "{name} in {names:?}");
    }

    let symbol = MessageRequest::FileContainingSymbol("tradewind.v1.RuleService".to_owned());
    let file = ask(symbol).await.message_response;
    assert_matches!(file, Some(MessageResponse::FileDescriptorResponse(_)));
    orchestrator.shutdown().await;
}

/// Sends a form, as a browser does.
async fn log_in(
    at: SocketAddr,
    origin: &str,
    token: &str,
) -> http::Response<hyper::body::Incoming> {
    let form = http::Request::post(format!("http://{at}/login"))
        .header("origin", origin)
        .header("content-type", "application/x-www-form-urlencoded");
    let form = form.body(http_body_util::Full::new(Bytes::from(format!("token={token}")))).unwrap();
    let client = Client::builder(TokioExecutor::new()).build_http();
    client.request(form).await.unwrap()
}

#[tokio::test]
async fn dashboard_login_exchanges_token_for_cookie() {
    let home = tempfile::tempdir().unwrap();
    let token = Some("a+long-secret".to_owned());
    let options = OrchestratorOptions { token, ..OrchestratorOptions::local(home.path()) };
    let orchestrator = Orchestrator::start(options).await.unwrap();
    let at = orchestrator.http_addr();
    let own = format!("http://{at}");

    let (status, asked) = fetch(at, "/", &[]).await;
    assert!(status == 200 && asked.contains("type=\"password\""), "{asked}");
    assert_eq!(fetch(at, "/v1/fleet", &[]).await.0, 401);
    assert_eq!(log_in(at, &own, "wrong").await.status(), 403);
    assert_eq!(log_in(at, "http://evil.example", "a%2Blong-secret").await.status(), 403);

    let answer = log_in(at, &own, "a%2Blong-secret").await;
    assert_eq!(
        (answer.status().as_u16(), &answer.headers()["location"]),
        (303, &"./".parse().unwrap())
    );
    let cookie = answer.headers()["set-cookie"].to_str().unwrap();
    let cookie = [("cookie", cookie.split(';').next().unwrap())];

    assert_eq!(fetch(at, "/v1/fleet", &cookie).await.0, 200);
    assert!(fetch(at, "/", &cookie).await.1.contains("id=\"pages\""));
    assert_eq!(fetch(at, "/v1/rules", &cookie).await.0, 401, "the page does not use it");
    orchestrator.shutdown().await;
}

#[tokio::test]
async fn dashboard_has_strict_content_security_policy() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    rules(&orchestrator).await.put_rule(put("shop", 9001)).await.unwrap();
    let client = Client::builder(TokioExecutor::new()).build_http::<Empty<Bytes>>();
    let get = async |path: &str, known: &str| {
        let request = http::Request::get(format!("http://{}{path}", orchestrator.http_addr()));
        let request = request.header("if-none-match", known).body(Empty::new()).unwrap();
        client.request(request).await.unwrap()
    };

    for path in ["/", "/page/app.js", "/page/style.css", "/page/none.js"] {
        let answer = get(path, "\"none\"").await;
        assert_eq!(
            answer.status().as_u16(),
            if path.contains("none") { 404 } else { 200 },
            "{path}"
        );
        let policy = answer.headers()["content-security-policy"].to_str().unwrap();
        assert!(policy.contains("default-src 'none'; script-src 'self'"), "{policy}");
        assert!(
            !policy.contains("unsafe") && policy.contains("frame-ancestors 'none'"),
            "{policy}"
        );
        if let Some(tag) = answer.headers().get("etag") {
            assert_eq!(get(path, tag.to_str().unwrap()).await.status(), 304, "{path}");
        }
    }

    let page = get("/", "").await.into_body().collect().await.unwrap().to_bytes();
    let page = String::from_utf8(page.to_vec()).unwrap();
    assert!(page.contains("requires JavaScript"), "{page}");
    orchestrator.shutdown().await;
}
