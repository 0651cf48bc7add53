//! Answers the challenges of certificate authorities, before any rule is looked at.

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderValue};
use http::{Method, Response, request};

use crate::proxy::exchange::body::response::ProxyBody;
use crate::proxy::exchange::url;
use crate::proxy::exchange::worker::Worker;
use crate::proxy::phases::acme::challenges;

impl Worker {
    /// The answer to a challenge for a name whose certificates the fleet orders.
    pub(crate) fn challenge(&self, parts: &request::Parts) -> Option<Response<ProxyBody>> {
        let token = parts.uri.path().strip_prefix(challenges::PATH)?;
        if !matches!(parts.method, Method::GET | Method::HEAD) {
            return None;
        }
        let authority = url::authority(&parts.uri, &parts.headers, parts.version).ok()?;
        let answer = self.challenges.load().answer(&authority.host, token)?;
        let mut response = Response::new(ProxyBody::full(Bytes::from(answer)));
        let kind = HeaderValue::from_static("application/octet-stream");
        response.headers_mut().insert(CONTENT_TYPE, kind);
        Some(response)
    }
}
