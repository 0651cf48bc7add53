//! A tunnel: a connection that stopped being HTTP carries bytes both ways until one side is done or
//! nothing moves. A silent tunnel holds no buffer. Which requests become one: `upgrade`.

use std::cell::{Cell, RefCell};
use std::future::{Future, pending, poll_fn};
use std::io::{self, ErrorKind};
use std::pin::pin;
use std::rc::Rc;
use std::task::{Poll, ready};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::task::yield_now;
use tokio::time::Instant;
use tradewind_platform::telemetry::request_record::Outcome;

use crate::exchange::body::open::OpenBody;
use crate::exchange::outcome;
use crate::exchange::recorder::RequestRecorder;
use crate::transport::activity::Activity;
use crate::transport::body::BodyTimeouts;
use crate::transport::reused_timer::Timer;
use crate::transport::upload_stall::UploadStall;
use crate::upstream::http1::connection::Stream;

/// The target's side of a tunnel, waiting for the client's side.
pub(crate) struct Tunnel {
    /// The connection to the target, and what was read of it behind the head of the response.
    target: (Box<dyn Stream>, Bytes),
    timeouts: BodyTimeouts,
    /// Whether it carries a connection that is passed through, whose resets are passed on, and whose
    /// target is judged by its first bytes.
    pub(crate) is_passthrough: bool,
    open: OpenBody,
    recorder: Rc<RequestRecorder>,
}

impl Tunnel {
    pub(crate) fn new(
        target: (Box<dyn Stream>, Bytes),
        timeouts: BodyTimeouts,
        open: OpenBody,
        recorder: Rc<RequestRecorder>,
    ) -> Tunnel {
        recorder.ends(Outcome::Tunnelled);
        recorder.activity.allow_pause(timeouts.idle);
        Tunnel { target, timeouts, is_passthrough: false, open, recorder }
    }

    /// That of the client's connection.
    pub(crate) fn activity(&self) -> Rc<Activity> {
        self.recorder.activity.clone()
    }

    /// Carries bytes until the end; `early` was read behind the client's request already. Returns whether
    /// both sides closed in order.
    pub(crate) async fn carry<C>(mut self, client: C, early: impl Into<Bytes>) -> bool
    where
        C: AsyncRead + AsyncWrite,
    {
        let is_in_order = self.run(client, early.into(), pending()).await;
        if !is_in_order && self.is_passthrough {
            self.open.give_up_on_answer();
            self.reset_on_drop();
        }
        is_in_order
    }

    /// Carries bytes over a stream, until the client resets it at the latest. Where one side breaks
    /// off, the other one is reset and not closed in order (RFC 9113, section 8.5; RFC 8441, section
    /// 5).
    pub(crate) async fn carry_stream<C>(mut self, client: C, reset: impl Future<Output = ()>)
    where
        C: AsyncRead + AsyncWrite,
    {
        if !self.run(client, Bytes::new(), reset).await {
            self.reset_on_drop();
        }
    }

    /// Returns whether both sides closed in order.
    async fn run<C>(&mut self, client: C, early: Bytes, reset: impl Future<Output = ()>) -> bool
    where
        C: AsyncRead + AsyncWrite,
    {
        let (target, behind_head) = (&mut self.target.0, std::mem::take(&mut self.target.1));
        let is_passthrough = self.is_passthrough;
        let (open, recorder) = (RefCell::new(&mut self.open), &self.recorder);
        let (moved, ended, broken) =
            (Cell::new(Instant::now()), Cell::new(false), Cell::new(false));
        let (is_writing, has_client_ended) = (Cell::new(false), Cell::new(false));
        let (mut from_client, mut to_client) = tokio::io::split(client);
        let (mut from_target, mut to_target) = tokio::io::split(target);
        let (is_uploading, stall) = (Cell::new(false), UploadStall::default());
        let expects_hello = is_passthrough && behind_head.is_empty();
        let counted = if is_passthrough { recorder.open_tunnel() } else { None };
        let received = |bytes| {
            stall.clear();
            recorder.received(bytes);
            recorder.count_bytes(counted.as_deref());
            if expects_hello && bytes > 0 {
                open.borrow_mut().expect_answer();
            }
        };
        let up = async {
            let progress = (&moved, &is_uploading);
            match copy(early, &mut from_client, &mut to_target, progress, received).await {
                Ok(()) => {
                    has_client_ended.set(true);
                    broken.set(to_target.shutdown().await.is_err());
                }
                // What the target has sent before may still arrive.
                Err(Failed::Writing) => broken.set(true),
                Err(Failed::Reading(_)) => return Err(()),
            }
            Ok(())
        };
        let sent = |bytes| {
            recorder.sent(bytes);
            recorder.count_bytes(counted.as_deref());
        };
        let down = async {
            let copied = async {
                let mut first = Ok(behind_head);
                if is_passthrough {
                    if expects_hello {
                        first = read(&mut from_target, MIN_READ_BYTES).await.map(Bytes::from);
                    }
                    let byte = first.as_ref().ok().and_then(|bytes| bytes.first().copied());
                    let outcome = outcome::of_answer_to_hello(byte, has_client_ended.get());
                    open.borrow_mut().decide(outcome);
                    recorder.hello_answered(outcome);
                }
                let first = first.map_err(Failed::Reading)?;
                copy(first, &mut from_target, &mut to_client, (&moved, &is_writing), sent).await
            };
            if !is_orderly_end(copied.await, is_passthrough) || broken.get() {
                // Over HTTP/2 the connection's task sends what was written; a reset discards it.
                yield_now().await;
                return Err(());
            }
            ended.set(true);
            to_client.shutdown().await.map_err(|_| ())
        };
        let both = async { tokio::try_join!(up, down) };
        let given_up = async {
            reset.await;
            if ended.get() {
                pending().await
            }
        };
        tokio::select! {
            biased;
            both = both => both.is_ok() && !broken.get(),
            () = given_up => false,
            () = poll_fn(|cx| if is_uploading.get() { stall.poll(cx) } else { Poll::Pending }) => false,
            () = silence(&moved, &is_writing, &self.timeouts) => false,
        }
    }

    /// Closes the connection to the target without an orderly end.
    pub(crate) fn reset_on_drop(mut self) {
        self.target.0.reset_on_drop();
    }
}

/// Why one direction ended early.
pub(crate) enum Failed {
    Reading(io::Error),
    Writing,
}

/// Whether the direction from the target has ended in order.
fn is_orderly_end(copied: Result<(), Failed>, is_passthrough: bool) -> bool {
    match copied {
        // Many servers close TLS without close_notify. A relay does so after a reset.
        Err(Failed::Reading(error)) => error.kind() == ErrorKind::UnexpectedEof && !is_passthrough,
        Err(Failed::Writing) => false,
        Ok(()) => true,
    }
}

/// Copies one direction to its end, beginning with what was read before; the other direction may go
/// on. `carried` is told how many bytes were written.
pub(crate) async fn copy<R, W>(
    early: Bytes,
    mut from: R,
    mut to: W,
    (moved, is_writing): (&Cell<Instant>, &Cell<bool>),
    carried: impl Fn(usize),
) -> Result<(), Failed>
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin,
{
    write(&early, &mut to).await?;
    carried(early.len());
    drop(early);
    let mut size = MIN_READ_BYTES;
    loop {
        let bytes = read(&mut from, size).await.map_err(Failed::Reading)?;
        size = (2 * bytes.len()).clamp(MIN_READ_BYTES, MAX_READ_BYTES);
        moved.set(Instant::now());
        if bytes.is_empty() {
            return Ok(());
        }
        is_writing.set(true);
        write(&bytes, &mut to).await?;
        is_writing.set(false);
        carried(bytes.len());
        moved.set(Instant::now());
    }
}

async fn write<W: AsyncWrite + Unpin>(bytes: &[u8], to: &mut W) -> Result<(), Failed> {
    to.write_all(bytes).await.map_err(|_| Failed::Writing)?;
    to.flush().await.map_err(|_| Failed::Writing)
}

/// Reads what there is, up to `size` bytes. It holds no memory while it waits.
async fn read<R: AsyncRead + Unpin>(from: &mut R, size: usize) -> io::Result<Vec<u8>> {
    poll_fn(|cx| {
        let mut bytes = Vec::with_capacity(size);
        ready!(pin!(from.read_buf(&mut bytes)).poll(cx))?;
        Poll::Ready(Ok(bytes))
    })
    .await
}

/// Returns when nothing has moved for too long, or when all of it has taken too long.
async fn silence(moved: &Cell<Instant>, waits_for_client: &Cell<bool>, timeouts: &BodyTimeouts) {
    let deadline = || timeouts.deadline(moved.get());
    let mut timer = Timer::new(deadline());
    // The guard of the client's connection decides how long it may take to read.
    let deadline =
        || if waits_for_client.get() { timeouts.deadline(Instant::now()) } else { deadline() };
    poll_fn(|cx| timer.poll_passed(deadline, cx)).await;
    timeouts.expire();
}

/// The room for a read is twice the length of the last one, within these bounds.
const MIN_READ_BYTES: usize = 8 << 10;
const MAX_READ_BYTES: usize = 64 << 10;
