//! What the training sends to each node, and the responses that it expects.
//!
//! The workloads are counts of requests, so that slow and fast machines produce the same profile.
//! The compiler goes by how often each branch runs. Small proxied requests are therefore the
//! majority, and compression, which runs its loops for every byte, gets only a few megabytes.

use crate::client::Protocol::{self, Http1, Http1Tls, Http2, Http3};
use crate::content::MAX_SIZE;
use crate::origin::DEFAULT_SIZE;

type Headers = &'static [(&'static str, &'static str)];

// The hosts of rules.yaml. `OTHER` has no rule of its own.
const OTHER: &str = "other.example.test";
const APP: &str = "app.example.test";
const API: &str = "api.example.test";
const SITE: &str = "www.example.test";
const STATIC: &str = "static.example.test";

const MINIMAL: Headers = &[];
const PROGRAM: Headers = &[("user-agent", "curl/8.14.1"), ("accept", "*/*")];
const LIBRARY: Headers = &[
    ("user-agent", "python-requests/2.32.4"),
    ("accept-encoding", "identity"),
    ("accept", "application/json"),
    ("cookie", "session=7c1e5b0d9a4f4e62b3d8"),
];
const BROWSER: Headers = &[
    ("sec-ch-ua", "\"Chromium\";v=\"142\", \"Not_A Brand\";v=\"99\""),
    ("sec-ch-ua-mobile", "?0"),
    ("sec-ch-ua-platform", "\"Linux\""),
    (
        "user-agent",
        "Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/142.0.0.0 \
         Safari/537.36",
    ),
    ("accept", "text/html,application/xhtml+xml,application/xml;q=0.9,image/avif,*/*;q=0.8"),
    ("sec-fetch-site", "same-origin"),
    ("sec-fetch-mode", "navigate"),
    ("sec-fetch-dest", "document"),
    ("referer", "https://www.example.test/products?sort=price"),
    ("accept-language", "en-GB,en;q=0.9,de;q=0.8"),
    ("cookie", "session=7c1e5b0d9a4f4e62b3d8; theme=dark; consent=necessary%2Cstatistics"),
    ("priority", "u=0, i"),
];
const CODINGS: [&str; 4] =
    ["gzip, deflate, br, zstd", "gzip, deflate, br", "gzip, deflate, br, zstd", "gzip"];

pub(crate) const WORKLOADS: &[Workload] = &[
    workload("HTTP/1.1", Http1, OTHER, small).times(24, 350),
    workload("HTTP/1.1, a rule for the host", Http1, APP, small).times(24, 250),
    workload("HTTP/1.1, one client", Http1, APP, small).times(1, 1_000),
    workload("HTTP/1.1, a browser", Http1, APP, page).times(12, 100),
    workload("HTTP/1.1 with TLS", Http1Tls, APP, small).times(12, 200),
    workload("HTTP/2", Http2, APP, small).times(8, 300),
    workload("HTTP/3", Http3, APP, small).times(6, 200),
    workload("new connections", Http1, OTHER, last).times(1_500, 1),
    workload("new connections with TLS", Http1Tls, APP, last).times(200, 1),
    workload("new connections of HTTP/2", Http2, SITE, site).times(80, 2),
    workload("new connections of HTTP/3", Http3, SITE, site).times(40, 2),
    workload("large responses", Http1, OTHER, large).times(8, 100),
    workload("large responses with TLS", Http1Tls, APP, large).times(4, 40),
    workload("large responses of HTTP/2", Http2, APP, large).times(4, 40),
    workload("large responses of HTTP/3", Http3, APP, large).times(2, 20),
    workload("uploads", Http1, APP, upload).times(8, 80),
    workload("uploads with TLS", Http1Tls, APP, upload).times(4, 40),
    workload("uploads of HTTP/2", Http2, APP, upload).times(4, 40),
    workload("uploads of HTTP/3", Http3, APP, upload).times(2, 20),
    workload("a site over HTTP/1.1", Http1Tls, SITE, site).times(6, 100),
    workload("a site over HTTP/2", Http2, SITE, site).times(8, 250),
    workload("a site over HTTP/3", Http3, SITE, site).times(4, 80),
    workload("several rules and targets", Http1, API, api).times(12, 150),
    workload("several rules and targets, HTTP/2", Http2, API, api).times(4, 150),
    workload("gRPC", Http2, API, grpc).times(4, 200),
    workload("WebSockets", Http1, APP, websocket).times(16, 1),
    workload("WebSockets with TLS", Http1Tls, APP, websocket).times(8, 1),
    workload("cache misses", Http1, STATIC, cache_miss).times(8, 60),
    workload("cache hits", Http1, STATIC, cache_hit).times(12, 200),
    workload("cache misses of HTTP/2", Http2, STATIC, cache_miss).times(4, 50),
    workload("cache hits of HTTP/2", Http2, STATIC, cache_hit).times(4, 150),
    workload("cache revalidation", Http1, STATIC, revalidation).times(4, 50),
];

/// Connections of one protocol to one host.
pub(crate) struct Workload {
    pub(crate) name: &'static str,
    pub(crate) protocol: Protocol,
    pub(crate) host: &'static str,
    /// The request with this number, counted over all connections of the workload.
    pub(crate) call: fn(usize) -> Call,
    pub(crate) connections: usize,
    /// On each connection.
    pub(crate) requests: usize,
}

/// A request, and what its response must look like.
pub(crate) struct Call {
    pub(crate) method: &'static str,
    pub(crate) path: String,
    pub(crate) headers: Vec<(&'static str, &'static str)>,
    pub(crate) upload: Upload,
    pub(crate) status: u16,
    /// Of the response's body before compression, if the target decides it.
    pub(crate) size: Option<usize>,
    /// Headers or trailers of the response, each with a part of its value.
    pub(crate) expected: Vec<(&'static str, &'static str)>,
}

#[derive(Clone, Copy)]
pub(crate) enum Upload {
    Sized(usize),
    Streamed(usize),
}

impl Workload {
    const fn times(self, connections: usize, requests: usize) -> Workload {
        Workload { connections, requests, ..self }
    }
}

impl Call {
    fn get(folder: &str, size: usize, kind: &str, headers: Headers) -> Call {
        Call {
            method: "GET",
            path: format!("{folder}/{size}.{kind}"),
            headers: headers.to_vec(),
            upload: Upload::Sized(0),
            status: 200,
            size: Some(size),
            expected: Vec::new(),
        }
    }

    fn post(self, upload: Upload, media_type: &'static str) -> Call {
        Call { method: "POST", upload, ..self }.with("content-type", media_type)
    }

    fn with(mut self, name: &'static str, value: &'static str) -> Call {
        self.headers.push((name, value));
        self
    }

    fn query(self, query: &str) -> Call {
        Call { path: format!("{}?{query}", self.path), ..self }
    }

    fn expecting(mut self, name: &'static str, part: &'static str) -> Call {
        self.expected.push((name, part));
        self
    }

    /// For a response whose body does not have the size in the path.
    fn answered(self, status: u16) -> Call {
        Call { status, size: None, ..self }
    }
}

const fn workload(
    name: &'static str,
    protocol: Protocol,
    host: &'static str,
    call: fn(usize) -> Call,
) -> Workload {
    Workload { name, protocol, host, call, connections: 1, requests: 1 }
}

/// A size in the range, which differs from one request to the next.
fn size_between(least: usize, most: usize, number: usize) -> usize {
    least + number * 7_919 % (most - least)
}

fn small(number: usize) -> Call {
    let size = size_between(20, 3_000, number);
    match number % 5 {
        0 => Call { path: "/".to_string(), ..Call::get("", DEFAULT_SIZE, "", MINIMAL) },
        1 => Call::get("/status", size, "txt", PROGRAM),
        2 => Call::get("/files", size, "bin", PROGRAM).query("v=3"),
        3 => Call::get("/orders", size, "json", LIBRARY).query(&format!("page={number}&limit=20")),
        _ => Call::get(&format!("/users/{number}"), size, "json", LIBRARY),
    }
}

/// The only request of its connection.
fn last(number: usize) -> Call {
    if number.is_multiple_of(2) { small(number).with("connection", "close") } else { small(number) }
}

fn page(number: usize) -> Call {
    let size = size_between(500, 20_000, number);
    let call = match number % 10 {
        0 => Call::get("/img", size, "png", BROWSER)
            .with("if-none-match", "\"5f3a9c\"")
            .answered(304),
        1 => Call { status: 404, ..Call::get("/old", 150, "missing", BROWSER) },
        2 => Call { method: "HEAD", size: Some(0), ..Call::get("/img", size, "png", BROWSER) },
        3..6 => Call::get("/search", size, "php", BROWSER).query("q=caf%C3%A9+table"),
        _ => Call::get("/products", size, "html", BROWSER),
    };
    call.with("accept-encoding", CODINGS[0]).with("connection", "keep-alive")
}

fn large(number: usize) -> Call {
    let size = size_between(20_000, 250_000, number);
    match number % 20 {
        0 => Call::get("/video", MAX_SIZE / 2, "bin", PROGRAM),
        1..4 => Call::get("/export", size, "php", LIBRARY),
        4..12 => Call::get("/img", size, "png", BROWSER),
        _ => Call::get("/files", size, "bin", MINIMAL),
    }
}

fn upload(number: usize) -> Call {
    let upload = match number % 20 {
        0 => Upload::Sized(MAX_SIZE),
        1..3 => Upload::Sized(size_between(70_000, 400_000, number)),
        3..6 => Upload::Streamed(size_between(1_000, 100_000, number)),
        _ => Upload::Sized(size_between(50, 8_000, number)),
    };
    Call::get("/orders", 120, "json", LIBRARY).post(upload, "application/json")
}

fn site(number: usize) -> Call {
    let compressed = |call: Call| call.expecting("content-encoding", "");
    let call = match number % 25 {
        0 => return Call::get("/.git", 0, "txt", PROGRAM).answered(403),
        1 => compressed(Call::get("/app", size_between(10_000, 50_000, number), "js", BROWSER)),
        2 => compressed(Call::get("/search", size_between(2_000, 15_000, number), "php", BROWSER)),
        3..8 => compressed(Call::get("/news", size_between(1_100, 6_000, number), "html", BROWSER)),
        8..15 => Call::get("/img", size_between(300, 12_000, number), "png", BROWSER),
        _ => Call::get("/cart", size_between(50, 900, number), "json", BROWSER).query("items=3"),
    };
    call.with("accept-encoding", CODINGS[number % CODINGS.len()])
        .expecting("strict-transport-security", "max-age")
}

fn api(number: usize) -> Call {
    let get = |folder| Call::get(folder, size_between(100, 4_000, number), "json", LIBRARY);
    match number % 16 {
        0 => get("/moved").answered(308).expecting("location", "/v1/"),
        1 => get("/ping").answered(200),
        2 => get("/v2").with("origin", "https://www.example.test"),
        3 => get("/v2").post(Upload::Sized(700), "application/json"),
        4..6 => get("/v2"),
        6..8 => get("/editor").expecting("set-cookie", "editor-at="),
        8..10 => get("/tls"),
        10..12 => get("/tls-http1"),
        12 => get("/tenants/17/reports"),
        _ => get("/v1").query("fields=id,name"),
    }
}

/// A node does not parse the messages, so they are arbitrary bytes.
fn grpc(number: usize) -> Call {
    let size = if number.is_multiple_of(20) { 40_000 } else { size_between(20, 900, number) };
    Call::get("/shop.v1.Cart", size, "grpc", &[("te", "trailers"), ("grpc-timeout", "120S")])
        .with("user-agent", "grpc-go/1.76.0")
        .post(Upload::Streamed(size_between(20, 400, number)), "application/grpc")
        .expecting("grpc-status", "0")
}

fn websocket(_number: usize) -> Call {
    Call::get("/chat", 0, "ws", PROGRAM)
        .with("connection", "Upgrade")
        .with("upgrade", "websocket")
        .with("sec-websocket-version", "13")
        .with("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ==")
        .answered(101)
}

fn asset(number: usize) -> Call {
    let most = if number.is_multiple_of(10) { 150_000 } else { 8_000 };
    let headers = [MINIMAL, PROGRAM, BROWSER][number % 3];
    Call::get(&format!("/img/{number}"), size_between(200, most, number), "png", headers)
}

fn cache_miss(number: usize) -> Call {
    asset(number).expecting("cache-status", "fwd=")
}

/// Requests the first 200 responses that [`cache_miss`] has stored for the same scheme.
fn cache_hit(number: usize) -> Call {
    let call = asset(number % 200).expecting("cache-status", "hit");
    match number % 23 {
        0..2 => call.with("if-none-match", "\"5f3a9c\"").answered(304),
        2 => Call { status: 206, size: Some(100), ..call.with("range", "bytes=0-99") },
        _ => call,
    }
}

fn revalidation(number: usize) -> Call {
    Call::get(&format!("/icons/{}", number % 10), 900, "ico", PROGRAM).expecting("cache-status", "")
}
