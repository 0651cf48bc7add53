use std::io::{ErrorKind, Read};
use std::pin::{Pin, pin};
use std::task::Context;
use std::time::Duration;

use rand::RngExt;
use socket2::SockRef;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt, Interest};
use tokio::net::{TcpListener, TcpStream};

use super::*;

async fn start() {
    tokio::spawn(run());
    wait_for_outbox().await;
}

async fn wait_for_outbox() {
    tokio::task::yield_now().await;
}

/// A writable socket with small buffers, and its peer.
async fn connected() -> (Socket, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    SockRef::from(&listener).set_recv_buffer_size(4_096).unwrap();
    let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    near.set_nodelay(true).unwrap();
    SockRef::from(&near).set_send_buffer_size(4_096).unwrap();
    (Socket::new(near), listener.accept().await.unwrap().0)
}

/// Writes and flushes as hyper does.
async fn write(socket: &mut Socket, mut bytes: &[u8]) -> std::io::Result<()> {
    while !bytes.is_empty() {
        let written = poll_fn(|cx| {
            collect_small(bytes.len(), || Pin::new(&mut *socket).poll_write(cx, bytes))
        });
        bytes = &bytes[written.await?..];
    }
    poll_fn(|cx| collect(|| Pin::new(&mut *socket).poll_flush(cx))).await
}

async fn received(peer: &mut TcpStream) -> String {
    let mut bytes = Vec::new();
    peer.read_buf(&mut bytes).await.unwrap();
    String::from_utf8(bytes).unwrap()
}

#[tokio::test]
async fn small_writes_are_sent_after_the_ready_tasks() {
    start().await;
    let mut pairs = [connected().await, connected().await];

    for (socket, peer) in &mut pairs {
        write(socket, b"head, ").await.unwrap();
        write(socket, b"body").await.unwrap();
        let early = (&*SockRef::from(&*peer)).read(&mut [0]);
        assert_eq!(early.unwrap_err().kind(), ErrorKind::WouldBlock);
    }

    for (_, peer) in &mut pairs {
        assert_eq!(received(peer).await, "head, body");
    }
}

#[tokio::test]
async fn nothing_is_queued_unless_a_batch_is_due() {
    start().await;
    let (mut socket, mut peer) = connected().await;

    // TLS writes its remaining records during a flush, which joins no batch.
    poll_fn(|cx| collect(|| Pin::new(&mut socket).poll_write(cx, b"rest"))).await.unwrap();
    assert_eq!(received(&mut peer).await, "rest");
}

#[tokio::test(start_paused = true)]
async fn wait_ends_with_the_joined_batch_however_often_it_is_polled() {
    start().await;
    tokio::time::advance(Duration::from_secs(1)).await;
    let joined = Instant::now();
    assert!(join());

    let mut waiting = pin!(wait());
    for _ in 0..3 {
        assert!(waiting.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    }

    // A delay after the batch must count as the target's time, or the target would seem nearer.
    wait_for_outbox().await;
    tokio::time::advance(Duration::from_secs(1)).await;
    assert_eq!(waiting.await, joined);
}

#[tokio::test]
async fn dropped_socket_sends_its_queued_bytes() {
    start().await;
    let (mut socket, mut peer) = connected().await;
    write(&mut socket, b"last").await.unwrap();
    drop(socket);

    let mut all = String::new();
    peer.read_to_string(&mut all).await.unwrap();
    assert_eq!(all, "last");
}

#[tokio::test]
async fn reset_is_not_preceded_by_an_orderly_close() {
    let (socket, mut peer) = connected().await;
    socket.set_zero_linger().unwrap();
    drop(socket);
    assert_eq!(peer.read(&mut [0]).await.unwrap_err().kind(), ErrorKind::ConnectionReset);
}

#[tokio::test]
async fn error_of_a_batch_wakes_the_writer_and_fails_its_flush() {
    start().await;
    let (mut socket, peer) = connected().await;
    peer.set_zero_linger().unwrap();
    drop(peer);
    socket.ready(Interest::ERROR).await.unwrap();
    write(&mut socket, b"lost").await.unwrap();

    // Only the outbox can wake this loop.
    let failed = poll_fn(|cx| match collect(|| Pin::new(&mut socket).poll_flush(cx)) {
        Poll::Ready(Err(error)) => Poll::Ready(error),
        _ => Poll::Pending,
    });
    assert_eq!(failed.await.kind(), ErrorKind::ConnectionReset);
}

#[tokio::test]
async fn any_mix_of_writes_arrives_once_and_in_order() {
    start().await;
    let rng = &mut tradewind_test_support::seeded();
    let (mut socket, mut peer) = connected().await;
    let reader = tokio::spawn(async move {
        let mut all = Vec::new();
        peer.read_to_end(&mut all).await.map(|_| all)
    });

    let mut expected = Vec::new();
    for _ in 0..200 {
        // A second message keeps the thread busy.
        join();
        let longest = [100, 5_000, 12_000][rng.random_range(0..3)];
        let length = rng.random_range(1..longest);
        let bytes: Vec<u8> = (0..length).map(|_| rng.random()).collect();
        match rng.random_range(0..8) {
            0 => socket.write_all(&bytes).await.unwrap(),
            _ => write(&mut socket, &bytes).await.unwrap(),
        }
        expected.extend(bytes);
        if rng.random_bool(0.5) {
            wait_for_outbox().await;
        }
    }

    socket.shutdown().await.unwrap();
    assert!(reader.await.unwrap().unwrap() == expected);
}

#[tokio::test]
async fn quiet_thread_bypasses_the_outbox_until_it_is_busy() {
    assert!(!join(), "the thread has no outbox");
    start().await;
    let batched = async |messages: usize, rounds: usize| {
        let mut count = 0;
        for _ in 0..rounds {
            count += (0..messages).filter(|_| join()).count();
            wait_for_outbox().await;
        }
        count
    };

    assert!((1..40).contains(&batched(1, 1_000).await));
    batched(3, BYPASSING_MESSAGES as usize).await;
    for _ in 0..100 {
        assert_eq!(batched(3, 1).await, 3);
        assert_eq!(batched(1, 1).await, 1, "a single message between batches changes nothing");
    }
}
