//! Responses that are compressed on their way to the client.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::json;

use super::bed::{Bed, Origin, field, read_until};
use crate::model::rule::Rule;
use crate::wire::rules::document::rule_data_from_json;

fn rule(origin: &Origin) -> Rule {
    let data = json!({ "filters": [{ "compression": {} }],
                       "targets": [{ "url": format!("http://{}", origin.address) }] });
    rule_data_from_json("one", &data).unwrap().rule
}

fn line(number: usize) -> String {
    format!("line {number} of a page that is long\n")
}

fn page(head: &str, stream: &mut TcpStream) -> bool {
    let text: String = (0..20_000).map(line).collect();
    let fields = "content-type: text/html\r\netag: \"1\"\r\naccept-ranges: bytes";
    let answer = format!("HTTP/1.1 200 OK\r\n{fields}\r\ncontent-length: {}\r\n\r\n", text.len());
    let body = if head.starts_with("HEAD") { "" } else { &text };
    stream.write_all(format!("{answer}{body}").as_bytes()).is_ok()
}

fn ask(bed: &Bed, method: &str, accepted: &str) -> (String, Vec<u8>) {
    let mut client = bed.client();
    let request = format!("{method} / HTTP/1.0\r\nhost: a\r\naccept-encoding: {accepted}\r\n\r\n");
    client.write_all(request.as_bytes()).unwrap();
    let head = read_until(&mut client, "\r\n\r\n").unwrap();
    let mut body = Vec::new();
    client.read_to_end(&mut body).unwrap();
    (head, body)
}

#[test]
fn a_page_arrives_as_the_target_sent_it() {
    let origin = Origin::start(page);
    let bed = Bed::start(rule(&origin));
    let expected: String = (0..20_000).map(line).collect();
    for (accepted, coding) in [("gzip", "gzip"), ("br, gzip", "br"), ("zstd, br, gzip", "zstd")] {
        let (head, body) = ask(&bed, "GET", accepted);
        assert_eq!(field(&head, "content-encoding"), Some(coding), "{head}");
        assert_eq!(field(&head, "etag"), Some("W/\"1\""));
        assert_eq!(
            (field(&head, "vary"), field(&head, "accept-ranges")),
            (Some("accept-encoding"), None)
        );
        let mut read = String::new();
        match coding {
            "gzip" => flate2::read::GzDecoder::new(&*body).read_to_string(&mut read),
            "br" => brotli::Decompressor::new(&*body, 4_096).read_to_string(&mut read),
            _ => zstd::stream::read::Decoder::new(&*body).unwrap().read_to_string(&mut read),
        }
        .unwrap();
        assert!(read == expected && body.len() < expected.len() / 5, "{coding}: {}", body.len());
        let (of_head, body) = ask(&bed, "HEAD", accepted);
        assert_eq!(field(&of_head, "content-encoding"), Some(coding));
        assert!(body.is_empty() && field(&of_head, "content-length").is_none(), "{of_head}");
    }
    let (head, body) = ask(&bed, "GET", "identity");
    assert!(body == expected.as_bytes() && field(&head, "vary") == Some("accept-encoding"));
}

/// Sends a line, and the rest only when the test has ended.
fn slow(_: &str, stream: &mut TcpStream) -> bool {
    let head = "HTTP/1.1 200 OK\r\ncontent-type: text/plain\r\ntransfer-encoding: chunked\r\n\r\n";
    let _ = stream.write_all(format!("{head}7\r\nfirst \n\r\n").as_bytes());
    std::thread::sleep(Duration::from_secs(60));
    false
}

#[test]
fn what_has_come_is_not_held_back() {
    let origin = Origin::start(slow);
    let bed = Bed::start(rule(&origin));
    let mut client = bed.client();
    client.write_all(b"GET / HTTP/1.0\r\nhost: a\r\naccept-encoding: gzip\r\n\r\n").unwrap();
    let head = read_until(&mut client, "\r\n\r\n").unwrap();
    assert_eq!(field(&head, "content-encoding"), Some("gzip"));
    let mut read = [0; 7];
    flate2::read::GzDecoder::new(&mut client).read_exact(&mut read).unwrap();
    assert_eq!(&read, b"first \n");
}
