//! Commands never drop the fields of a later release. The orchestrator is a mock with one such rule.

use std::process::Output;

use axum::Router;
use axum::body::Body;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue};
use http_body_util::{BodyExt, Full};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

use crate::harness::run;

/// Field 900, a varint.
const LATER_FIELD: [u8; 3] = [0xa0, 0x38, 0x01];
const TARGET: &str = "http://127.0.0.1:9";

#[test]
fn exports_and_rename_fail_on_later_field() {
    let later = MockOrchestrator::start(&LATER_FIELD);
    let current = MockOrchestrator::start(&[]);

    for words in ["get shop", "get shop -o json", "rule list -o yaml"] {
        assert!(String::from_utf8_lossy(&current.run(words).stdout).contains(TARGET), "{words}");
    }
    for words in ["get shop", "get shop -o json", "rule list -o yaml", "rule rename shop new"] {
        let output = later.run(words);

        let said = String::from_utf8_lossy(&output.stderr);
        assert!(said.contains("shop has fields of a later release"), "{words}: {said}");
        assert_eq!(output.status.code(), Some(1), "{words}");
        assert!(output.stdout.is_empty(), "{words}");
    }
    assert!(later.run("rule list").status.success(), "the table is not an export");
}

#[test]
fn diff_shows_that_later_field_would_be_removed() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, format!("id: shop\ndata: {{ targets: ['{TARGET}'] }}\n")).unwrap();
    let diff = format!("diff {}", file.path().display());

    let current = MockOrchestrator::start(&[]).run(&diff);
    let later = MockOrchestrator::start(&LATER_FIELD).run(&diff);

    assert_eq!(current.status.code(), Some(0));
    assert_eq!(later.status.code(), Some(3));
    let shown = String::from_utf8_lossy(&later.stdout);
    assert!(shown.lines().any(|it| it.starts_with("  - ") && it.contains("later")), "{shown}");
}

/// Responds to every call with the rule `shop`.
struct MockOrchestrator {
    url: String,
    _runtime: Runtime,
}

impl MockOrchestrator {
    /// `more` is appended to the encoded target of the rule.
    fn start(more: &[u8]) -> MockOrchestrator {
        let target = [&field(1, TARGET.as_bytes()), more].concat();
        let rule = [field(1, b"shop"), field(2, &field(3, &target))].concat();
        let message = field(1, &field(1, &rule));
        let length = u32::try_from(message.len()).unwrap().to_be_bytes();
        let frame = Bytes::from([&[0][..], &length, &message].concat());

        let router = Router::new().fallback(async move |_: Bytes| {
            let mut trailers = HeaderMap::new();
            trailers.insert("grpc-status", HeaderValue::from_static("0"));
            let body = Full::new(frame).with_trailers(async { Some(Ok(trailers)) });
            ([("content-type", "application/grpc")], Body::new(body))
        });

        let runtime = Runtime::new().unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        runtime.spawn(axum::serve(listener, router).into_future());
        MockOrchestrator { url, _runtime: runtime }
    }

    fn run(&self, words: &str) -> Output {
        run(&Vec::from_iter(words.split(' ').chain(["--orchestrator", &self.url])))
    }
}

/// Encodes a short length-delimited protobuf field.
fn field(number: u8, content: &[u8]) -> Vec<u8> {
    [&[number << 3 | 2, u8::try_from(content.len()).unwrap()], content].concat()
}
