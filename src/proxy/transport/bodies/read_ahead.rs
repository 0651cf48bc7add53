//! Reads the received part of a short HTTP/1 body before its request is sent to an HTTP/2 target,
//! so that head and body are sent together.
//!
//! hyper reads the head of a request and its body in different turns of the connection's task, even
//! if all bytes were received. This module never waits for bytes that were not received: the client
//! may want to see a response first.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use http::Version;
use http_body::Body;

use crate::transport::bodies::body::{BodyError, RequestBody};
use crate::transport::bodies::replay::Replay;

/// Whether reading ahead helps, which it does for an HTTP/1 body that may be short. Over HTTP/2, h2
/// already holds the received bytes.
pub(crate) fn is_useful(body: &RequestBody, version: Version) -> bool {
    let may_be_short = body.size_hint().lower() <= BYTES_MAX as u64;
    version < Version::HTTP_2 && may_be_short && !body.is_end_stream()
}

/// Reads the frames that have already arrived, and returns a body that yields them first. Returns
/// `None` if the body has failed.
pub(crate) async fn read(mut body: RequestBody) -> Option<RequestBody> {
    let mut read = Replay::of(&body);
    for _ in 0..MAX_TURNS {
        next_turn().await;
        let frame = match poll_fn(|cx| Poll::Ready(Pin::new(&mut body).poll_frame(cx))).await {
            Poll::Ready(Some(Err(_))) => return None,
            Poll::Ready(frame) => frame,
            Poll::Pending => break,
        };

        let has_room = read.keep(&frame);
        if body.is_end_stream() {
            read.keep::<BodyError>(&None);
        }
        if !has_room || read.is_complete() {
            break;
        }
    }

    Some(if read.is_empty() && !read.is_complete() { body } else { body.repeated(read) })
}

/// Gives the task of the client's connection a turn.
async fn next_turn() {
    let mut waited = false;
    poll_fn(|cx| {
        if waited {
            return Poll::Ready(());
        }

        waited = true;
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// The largest announced length that is read ahead. It is the payload of one HTTP/2 frame (RFC
/// 9113, section 4.2).
const BYTES_MAX: usize = 16 << 10;
/// How often reading ahead may yield. Each chunk takes one turn, and so does the end of the body.
const MAX_TURNS: usize = 8;
