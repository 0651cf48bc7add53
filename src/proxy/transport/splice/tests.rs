//! The invariants of pipes and placeholders, in cases that a request through a node meets only by chance.

use std::future::poll_fn;
use std::io::Write;
use std::sync::Arc;
use std::task::Poll;

use tokio::io::ReadBuf;
use tokio::net::TcpStream;
use tokio::time::Instant;
use tradewind_telemetry::clock::Clock;

use super::pipe::{MIN_SPLICED_BYTES, Pipes};
use super::upload::{SplicedUpload, Uploads};
use crate::transport::bodies::body::BodyProgress;

/// A socket that has received so many bytes, and then its end.
async fn received(bytes: usize) -> TcpStream {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    socket2::SockRef::from(&listener).set_recv_buffer_size(1 << 20).unwrap();
    let mut sender = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let (socket, _) = listener.accept().await.unwrap();
    sender.write_all(&vec![b'x'; bytes]).unwrap();
    while socket.peek(&mut vec![0; bytes]).await.unwrap() < bytes {}
    socket
}

/// An upload whose sender waits for `MIN_SPLICED_BYTES`, after a frame of this size.
fn waiting(frame_bytes: usize) -> (Uploads, SplicedUpload) {
    let uploads = Uploads::new(Pipes::new(1, Arc::default()));
    let mut upload = uploads.begin(BodyProgress::new(Clock::new(), Instant::now()));
    assert!(!upload.receive(&vec![0; frame_bytes]).unwrap());
    upload.wait_for(MIN_SPLICED_BYTES);
    (uploads, upload)
}

/// Reads as hyper does, and returns the number of placeholder bytes.
async fn read(uploads: &Uploads, socket: &TcpStream, space: &mut [u8]) -> usize {
    let mut buffer = ReadBuf::new(space);
    poll_fn(|cx| Poll::Ready(uploads.read(socket, &mut buffer, cx))).await;
    buffer.filled().len()
}

#[tokio::test]
async fn spliced_upload_stops_at_body_end_after_sender_drops() {
    let socket = received(MIN_SPLICED_BYTES as usize + 5).await;
    let (uploads, upload) = waiting(8 << 10);
    assert_eq!(read(&uploads, &socket, &mut [0; 1_000]).await, 1_000);
    drop(upload);
    let mut space = vec![0; 1 << 20];
    assert_eq!(read(&uploads, &socket, &mut space).await, MIN_SPLICED_BYTES as usize - 1_000);
    assert_eq!(read(&uploads, &socket, &mut space).await, 0);
    assert_eq!(socket.try_read(&mut space).unwrap(), 5, "the next request is still in the socket");
}

#[tokio::test]
async fn pipe_is_sent_only_after_all_placeholder_bytes_arrive() {
    let socket = received(1_500).await;
    let (uploads, mut upload) = waiting(8 << 10);
    let mut space = [0; 1_000];
    assert_eq!(read(&uploads, &socket, &mut space).await, 1_000);
    assert!(upload.receive(&space).unwrap() && !upload.has_data());
    assert_eq!(read(&uploads, &socket, &mut space).await, 500);
    assert!(upload.receive(&space[..500]).unwrap() && upload.has_data());

    let socket = received(1_000).await;
    let (uploads, mut upload) = waiting(8 << 10);
    assert_eq!(read(&uploads, &socket, &mut space).await, 1_000);
    assert!(upload.receive(&[1; 1_000]).is_err() && !upload.has_data());
}

#[tokio::test]
async fn upload_in_small_chunks_is_not_spliced() {
    let socket = received(1_000).await;
    let (uploads, _upload) = waiting(1_000);
    assert_eq!(read(&uploads, &socket, &mut [0; 1_000]).await, 0);
}

#[tokio::test]
async fn pipe_with_leftover_bytes_is_not_reused() {
    let pipes = Pipes::new(1, Arc::default());
    let mut pipe = pipes.take().unwrap();
    assert!(pipes.take().is_none());
    let socket = received(10).await;
    assert_eq!(poll_fn(|cx| Poll::Ready(pipe.fill(&socket, 10, cx))).await, 10);
    drop(pipe);

    let mut pipe = pipes.take().unwrap();
    assert!(pipes.take().is_none());
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut sender = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let (socket, _) = listener.accept().await.unwrap();
    sender.write_all(b"!").unwrap();
    socket.readable().await.unwrap();
    assert_eq!(poll_fn(|cx| Poll::Ready(pipe.fill(&socket, 10, cx))).await, 1);
    assert_eq!(poll_fn(|cx| pipe.poll_send(&socket, 10, cx)).await.unwrap(), 1);
    let mut first = [0];
    sender.peek(&mut first).unwrap();
    assert_eq!(&first, b"!");
}
