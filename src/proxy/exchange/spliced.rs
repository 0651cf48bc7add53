//! Decides which bodies may be spliced (`transport/splice`): the large ones of a client that speaks
//! HTTP/1 in clear text. The connection to the target has conditions of its own.

use std::rc::Rc;

use http::{Response, Version};
use http_body::Body;

use crate::exchange::Exchange;
use crate::exchange::body::response::ProxyBody;
use crate::transport::body::RequestBody;
use crate::transport::splice::connection::Splicing;
use crate::transport::splice::pipe::MIN_SPLICED_BYTES;
use crate::transport::splice::upload::SplicedUpload;

/// Begins to splice the body of the request, if it may be.
#[inline]
pub(crate) fn upload(exchange: &Exchange, body: &RequestBody) -> Option<Box<SplicedUpload>> {
    if !body.may_be_spliced() {
        return None;
    }
    let splicing = splicing(exchange, body.size_hint().exact()?)?;
    Some(Box::new(splicing.uploads.begin(body.progress().clone())))
}

/// Lets the body of the response be spliced, if it may be. No phase may read the body after this.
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
