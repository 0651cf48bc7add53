//! Buffers a request body before a target is chosen, if the body is short or the rule asks for it.
//!
//! A slow client then occupies no target, the body can be replayed, and targets that need a
//! Content-Length receive one.

use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

use http::Version;
use http::header::EXPECT;
use http_body::Body;
use tokio::time::{Instant, timeout_at};

use crate::exchange::{Exchange, grpc};
use crate::transport::bodies::body::{BodyError, RequestBody};
use crate::transport::bodies::replay::Replay;
use crate::transport::buffers::BufferReservation;
use crate::transport::cuts::{self, Cut};
use crate::transport::failure::RequestFailure;

/// How long to keep buffering a body.
enum WaitFor {
    /// Until the body is complete.
    Complete,
    /// Until the body pauses or this deadline passes, because the client may be waiting for a
    /// response.
    Arriving(Instant),
}

/// Buffers as much of the body as is useful. `asked` is the rule's buffer size for requests.
pub(crate) async fn buffer_body(
    body: RequestBody,
    exchange: &Exchange,
    asked: Option<u64>,
) -> Result<RequestBody, RequestFailure> {
    let limit = asked.unwrap_or(MAX_SHORT_BODY_BYTES);
    let wait_for = match body.size_hint().exact() {
        Some(length) if length <= limit => WaitFor::Complete,
        None if asked.is_some() => WaitFor::Complete,
        None if exchange.parts.version >= Version::HTTP_2 => {
            WaitFor::Arriving(Instant::now() + MAX_ARRIVAL_TIME)
        }
        _ => return Ok(body),
    };

    let is_stream = grpc::is_call(&exchange.parts);
    // Do not buffer a request with `Expect`, unless the rule asks for it. Its client withholds the
    // body until a target asks for it.
    let waits = asked.is_none() && exchange.parts.headers.contains_key(EXPECT);
    let route = exchange.route.as_ref().ok_or(RequestFailure::NoRoute)?;
    let held = match exchange.worker.buffers_of(route).hold(0) {
        Some(held) if !is_stream && !waits => held,
        _ => return Ok(body),
    };

    let received = Replay::up_to(&body, limit as usize);
    receive(body, received, held, wait_for).await
}

async fn receive(
    mut body: RequestBody,
    mut received: Replay,
    mut held: BufferReservation,
    wait_for: WaitFor,
) -> Result<RequestBody, RequestFailure> {
    loop {
        // Read the next frame.
        let next = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx));
        let frame = match wait_for {
            WaitFor::Complete => next.await,
            WaitFor::Arriving(deadline) => {
                match timeout_at(deadline.min(Instant::now() + MAX_PAUSE), next).await {
                    Ok(frame) => frame,
                    Err(_) => break,
                }
            }
        };
        if let Some(Err(_)) = frame {
            let broken = RequestFailure::BadRequest("the request body is incomplete");
            return Err(body.progress().failure().unwrap_or(broken));
        }

        // Store the frame.
        let has_room = received.keep::<BodyError>(&frame);
        if body.is_end_stream() {
            received.keep::<BodyError>(&None);
        }

        // Stop when memory runs out, the buffer is full or the body is complete.
        let is_out_of_memory = !held.grow(received.take_growth());
        if is_out_of_memory && !received.is_complete() {
            cuts::note(Cut::Buffering);
            break;
        }
        if !has_room || received.is_complete() {
            break;
        }
    }

    Ok(body.repeated(received.holding(held)))
}

/// Bodies up to this size are received before a target is chosen.
const MAX_SHORT_BODY_BYTES: u64 = 64 << 10;
/// The pause after which a body of unknown length is no longer buffered.
const MAX_PAUSE: Duration = Duration::from_millis(50);
/// The longest time for which a body of unknown length is buffered. In full packets and without a
/// pause, a short body arrives sooner, so only a stream of small messages reaches this limit.
const MAX_ARRIVAL_TIME: Duration = Duration::from_secs(3);
