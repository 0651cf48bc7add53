//! TLS passthrough. A connection for a passed host goes through the phases as one request for a tunnel,
//! so that sites, limits, target selection and relays apply unchanged.

use std::rc::Rc;

use bytes::Bytes;
use http::header::{HOST, HeaderValue};
use http::{Method, Request, Uri, Version};
use tradewind_model::reports::refusal::RefusalCause;
use tradewind_platform::telemetry::refusals::Refusal;
use tradewind_platform::telemetry::request_record::PASSED_TLS;

use crate::exchange::Exchange;
use crate::exchange::client::Client;
use crate::exchange::upgrade::UpgradeRequest;
use crate::exchange::worker::Worker;
use crate::phases::{observe, refusal};
use crate::routes::active::RouteTraffic;
use crate::transport::client_body::ClientBody;
use crate::transport::failure::Failure;

/// The path of that request. A `ready` rule may have `/`.
const PATH: &str = "/.tradewind/passthrough";

/// Begins the exchange for a connection with this server name.
pub(crate) fn begin(worker: Rc<Worker>, client: Rc<Client>, name: &str) -> Option<Exchange> {
    let logged = Request::connect(name).version(PASSED_TLS).body(()).ok()?.into_parts().0;
    let mut exchange = Exchange::begin(worker, client, logged, ClientBody::Empty);
    observe::begin(&mut exchange);
    // A relay gets it as an ordinary upgrade.
    let parts = &mut exchange.parts;
    (parts.method, parts.version) = (Method::GET, Version::HTTP_11);
    parts.uri = Uri::from_static(PATH);
    parts.headers.insert(HOST, HeaderValue::from_str(name).ok()?);
    exchange.upgrade = UpgradeRequest::Bytes(Bytes::new());
    Some(exchange)
}

/// Gives only connections to a rule with `passthrough`, and only requests to any other rule. Closes a
/// connection that a site would protect by its requests.
pub(crate) fn check(exchange: &Exchange) -> Result<(), Failure> {
    let Some(route) = &exchange.route else { return Ok(()) };
    let policy = &route.payload.policy;
    match (policy.passthrough.is_some(), exchange.upgrade.is_bytes()) {
        (true, false) => Err(Failure::PassedThrough),
        // The rules have changed since the hello.
        (false, true) if route.forwards() => Err(Failure::Misdirected),
        (false, _) => Ok(()),
        (true, true) => {
            let closing = policy.closed_by(&exchange.match_input(&exchange.url()));
            let Some((site, filter)) = closing else { return Ok(()) };
            let refusal = Refusal { cause: RefusalCause::Access, filter: Some(filter) };
            refusal::record(exchange, refusal, Some(site));
            Err(Failure::Closed)
        }
    }
}
