//! What control ports answer to load balancers, and to people who try them with curl.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};

use crate::harness::{DEADLINE, Fleet, eventually, http, read_response};

fn status(at: SocketAddr, line: &str) -> u16 {
    let mut stream = TcpStream::connect(at).unwrap();
    write!(stream, "{line}\r\nconnection: close\r\n\r\n").unwrap();
    read_response(stream).unwrap().status
}

#[test]
fn health_endpoints_accept_requests_without_host_header() {
    let fleet = Fleet::start(1);
    for port in [fleet.http, fleet.nodes[0].peer] {
        for method in ["GET", "HEAD", "OPTIONS"] {
            for path in ["/livez", "/readyz", "/healthz"] {
                assert_eq!(status(port, &format!("{method} {path} HTTP/1.0")), 200, "{path}");
            }
        }

        assert_eq!(status(port, "GET /readyz HTTP/1.1"), 400);
        assert_eq!(status(port, "GET /metrics HTTP/1.0"), 400);
    }

    let peer = fleet.nodes[0].peer;
    assert_eq!(http(peer, "POST", "/v1/drain", None).unwrap().status, 200);
    eventually(DEADLINE, "it is not ready", || {
        (status(peer, "OPTIONS /readyz HTTP/1.0") == 503).then_some(())
    });
}

#[test]
fn not_found_response_lists_available_endpoints() {
    let fleet = Fleet::start(1);
    let (rules, configuration) = ("GET /v1/rules", "GET /v1/configuration");
    for (port, own, other) in
        [(fleet.http, rules, configuration), (fleet.nodes[0].peer, configuration, rules)]
    {
        let answer = http(port, "GET", "/configuration", None).unwrap();
        assert_eq!(answer.status, 404);
        let endpoints = answer.json()["endpoints"].as_array().unwrap().clone();
        assert!(endpoints.contains(&own.into()) && endpoints.contains(&"GET /readyz".into()));
        assert!(!endpoints.contains(&other.into()), "{endpoints:?}");
    }
}

#[test]
fn unknown_path_or_method_is_reported_despite_request_body() {
    let fleet = Fleet::start(1);
    for (port, path, status, code) in [
        (fleet.http, "/v1/rules/shop", 404, "not_found"),
        (fleet.http, "/v1/rules", 405, "method_not_allowed"),
        (fleet.http, "/v1/nodes/fra1/drain", 413, "too_large"),
        (fleet.nodes[0].peer, "/v1/rules/shop", 404, "no_such_path"),
        (fleet.nodes[0].peer, "/v1/neighbours", 405, "method_not_allowed"),
    ] {
        let answer = http(port, "POST", path, Some("{}")).unwrap();
        assert_eq!((answer.status, &answer.json()["code"]), (status, &code.into()), "{path}");
    }
}

#[test]
fn malformed_digest_error_lists_expected_fields() {
    let fleet = Fleet::start(1);
    let post = |body: &str| {
        http(fleet.nodes[0].peer, "POST", "/v1/configuration-update", Some(body)).unwrap()
    };
    for (body, pointer, code) in [
        (r#"{"shop": 3}"#, "/from", "missing"),
        (r#"{"from": "http://127.0.0.1:1"}"#, "/versions", "missing"),
        (r#"{"from": "http://127.0.0.1:1", "versions": {"shop": "3"}}"#, "/versions", "invalid"),
        ("shop=3", "", "undecodable"),
    ] {
        let problem = post(body).json();
        let detail = problem["detail"].as_str().unwrap();
        assert!(detail.contains("`from`") && detail.contains("`versions`"), "{detail}");
        let error = &problem["errors"][0];
        assert_eq!((&error["pointer"], &error["code"]), (&pointer.into(), &code.into()), "{body}");
    }
}
