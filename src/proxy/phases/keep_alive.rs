//! Whether a client's connection is kept after a response.
//!
//! A connection can only be kept when the request body was read to its end: the rest of a body that
//! no target gets is read here, if that is soon done. A client that waits for `100 Continue` is not
//! told to send it.

use std::time::Duration;

use bytes::Buf;
use http::header::{CONNECTION, EXPECT, HeaderMap, HeaderValue};
use http::{Response, StatusCode, Version};
use http_body::Body;
use http_body_util::BodyExt;
use tokio::time::{Instant, timeout};

use crate::proxy::exchange::body::response::ProxyBody;
use crate::proxy::exchange::worker::Worker;
use crate::proxy::transport::activity::Activity;
use crate::proxy::transport::body::Progress;
use crate::proxy::transport::client_body::ClientBody;
use crate::proxy::transport::failure::Failure;

impl Worker {
    /// Closes the connection after this response where that is necessary, and says so in the head.
    /// `own`: the proxy itself responded, so nothing reads the rest of the request.
    pub(crate) fn close(
        &self,
        activity: &Activity,
        version: Version,
        response: &mut Response<ProxyBody>,
        failure: Option<Failure>,
        own: bool,
    ) {
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            return;
        }
        let crowded = self.is_crowded();
        if version >= Version::HTTP_2 {
            if crowded || failure == Some(Failure::Overloaded) {
                activity.set_closing();
            }
            return;
        }
        let ends = own && activity.is_unread() || self.ends(failure);
        if ends && !crowded {
            activity.set_closing();
        }
        if version == Version::HTTP_10 && response.body().size_hint().exact().is_none() {
            // The end of the connection ends the body. Otherwise hyper says that it is kept.
            *response.version_mut() = Version::HTTP_10;
        }
        if ends || crowded {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            if version == Version::HTTP_10 {
                // Otherwise hyper adds `keep-alive` for a client that asks for it.
                *response.version_mut() = Version::HTTP_10;
            }
        }
    }

    /// Reads a body that no target gets, if the connection may be kept after it.
    pub(crate) async fn read_unused_body(
        &self,
        activity: &Activity,
        failure: Option<Failure>,
        mut body: ClientBody,
        headers: &HeaderMap,
    ) {
        let progress = Progress::new(self.clock, Instant::now());
        activity.reads(progress.clone());
        let stays = !self.ends(failure) && !self.is_crowded();
        if stays && read_to_end(&mut body, headers).await {
            progress.set_discarded();
        }
    }

    /// Whether a connection of HTTP/1 closes after this response in any case. Where a request is
    /// malformed, its end is not certain either (RFC 9112, section 6.3).
    fn ends(&self, failure: Option<Failure>) -> bool {
        let always =
            matches!(failure, Some(Failure::Overloaded | Failure::BadRequest(_) | Failure::Closed));
        always || self.draining.get()
    }

    /// Whether few places for connections are left: then none waits for another request.
    fn is_crowded(&self) -> bool {
        // A thread that drains takes all places itself.
        !self.draining.get()
            && self.connections.available_permits() < self.bounds.connections / CROWDED
    }
}

/// Reads a short body to its end; returns whether it got there.
pub(crate) async fn read_to_end<B: Body + Unpin>(body: &mut B, headers: &HeaderMap) -> bool {
    if body.is_end_stream() {
        return true;
    }
    if headers.contains_key(EXPECT) || body.size_hint().lower() > MOST {
        return false;
    }
    let all = async {
        let mut room = MOST;
        while let Some(frame) = body.frame().await {
            let length = frame.ok()?.data_ref().map_or(0, Buf::remaining) as u64;
            room = room.checked_sub(length)?;
        }
        Some(())
    };
    matches!(timeout(PATIENCE, all).await, Ok(Some(())))
}

/// Bytes that are read; more cost more than a new connection.
const MOST: u64 = 64 << 10;
/// How long reading them may take: the response waits for it.
const PATIENCE: Duration = Duration::from_millis(100);
/// Below one in so many free places, connections are not kept for another request.
const CROWDED: usize = 16;
