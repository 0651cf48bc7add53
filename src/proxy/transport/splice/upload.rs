//! Splices the body of a request from the client's socket to the target's.
//!
//! Whenever the sender of the request waits for the next frame, it records how much of the body is
//! left. If hyper then reads the socket, up to that many bytes go into a pipe, and hyper reads as
//! many zeros. These placeholders reach the sender as frames, and are recognised by their address.
//! The pipe's bytes are sent once all their placeholders have passed the body's limits and
//! deadlines.
//!
//! Invariant: hyper reads one byte for each byte that was taken from the socket, in order, even if
//! the sender is gone. Otherwise hyper would look for the next request in the wrong place.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, ready};

use tokio::io::ReadBuf;
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::pipe::{MIN_SPLICED_BYTES, Pipe, Pipes};
use crate::transport::bodies::body::BodyProgress;
use crate::transport::exchange_error::ExchangeError;

/// The smallest frame after which the next frame is spliced. For a client that sends a few packets
/// at a time, splicing only adds system calls.
const MIN_FRAME_BYTES: usize = 4 << 10;

/// The socket's side of the spliced uploads on a client's connection.
pub(crate) struct Uploads {
    pipes: Rc<Pipes>,
    current: RefCell<Weak<RefCell<SharedUpload>>>,
    /// Bytes that were taken from the socket, and for which hyper has read no placeholders yet.
    owed: Cell<usize>,
}

/// The request sender's side of one spliced upload.
pub(crate) struct SplicedUpload {
    shared: Rc<RefCell<SharedUpload>>,
    /// The number of bytes in the pipe whose placeholders have reached the sender.
    arrived: usize,
    last_frame_bytes: usize,
    progress: Rc<BodyProgress>,
}

#[derive(Default)]
struct SharedUpload {
    /// The remaining length of the body. It is set only while the sender waits for a frame and none
    /// is on its way.
    wanted: Option<u64>,
    /// The pipe with unsent request bytes. It is released as soon as it is empty.
    pipe: Option<Pipe>,
    /// The address range of the placeholder that is on its way through hyper.
    placeholder: Option<Range<*const u8>>,
}

impl Uploads {
    pub(super) fn new(pipes: Rc<Pipes>) -> Uploads {
        Uploads { pipes, current: RefCell::default(), owed: Cell::new(0) }
    }

    /// Begins an upload of the request that hyper is reading.
    pub(crate) fn begin(&self, progress: Rc<BodyProgress>) -> SplicedUpload {
        let shared = Rc::default();
        self.current.replace(Rc::downgrade(&shared));
        SplicedUpload { shared, arrived: 0, last_frame_bytes: 0, progress }
    }

    /// Reads placeholders into `buffer`. Returns false if the caller has to read the socket as
    /// usual.
    pub(crate) fn read(
        &self,
        from: &TcpStream,
        buffer: &mut ReadBuf<'_>,
        cx: &mut Context<'_>,
    ) -> bool {
        let current = self.current.borrow().upgrade();
        if self.owed.get() == 0
            && let Some(shared) = &current
        {
            self.owed.set(shared.borrow_mut().fill(&self.pipes, from, cx));
        }
        if self.owed.get() == 0 {
            return false;
        }

        let length = self.owed.get().min(buffer.remaining());
        let placeholder = buffer.initialize_unfilled_to(length).as_ptr_range();
        buffer.advance(length);
        self.owed.set(self.owed.get() - length);

        if let Some(shared) = current {
            shared.borrow_mut().placeholder = Some(placeholder);
        }
        true
    }
}

impl SharedUpload {
    /// Moves received bytes into a pipe if the sender waits for them, and returns their number.
    fn fill(&mut self, pipes: &Rc<Pipes>, from: &TcpStream, cx: &mut Context<'_>) -> usize {
        let (Some(left), None) = (self.wanted, &self.pipe) else { return 0 };
        let Some(mut pipe) = pipes.take() else { return 0 };
        let moved = pipe.fill(from, left, cx);
        if moved > 0 {
            self.pipe = Some(pipe);
        }
        moved
    }
}

impl SplicedUpload {
    /// Records that the sender is waiting for a frame, with `left` bytes of the body still to come.
    ///
    /// hyper reads the socket only after its last frame was taken. At its next read, exactly these
    /// bytes are therefore next in the socket.
    pub(crate) fn wait_for(&self, left: u64) {
        if left >= MIN_SPLICED_BYTES && self.last_frame_bytes >= MIN_FRAME_BYTES {
            self.shared.borrow_mut().wanted = Some(left);
        }
    }

    /// Records the next frame of the body, and returns whether it is a placeholder. Fails if the
    /// frame is not the expected placeholder, so that no wrong byte is ever sent.
    pub(crate) fn receive(&mut self, frame: &[u8]) -> Result<bool, ExchangeError> {
        let mut shared = self.shared.borrow_mut();
        shared.wanted = None;
        self.last_frame_bytes = frame.len();

        match shared.placeholder.take() {
            None if shared.pipe.is_none() => Ok(false),
            Some(placeholder) if placeholder == frame.as_ptr_range() => {
                self.arrived += frame.len();
                Ok(true)
            }
            _ => {
                tracing::error!("internal error: hyper did not deliver a spliced upload unchanged");
                Err(ExchangeError::Request)
            }
        }
    }

    /// Whether the bytes of the pipe have to be sent before the next frame is taken.
    pub(crate) fn has_data(&self) -> bool {
        self.shared.borrow().pipe.as_ref().is_some_and(|pipe| pipe.bytes() == self.arrived)
    }

    /// Sends some bytes of the pipe.
    pub(crate) fn poll_send(
        &mut self,
        to: &TcpStream,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), ExchangeError>> {
        let mut shared = self.shared.borrow_mut();
        let Some(pipe) = &mut shared.pipe else { return Poll::Ready(Ok(())) };

        let sent = ready!(pipe.poll_send(to, self.arrived, cx));
        self.arrived -= sent.map_err(|_| ExchangeError::Ended)?;
        if pipe.bytes() == 0 {
            shared.pipe = None;
        }

        // Count each write as progress. A pipe holds several frames, so a target that reads slowly
        // would otherwise look idle.
        self.progress.moved.set(Instant::now());
        Poll::Ready(Ok(()))
    }
}
