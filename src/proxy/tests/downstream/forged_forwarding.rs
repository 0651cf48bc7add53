//! A client cannot change its address, scheme or access by sending forwarding headers, to which a
//! trusted proxy then appends.

use std::io::Write;

use proptest::prelude::*;
use proptest::sample::select;
use serde_json::json;
use tradewind_model::network::Network;
use tradewind_rules::documents::document::rule_data_from_json;

use crate::tests::test_proxy::{Setup, TestProxy, field, read_all, status};

const ALLOWED_CLIENT: &str = "198.51.100.7";
const DENIED_CLIENT: &str = "203.0.113.9";

/// Pieces of header syntax, which random bytes would hardly ever form.
const FRAGMENTS: [&str; 14] = [
    "\"",
    "\\",
    ",",
    ";",
    " ",
    "ä",
    "for=",
    "proto=",
    "host=\"",
    "http",
    "https",
    "unknown",
    "127.0.0.1",
    ALLOWED_CLIENT,
];

/// What the node has concluded about a request.
#[derive(Debug, PartialEq)]
struct Conclusion {
    status: u16,
    address: Option<String>,
    scheme: Option<String>,
}

/// The lines that a client sends for one header.
#[derive(Clone, Debug, Default)]
struct ForgedHeader {
    lines: Vec<Vec<u8>>,
    /// Whether the proxy extends the client's last line instead of adding one.
    is_extended: bool,
}

fn forged_header() -> impl Strategy<Value = ForgedHeader> {
    let byte = prop_oneof![Just(b'\t'), 0x20..0x7f_u8, 0x80..=0xff_u8];
    let piece = prop_oneof![
        select(&FRAGMENTS[..]).prop_map(|fragment| fragment.as_bytes().to_vec()),
        prop::collection::vec(byte, 1..4),
    ];
    let line = prop::collection::vec(piece, 0..8).prop_map(|pieces| pieces.concat());
    (prop::collection::vec(line, 0..3), any::<bool>())
        .prop_map(|(lines, is_extended)| ForgedHeader { lines, is_extended })
}

/// The headers of one or two proxies that report this client, in each style. A header without a
/// value is passed on as the client has sent it.
fn reports(client: &str, scheme: &str) -> [[(&'static str, Option<String>); 3]; 4] {
    let headers = |addresses: Option<String>, schemes, elements| {
        [("x-forwarded-for", addresses), ("x-forwarded-proto", schemes), ("forwarded", elements)]
    };
    let element = format!("for={client};host=\"a,b\\\"\";proto={scheme}");
    [
        headers(Some(client.to_owned()), Some(scheme.to_owned()), None),
        headers(Some(format!("{client}, 127.0.0.2")), Some(format!("{scheme}, http")), None),
        headers(None, None, Some(element.clone())),
        headers(None, None, Some(format!("{element}, for=\"127.0.0.2:80\";proto=http"))),
    ]
}

/// Starts a node that admits its trusted proxies and one client, and reports what it has derived.
fn start_node() -> TestProxy {
    let derived = [
        json!({ "name": "x-address", "template": "{clientAddress}" }),
        json!({ "name": "x-scheme", "template": "{scheme}" }),
    ];
    let filters = json!([
        { "access": { "allow": [{ "clientAddress": ["127.0.0.0/8", ALLOWED_CLIENT] }] } },
        { "responseHeaders": { "set": derived } },
    ]);
    let rule = rule_data_from_json("one", &json!({ "filters": filters, "respond": {} })).unwrap();

    let trusted_proxies = vec![Network::parse("127.0.0.0/8").unwrap()];
    TestProxy::set_up(rule.rule, Setup { trusted_proxies, ..Setup::default() })
}

fn ask(node: &TestProxy, report: &[(&str, Option<String>)], forged: &[ForgedHeader]) -> Conclusion {
    let mut request = b"GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n".to_vec();
    for ((name, reported), forged) in report.iter().zip(forged) {
        let mut lines = forged.lines.clone();
        match (reported, lines.last_mut()) {
            (Some(reported), Some(last)) if forged.is_extended => {
                last.extend(format!(", {reported}").bytes());
            }
            (Some(reported), _) => lines.push(reported.clone().into_bytes()),
            // `X-Forwarded-For` takes precedence, so a proxy that does not write it must remove it.
            (None, _) if *name == "x-forwarded-for" => lines.clear(),
            (None, _) => {}
        }

        for line in lines {
            request.extend([name.as_bytes(), b": ", &line, b"\r\n"].concat());
        }
    }
    request.extend(b"\r\n");

    let mut client = node.client();
    client.write_all(&request).unwrap();
    let response = read_all(&mut client);
    Conclusion {
        status: status(&response),
        address: field(&response, "x-address").map(str::to_owned),
        scheme: field(&response, "x-scheme").map(str::to_owned),
    }
}

#[test]
fn forged_forwarding_headers_cannot_spoof_address_or_scheme() {
    let node = start_node();

    proptest!(|(
        forged in [forged_header(), forged_header(), forged_header()],
        scheme in select(&["http", "https"][..]),
    )| {
        for (client, status) in [(ALLOWED_CLIENT, 200), (DENIED_CLIENT, 403)] {
            for report in reports(client, scheme) {
                let honest = ask(&node, &report, &<[ForgedHeader; 3]>::default());

                prop_assert_eq!(honest.status, status);
                if status == 200 {
                    prop_assert_eq!(honest.address.as_deref(), Some(client));
                    prop_assert_eq!(honest.scheme.as_deref(), Some(scheme));
                }
                prop_assert_eq!(ask(&node, &report, &forged), honest, "{:?}", report);
            }
        }
    });
}

#[test]
fn client_with_invalid_address_does_not_inherit_proxy_permissions() {
    let node = start_node();

    for header in ["x-forwarded-for: ä", "x-forwarded-for: unknown", "forwarded: for=_hidden"] {
        let response = node.raw(&format!("GET / HTTP/1.0\r\nhost: a\r\n{header}\r\n\r\n"));

        assert_eq!(status(&response), 403, "{header}");
    }
}
