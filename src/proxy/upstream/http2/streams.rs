//! Tracks the open streams of a target connection by observing the frames of both sides.
//!
//! This reveals states that h2 does not report: a complete response whose request h2 has not
//! finished sending, a stream whose window the target has opened, and a GOAWAY that arrives while
//! streams are open.

use h2::Reason;
use tokio::time::Instant;

use crate::transport::http2_frames::{
    DATA, END_STREAM, FrameHead, GOAWAY, HEADERS, RESET, WINDOW_UPDATE,
};

/// The streams that are open in at least one direction.
#[derive(Default)]
pub(super) struct StreamTracker {
    open: Vec<TrackedStream>,
    /// The id of the last stream that was opened, or 0.
    pub(super) newest: u32,
    /// The number of streams that are open only because the end of the request has not been sent.
    unsent: usize,
    /// The error code of the target's latest GOAWAY.
    goaway: Option<Reason>,
    /// Called when the target closes the connection with ENHANCE_YOUR_CALM.
    pub(super) on_overuse: Option<Box<dyn FnOnce()>>,
}

#[derive(Debug)]
struct TrackedStream {
    id: u32,
    /// Whether the request's last frame was sent.
    request_ended: bool,
    /// When the response's last frame was received.
    response_ended: Option<Instant>,
    /// Whether the target has sent a WINDOW_UPDATE for the stream.
    is_being_read: bool,
}

impl StreamTracker {
    pub(super) fn sent(&mut self, frame: FrameHead) {
        // Only a new id opens a stream. On an older stream, HEADERS holds trailers.
        if frame.kind == HEADERS && frame.stream > self.newest {
            self.newest = frame.stream;
            self.open.push(TrackedStream {
                id: frame.stream,
                request_ended: false,
                response_ended: None,
                is_being_read: false,
            });
        }

        if ends_stream(frame) {
            self.update(frame.stream, |stream| stream.request_ended = true);
        } else if frame.kind == RESET {
            self.close(frame.stream);
        }
    }

    pub(super) fn received(&mut self, frame: FrameHead) {
        if ends_stream(frame) {
            self.update(frame.stream, |stream| stream.response_ended = Some(Instant::now()));
        } else if frame.kind == RESET {
            self.close(frame.stream);
        } else if frame.kind == WINDOW_UPDATE && frame.stream != 0 {
            self.update(frame.stream, |stream| stream.is_being_read = true);
        } else if frame.kind == GOAWAY {
            self.goaway = Some(frame.error.map_or(Reason::PROTOCOL_ERROR, Reason::from));
            if self.is_overused()
                && let Some(notify) = self.on_overuse.take()
            {
                notify();
            }
        }
    }

    /// Whether the target has begun to read this stream's request body. A GOAWAY will then not
    /// report the stream as unprocessed.
    pub(super) fn is_being_read(&self, id: u32) -> bool {
        self.open.iter().any(|stream| stream.id == id && stream.is_being_read)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Whether h2 has written the head of this stream's request.
    pub(super) fn was_opened(&self, id: u32) -> bool {
        id <= self.newest
    }

    /// Whether the target has sent GOAWAY, and so accepts no new streams (RFC 9113, section 6.8).
    pub(super) fn is_going_away(&self) -> bool {
        self.goaway.is_some()
    }

    /// Whether the target has closed the connection with ENHANCE_YOUR_CALM (RFC 9113, section 7).
    pub(super) fn is_overused(&self) -> bool {
        self.goaway == Some(Reason::ENHANCE_YOUR_CALM)
    }

    /// Among the streams whose response has ended before the request was fully sent, returns the
    /// earliest time at which a response ended.
    pub(super) fn unsent_since(&self) -> Option<Instant> {
        if self.unsent == 0 {
            return None;
        }

        self.open
            .iter()
            .filter(|stream| stream.is_unsent())
            .filter_map(|it| it.response_ended)
            .min()
    }

    fn close(&mut self, id: u32) {
        self.update(id, |stream| {
            stream.request_ended = true;
            stream.response_ended = Some(Instant::now());
        });
    }

    fn update(&mut self, id: u32, change: impl FnOnce(&mut TrackedStream)) {
        let Some(at) = self.open.iter().position(|stream| stream.id == id) else { return };
        let stream = &mut self.open[at];

        self.unsent -= usize::from(stream.is_unsent());
        change(stream);
        self.unsent += usize::from(stream.is_unsent());

        if stream.request_ended && stream.response_ended.is_some() {
            self.open.swap_remove(at);
        }
    }
}

impl TrackedStream {
    fn is_unsent(&self) -> bool {
        !self.request_ended && self.response_ended.is_some()
    }
}

fn ends_stream(frame: FrameHead) -> bool {
    matches!(frame.kind, DATA | HEADERS) && frame.flags & END_STREAM != 0
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn tracks_requests_still_unsent_after_response_ends() {
        let mut streams = StreamTracker::default();
        let frame = |kind, flags, stream| FrameHead { kind, flags, stream, error: None };

        streams.sent(frame(HEADERS, 0, 1));
        streams.sent(frame(DATA, 0, 1));
        streams.received(frame(HEADERS, 0, 1));
        assert_eq!(streams.unsent_since(), None, "the response is not complete");

        streams.received(frame(DATA, END_STREAM, 1));
        let first = Instant::now();
        assert_eq!(streams.unsent_since(), Some(first));

        tokio::time::advance(Duration::from_secs(1)).await;
        streams.sent(frame(HEADERS, 0, 3));
        streams.sent(frame(HEADERS, 0, 5));
        streams.received(frame(HEADERS, END_STREAM, 5));
        assert_eq!(streams.unsent_since(), Some(first), "the longest");

        streams.sent(frame(DATA, END_STREAM, 1));
        assert_eq!(streams.unsent_since(), Some(first + Duration::from_secs(1)));
        streams.sent(frame(RESET, 0, 5));
        assert_eq!(streams.unsent_since(), None, "a stream that was reset sends nothing more");

        streams.sent(frame(HEADERS, END_STREAM, 7));
        streams.received(frame(HEADERS, END_STREAM, 7));
        streams.sent(frame(HEADERS, 0, 9));
        streams.sent(frame(HEADERS, END_STREAM, 9));
        streams.received(frame(HEADERS, END_STREAM, 9));
        assert_eq!(streams.unsent_since(), None, "the requests were complete");

        streams.received(frame(RESET, 0, 3));
        streams.sent(frame(HEADERS, END_STREAM, 3));
        assert!(streams.open.is_empty(), "{:?}", streams.open);
        assert!(!streams.is_going_away());

        streams.received(frame(GOAWAY, 0, 0));
        assert!(streams.is_going_away());
    }
}
