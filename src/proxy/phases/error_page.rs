//! The response to a failure of this node.

use http::{Response, Version};

use crate::exchange::body::response::ProxyBody;
use crate::exchange::{Exchange, error_page, grpc, reply};
use crate::transport::failure::RequestFailure;

/// Builds the response to a failure, with the rule's error page if it has one.
pub(crate) fn render(exchange: &Exchange, failure: RequestFailure) -> Response<ProxyBody> {
    exchange.recorder.fails(failure);
    if failure == RequestFailure::Internal {
        tracing::error!("internal proxy error");
    }

    let as_json = reply::wants_json(&exchange.parts.headers);
    let mut response = reply::failed(failure, &exchange.worker.node, as_json);
    if let Some(filters) = exchange.filters() {
        exchange.edit(&filters.own_errors, response.headers_mut());
    }

    if let Some(page) = error_page::replace_own(exchange, failure, response.headers_mut()) {
        *response.body_mut() = page;
    }
    if failure == RequestFailure::Closed {
        *response.body_mut() = ProxyBody::Closed;
    }

    response
}

/// Converts an error response to its form in HTTP/2, HTTP/3 or gRPC, if that differs from HTTP/1.1.
pub(crate) fn convert_for_streams(
    exchange: &Exchange,
    response: &mut Response<ProxyBody>,
    failure: Option<RequestFailure>,
) {
    let Some(failure) = failure else { return };
    if exchange.parts.version < Version::HTTP_2 {
        return;
    }

    if failure == RequestFailure::Refused {
        // Refuse the stream instead of responding. The client may then send the request again,
        // whatever its method.
        *response.body_mut() = ProxyBody::Refused;
    } else if let Some(call) = exchange.call {
        let overdue = call.timeout.is_some_and(|timeout| exchange.begun().elapsed() >= timeout);
        grpc::convert_error(response, failure, overdue);
    }
}
