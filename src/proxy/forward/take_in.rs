//! Receives a request body as a whole before a target is chosen, where it is short or the rule asks
//! for that: a client that sends slowly then occupies no target, the body can be sent again, and its
//! length is known to targets that need one.

use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

use http::Version;
use http::header::EXPECT;
use http_body::Body;
use tokio::time::timeout;

use crate::proxy::exchange::context::RequestContext;
use crate::proxy::exchange::grpc;
use crate::proxy::exchange::worker::Worker;
use crate::proxy::transport::body::{BodyError, RequestBody};
use crate::proxy::transport::failure::Failure;
use crate::proxy::transport::replay::Replay;

/// For how long more of a body is awaited.
enum Patience {
    /// Until it is complete.
    Complete,
    /// While it arrives without a pause: the client may want to see a response first.
    Arriving,
}

impl Worker {
    /// The body, received as far as that is useful. `asked` is the size that the rule buffers.
    pub(crate) async fn take_in(
        &self,
        body: RequestBody,
        context: &RequestContext<'_>,
        asked: Option<u64>,
    ) -> Result<RequestBody, Failure> {
        let most = asked.unwrap_or(SHORT);
        let patience = match body.size_hint().exact() {
            Some(length) if length <= most => Patience::Complete,
            None if asked.is_some() => Patience::Complete,
            None if context.parts.version >= Version::HTTP_2 => Patience::Arriving,
            _ => return Ok(body),
        };
        let is_stream = grpc::is_call(context.parts);
        // Such a client sends its body once a target wants it.
        let waits = asked.is_none() && context.parts.headers.contains_key(EXPECT);
        let Some(held) = self.shedding.buffers.hold(most as usize).filter(|_| !is_stream && !waits)
        else {
            return Ok(body);
        };
        let received = Replay::holding(&body, held, most as usize);
        receive(body, received, patience).await
    }
}

async fn receive(
    mut body: RequestBody,
    mut received: Replay,
    patience: Patience,
) -> Result<RequestBody, Failure> {
    loop {
        let next = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx));
        let frame = match patience {
            Patience::Complete => next.await,
            Patience::Arriving => match timeout(PAUSE, next).await {
                Ok(frame) => frame,
                Err(_) => break,
            },
        };
        if let Some(Err(_)) = frame {
            let broken = Failure::BadRequest("the request body broke off");
            return Err(body.progress().failure().unwrap_or(broken));
        }
        let has_room = received.keep::<BodyError>(&frame);
        if body.is_end_stream() {
            received.keep::<BodyError>(&None);
        }
        if !has_room || received.is_complete() {
            break;
        }
    }
    Ok(body.repeated(received))
}

/// Bodies up to this size are received before a target is chosen.
const SHORT: u64 = 64 << 10;
/// After which a body of unknown length does not count as short.
const PAUSE: Duration = Duration::from_millis(50);
