//! TLS passthrough and TCP. Such a connection goes through the phases as one request for a tunnel,
//! so that sites, limits, target selection and relays apply unchanged.

use std::rc::Rc;

use bytes::Bytes;
use http::header::{HOST, HeaderValue};
use http::{Method, Request, Uri, Version, uri};
use tradewind_model::reports::refusal::RefusalCause;
use tradewind_model::rule::passthrough::Carried;
use tradewind_telemetry::refusals::LoggedRefusal;
use tradewind_telemetry::request_record::PASSED_TLS;

use crate::exchange::Exchange;
use crate::exchange::client::Client;
use crate::exchange::upgrade::UpgradeRequest;
use crate::exchange::worker::Worker;
use crate::phases::{observe, refusal};
use crate::routes::active::RouteTraffic;
use crate::transport::bodies::client_body::ClientBody;
use crate::transport::failure::RequestFailure;

/// The path of the synthetic request that represents a connection. It is not `/`, which a `ready`
/// rule may match.
const PATH: &str = "/.tradewind/passthrough";

/// Begins the exchange for a connection with this server name.
pub(crate) fn begin(
    worker: Rc<Worker>,
    client: Rc<Client>,
    name: Option<&str>,
    carried: Carried,
) -> Option<Exchange> {
    let mut uri = uri::Parts::default();
    uri.authority = name.map(str::parse).transpose().ok()?;
    let logged = Request::connect(uri).version(PASSED_TLS).body(()).ok()?.into_parts().0;

    let mut exchange = Exchange::begin(worker, client, logged, ClientBody::Empty);
    exchange.recorder.carries(carried);
    observe::begin(&mut exchange);

    // The request is reshaped so that a relay receives it as an ordinary upgrade.
    let parts = &mut exchange.parts;
    parts.method = Method::GET;
    parts.uri = Uri::from_static(PATH);
    // Only HTTP/1.0 allows requests without a host.
    parts.version = Version::HTTP_10;
    if let Some(name) = name {
        parts.version = Version::HTTP_11;
        parts.headers.insert(HOST, HeaderValue::from_bytes(name.as_bytes()).ok()?);
    }

    exchange.upgrade = UpgradeRequest::Bytes(Bytes::new());
    Some(exchange)
}

/// Ensures that a rule with `passthrough` or `tcp` receives only connections, and any other rule
/// only requests. Closes a connection if a site's protection would need to see its requests.
pub(crate) fn check(exchange: &Exchange) -> Result<(), RequestFailure> {
    let Some(route) = &exchange.route else { return Ok(()) };
    let policy = &route.payload.policy;
    match (policy.passthrough.is_some(), exchange.upgrade.is_bytes()) {
        (true, false) => Err(RequestFailure::PassedThrough),
        // The host's rule passed connections through when the TLS `ClientHello` arrived, but the
        // rules have changed since.
        (false, true) if route.forwards() => Err(RequestFailure::Misdirected),
        (false, _) => Ok(()),
        (true, true) => {
            let closing = policy.closed_by(&exchange.match_input(&exchange.url()));
            let Some((site, filter)) = closing else { return Ok(()) };

            let refusal = LoggedRefusal { cause: RefusalCause::Access, filter: Some(filter) };
            refusal::record(exchange, refusal, Some(site));
            Err(RequestFailure::Closed)
        }
    }
}
