//! Exchanges over one connection, and when it can be reused.

use std::assert_matches;

use http_body_util::combinators::BoxBody;
use http_body_util::{Empty, Full, StreamBody};
use tokio::io::{AsyncWriteExt, DuplexStream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::*;

impl TargetStream for DuplexStream {}

type TestConnection = Http1Connection<BoxBody<Bytes, !>>;
type BodySender = mpsc::Sender<Result<Frame<Bytes>, !>>;

fn connected(room: usize) -> (TestConnection, DuplexStream) {
    let (near, far) = tokio::io::duplex(room);
    (Http1Connection::new(Box::new(near)), far)
}

/// A body that is given frame by frame.
fn channel_body() -> (BodySender, BoxBody<Bytes, !>) {
    let (sender, frames) = mpsc::channel(4);
    (sender, BoxBody::new(StreamBody::new(ReceiverStream::new(frames))))
}

fn begin_get(connection: &mut TestConnection) {
    let head = |out: &mut Vec<u8>| out.extend_from_slice(b"GET / HTTP/1.1\r\n");
    connection.begin(head, false, BodyFraming::Nothing, BoxBody::new(Empty::new()));
}

async fn body(connection: &mut TestConnection) -> Result<Vec<u8>, ExchangeError> {
    let mut whole = Vec::new();
    while let Some(frame) = poll_fn(|cx| connection.poll_frame(cx)).await {
        whole.extend_from_slice(&frame?.into_data().unwrap_or_default());
    }
    Ok(whole)
}

#[tokio::test]
async fn parses_response_across_split_reads() {
    let text = b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nx: 1\r\n\
                 transfer-encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n";
    for cut in 1..text.len() {
        let (mut connection, mut far) = connected(1 << 16);
        begin_get(&mut connection);

        let (first, second) = text.split_at(cut);
        far.write_all(first).await.unwrap();
        let early = poll_fn(|cx| Poll::Ready(connection.poll_head(cx, &drop))).await;
        far.write_all(second).await.unwrap();
        let response = match early {
            Poll::Ready(response) => response.unwrap(),
            Poll::Pending => poll_fn(|cx| connection.poll_head(cx, &drop)).await.unwrap(),
        };

        assert_eq!(response.headers()["x"], "1");
        assert!(!connection.is_ready(), "the answer is not whole");
        assert_eq!(body(&mut connection).await.unwrap(), b"abc");
        assert!(connection.is_ready(), "cut at {cut}");
    }
}

#[tokio::test]
async fn connection_is_not_reused_after_unexpected_bytes_or_eof() {
    let answer = b"HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\na";
    for (unasked, with) in [(&b""[..], true), (b"x", false), (b"HTTP/1.1 408 Late\r\n", false)] {
        let (mut connection, mut far) = connected(1 << 16);
        begin_get(&mut connection);
        far.write_all(answer).await.unwrap();
        poll_fn(|cx| connection.poll_head(cx, &drop)).await.unwrap();
        body(&mut connection).await.unwrap();
        assert!(connection.is_ready());

        far.write_all(unasked).await.unwrap();
        if with {
            far.shutdown().await.unwrap();
        }
        assert!(!connection.is_ready(), "{unasked:?}");
    }

    // The same applies to bytes that arrive together with the response.
    let (mut connection, mut far) = connected(1 << 16);
    begin_get(&mut connection);
    far.write_all(&[&answer[..], b"x"].concat()).await.unwrap();
    poll_fn(|cx| connection.poll_head(cx, &drop)).await.unwrap();
    assert_eq!(body(&mut connection).await.unwrap(), b"a");
    assert!(!connection.is_ready());
}

#[tokio::test]
async fn rejects_oversized_response_head() {
    for (length, good) in [(RESPONSE_HEAD_BYTES - 40, true), (RESPONSE_HEAD_BYTES + 1, false)] {
        let (mut connection, mut far) = connected(1 << 20);
        begin_get(&mut connection);
        let text = format!("HTTP/1.1 204 No Content\r\nx: {}\r\n\r\n", "y".repeat(length));
        far.write_all(text.as_bytes()).await.unwrap();
        let answered = poll_fn(|cx| connection.poll_head(cx, &drop)).await;
        assert_eq!(answered.is_ok(), good, "{length}");
    }
    let (mut connection, mut far) = connected(1 << 20);
    begin_get(&mut connection);
    far.write_all(b"H").await.unwrap();
    far.write_all("TTP/1.1 200 OK\r\n".as_bytes()).await.unwrap();
    far.write_all("x: 1\r\n".repeat(RESPONSE_HEAD_BYTES / 6 + 1).as_bytes()).await.unwrap();
    let endless = poll_fn(|cx| connection.poll_head(cx, &drop)).await;
    assert_matches!(endless, Err(ExchangeError::HeadTooLarge));
}

#[tokio::test]
async fn rejects_too_many_interim_responses() {
    for (many, good) in [(200, true), (300, false)] {
        let (mut connection, mut far) = connected(1 << 20);
        begin_get(&mut connection);
        far.write_all("HTTP/1.1 102 Wait\r\n\r\n".repeat(many).as_bytes()).await.unwrap();
        far.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
        let answered = poll_fn(|cx| connection.poll_head(cx, &drop)).await;
        assert_eq!(answered.is_ok(), good, "{answered:?}");
    }
}

#[tokio::test]
async fn chunked_body_with_trailers_survives_partial_writes() {
    let (mut connection, far) = connected(7);
    let (sender, source) = channel_body();
    let head = |out: &mut Vec<u8>| out.extend_from_slice(b"POST / HTTP/1.1\r\n");
    let announced = BodyFraming::Chunks(vec![http::HeaderName::from_static("x-sum")]);
    connection.begin(head, false, announced, source);

    sender.send(Ok(Frame::data(Bytes::from_static(b"hello")))).await.unwrap();
    sender.send(Ok(Frame::data(Bytes::from_static(b" there, world")))).await.unwrap();
    let mut trailers = http::HeaderMap::new();
    trailers.insert("x-sum", "1".parse().unwrap());
    trailers.insert("x-other", "2".parse().unwrap());
    sender.send(Ok(Frame::trailers(trailers))).await.unwrap();
    drop(sender);

    let (mut read, mut write) = tokio::io::split(far);
    let target = async {
        let mut got = Vec::new();
        let mut space = [0; 64];
        while !got.ends_with(b"\r\nx-sum: 1\r\n\r\n") {
            let some = read.read(&mut space).await.unwrap();
            assert!(some > 0);
            got.extend_from_slice(&space[..some]);
        }
        write.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
        got
    };

    let (answer, got) = tokio::join!(poll_fn(|cx| connection.poll_head(cx, &drop)), target);

    assert_eq!(answer.unwrap().status(), 204);
    let text = "POST / HTTP/1.1\r\ntransfer-encoding: chunked\r\ntrailer: x-sum\r\n\r\n\
                5\r\nhello\r\nd\r\n there, world\r\n0\r\nx-sum: 1\r\n\r\n";
    assert_eq!(String::from_utf8(got).unwrap(), text);
    assert!(connection.is_ready());
}

#[tokio::test]
async fn request_body_is_returned_only_if_unsent() {
    let post = |connection: &mut TestConnection, body| {
        let head = |out: &mut Vec<u8>| out.extend_from_slice(b"POST / HTTP/1.1\r\n");
        connection.begin(head, false, BodyFraming::Length(5), body);
    };

    let (mut connection, far) = connected(1 << 10);
    drop(far);
    let (sender, source) = channel_body();
    post(&mut connection, source);
    let failed = poll_fn(|cx| connection.poll_head(cx, &drop)).await;
    assert_matches!(failed, Err(ExchangeError::Ended));
    assert!(connection.take_unsent().is_some(), "nothing was sent");
    drop(sender);

    let (mut connection, mut far) = connected(1 << 10);
    post(&mut connection, BoxBody::new(Full::new(Bytes::from_static(b"money"))));
    let early = poll_fn(|cx| Poll::Ready(connection.poll_head(cx, &drop))).await;
    assert!(early.is_pending());
    let mut got = vec![0; 20];
    far.read_exact(&mut got).await.unwrap();
    drop(far);
    assert!(poll_fn(|cx| connection.poll_head(cx, &drop)).await.is_err());
    assert!(connection.take_unsent().is_none(), "it was sent");
}
