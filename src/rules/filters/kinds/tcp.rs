//! `tcp`: forwards connections without reading a ClientHello, or after the node terminates TLS.

use std::sync::Arc;

use tradewind_model::limits::CONDITIONS;
use tradewind_model::rule::Filter;
use tradewind_model::rule::passthrough::{Carried, Passthrough};

use super::passthrough;
use crate::filters::{FilterKind, ReadContext};
use crate::syntax::problems::{Findings, InvalidValue, ProblemCode, quoted};
use crate::syntax::section::Section;

pub const KIND: FilterKind = FilterKind {
    name: "tcp",
    read,
    describe: |filter| passthrough::describe(filter, "tcp"),
    ..passthrough::KIND
};

/// The longest ALPN protocol name (RFC 7301, section 3.1).
const MAX_PROTOCOL_BYTES: usize = 255;

fn read(
    settings: &mut Section<'_>,
    _: &mut ReadContext<'_>,
    findings: &mut Findings,
) -> Option<Filter> {
    let proxy_protocol = settings.flag("proxyProtocol", findings).unwrap_or_default();
    let terminate_tls = settings.flag("terminateTls", findings);
    let terminates = terminate_tls.unwrap_or_default();
    let alpn = settings.read_list("alpn", CONDITIONS, protocol, findings);
    let answers_postgres = passthrough::answers_postgres(settings, findings);

    // An invalid `terminateTls` has been reported, and may have been meant as true.
    let is_invalid = terminate_tls.is_none() && settings.has("terminateTls");
    for (key, is_given) in [("alpn", !alpn.is_empty()), ("startTls", answers_postgres)] {
        if is_given && !terminates && !is_invalid {
            let error = InvalidValue::new("has no effect without TLS").code(ProblemCode::Conflict);
            findings.add(&settings.pointer_to(key), error.hint("add terminateTls: true"));
        }
    }

    let carried = if terminates { Carried::TerminatedTls } else { Carried::Tcp };
    Some(Filter::Other(Arc::new(Passthrough { carried, alpn, proxy_protocol, answers_postgres })))
}

fn protocol(text: &str) -> Result<String, InvalidValue> {
    if (1..=MAX_PROTOCOL_BYTES).contains(&text.len())
        && text.bytes().all(|it| it.is_ascii_graphic())
    {
        return Ok(text.to_owned());
    }
    let error = InvalidValue::new(format!("{} is not a valid protocol name", quoted(text)));
    Err(error.hint("use the ALPN name that clients send, such as mqtt or postgresql"))
}
