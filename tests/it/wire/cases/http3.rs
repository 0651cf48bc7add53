//! The cases that have a meaning over HTTP/3: its requests differ from those of other versions only in how
//! they are written, and how targets respond does not depend on the client.

use crate::wire::case::{Case, Step};
use crate::wire::message::{self, Message};

/// The cases for a client of HTTP/3.
pub fn cases() -> Vec<Case> {
    let cases = super::all().into_iter().filter(has_equivalent);
    // What the library for HTTP/2 accepts from clients does not matter here, and only HTTP/1.1 clients
    // go without early hints.
    let applies = |case: &Case| {
        (!case.http2 || case.name.starts_with("h2-origin-") && case.name.contains("-a-space"))
            && case.name != "interim-103-is-passed-on"
    };
    let departure = |case: &Case| if applies(case) { case.departure } else { None };
    cases.map(|case| Case { departure: departure(&case), ..case }).collect()
}

fn has_equivalent(case: &Case) -> bool {
    if OF_OTHER_VERSIONS.iter().any(|(name, _)| *name == case.name) {
        return false;
    }
    case.http2
        || case.steps.iter().all(|step| match step {
            Step::Send(bytes) => are_plain_requests(bytes),
            Step::HalfClose => false,
            _ => true,
        })
}

/// Whether these are complete requests without connection-specific headers.
fn are_plain_requests(mut bytes: &[u8]) -> bool {
    while !bytes.is_empty() {
        match message::request(bytes) {
            Ok(Some(request)) if is_plain(&request) => bytes = &bytes[request.length..],
            _ => return false,
        }
    }
    true
}

fn is_plain(request: &Message) -> bool {
    let only = |name, allowed: &[&str]| {
        request.fields.list(name).iter().all(|value| allowed.contains(&&value[..]))
    };
    let own = ["keep-alive", "proxy-connection", "upgrade", "expect"];
    request.start.ends_with("HTTP/1.1")
        && request.target().starts_with('/')
        && only("connection", &["te"])
        && only("te", &["trailers"])
        && !own.iter().any(|name| request.fields.has(name))
}

/// Cases without an equivalent, and why.
pub const OF_OTHER_VERSIONS: [(&str, &str); 20] = [
    ("via-is-added", "it names the version"),
    ("via-comes-last", "it names the version"),
    ("h2-via-names-the-version", "it names the version"),
    ("forwarded-proto-is-not-believed", "the scheme is always https"),
    ("host-of-version-6", "the certificate has no addresses"),
    ("field-endless", "the connection goes on"),
    ("fields-without-number", "the connection goes on"),
    ("h2-ping-is-answered", "pings are frames of QUIC"),
    ("h2-unknown-frame", "a connection has its settings once"),
    ("h2-trailers-without-end", "the end may follow"),
    ("h2-without-settings", "settings may arrive later than requests"),
    ("h2-head-on-an-even-stream", "numbers of streams are a matter of QUIC"),
    ("h2-malformed-head-on-an-even-stream", "numbers of streams are a matter of QUIC"),
    ("h2-stream-that-goes-back", "numbers of streams are a matter of QUIC"),
    ("h2-reset-of-an-idle-stream", "it may open a stream"),
    ("h2-length-then-reset", "a reset overtakes what was sent before"),
    ("h2-continuation-of-nothing", "heads are not divided"),
    ("h2-head-between-others", "heads are not divided"),
    ("h2-head-without-end", "heads say their length"),
    ("h2-padding-too-long", "there is no padding"),
];
