//! Decides which bodies may be spliced (`transport/splice`): large bodies of HTTP/1 clients without
//! TLS. The connection to the target has to meet further conditions.

use std::rc::Rc;

use http::{Response, Version};
use http_body::Body;

use crate::exchange::Exchange;
use crate::exchange::body::response::ProxyBody;
use crate::transport::bodies::body::RequestBody;
use crate::transport::splice::connection::Splicing;
use crate::transport::splice::pipe::MIN_SPLICED_BYTES;
use crate::transport::splice::upload::SplicedUpload;

/// Begins to splice the request body, if it is eligible.
#[inline]
pub(crate) fn upload(exchange: &Exchange, body: &RequestBody) -> Option<Box<SplicedUpload>> {
    if !body.may_be_spliced() {
        return None;
    }

    let splicing = splicing(exchange, body.size_hint().exact()?)?;
    Some(Box::new(splicing.uploads.begin(body.progress().clone())))
}

/// Enables splicing for the response body, if it is eligible. No phase may read the body after
/// this.
#[inline]
pub(crate) fn download(exchange: &Exchange, response: &mut Response<ProxyBody>) {
    if let ProxyBody::Streamed(body) = response.body_mut()
        && let Some(length) = body.size()
    {
        body.splicing = splicing(exchange, length).cloned();
    }
}

#[inline]
fn splicing(exchange: &Exchange, length: u64) -> Option<&Rc<Splicing>> {
    let Exchange { client, worker, parts, .. } = exchange;
    if length < MIN_SPLICED_BYTES || parts.version >= Version::HTTP_2 || !client.can_splice.get() {
        return None;
    }

    Some(client.splicing.get_or_init(|| Rc::new(Splicing::new(&worker.pipes))))
}
