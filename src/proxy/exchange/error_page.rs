//! Own pages in place of errors, where a rule has them: of errors of the proxy itself, and of those that a
//! target responds with.

use bytes::Bytes;
use http::header::{
    ACCEPT_RANGES, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_LENGTH,
    CONTENT_LOCATION, CONTENT_TYPE, ETAG, HeaderMap, HeaderName, HeaderValue, LAST_MODIFIED,
};
use http::{StatusCode, request};

use crate::filters::{ErrorResponse, FilterInput, ReplaceError, Stage};
use crate::proxy::exchange::body::response::ProxyBody;
use crate::proxy::exchange::grpc;
use crate::proxy::exchange::reply;
use crate::proxy::transport::headers::REQUEST_ID;

/// Pages of the rule that takes a request.
pub(crate) struct ErrorPages<'r> {
    pub(crate) stage: &'r Stage<dyn ReplaceError>,
    pub(crate) input: &'r FilterInput,
    pub(crate) request: &'r request::Parts,
    /// Made here when the client sent none.
    pub(crate) request_id: Option<&'r HeaderValue>,
}

impl ErrorPages<'_> {
    /// The body in place of an error of the proxy, which `detail` describes; sets the headers for it.
    pub(crate) fn replace_own(
        &self,
        status: StatusCode,
        detail: &str,
        headers: &mut HeaderMap,
    ) -> Option<ProxyBody> {
        let as_json = reply::wants_json(&self.request.headers);
        self.replace(status, (detail, false, as_json), headers)
    }

    /// The same for a response of a target. One in JSON stays, if the client asked for that.
    pub(crate) fn replace_targets(
        &self,
        status: StatusCode,
        headers: &mut HeaderMap,
    ) -> Option<ProxyBody> {
        let is_error = status.is_client_error() || status.is_server_error();
        if self.stage.is_empty() || !is_error {
            return None;
        }
        let as_json = reply::wants_json(&self.request.headers);
        let kind = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
        if as_json && kind.is_some_and(|kind| kind.contains("json")) {
            return None;
        }
        let detail = status.canonical_reason().unwrap_or("Error");
        self.replace(status, (detail, true, as_json), headers)
    }

    fn replace(
        &self,
        status: StatusCode,
        (detail, of_target, as_json): (&str, bool, bool),
        headers: &mut HeaderMap,
    ) -> Option<ProxyBody> {
        if self.stage.is_empty() || grpc::is_call(self.request) {
            return None;
        }
        let request_id = self.request_id.or_else(|| self.request.headers.get(REQUEST_ID));
        let request_id = request_id.and_then(|id| id.to_str().ok()).unwrap_or_default();
        let error = ErrorResponse { status, of_target, as_json, detail, request_id };
        let page = self.stage.applying(self.input).find_map(|filter| filter.page(&error))?;
        for name in OF_THE_BODY {
            headers.remove(name);
        }
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(page.content_type));
        Some(ProxyBody::full(Bytes::from(page.body)))
    }
}

/// Fields that describe the body that is replaced.
const OF_THE_BODY: [HeaderName; 8] = [
    ACCEPT_RANGES,
    CACHE_CONTROL,
    CONTENT_ENCODING,
    CONTENT_LANGUAGE,
    CONTENT_LENGTH,
    CONTENT_LOCATION,
    ETAG,
    LAST_MODIFIED,
];
