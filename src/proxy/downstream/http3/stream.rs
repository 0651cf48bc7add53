//! One request over HTTP/3: its head, interim responses, and the response.

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use http::header::{CONTENT_LENGTH, DATE, HeaderValue};
use http::{HeaderMap, Method, Response, StatusCode, request};
use http_body::Body;
use tokio::time::timeout;

use super::head;
use super::response_stream::ResponseStream;
use super::tunnel::Http3TunnelIo;
use crate::downstream::date;
use crate::downstream::service::ConnectionService;
use crate::downstream::stall_guard::StallGuard;
use crate::downstream::streams::OpenClientStream;
use crate::downstream::unread_upload::{discard, discard_while};
use crate::exchange::body::response::ProxyBody;
use crate::exchange::grpc;
use crate::transport::bodies::body::BodyTimeouts;
use crate::transport::bodies::client_body::ClientBody;
use crate::transport::cuts::{self, Cut};
use crate::transport::fields::headers;
use crate::transport::http3::field_lines::{SectionError, write_section};
use crate::transport::http3::frames::{DATA, RequestFrame};
use crate::transport::http3::request_stream::{RequestStream, StreamEnd};
use crate::transport::http3::upload::Http3Upload;
use crate::transport::http3::{codes, varint};
use crate::transport::lent::{Lent, Returned};
use crate::transport::received_stream::Interim;

/// How many times longer an unread upload is discarded over HTTP/3 than over HTTP/1.1.
///
/// Chromium shows the response only after it has sent everything. Closing the connection does not
/// help: Chromium would retry, and a target would receive the same POST three times.
const LINGERING_FACTOR: u32 = 20;

/// Serves a stream, until the client has all of the response.
pub(super) async fn serve(
    service: Rc<ConnectionService>,
    mut from: RequestStream,
    mut to: ResponseStream,
    mut open: OpenClientStream,
) {
    // Read the head.
    let reading =
        timeout(service.pipeline.worker.bounds.head_transfer, read_head(&service, &mut from));
    let parts = match reading.await {
        Ok(Ok(parts)) => parts,
        Ok(Err(Unreadable::TooLarge)) => {
            return Box::pin(refuse(&service, from, &mut to, &mut open)).await;
        }
        Ok(Err(Unreadable::Malformed)) => return to.reset(codes::MESSAGE_ERROR),
        Ok(Err(Unreadable::Incomplete)) => return to.reset(codes::REQUEST_INCOMPLETE),
        Err(_) => {
            cuts::note(Cut::HeadTimeout);
            return to.reset(codes::REQUEST_INCOMPLETE);
        }
    };

    let interim = Rc::<Interim>::default();
    let (body, rest) = match take_body(from, &parts, &interim).await {
        Ok(taken) => taken,
        Err(()) => return to.reset(codes::MESSAGE_ERROR),
    };

    // Run the request until it has a response.
    let mut stopped = pin!(to.stopped());
    let is_call = grpc::is_call(&parts);
    let answer = service.answer(parts, body);
    let response = wait_for_response(answer, &interim, &mut to, stopped.as_mut()).await;
    let Some(response) = response else { return to.reset(codes::REQUEST_CANCELLED) };
    open.answered();

    let (mut head, body) = response.into_parts();
    head.headers.entry(DATE).or_insert_with(date::now);

    // Reset the stream, run the tunnel or send the response.
    match (body, rest) {
        (ProxyBody::Refused, _) => return to.reset(codes::REQUEST_REJECTED),
        (ProxyBody::Closed, _) => return to.reset(codes::REQUEST_CANCELLED),
        (ProxyBody::Tunnel(tunnel), AfterHead::Tunnel(from)) => {
            let mut written = BytesMut::new();
            write_section(Some(head.status), &head.headers, &mut written);
            if to.write(&mut [written.freeze()], BodyTimeouts::default()).await {
                let stream = StallGuard::new(Http3TunnelIo::new(from, to), tunnel.activity());
                Box::pin(tunnel.carry_stream(stream, stopped)).await;
            }
            return;
        }
        (body, rest) => {
            let response = Response::from_parts(head, body);
            let sending = pin!(send(response, &mut to, stopped.as_mut(), is_call));
            let is_complete = if let AfterHead::Upload(upload) = rest {
                let timeout = service.pipeline.worker.bounds.lingering * LINGERING_FACTOR;
                // Box this rare case to keep the future small. Most requests have no body.
                Box::pin(discard_while(sending, upload, timeout)).await
            } else {
                sending.await
            };
            if !is_complete {
                return;
            }
        }
    }

    // The stream stays open until the client has the response, because closing an idle connection
    // discards undelivered data.
    stopped.await;
}

/// The data that a client may send after the head of its request.
enum AfterHead {
    Nothing,
    /// A body, whose stream is returned when nothing reads it any more.
    Upload(Returned<RequestStream>),
    /// The bytes of a tunnel, if the response opens one.
    Tunnel(RequestStream),
}

/// Why a request head could not be read.
enum Unreadable {
    TooLarge,
    Malformed,
    /// The stream or the connection ended before the head was read.
    Incomplete,
}

async fn read_head(
    service: &ConnectionService,
    from: &mut RequestStream,
) -> Result<request::Parts, Unreadable> {
    let section = match poll_fn(|cx| from.poll_next(cx)).await {
        Ok(Some(RequestFrame::Fields(section))) => section,
        Err(StreamEnd::TooLarge) => return Err(Unreadable::TooLarge),
        _ => return Err(Unreadable::Incomplete),
    };

    head::read(section).map_err(|error| match error {
        SectionError::TooLarge => Unreadable::TooLarge,
        SectionError::Malformed => {
            service.record_unreadable(StatusCode::BAD_REQUEST.as_u16());
            Unreadable::Malformed
        }
        SectionError::Compression => {
            from.close_for_violation(codes::DECOMPRESSION_FAILED);
            Unreadable::Incomplete
        }
    })
}

/// Turns the stream into the request's body, or keeps it for a tunnel if the method is CONNECT.
/// Fails if the head announces a body and there is none.
async fn take_body(
    mut from: RequestStream,
    parts: &request::Parts,
    interim: &Rc<Interim>,
) -> Result<(ClientBody, AfterHead), ()> {
    if parts.method == Method::CONNECT {
        return Ok((ClientBody::Empty, AfterHead::Tunnel(from)));
    }

    // Check without waiting whether the stream has ended. Most requests end with their head, in one
    // datagram.
    let first = poll_fn(|cx| Poll::Ready(from.poll_next(cx))).await;
    let first = match first {
        Poll::Ready(Ok(first)) => first,
        Poll::Ready(Err(_)) => return Err(()),
        Poll::Pending => None,
    };

    if first.is_none() && from.has_ended() {
        let announced = headers::content_length(&parts.headers);
        return if announced.unwrap_or(0) == 0 {
            Ok((ClientBody::EmptyStream(interim.clone()), AfterHead::Nothing))
        } else {
            Err(())
        };
    }

    let (from, returned) = Lent::new(from);
    let upload = Http3Upload::new(from, first, &parts.headers, interim.clone());
    Ok((ClientBody::Http3(Box::new(upload)), AfterHead::Upload(returned)))
}

/// Waits for the final response, and sends interim responses meanwhile. Returns `None` if the
/// client has stopped waiting.
async fn wait_for_response(
    answer: impl Future<Output = Result<Response<ProxyBody>, !>>,
    interim: &Interim,
    to: &mut ResponseStream,
    mut stopped: Pin<&mut impl Future<Output = ()>>,
) -> Option<Response<ProxyBody>> {
    let mut answer = pin!(answer);
    let mut response = None;
    while response.is_none() {
        // Wait for an interim or a final response, unless the client stops the stream.
        let has_output = poll_fn(|cx| {
            if let Poll::Ready(ready) = answer.as_mut().poll(cx) {
                interim.cancel_continue();
                response = ready.ok();
            }
            if response.is_some() || !interim.is_empty() {
                return Poll::Ready(true);
            }
            stopped.as_mut().poll(cx).map(|()| false)
        });
        if !has_output.await {
            return None;
        }

        // Send the interim responses.
        while let Some(early) = interim.take() {
            let mut written = BytesMut::new();
            write_section(Some(early.status()), early.headers(), &mut written);
            if !to.write(&mut [written.freeze()], BodyTimeouts::default()).await {
                return None;
            }
        }
    }

    response
}

/// Sends a response. Returns false if it could not be sent completely.
async fn send(
    response: Response<ProxyBody>,
    to: &mut ResponseStream,
    mut stopped: Pin<&mut impl Future<Output = ()>>,
    is_call: bool,
) -> bool {
    let (mut head, mut body) = response.into_parts();
    let timeouts = body.timeouts();
    if !body.is_end_stream()
        && let Some(length) = body.size_hint().exact()
    {
        head.headers.entry(CONTENT_LENGTH).or_insert_with(|| HeaderValue::from(length));
    }

    // The head and the frame headers are buffered, so that they are written together with the data
    // that follows.
    let mut written = BytesMut::with_capacity(HEAD_BUFFER_BYTES);
    write_section(Some(head.status), &head.headers, &mut written);

    while !body.is_end_stream() {
        // Wait for the next frame, unless the client stops the stream.
        let mut next = |cx: &mut Context<'_>| match Pin::new(&mut body).poll_frame(cx) {
            Poll::Pending => stopped.as_mut().poll(cx).map(|()| Err(())),
            Poll::Ready(frame) => Poll::Ready(Ok(frame)),
        };
        let frame = match poll_fn(|cx| Poll::Ready(next(cx))).await {
            Poll::Ready(frame) => frame,
            Poll::Pending => {
                // Write the buffered head now, so that it does not wait for a slow body.
                if !written.is_empty() && !to.write(&mut [written.split().freeze()], timeouts).await
                {
                    return false;
                }
                poll_fn(next).await
            }
        };

        // Handle the end of the body, or its error.
        let frame = match frame {
            Ok(Some(Ok(frame))) => frame,
            Ok(None) => break,
            Ok(Some(Err(error))) if is_call => {
                hyper::body::Frame::trailers(grpc::trailers_of(&error))
            }
            // Leave the stream unfinished, so that dropping it sends a reset. The reset marks the
            // response as incomplete. Data that was already sent may still arrive.
            Ok(Some(Err(_))) | Err(()) => return false,
        };

        // Send the data, or buffer the trailers.
        match frame.into_data() {
            Ok(data) if data.is_empty() => {}
            Ok(data) => {
                varint::write(DATA, &mut written);
                varint::write(data.len() as u64, &mut written);
                let mut chunks: [Bytes; 2] = [written.split().freeze(), data];
                if !to.write(&mut chunks, timeouts).await {
                    return false;
                }
            }
            Err(frame) => {
                write_section(None, &frame.into_trailers().unwrap_or_default(), &mut written);
                break;
            }
        }
    }

    if !written.is_empty() && !to.write(&mut [written.freeze()], timeouts).await {
        return false;
    }
    to.finish();
    true
}

/// Responds to a request whose head is too large to be read.
async fn refuse(
    service: &ConnectionService,
    from: RequestStream,
    to: &mut ResponseStream,
    open: &mut OpenClientStream,
) {
    let status = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
    service.record_unreadable(status.as_u16());
    open.answered();

    let mut headers = HeaderMap::new();
    headers.insert(DATE, date::now());
    let mut written = BytesMut::new();
    write_section(Some(status), &headers, &mut written);

    if to.write(&mut [written.freeze()], BodyTimeouts::default()).await {
        to.finish();
        discard(from, service.pipeline.worker.bounds.lingering).await;
    }
}

/// A buffer size that suffices for most response heads.
const HEAD_BUFFER_BYTES: usize = 512;
