//! The number of exchanges over a connection, and when it is not reused.

use std::pin::pin;

use http::{Request, Response};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tradewind_telemetry::clock::Clock;

use super::*;
use crate::transport::bodies::body::{BodyProgress, RequestBody};
use crate::upstream::http2::exchange::Http2Exchange;

async fn open(stream: DuplexStream) -> Rc<Multiplexed> {
    let Ok(connection) = Multiplexed::open(Box::new(stream), Remote::default()).await else {
        panic!("no HTTP/2")
    };
    Rc::new(connection)
}

fn post(connection: &Rc<Multiplexed>, body: Vec<u8>) -> Http2Exchange {
    let progress = BodyProgress::new(Clock::new(), tokio::time::Instant::now());
    let body = if body.is_empty() {
        RequestBody::empty(&progress)
    } else {
        RequestBody::own(body.into(), &progress)
    };
    let mut exchange = Http2Exchange::begin(connection.clone());
    exchange.send(Request::post("http://a/").body(body).unwrap(), None);
    exchange
}

#[tokio::test(start_paused = true)]
async fn unused_connection_closes_despite_unsent_frames() {
    let local = tokio::task::LocalSet::new();
    let until_it_ends = async {
        let (near, _never_read) = tokio::io::duplex(1);
        let connection = open(near).await;
        let driver = connection.driver.clone();
        tokio::time::sleep(CLOSE_WAIT * 10).await;
        assert!(!driver.has_ended(), "it is in use");

        drop(connection);
        tokio::time::sleep(CLOSE_WAIT / 2).await;
        assert!(!driver.has_ended(), "its last frames may still be read");
        tokio::time::sleep(CLOSE_WAIT).await;
        assert!(driver.has_ended());
    };
    local.run_until(until_it_ends).await;
}

#[tokio::test(start_paused = true)]
async fn connection_allows_one_stream_until_settings_arrive() {
    let local = tokio::task::LocalSet::new();
    let rooms = async {
        let (near, mut far) = tokio::io::duplex(1 << 16);
        let Ok(connection) = Multiplexed::open(Box::new(near), Remote::default()).await else {
            panic!("no h2")
        };
        let connection = Rc::new(connection);
        assert!(connection.has_capacity());

        let first = Http2Exchange::begin(connection.clone());
        assert!(!connection.has_capacity() && connection.max_streams().is_none());
        let brief = Duration::from_secs(1);
        assert!(tokio::time::timeout(brief, connection.settled()).await.is_err());

        // SETTINGS_MAX_CONCURRENT_STREAMS.
        let settings = [0, 0, 6, 4, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 2];
        far.write_all(&settings[..12]).await.unwrap();
        assert!(tokio::time::timeout(brief, connection.settled()).await.is_err(), "half a frame");
        assert!(!connection.has_capacity() && connection.max_streams().is_none());

        let settled = connection.settled();
        let (_, written) = tokio::join!(settled, far.write_all(&settings[12..]));
        written.unwrap();
        assert!(connection.has_capacity() && connection.max_streams() == Some(2), "at once");

        let second = Http2Exchange::begin(connection.clone());
        assert!(!connection.has_capacity());
        drop((first, second));
        assert!(connection.has_capacity());
        drop(far);

        let (near, _far) = tokio::io::duplex(1 << 16);
        let Ok(given_up) = Multiplexed::open(Box::new(near), Remote::default()).await else {
            panic!("no h2")
        };
        let given_up = Rc::new(given_up);
        Http2Exchange::begin(given_up.clone()).spoil();
        given_up.settled().await;
        assert!(!given_up.has_capacity() && !given_up.is_good(), "no request waits for it");

        let (near, far) = tokio::io::duplex(1 << 16);
        let Ok(silent) = Multiplexed::open(Box::new(near), Remote::default()).await else {
            panic!("no h2")
        };
        drop(far);
        silent.settled().await;
        assert!(silent.max_streams().is_none(), "it ended without settings");
    };
    local.run_until(rooms).await;
}

#[tokio::test(start_paused = true)]
async fn only_existing_streams_continue_after_goaway() {
    let local = tokio::task::LocalSet::new();
    let leaving = async {
        let (near, mut far) = tokio::io::duplex(1 << 16);
        let Ok(connection) = Multiplexed::open(Box::new(near), Remote::default()).await else {
            panic!("no h2")
        };
        let connection = Rc::new(connection);
        let mut exchange = Http2Exchange::begin(connection.clone());
        let progress = BodyProgress::new(Clock::new(), tokio::time::Instant::now());
        let mut request = Request::get("http://a/").body(RequestBody::empty(&progress)).unwrap();
        *request.version_mut() = http::Version::HTTP_2;
        exchange.send(request, None);
        let brief = Duration::from_secs(1);
        assert!(tokio::time::timeout(brief, poll_fn(|cx| exchange.poll_head(cx))).await.is_err());

        // SETTINGS, then :status 200 without END_STREAM (RFC 7541, appendix A).
        let answer = [0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0, 1, 1, 4, 0, 0, 0, 1, 0x88];
        far.write_all(&answer).await.unwrap();
        assert_eq!(poll_fn(|cx| exchange.poll_head(cx)).await.unwrap().status(), 200);
        assert!(connection.has_capacity());

        // GOAWAY without an error, which lets all open streams finish.
        let leaves = [0, 0, 8, 7, 0, 0, 0, 0, 0, 0x7f, 0xff, 0xff, 0xff, 0, 0, 0, 0];
        far.write_all(&leaves).await.unwrap();
        tokio::time::sleep(brief).await;
        assert!(!connection.is_good(), "RFC 9113 6.8");

        far.write_all(&[0, 0, 2, 0, 1, 0, 0, 0, 1, b'o', b'k']).await.unwrap();
        let body = poll_fn(|cx| exchange.poll_frame(cx)).await.unwrap().unwrap();
        assert_eq!(body.into_data().unwrap(), "ok");
    };
    local.run_until(leaving).await;
}

#[tokio::test(start_paused = true)]
async fn keepalive_pings_stay_within_grpc_server_limit() {
    let local = tokio::task::LocalSet::new();
    let silent = async {
        let (near, mut far) = tokio::io::duplex(1 << 16);
        let Ok(connection) = Multiplexed::open(Box::new(near), Remote::default()).await else {
            panic!("no h2")
        };
        let mut exchange = Http2Exchange::begin(Rc::new(connection));
        let progress = BodyProgress::new(Clock::new(), tokio::time::Instant::now());
        let mut request = Request::get("http://a/").body(RequestBody::empty(&progress)).unwrap();
        *request.version_mut() = http::Version::HTTP_2;
        exchange.send(request, None);

        let pings = Rc::new(RefCell::new(vec![tokio::time::Instant::now()]));
        let presence = pings.clone();
        let target = spawn_local(async move {
            far.read_exact(&mut [0; 24]).await.unwrap();
            far.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await.unwrap();
            let mut head = [0; 9];
            while far.read_exact(&mut head).await.is_ok() {
                let mut data = vec![0; usize::from(head[1]) << 8 | usize::from(head[2])];
                far.read_exact(&mut data).await.unwrap();
                if head[3] == 6 {
                    presence.borrow_mut().push(tokio::time::Instant::now());
                    head[4] = 1;
                    far.write_all(&[&head[..], &data].concat()).await.unwrap();
                }
            }
        });

        let hour = Duration::from_hours(1);
        let answer = poll_fn(|cx| exchange.poll_head(cx));
        assert!(tokio::time::timeout(hour, answer).await.is_err(), "it is still waited for");

        let pings = pings.borrow();
        assert!(pings.len() > 3, "a dead target would be found");
        assert!(pings.windows(2).all(|two| two[1] - two[0] > Duration::from_mins(5)));
        target.abort();
    };
    local.run_until(silent).await;
}

/// A target that reads so many bytes of a request and responds before it has all; it reads the rest
/// once `resume` resolves.
async fn respond_early(mut stream: DuplexStream, window: u8, resume: impl Future<Output = ()>) {
    let mut preface = [0; 24];
    stream.read_exact(&mut preface).await.unwrap();
    // SETTINGS_INITIAL_WINDOW_SIZE.
    let settings = [0, 0, 6, 4, 0, 0, 0, 0, 0, 0, 4, 0, 0, 0, window];
    let acknowledged = [0, 0, 0, 4, 1, 0, 0, 0, 0];
    stream.write_all(&[&settings[..], &acknowledged].concat()).await.unwrap();
    let mut seen = Vec::new();
    // The part of the body that it reads.
    let part = vec![b'x'; usize::from(window)];
    while !seen.windows(part.len()).any(|bytes| bytes == part) {
        assert!(stream.read_buf(&mut seen).await.unwrap() > 0);
    }
    // :status 200, and the end (RFC 7541, appendix A).
    stream.write_all(&[0, 0, 1, 1, 5, 0, 0, 0, 1, 0x88]).await.unwrap();
    let more = [0, 0, 4, 8, 0, 0, 0, 0, 1, 0, 0, 1, 0];
    let (mut resume, mut may_resume) = (pin!(resume), true);
    loop {
        tokio::select! {
            () = resume.as_mut(), if may_resume => {
                may_resume = false;
                stream.write_all(&more).await.unwrap();
            }
            read = stream.read_buf(&mut seen) => {
                if read.is_ok_and(|read| read > 0) {
                    continue;
                }
                return;
            }
        }
    }
}

/// Whether a connection to it can still be reused some time after its early response.
async fn is_reusable(resume: impl Future<Output = ()> + 'static) -> bool {
    let (near, far) = tokio::io::duplex(1 << 16);
    let target = spawn_local(respond_early(far, 10, resume));
    let Ok(connection) = Multiplexed::open(Box::new(near), Remote::default()).await else {
        panic!("no HTTP/2")
    };
    let connection = Rc::new(connection);
    connection.settled().await;
    let mut exchange = Http2Exchange::begin(connection.clone());
    let progress = BodyProgress::new(Clock::new(), tokio::time::Instant::now());
    let body = RequestBody::own(Bytes::from_static(&[b'x'; 20]), &progress);
    let mut request = Request::post("http://a/").body(body).unwrap();
    *request.version_mut() = http::Version::HTTP_2;
    exchange.send(request, None);
    let answer = poll_fn(|cx| exchange.poll_head(cx)).await.unwrap();
    assert_eq!(answer.status(), 200);
    assert!(exchange.is_sent() && exchange.is_end_stream(), "h2 has the rest of the request");
    drop(exchange);
    assert!(connection.has_capacity());
    tokio::time::sleep(UNSENT_MAX - Duration::from_millis(1)).await;
    assert!(connection.has_capacity(), "it may still be sent");
    tokio::time::sleep(Duration::from_millis(2)).await;
    let is_reusable = connection.is_good();
    drop(connection);
    tokio::time::sleep(CLOSE_WAIT * 3).await;
    assert!(target.is_finished(), "the connection has ended");
    is_reusable
}

#[tokio::test(start_paused = true)]
async fn connection_with_unfinished_request_is_not_reused() {
    let local = tokio::task::LocalSet::new();
    let both = async {
        assert!(!is_reusable(std::future::pending()).await);
        assert!(is_reusable(tokio::time::sleep(Duration::from_secs(1))).await);
    };
    local.run_until(both).await;
}

#[tokio::test(start_paused = true)]
async fn downloads_complete_after_cancelled_and_rejected_requests() {
    const LENGTH: usize = 16 << 20;
    let downloads = async {
        let (near, far) = tokio::io::duplex(1 << 16);
        spawn_local(async move {
            let mut target = h2::server::handshake(far).await.unwrap();
            while let Some(Ok((_, mut respond))) = target.accept().await {
                // The cancelled request takes no response.
                if let Ok(mut body) = respond.send_response(Response::new(()), false) {
                    body.send_data(Bytes::from(vec![0; LENGTH]), true).unwrap();
                }
            }
        });

        let Ok(connection) = Multiplexed::open(Box::new(near), Remote::default()).await else {
            panic!("no HTTP/2")
        };
        let connection = Rc::new(connection);
        let progress = BodyProgress::new(Clock::new(), tokio::time::Instant::now());
        let ask = |uri: &str, body: RequestBody| {
            let mut exchange = Http2Exchange::begin(connection.clone());
            exchange
                .send(Request::post(uri).version(http::Version::HTTP_2).body(body).unwrap(), None);
            exchange
        };

        drop(ask("http://a/cancelled", RequestBody::empty(&progress)));
        let mut rejected = ask("/without-authority", RequestBody::empty(&progress));
        let with_body = ask("http://a/", RequestBody::own(Bytes::from_static(b"x"), &progress));
        let without_body = ask("http://a/", RequestBody::empty(&progress));

        assert!(poll_fn(|cx| rejected.poll_head(cx)).await.is_err());
        for mut exchange in [without_body, with_body] {
            poll_fn(|cx| exchange.poll_head(cx)).await.unwrap();
            let mut length = 0;
            while let Some(frame) = poll_fn(|cx| exchange.poll_frame(cx)).await {
                length += frame.unwrap().into_data().unwrap().len();
            }
            assert_eq!(length, LENGTH);
        }
    };
    let downloads = tokio::time::timeout(Duration::from_mins(1), downloads);
    tokio::task::LocalSet::new().run_until(downloads).await.expect("no download stalls");
}

#[tokio::test(start_paused = true)]
async fn batched_requests_are_sent_in_order() {
    use crate::transport::http2_frames::{DATA, END_STREAM, FrameScanner, HEADERS};

    let requests = async {
        let (near, mut far) = tokio::io::duplex(1 << 20);
        let connection = open(near).await;
        let _exchanges =
            [10, 10, 0, 40_000, 10, 20_000, 0].map(|bytes| post(&connection, vec![0; bytes]));
        tokio::time::sleep(Duration::from_secs(1)).await;

        let mut sent = Vec::with_capacity(1 << 20);
        far.read_buf(&mut sent).await.unwrap();
        let mut scanner = FrameScanner::of_client();
        let mut at = 0;
        let completed: Vec<_> = std::iter::from_fn(|| scanner.next_frame(&sent, &mut at).unwrap())
            .filter(|frame| matches!(frame.kind, DATA | HEADERS) && frame.flags & END_STREAM != 0)
            .map(|frame| frame.stream)
            .collect();
        assert_eq!(completed, [1, 3, 5, 7, 9, 11, 13]);
    };
    tokio::task::LocalSet::new().run_until(requests).await;
}

#[tokio::test(start_paused = true)]
async fn only_unwritten_request_is_returned_as_unsent() {
    let requests = async {
        let (near, far) = tokio::io::duplex(1 << 16);
        let connection = open(near).await;
        let written = post(&connection, vec![1]);
        tokio::time::sleep(Duration::from_secs(1)).await;

        drop(far);
        let unwritten = post(&connection, vec![1]);
        for (mut exchange, is_unsent) in [(written, false), (unwritten, true)] {
            assert!(poll_fn(|cx| exchange.poll_head(cx)).await.is_err());
            assert_eq!(exchange.take_unsent().is_some(), is_unsent);
        }
    };
    tokio::task::LocalSet::new().run_until(requests).await;
}

#[tokio::test(start_paused = true)]
async fn small_data_frames_are_coalesced_without_delay() {
    let messages = async {
        let (near, far) = tokio::io::duplex(1 << 16);
        let mut exchange = post(&open(near).await, Vec::new());
        let mut target = h2::server::handshake(far).await.unwrap();
        let (_, mut respond) = target.accept().await.unwrap().unwrap();
        spawn_local(async move { target.accept().await });
        let mut body = respond.send_response(Response::new(()), false).unwrap();
        poll_fn(|cx| exchange.poll_head(cx)).await.unwrap();

        let begun = tokio::time::Instant::now();
        for count in [1, 50, 2, 1] {
            (0..count).for_each(|byte| body.send_data(vec![byte].into(), false).unwrap());
            let frame = poll_fn(|cx| exchange.poll_frame(cx)).await.unwrap().unwrap();
            assert_eq!(frame.into_data().unwrap(), Vec::from_iter(0..count));
        }
        assert_eq!(begun.elapsed(), Duration::ZERO);
    };
    tokio::task::LocalSet::new().run_until(messages).await;
}

#[tokio::test(start_paused = true)]
async fn relay_acknowledges_write_long_before_its_response() {
    let moment = Duration::from_millis(100);
    let writes = async {
        let (near, far) = tokio::io::duplex(1 << 16);
        let relay = spawn_local(async move {
            let mut connection = h2::server::handshake(far).await.unwrap();
            let mut unanswered = Vec::new();
            while let Some(request) = connection.accept().await {
                unanswered.push(request);
            }
        });
        let remote = Remote { is_relay: true, ..Remote::default() };
        let Ok(connection) = Multiplexed::open(Box::new(near), remote).await else {
            panic!("no h2")
        };
        let connection = Rc::new(connection);

        let mut waiting = Vec::new();
        for _ in 0..20 {
            let write = post(&connection, b"x".to_vec());
            assert!(write.is_silent());
            tokio::time::sleep(moment).await;
            assert!(!write.is_silent());
            waiting.push(write);
        }
        relay.abort();
    };
    tokio::task::LocalSet::new().run_until(writes).await;
}
