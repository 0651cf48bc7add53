//! Admission: the checks of a request's head that run before any rule is matched.

use std::sync::atomic::Ordering::Relaxed;

use http::{Method, Version};

use crate::exchange::url::{BadRequest, StoredUrl};
use crate::exchange::{Exchange, url};
use crate::phases::ready;
use crate::transport::cuts::{self, Cut};
use crate::transport::failure::RequestFailure;
use crate::transport::fields::{headers, loops};

/// Refuses a request that is malformed or that this node cannot serve. Otherwise parses and stores
/// its URL.
pub(crate) fn admit(exchange: &mut Exchange) -> Result<(), RequestFailure> {
    let Exchange { worker, client, parts, .. } = &*exchange;
    let presence = exchange.presence;
    // Shed load, but still answer readiness checks. Otherwise this node's traffic would move to the
    // next region and overload it too.
    if worker.shedding.refuses(&worker.metrics.in_flight) && !ready::is_check(exchange) {
        worker.metrics.shed.fetch_add(1, Relaxed);
        cuts::note(Cut::Overloaded);
        return Err(RequestFailure::Overloaded);
    }

    // Refuse forbidden methods and malformed heads.
    if is_refused_method(&parts.method) {
        return Err(RequestFailure::MethodRefused);
    }

    let bad = |why: BadRequest| RequestFailure::BadRequest(why.as_str());
    if parts.version >= Version::HTTP_2 {
        url::http2(parts, presence).map_err(bad)?;
    }
    if presence.transfer_encoding && !headers::is_only_chunked(&parts.headers) {
        return Err(bad(BadRequest::BadTransferCoding));
    }

    // Check that this connection may be used for the host and the scheme.
    let authority = url::authority(&parts.uri, &parts.headers, parts.version).map_err(bad)?;
    // A trusted proxy may use any host, because it sends all its clients' requests over one
    // connection.
    let may_use = client.may_use_host(&authority.host) || client.gateway().is_trusted;
    if (!may_use || !client.may_use_scheme(&parts.uri)) && !ready::is_check(exchange) {
        return Err(RequestFailure::Misdirected);
    }

    // Parse the path, and refuse a request that is caught in a forwarding loop.
    let path = url::path(&parts.uri, &parts.method).map_err(bad)?;
    let been_passed_on = presence.via || presence.cdn_loop;
    if been_passed_on && loops::is_loop(&parts.headers, worker.own.as_bytes()) {
        return Err(RequestFailure::Loop);
    }

    exchange.stored_url = StoredUrl::new(&authority, &path, &parts.uri);
    Ok(())
}

/// Whether requests with this method are refused regardless of the rules.
pub(super) fn is_refused_method(method: &Method) -> bool {
    method == Method::CONNECT || method == Method::TRACE
}
