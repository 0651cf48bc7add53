//! Window sizes in virtual time, and the frames that announce them.

use std::io::{self, IoSlice};
use std::rc::Rc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::Instant;

use super::io::FlowControlled;
use super::output::Output;
use super::streams::{FlowControl, StreamWindow};
use super::window::{
    ADVANCE_DIVISOR, BASE_WINDOW, BUDGET, CLIENT_DIVISOR, COMMON_DIVISOR, ReceiveWindow,
    limit_budget,
};
use crate::transport::http2_frames::{
    ACK, CONTINUATION, DATA, END_HEADERS, END_STREAM, HEADERS, RESET, SETTINGS, WINDOW_UPDATE,
};

const MIB: u32 = 1 << 20;
const COMMON_BUDGET: u32 = BUDGET / COMMON_DIVISOR;
const ADVANCE_BUDGET: u32 = BUDGET / ADVANCE_DIVISOR;
const FRAME: u32 = 16 << 10;
const GROWTH: u32 = 4 * MIB;
const ROUND_TRIP: Duration = Duration::from_millis(100);

/// A download from a peer that always sends what it may.
struct Download {
    window: ReceiveWindow,
    /// Bytes that are buffered or under way.
    held: u32,
    now: Instant,
}

impl Download {
    fn begin() -> Download {
        let mut window = ReceiveWindow::new(GROWTH, None);
        let held = BASE_WINDOW + window.open_on_guess();
        Download { window, held, now: Instant::now() }
    }

    /// A download whose head has announced this length.
    fn announced(length: u32) -> Download {
        let mut download = Download::begin();
        download.held += download.window.open_for_length(length);
        download
    }

    /// Reads so many bytes as fast as they arrive; returns the number of round trips.
    fn read(&mut self, bytes: u32) -> u32 {
        let (mut frames, mut round_trips) = (bytes / FRAME, 0);
        while frames > 0 {
            let arrived = (self.held / FRAME).min(frames);
            assert!(arrived > 0, "the download has stalled");
            self.now += ROUND_TRIP + Duration::from_millis(1);
            for _ in 0..arrived {
                self.read_frame();
            }
            frames -= arrived;
            round_trips += 1;
        }
        round_trips
    }

    fn read_frame(&mut self) -> u32 {
        let increment = self.window.consume(FRAME, ROUND_TRIP, self.now);
        self.held = self.held - FRAME + increment;
        increment
    }
}

/// So many downloads that pause after so many bytes.
fn paused(count: u32, after: u32) -> Vec<Download> {
    let pause = |_| {
        let mut download = Download::begin();
        download.read(after);
        download
    };
    (0..count).map(pause).collect()
}

/// What the downloads hold above their base windows.
fn reserved(downloads: &[Download]) -> u32 {
    downloads.iter().map(|download| download.held.saturating_sub(BASE_WINDOW)).sum()
}

#[test]
fn single_download_starts_with_full_window() {
    assert_eq!(Download::begin().read(4 * MIB), 1);
    assert!(Download::begin().read(400 * MIB) <= 100);
}

#[test]
fn content_length_opens_window_within_budget_despite_long_polls() {
    let polls = paused(2_000, 0);
    assert_eq!(Download::announced(3 * MIB).held, 3 * MIB);

    let unread: Vec<_> = (0..2_000).map(|_| Download::announced(3 * MIB)).collect();
    assert_eq!(reserved(&polls) + reserved(&unread), 2 * ADVANCE_BUDGET);
    drop((polls, unread));

    let unread: Vec<_> = (0..2_000).map(|_| Download::announced(3 * MIB)).collect();
    assert_eq!(reserved(&unread), ADVANCE_BUDGET, "the guesses were returned");
}

#[test]
fn long_polls_delay_download_by_at_most_two_round_trips() {
    let polls = paused(2_000, 0);
    assert_eq!(reserved(&polls), ADVANCE_BUDGET);
    assert!(Download::begin().read(40 * MIB) <= 10 + 2);
}

#[test]
fn stalled_clients_do_not_shrink_window_of_long_download() {
    let mut running = Download::begin();
    running.read(8 * MIB);
    let clients = paused(2_000, 4 * MIB);
    assert!(reserved(&clients).abs_diff(COMMON_BUDGET) <= 4 * MIB, "{}", reserved(&clients));
    assert!(running.read(40 * MIB) <= 10, "a download that has begun before them");
    drop(running);
    let mut later = Download::begin();
    later.read(12 * MIB);
    assert!(later.read(40 * MIB) <= 10, "a download that begins after them");
}

#[test]
fn exhausted_budget_limits_window_until_streams_end() {
    let clients = paused(100, 100 * MIB);
    assert!((BUDGET - 8 * MIB..=BUDGET).contains(&reserved(&clients)));
    assert_eq!(Download::begin().read(100 * BASE_WINDOW), 100);
    drop(clients);
    assert_eq!(Download::begin().read(4 * MIB), 1);
}

#[test]
fn paused_downloads_stay_within_reduced_memory_budget() {
    limit_budget(16 * MIB);
    assert_eq!(Download::begin().read(4 * MIB), 1, "a single download is as fast as before");
    for (after, most) in [(0, 4 * MIB), (4 * MIB, 12 * MIB), (20 * MIB, 16 * MIB)] {
        let held = reserved(&paused(220, after));
        assert!((most / 2..=most).contains(&held), "{held} after {after}");
    }
    limit_budget(u32::MAX);
    assert_eq!(reserved(&paused(220, 0)), ADVANCE_BUDGET);
}

#[test]
fn window_of_slow_reader_shrinks_without_stalling_sender() {
    let mut download = Download::begin();
    download.read(16 * MIB);
    assert!(download.held >= GROWTH);
    for _ in 0..10 * MIB / FRAME {
        download.now += Duration::from_secs(1);
        assert!(download.read_frame() > 0);
    }
    assert_eq!(download.held, BASE_WINDOW);
    let others = paused(8, 0);
    assert_eq!(reserved(&others), ADVANCE_BUDGET, "its reservation was returned");
    assert!(download.read(40 * MIB) <= 10 + 2, "it grows again");
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

fn update(stream: u32, increment: u32) -> Vec<u8> {
    frame(WINDOW_UPDATE, 0, stream, &increment.to_be_bytes())
}

#[test]
fn only_stream_windows_are_rewritten_across_split_writes() {
    let settings = |window: u32| {
        frame(SETTINGS, 0, 0, &[&[0, 3, 0, 0, 0, 4, 0, 4][..], &window.to_be_bytes()].concat())
    };
    let block = [frame(HEADERS, 0, 1, b"ab"), frame(CONTINUATION, END_HEADERS, 1, b"cd")].concat();
    let data = frame(DATA, 0, 1, &update(1, 7));
    let preface = b"preface".to_vec();
    let written =
        [preface.clone(), settings(MIB), update(0, 5), block.clone(), update(1, 6), data.clone()];
    let expected = [preface, settings(BASE_WINDOW), update(0, 5), block, update(1, GROWTH), data];

    for size in [1, 2] {
        let flow_control = FlowControl::new();
        let window = StreamWindow::of_response(&flow_control, 1);
        window.open_on_guess();
        let (mut output, mut sent) = (Output::new(written[0].len()), Vec::new());

        for piece in written.iter().flat_map(|frame| frame.chunks(size)) {
            output.push(piece, &flow_control);
            output.push_updates(&flow_control);
            sent.extend_from_slice(output.writable());
            output.advance(output.writable().len());
        }

        assert_eq!(sent, expected.concat(), "pieces of {size}");
    }

    let mut output = Output::new(0);
    output.push(&[update(1, 6), update(0, 5), update(3, 6)].concat(), &FlowControl::new());
    assert_eq!(output.writable(), update(0, 5));
}

/// What a server sends for a request on stream 1 of which `consumed` bytes are read, after it has
/// received these frames from a client that is so far away.
async fn updates_after(frames: &[Vec<u8>], consumed: usize, round_trip: Duration) -> Vec<u8> {
    let (near, mut far) = tokio::io::duplex(1 << 16);
    let flow_control = FlowControl::new();
    let mut near = FlowControlled::from_client(near, flow_control.clone());
    tokio::time::advance(round_trip).await;
    let head = [vec![0; 24], frame(SETTINGS, ACK, 0, b""), frame(HEADERS, END_HEADERS, 1, b"a")];
    let received = [head.concat(), frames.concat()].concat();
    far.write_all(&received).await.unwrap();
    near.read_exact(&mut vec![0; received.len()]).await.unwrap();
    let window = StreamWindow::of_request(&flow_control, 1, None);
    window.consumed(consumed);
    near.flush().await.unwrap();
    drop(near);
    let mut sent = Vec::new();
    far.read_to_end(&mut sent).await.unwrap();
    sent
}

#[tokio::test(start_paused = true)]
async fn only_distant_peer_gets_larger_initial_window() {
    assert_eq!(updates_after(&[], 0, ROUND_TRIP).await, update(1, 8 * MIB));
    assert_eq!(updates_after(&[], 0, Duration::from_millis(1)).await, b"");
}

#[tokio::test(start_paused = true)]
async fn padding_is_credited_back_to_window() {
    const PADDED: u8 = 0x8;
    let frames = [frame(DATA, PADDED, 1, &[2, b'x', 0, 0]), frame(DATA, 0, 1, &[9; 20])];
    assert_eq!(updates_after(&frames, 21, Duration::ZERO).await, update(1, 3));
}

#[tokio::test(start_paused = true)]
async fn closed_stream_gets_no_window_update() {
    assert_eq!(updates_after(&[], 64 << 10, Duration::ZERO).await, update(1, 64 << 10));
    for end in [frame(DATA, END_STREAM, 1, b""), frame(RESET, 0, 1, &[0; 4])] {
        assert_eq!(updates_after(&[end], 64 << 10, Duration::ZERO).await, b"");
    }
}

/// A client's connection at a distance of `ROUND_TRIP`.
struct Client {
    flow_control: Rc<FlowControl>,
    near: FlowControlled<DuplexStream>,
    far: DuplexStream,
    next_stream: u32,
}

/// An upload whose client always sends what it may.
struct Upload {
    stream: u32,
    window: StreamWindow,
    credit: u32,
}

impl Client {
    async fn connect() -> Client {
        let (near, far) = tokio::io::duplex(1 << 16);
        let flow_control = FlowControl::of_client();
        let near = FlowControlled::from_client(near, flow_control.clone());
        let mut client = Client { flow_control, near, far, next_stream: 1 };
        tokio::time::advance(ROUND_TRIP).await;
        client.send(&[vec![0; 24], frame(SETTINGS, ACK, 0, b"")].concat()).await.unwrap();
        client
    }

    async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.far.write_all(bytes).await?;
        self.near.read_exact(&mut vec![0; bytes.len()]).await.map(drop)
    }

    async fn open_stream(&mut self) -> io::Result<u32> {
        let stream = self.next_stream;
        self.next_stream += 2;
        self.send(&frame(HEADERS, END_HEADERS, stream, b"a")).await.map(|()| stream)
    }

    async fn begin(&mut self, length: Option<u32>) -> Upload {
        let stream = self.open_stream().await.unwrap();
        let window = StreamWindow::of_request(&self.flow_control, stream, length.map(u64::from));
        let mut upload = Upload { stream, window, credit: BASE_WINDOW };
        self.flow_control.take_updates(|_, increment| upload.credit += increment);
        upload
    }

    /// Sends so many bytes, which the target reads at once; returns the number of round trips.
    async fn upload(&mut self, upload: &mut Upload, bytes: u32) -> u32 {
        let (mut frames, mut round_trips) = (bytes / FRAME, 0);
        let data = frame(DATA, 0, upload.stream, &[0; FRAME as usize]);
        while frames > 0 {
            let sent = (upload.credit / FRAME).min(frames);
            assert!(sent > 0, "the upload has stalled");
            tokio::time::advance(ROUND_TRIP + Duration::from_millis(1)).await;
            for _ in 0..sent {
                self.send(&data).await.unwrap();
                upload.window.consumed(FRAME as usize);
            }
            upload.credit -= sent * FRAME;
            self.flow_control.take_updates(|_, increment| upload.credit += increment);
            frames -= sent;
            round_trips += 1;
        }
        round_trips
    }

    async fn round_trips(&mut self, length: Option<u32>, bytes: u32) -> u32 {
        let mut upload = self.begin(length).await;
        self.upload(&mut upload, bytes).await
    }

    /// An upload whose target stops reading after so many bytes.
    async fn stalled(&mut self, after: u32) -> Upload {
        let mut upload = self.begin(Some(1024 * MIB)).await;
        self.upload(&mut upload, after).await;
        upload
    }
}

fn growth(uploads: &[Upload]) -> u32 {
    uploads.iter().map(|upload| upload.credit.saturating_sub(BASE_WINDOW)).sum()
}

#[tokio::test(start_paused = true)]
async fn distant_client_uploads_32_mib_in_two_round_trips() {
    let mut client = Client::connect().await;
    assert_eq!(client.round_trips(Some(32 * MIB), 32 * MIB).await, 2);
    assert_eq!(client.round_trips(None, 32 * MIB).await, 5, "without a length it has to grow");
}

#[tokio::test(start_paused = true)]
async fn initial_upload_window_is_capped_by_content_length() {
    let mut client = Client::connect().await;
    assert_eq!(client.begin(Some(MIB)).await.credit, MIB);
    assert_eq!(client.begin(Some(100)).await.credit, BASE_WINDOW);
    assert_eq!(client.begin(None).await.credit, BASE_WINDOW);
}

#[tokio::test(start_paused = true)]
async fn each_slow_upload_gets_half_of_remaining_window_budget() {
    let mut uploads = Vec::new();
    for mebibytes in [16, 8, 4, 2] {
        uploads.push(Client::connect().await.begin(Some(1024 * MIB)).await);
        assert_eq!(growth(&uploads[uploads.len() - 1..]), mebibytes * MIB);
    }
}

#[tokio::test(start_paused = true)]
async fn one_stalled_client_cannot_exhaust_window_budget() {
    let mut greedy = Client::connect().await;
    let mut stalled = vec![greedy.stalled(8 * MIB).await];
    assert!(greedy.round_trips(Some(32 * MIB), 32 * MIB).await <= 5, "and room for its next one");
    for _ in 0..20 {
        stalled.push(greedy.stalled(8 * MIB).await);
    }
    let share = BUDGET / CLIENT_DIVISOR;
    assert!((share - 2 * MIB..=share).contains(&growth(&stalled)), "{}", growth(&stalled));
    assert!(Client::connect().await.round_trips(Some(32 * MIB), 32 * MIB).await <= 5);
    drop(stalled);
    assert_eq!(greedy.round_trips(Some(32 * MIB), 32 * MIB).await, 2, "its share is returned");
}

#[tokio::test(start_paused = true)]
async fn stalled_target_does_not_shrink_window_of_other_uploads() {
    let mut stalled = Vec::new();
    for _ in 0..50 {
        // The socket buffers of the target take the first bytes.
        stalled.push(Client::connect().await.stalled(2 * MIB).await);
    }
    assert!(growth(&stalled).abs_diff(COMMON_BUDGET) <= 2 * MIB, "{}", growth(&stalled));
    let mut client = Client::connect().await;
    let mut upload = client.begin(Some(1024 * MIB)).await;
    client.upload(&mut upload, 20 * MIB).await;
    assert!(client.upload(&mut upload, 32 * MIB).await <= 3);
}

#[tokio::test(start_paused = true)]
async fn exceeding_flow_control_window_closes_connection() {
    let mut client = Client::connect().await;
    let upload = client.begin(Some(MIB)).await;
    for _ in 0..MIB / FRAME {
        client.send(&frame(DATA, 0, upload.stream, &[0; FRAME as usize])).await.unwrap();
    }
    assert!(client.send(&frame(DATA, 0, upload.stream, b"x")).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn only_open_streams_count_towards_stream_limit() {
    let mut client = Client::connect().await;
    for _ in 0..5_000 {
        let stream = client.open_stream().await.unwrap();
        client.send(&frame(DATA, END_STREAM, stream, b"")).await.unwrap();
    }
    for _ in 0..4_096 {
        client.open_stream().await.unwrap();
    }
    assert!(client.open_stream().await.is_err());
}

#[tokio::test]
async fn vectored_writes_preserve_frame_order_on_partial_writes() {
    let payload: Vec<u8> = (0..FRAME).map(|at| at as u8).collect();
    let data = frame(DATA, 0, 1, &payload);
    let head = [update(1, 6), update(0, 5), data[..9].to_vec()].concat();

    for capacity in [5, 1_000, 1 << 16] {
        let (near, mut far) = tokio::io::duplex(capacity);
        let mut near = FlowControlled::from_client(near, FlowControl::of_client());
        let writing = async {
            for _ in 0..3 {
                let mut slices = &mut [IoSlice::new(&head), IoSlice::new(&payload)][..];
                while !slices.is_empty() {
                    let written = near.write_vectored(slices).await.unwrap();
                    IoSlice::advance_slices(&mut slices, written);
                }
            }
            near.shutdown().await.unwrap();
        };

        let mut sent = Vec::new();
        let ((), read) = tokio::join!(writing, far.read_to_end(&mut sent));
        read.unwrap();

        assert!(sent == [update(0, 5), data.clone()].concat().repeat(3), "capacity {capacity}");
    }
}
