//! One stream of a client's connection: its request, interim responses, and the response.

use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Poll, ready};

use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, RecvStream, SendStream};
use http::header::{CONTENT_LENGTH, DATE, HeaderValue};
use http::{Method, Request, Response};
use http_body::{Body, Frame};

use super::tunnel::Http2TunnelIo;
use super::upload::UnreadUpload;
use crate::downstream::date;
use crate::downstream::service::ConnectionService;
use crate::downstream::stall_guard::StallGuard;
use crate::downstream::streams::OpenClientStream;
use crate::exchange::body::response::ProxyBody;
use crate::exchange::body::tunnel::Tunnel;
use crate::exchange::grpc;
use crate::transport::bodies::body::BodyTimeouts;
use crate::transport::bodies::client_body::ClientBody;
use crate::transport::cuts::Cut;
use crate::transport::fields::headers;
use crate::transport::flow_control::receiver::StreamReceiver;
use crate::transport::flow_control::streams::FlowControl;
use crate::transport::lent::Lent;
use crate::transport::received_stream::{Interim, ReceivedStream};
use crate::transport::stall;

/// Returns the future that serves one stream. Dropping the future resets the stream.
pub(super) fn serve(
    service: &ConnectionService,
    request: Request<RecvStream>,
    mut respond: SendResponse<Bytes>,
    flow_control: &Rc<FlowControl>,
    mut open: OpenClientStream,
) -> Pin<Box<impl Future<Output = ()> + use<>>> {
    let (parts, stream) = request.into_parts();
    let length = || headers::content_length(&parts.headers);
    let interim = Rc::<Interim>::default();
    let mut upload = None;

    // Turn the stream into the request body. For a CONNECT, keep it for a possible tunnel instead.
    let (body, from_client) = if parts.method == Method::CONNECT {
        (ClientBody::Empty, Some(StreamReceiver::new(stream, flow_control, length)))
    } else if stream.is_end_stream() {
        (ClientBody::EmptyStream(interim.clone()), None)
    } else {
        let stream = StreamReceiver::new(stream, flow_control, length);
        // Take the stream back later to discard an unread upload, unless another node sends it. A
        // node copes with a stopped stream, and the bytes would cross regions for nothing.
        let stream = if service.client.node().is_some() {
            Lent::for_good(stream)
        } else {
            let (stream, returned) = Lent::new(stream);
            upload =
                Some(UnreadUpload::new(returned, &parts.headers, &service.pipeline.worker.bounds));
            stream
        };
        let body = ReceivedStream::new(stream, &parts.headers, interim.clone());
        (ClientBody::Http2(body), None)
    };

    // A body error becomes gRPC trailers only for clients. Another node has to see that the body
    // broke off.
    let is_call = grpc::is_call(&parts) && service.client.node().is_none();
    let answer = service.answer(parts, body);

    // Boxed, because Tokio copies a task's future several times.
    Box::pin(async move {
        // A request that has arrived together with its reset must not reach a target.
        if poll_fn(|cx| Poll::Ready(respond.poll_reset(cx).is_ready())).await {
            return;
        }

        // Wait for the final response, and send interim responses meanwhile.
        let response = {
            let mut answer = pin!(answer);
            poll_fn(|cx| {
                let polled = answer.as_mut().poll(cx);
                if polled.is_ready() {
                    interim.cancel_continue();
                }

                while let Some(early) = interim.take() {
                    // The final response is sent even if an interim response fails.
                    let _ = respond.send_informational(early);
                }

                if let Poll::Ready(response) = polled {
                    return Poll::Ready(response.ok());
                }
                // Stop waiting if the client resets the stream.
                respond.poll_reset(cx).map(|_| None)
            })
            .await
        };
        let Some(response) = response else { return };
        open.answered();

        let (mut parts, body) = response.into_parts();
        parts.headers.entry(DATE).or_insert_with(date::now);
        let head = Response::from_parts(parts, ());

        // Reset the stream, run the tunnel or send the response.
        match (body, from_client) {
            (ProxyBody::Refused, _) => respond.send_reset(Reason::REFUSED_STREAM),
            (ProxyBody::Closed, _) => respond.send_reset(Reason::CANCEL),
            (ProxyBody::Tunnel(tunnel), Some(from)) => {
                if let Some(to) = send_head(&mut respond, head, false) {
                    Box::pin(carry(*tunnel, from, to)).await;
                }
            }
            (body, _) => {
                let status = head.status();
                let sending = pin!(send(&mut respond, head, body, is_call, &open));
                match upload.and_then(UnreadUpload::unless_read) {
                    None => _ = sending.await,
                    // Box this rare case to keep the future small. Most bodies have been read by
                    // now.
                    Some(upload) => Box::pin(upload.respond(status, sending)).await,
                }
            }
        }
    })
}

/// Sends the head of a response. Resets the stream if h2 refuses the head.
fn send_head(
    respond: &mut SendResponse<Bytes>,
    head: Response<()>,
    ends: bool,
) -> Option<SendStream<Bytes>> {
    let sent = respond.send_response(head, ends);
    if sent.is_err() {
        respond.send_reset(Reason::INTERNAL_ERROR);
    }
    sent.ok()
}

/// Sends a response. Returns false if the response is incomplete, so that the stream has to be
/// reset.
async fn send(
    respond: &mut SendResponse<Bytes>,
    mut head: Response<()>,
    mut body: ProxyBody,
    is_call: bool,
    open: &OpenClientStream,
) -> bool {
    // Send the head, with the length of the body if it is known.
    let ends = body.is_end_stream();
    if !ends && let Some(length) = body.size_hint().exact() {
        let length = || HeaderValue::from(length);
        head.headers_mut().entry(CONTENT_LENGTH).or_insert_with(length);
    }

    let Some(mut to) = send_head(respond, head, ends) else { return false };
    if ends {
        return true;
    }

    loop {
        // Wait for the next frame. Check for a reset only while waiting, because sending to a reset
        // stream fails anyway.
        let frame = poll_fn(|cx| match Pin::new(&mut body).poll_frame(cx) {
            Poll::Pending => to.poll_reset(cx).map(|_| Err(())),
            Poll::Ready(frame) => Poll::Ready(Ok(frame)),
        });
        let Ok(frame) = frame.await else { return false };

        // Handle the end of the body, or its error.
        let frame = match frame {
            None => return to.send_data(Bytes::new(), true).is_ok(),
            Some(Err(error)) if is_call => Frame::trailers(grpc::trailers_of(&error)),
            Some(Err(_)) => {
                to.send_reset(Reason::INTERNAL_ERROR);
                return false;
            }
            Some(Ok(frame)) => frame,
        };

        // Send the data or the trailers.
        match frame.into_data() {
            Ok(data) => {
                let last = body.is_end_stream();
                if data.is_empty() && !last {
                    continue;
                }
                if !data.is_empty() && !wait_for_capacity(&mut to, body.timeouts(), open).await {
                    return false;
                }

                let is_sent = to.send_data(data, last).is_ok();
                if !is_sent || last {
                    return is_sent;
                }
            }
            Err(frame) => {
                return frame.into_trailers().is_ok_and(|fields| to.send_trailers(fields).is_ok());
            }
        }
    }
}

/// Waits for send capacity. Returns false if the client has read nothing for too long, or the
/// response has passed its deadline.
///
/// Reserves only one byte, so that a waiting stream does not use up the connection's shared window.
async fn wait_for_capacity(
    to: &mut SendStream<Bytes>,
    timeouts: BodyTimeouts,
    open: &OpenClientStream,
) -> bool {
    to.reserve_capacity(1);
    let mut stalled = None;

    poll_fn(|cx| {
        while to.capacity() == 0 {
            match to.poll_capacity(cx) {
                Poll::Ready(Some(Ok(_))) => {}
                Poll::Ready(_) => return Poll::Ready(false),
                Poll::Pending => {
                    if ready!(stall::poll_stream(&mut stalled, timeouts, cx)) == Cut::Memory {
                        // Memory is short, so free the connection's buffers too if this is its only
                        // stream.
                        open.abort_if_alone();
                    }
                    // Reset the stream, because merely dropping it would keep its queued data until
                    // the client reads.
                    to.send_reset(Reason::CANCEL);
                    return Poll::Ready(false);
                }
            }
        }
        Poll::Ready(true)
    })
    .await
}

/// Carries the bytes of a tunnel until either side ends it.
async fn carry(tunnel: Tunnel, from: StreamReceiver, to: SendStream<Bytes>) {
    let to = Rc::new(RefCell::new(to));
    let stream = Http2TunnelIo::new(from, to.clone());
    let reset = poll_fn(|cx| to.borrow_mut().poll_reset(cx).map(|_| ()));
    let stream = StallGuard::new(stream, tunnel.activity());
    tunnel.carry_stream(stream, reset).await;
}
