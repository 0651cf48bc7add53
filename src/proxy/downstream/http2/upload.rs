//! Decides whether the unread rest of an HTTP/2 upload is discarded before or after the response.

use std::time::Duration;

use http::StatusCode;
use http::header::{EXPECT, HeaderMap};

use crate::downstream::unread_upload::{discard, discard_while};
use crate::exchange::bounds::Bounds;
use crate::transport::fields::headers;
use crate::transport::flow_control::receiver::StreamReceiver;
use crate::transport::flow_control::window::BASE_WINDOW;
use crate::transport::lent::{Lent, Returned};

/// How long the node keeps discarding an upload after the response, before it stops the stream.
///
/// The delay gives curl time to read the status. It is short because Chromium shows the response
/// only once the stream is stopped.
const STOP_DELAY: Duration = Duration::from_secs(2);

/// A request body that the client may still be sending when the response begins.
pub(super) struct UnreadUpload {
    stream: Returned<StreamReceiver>,
    /// Whether the client is sending a body that may not fit into the stream's window.
    exceeds_window: bool,
    lingering: Duration,
}

impl UnreadUpload {
    pub(super) fn new(
        stream: Returned<StreamReceiver>,
        head: &HeaderMap,
        bounds: &Bounds,
    ) -> UnreadUpload {
        let is_large = headers::content_length(head).is_some_and(|it| it > BASE_WINDOW.into());
        let exceeds_window = is_large && !head.contains_key(EXPECT);
        UnreadUpload { stream, exceeds_window, lingering: bounds.lingering }
    }

    /// Returns the upload, or `None` if the whole body has been read. That is the usual case when
    /// the response begins.
    pub(super) fn unless_read(mut self) -> Option<UnreadUpload> {
        match self.stream.try_recv() {
            Ok(stream) if stream.is_end_stream() => None,
            Ok(stream) => Some(UnreadUpload { stream: Lent::new(stream).1, ..self }),
            Err(_) => Some(self),
        }
    }

    /// Sends the response by awaiting `sending`, and discards the part of the upload that no target
    /// reads.
    pub(super) async fn respond(mut self, status: StatusCode, sending: impl Future<Output = bool>) {
        // After a successful response, curl 7 keeps sending but reads no more window updates. It
        // would hang, so the upload is discarded first.
        if status.is_success()
            && self.exceeds_window
            && let Ok(stream) = self.stream.try_recv()
        {
            discard(stream, self.lingering).await;
            sending.await;
        } else {
            discard_while(sending, self.stream, self.lingering.min(STOP_DELAY)).await;
        }
    }
}
