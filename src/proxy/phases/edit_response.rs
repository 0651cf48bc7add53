//! Applies the filters that edit the headers of a response.

use http::Response;
use http::header::ORIGIN;
use tradewind_rules::filters::vary_by;

use crate::exchange::Exchange;
use crate::exchange::body::response::ProxyBody;
use crate::transport::failure::RequestFailure;

/// Applies the response header and CORS filters. `failure` is set if the response is an error of
/// this node.
pub(crate) fn apply(
    exchange: &Exchange,
    response: &mut Response<ProxyBody>,
    failure: Option<RequestFailure>,
) {
    let Some(filters) = exchange.filters() else { return };

    if failure.is_none() {
        exchange.edit(&filters.response, response.headers_mut());
    }

    if let Some(cors) = filters.cors.applying(&exchange.input).next() {
        cors.edit(response.headers_mut(), &exchange.parts.headers);
    }
    if filters.cors_depends_on_origin {
        vary_by(response.headers_mut(), &ORIGIN);
    }
}
