//! When the unread rest of an upload over HTTP/2 is discarded: before or after the response.

use std::time::Duration;

use http::StatusCode;
use http::header::{EXPECT, HeaderMap};

use crate::downstream::unread_upload::{discard, discard_while};
use crate::exchange::bounds::Bounds;
use crate::transport::flow_control::receiver::StreamReceiver;
use crate::transport::flow_control::window::BASE_WINDOW;
use crate::transport::headers;
use crate::transport::lent::{Lent, Returned};

/// How long an upload is discarded after its response. curl needs only the time to read the status,
/// and Chromium shows the response when the stream is stopped.
const STOP_DELAY: Duration = Duration::from_secs(2);

/// The stream of a request with a body.
pub(super) struct Upload {
    stream: Returned<StreamReceiver>,
    /// Whether the client is sending more than is sure to fit into the window of its stream.
    exceeds_window: bool,
    lingering: Duration,
}

impl Upload {
    /// The upload of a request with this head.
    pub(super) fn new(
        stream: Returned<StreamReceiver>,
        head: &HeaderMap,
        bounds: &Bounds,
    ) -> Upload {
        let is_large = headers::content_length(head).is_some_and(|it| it > BASE_WINDOW.into());
        let exceeds_window = is_large && !head.contains_key(EXPECT);
        Upload { stream, exceeds_window, lingering: bounds.lingering }
    }

    /// None if the whole body has been read, as it usually has when the response begins.
    pub(super) fn unless_read(mut self) -> Option<Upload> {
        match self.stream.try_recv() {
            Ok(stream) if stream.is_end_stream() => None,
            Ok(stream) => Some(Upload { stream: Lent::new(stream).1, ..self }),
            Err(_) => Some(self),
        }
    }

    /// Sends a response with this status, and discards what no target reads of the upload.
    pub(super) async fn respond(mut self, status: StatusCode, sending: impl Future<Output = bool>) {
        // After a success curl 7 goes on sending, but no longer reads the frames that open its
        // window: it would hang.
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
