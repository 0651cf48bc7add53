//! The flow control state of one connection, and the handle through which the reader of a body
//! opens the window of its stream.
//!
//! Invariant: a WINDOW_UPDATE frame is sent only for a stream that is open and on which the peer
//! may still send (RFC 9113, section 5.1).

use std::cell::{Cell, RefCell};
use std::io::{self, ErrorKind};
use std::rc::{Rc, Weak};
use std::task::Waker;
use std::time::Duration;

use h2::RecvStream;
use tokio::time::Instant;

use super::backlog::{SMALL_FRAME, StreamBacklog};
use super::lifetime_usage::LifetimeUsage;
use super::window::{BASE_WINDOW, BUDGET, ClientShare, ReceiveWindow};
use crate::transport::http2_frames::{ACK, DATA, END_STREAM, FrameHead, HEADERS, RESET, SETTINGS};

/// The stream window with which h2 is configured, in bytes. The peer is told the real windows
/// instead, which are far smaller. This one therefore only limits a target or node that ignores
/// them.
pub(crate) const H2_STREAM_WINDOW: u32 = 64 << 20;
/// Bytes by which the window of a response may grow: 320 Mbit/s at 100 ms, which is what TCP allows
/// by default.
const MAX_RESPONSE_GROWTH: u32 = 4 << 20;
/// Bytes by which the window of a request of another node may grow: 640 Mbit/s at 100 ms.
const MAX_RELAYED_GROWTH: u32 = 8 << 20;
/// Bytes by which the window of a client's upload may grow: 1.3 Gbit/s at 100 ms.
const MAX_UPLOAD_GROWTH: u32 = 16 << 20;
/// The most streams on which a client may be sending at once.
///
/// The count includes excess streams that h2 has yet to refuse. The limit is therefore the highest
/// stream limit plus the streams that fit into one read. After a GOAWAY, h2 refuses no streams, and
/// only this limit applies.
const MAX_RECEIVING: usize = 4_096;
/// The number of small frames on a connection after which its unread frames are joined.
const MAX_SMALL_FRAMES: u32 = 128;
/// How many bytes a reader consumes before its window is recalculated. A smaller body never pays
/// for that calculation.
const WINDOW_STEP_BYTES: usize = 16 << 10;
/// The round trip up to which a peer is considered near. A near peer's windows are not opened in
/// advance, because they grow quickly anyway.
///
/// This is also the shortest round trip for which windows are sized, to cover the scheduling delays
/// of both ends.
const NEAR_ROUND_TRIP: Duration = Duration::from_millis(2);
/// The round trip that is assumed until it is measured.
const DEFAULT_ROUND_TRIP: Duration = Duration::from_millis(100);

/// Returns the connection window for `max_streams` streams, in bytes.
///
/// It is twice the sum of all possible stream windows, because h2 replenishes it in large steps. No
/// stream therefore waits for the connection window, however many others are paused.
pub(crate) fn connection_window(max_streams: u32) -> u32 {
    2 * (max_streams * BASE_WINDOW + BUDGET)
}

/// The flow control state of one connection.
pub(crate) struct FlowControl {
    pub(crate) usage: LifetimeUsage,
    /// Small DATA frames since the last compaction.
    small_frames: Cell<u32>,
    opened: Cell<Instant>,
    /// The time that the peer took to acknowledge the first SETTINGS frame.
    round_trip: Cell<Option<Duration>>,
    /// The connection's part of the thread's budget for windows, if the peer is a client. Only
    /// clients are disconnected for exceeding their windows.
    client: Option<Rc<ClientShare>>,
    /// The streams on which the peer may still send.
    receiving: RefCell<Vec<Receiving>>,
    /// The number of received DATA and HEADERS frames.
    message_frames: Cell<u64>,
    /// The highest stream id opened so far.
    newest: Cell<u32>,
    /// The unsent window updates, as pairs of stream id and increment.
    updates: RefCell<Vec<(u32, u32)>>,
    /// The task that writes to the connection.
    writer: RefCell<Waker>,
}

/// What a `FlowControl` without open streams knows about its connection.
pub(super) struct FlowHistory {
    usage: LifetimeUsage,
    opened: Instant,
    round_trip: Option<Duration>,
    message_frames: u64,
    newest: u32,
}

/// A stream on which the peer may still send.
struct Receiving {
    stream: u32,
    /// The bytes that the peer may still send.
    credit: u32,
    has_small_frames: bool,
    backlog: Option<Weak<RefCell<StreamBacklog>>>,
}

/// The receive window of one body. The peer can send more only after the reader reports `consumed`.
pub(crate) struct StreamWindow {
    connection: Rc<FlowControl>,
    stream: u32,
    /// Consumed bytes that were not yet reported to `window`. There are fewer than `WINDOW_STEP_BYTES`.
    uncounted: Cell<usize>,
    window: RefCell<ReceiveWindow>,
}

impl FlowControl {
    /// The state of a connection with a target or a node, whose HTTP/2 handshake begins now.
    pub(crate) fn new() -> Rc<FlowControl> {
        FlowControl::with_share(None)
    }

    /// The state of a client's connection, whose HTTP/2 handshake begins now.
    pub(crate) fn of_client() -> Rc<FlowControl> {
        FlowControl::with_share(Some(Rc::default()))
    }

    fn with_share(client: Option<Rc<ClientShare>>) -> Rc<FlowControl> {
        Rc::new(FlowControl {
            usage: LifetimeUsage::new(client.is_some()),
            small_frames: Cell::new(0),
            opened: Cell::new(Instant::now()),
            round_trip: Cell::new(None),
            client,
            receiving: RefCell::default(),
            message_frames: Cell::new(0),
            newest: Cell::new(0),
            updates: RefCell::default(),
            writer: RefCell::new(Waker::noop().clone()),
        })
    }

    pub(super) fn save(&self) -> FlowHistory {
        FlowHistory {
            usage: self.usage.clone(),
            opened: self.opened.get(),
            round_trip: self.round_trip.get(),
            message_frames: self.message_frames.get(),
            newest: self.newest.get(),
        }
    }

    pub(super) fn restore(&self, history: &FlowHistory) {
        self.usage.restore(&history.usage);
        self.opened.set(history.opened);
        self.round_trip.set(history.round_trip);
        self.message_frames.set(history.message_frames);
        self.newest.set(history.newest);
    }

    /// The number of received DATA and HEADERS frames.
    pub(crate) fn message_frames(&self) -> u64 {
        self.message_frames.get()
    }

    /// Records a frame that was sent to the peer.
    pub(super) fn sent(&self, kind: u8, stream: u32) {
        match kind {
            HEADERS => self.open(stream),
            RESET => self.close(stream),
            _ => {}
        }
    }

    /// Records a received frame. `payload` is the length of its payload, including `padding`. Fails
    /// if a client exceeds a limit, which closes its connection.
    pub(super) fn received(&self, frame: FrameHead, payload: u32, padding: u32) -> io::Result<()> {
        let mut is_within_limits = true;
        match frame.kind {
            // Do not track a stream that ends with its head, as most requests do.
            HEADERS if frame.flags & END_STREAM != 0 => {
                self.newest.set(self.newest.get().max(frame.stream));
            }
            HEADERS => {
                self.open(frame.stream);
                is_within_limits = self.receiving.borrow().len() <= MAX_RECEIVING;
            }
            DATA => is_within_limits = self.spend(frame.stream, payload, padding),
            RESET => self.close(frame.stream),
            SETTINGS if frame.flags & ACK != 0 && self.round_trip.get().is_none() => {
                self.round_trip.set(Some(self.opened.get().elapsed()));
            }
            _ => {}
        }

        if matches!(frame.kind, DATA | HEADERS) {
            self.message_frames.set(self.message_frames.get() + 1);
            if frame.flags & END_STREAM != 0 {
                self.close(frame.stream);
            }
        }

        if is_within_limits || self.client.is_none() {
            return Ok(());
        }
        Err(io::Error::new(ErrorKind::InvalidData, "the client exceeded its HTTP/2 stream limits"))
    }

    /// Calls `send` with the stream id and the increment of each pending window update. Keeps the
    /// updates of streams whose HEADERS frame has not been sent yet.
    pub(super) fn take_updates(&self, mut send: impl FnMut(u32, u32)) {
        let mut receiving = self.receiving.borrow_mut();
        self.updates.borrow_mut().retain(|&(stream, increment)| {
            if let Some(open) = receiving.iter_mut().find(|open| open.stream == stream) {
                open.credit = open.credit.saturating_add(increment);
                send(stream, increment);
            }
            stream > self.newest.get()
        });
    }

    /// Whether the peer may send on this stream.
    pub(super) fn is_receiving(&self, stream: u32) -> bool {
        self.receiving.borrow().iter().any(|open| open.stream == stream)
    }

    /// Joins the unread small frames of all streams, once many have arrived. Must not be called
    /// while h2 is writing.
    pub(super) fn compact(&self) {
        if self.small_frames.get() < MAX_SMALL_FRAMES {
            return;
        }

        self.small_frames.set(0);
        for open in self.receiving.borrow_mut().iter_mut().filter(|open| open.has_small_frames) {
            if let Some(backlog) = open.backlog.as_ref().and_then(Weak::upgrade) {
                open.has_small_frames = false;
                backlog.borrow_mut().compact();
            }
        }
    }

    /// Sets the task that is woken when there is an increment to send.
    pub(super) fn set_writer(&self, writer: &Waker) {
        self.writer.borrow_mut().clone_from(writer);
    }

    /// Charges a DATA frame to the credit of its stream. Returns whether the credit was sufficient.
    fn spend(&self, stream: u32, payload: u32, padding: u32) -> bool {
        let mut receiving = self.receiving.borrow_mut();
        // Charge nothing for a stream that is not open, because h2 discards its data.
        let Some(open) = receiving.iter_mut().find(|open| open.stream == stream) else {
            self.usage.received_late_frame();
            return true;
        };

        if (payload.saturating_sub(padding) as usize) < SMALL_FRAME {
            open.has_small_frames = true;
            self.small_frames.update(|count| count + 1);
        }

        let is_enough = payload <= open.credit;
        open.credit = open.credit.saturating_sub(payload);
        // Give the padding back at once. It uses up the window, but no reader will ever consume it
        // (RFC 9113, section 6.1).
        self.queue_update(stream, padding);
        is_enough
    }

    fn queue_update(&self, stream: u32, increment: u32) {
        if increment == 0 {
            return;
        }

        let mut updates = self.updates.borrow_mut();
        match updates.iter_mut().find(|(other, _)| *other == stream) {
            Some((_, sum)) => *sum = sum.saturating_add(increment),
            None => updates.push((stream, increment)),
        }
        self.writer.borrow().wake_by_ref();
    }

    fn open(&self, stream: u32) {
        // Only a new id opens a stream. On an older stream, HEADERS holds a response or trailers.
        if stream > self.newest.get() {
            self.newest.set(stream);
            self.usage.opened(stream);
            self.receiving.borrow_mut().push(Receiving {
                stream,
                credit: BASE_WINDOW,
                has_small_frames: false,
                backlog: None,
            });
        }
    }

    fn close(&self, stream: u32) {
        let mut receiving = self.receiving.borrow_mut();
        if let Some(at) = receiving.iter().position(|open| open.stream == stream) {
            receiving.swap_remove(at);
        }
    }

    /// The round trip to the peer, as measured at the start of the connection.
    pub(crate) fn round_trip(&self) -> Duration {
        self.round_trip.get().unwrap_or(DEFAULT_ROUND_TRIP).max(NEAR_ROUND_TRIP)
    }
}

impl StreamWindow {
    /// The window for the response to the request that h2 has just accepted on this stream.
    pub(crate) fn of_response(connection: &Rc<FlowControl>, stream: u32) -> StreamWindow {
        StreamWindow::new(connection, stream, MAX_RESPONSE_GROWTH)
    }

    /// The window for the body of a received request, with its `length` if that is known.
    pub(crate) fn of_request(
        connection: &Rc<FlowControl>,
        stream: u32,
        length: Option<u64>,
    ) -> StreamWindow {
        let is_of_client = connection.client.is_some();
        let max_growth = if is_of_client { MAX_UPLOAD_GROWTH } else { MAX_RELAYED_GROWTH };
        let window = StreamWindow::new(connection, stream, max_growth);

        match length {
            Some(length) => window.open_for_length(length),
            // Reserve nothing for a client's stream without a length. It may be a tunnel or a gRPC
            // call that is silent for hours.
            None if is_of_client => {}
            None => window.open_on_guess(),
        }
        window
    }

    /// Opens the window in advance for a body of unknown length, unless the peer is near.
    pub(crate) fn open_on_guess(&self) {
        if self.connection.round_trip() > NEAR_ROUND_TRIP {
            self.connection.queue_update(self.stream, self.window.borrow_mut().open_on_guess());
        }
    }

    /// Opens the window in advance for a body of `length` bytes, unless the peer is near.
    pub(crate) fn open_for_length(&self, length: u64) {
        let length = u32::try_from(length).unwrap_or(u32::MAX);
        if length > BASE_WINDOW && self.connection.round_trip() > NEAR_ROUND_TRIP {
            self.connection
                .queue_update(self.stream, self.window.borrow_mut().open_for_length(length));
        }
    }

    /// Creates the backlog for this window's stream, and registers it for compaction.
    pub(super) fn backlog(&self, stream: RecvStream) -> Rc<RefCell<StreamBacklog>> {
        let backlog = Rc::new(RefCell::new(StreamBacklog::new(stream)));
        let mut receiving = self.connection.receiving.borrow_mut();
        if let Some(open) = receiving.iter_mut().find(|open| open.stream == self.stream) {
            open.backlog = Some(Rc::downgrade(&backlog));
        }
        backlog
    }

    /// Records that the reader has consumed `bytes` of the body, and queues a window update if one
    /// is due.
    pub(crate) fn consumed(&self, bytes: usize) {
        self.uncounted.set(self.uncounted.get() + bytes);
        if self.uncounted.get() < WINDOW_STEP_BYTES {
            return;
        }

        let bytes = u32::try_from(self.uncounted.take()).unwrap_or(u32::MAX);
        let round_trip = self.connection.round_trip();
        let increment = self.window.borrow_mut().consume(bytes, round_trip, Instant::now());
        self.connection.queue_update(self.stream, increment);
    }

    fn new(connection: &Rc<FlowControl>, stream: u32, max_growth: u32) -> StreamWindow {
        StreamWindow {
            connection: connection.clone(),
            stream,
            uncounted: Cell::new(0),
            window: RefCell::new(ReceiveWindow::new(max_growth, connection.client.clone())),
        }
    }
}
