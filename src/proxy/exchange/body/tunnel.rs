//! A tunnel: a connection that stopped being HTTP carries bytes both ways until one side is done or
//! nothing moves. A silent tunnel holds no buffer. Which requests become one: `upgrade`.

use std::cell::{Cell, RefCell};
use std::future::{Future, pending, poll_fn};
use std::io::ErrorKind;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use tokio::task::yield_now;
use tokio::time::Instant;
use tradewind_model::reports::outcome::RequestOutcome;
use tradewind_model::rule::passthrough::Carried;
use tradewind_platform::telemetry::request_record::Outcome;
use tradewind_platform::telemetry::tunnel_counters::TunnelBytes;

use crate::exchange::body::open::OpenBody;
use crate::exchange::outcome;
use crate::exchange::recorder::RequestRecorder;
use crate::transport::activity::Activity;
use crate::transport::body::BodyTimeouts;
use crate::transport::reused_timer::Timer;
use crate::transport::splice::tunnel::{Failed, SharedEnd, TunnelEnd, copy};
use crate::transport::upload_stall::UploadStall;
use crate::upstream::http1::connection::Stream;
use crate::upstream::silence::Watched;

/// The target's side of a tunnel, waiting for the client's side.
pub(crate) struct Tunnel {
    /// The connection to the target, and what was read of it behind the head of the response.
    target: (Box<Watched>, Bytes),
    timeouts: BodyTimeouts,
    /// Present for a connection that is passed through, whose resets are passed on.
    pub(crate) carried: Option<Carried>,
    open: OpenBody,
    recorder: Rc<RequestRecorder>,
}

/// What the two directions of a running tunnel share.
struct Running<'t> {
    carried: Option<Carried>,
    open: RefCell<&'t mut OpenBody>,
    recorder: &'t RequestRecorder,
    counted: Option<Arc<TunnelBytes>>,
    /// Whether the hello has yet to come through the tunnel, as it does at a relay.
    expects_hello: bool,
    moved: Cell<Instant>,
    stall: UploadStall,
    up: Direction,
    down: Direction,
    /// Whether writing to the target has failed.
    is_broken: Cell<bool>,
}

#[derive(Default)]
struct Direction {
    is_writing: Cell<bool>,
    has_ended: Cell<bool>,
}

impl Tunnel {
    pub(crate) fn new(
        target: (Box<Watched>, Bytes),
        timeouts: BodyTimeouts,
        open: OpenBody,
        recorder: Rc<RequestRecorder>,
    ) -> Tunnel {
        recorder.ends(Outcome::Tunnelled);
        recorder.activity.allow_pause(timeouts.idle);
        Tunnel { target, timeouts, carried: None, open, recorder }
    }

    /// That of the client's connection.
    pub(crate) fn activity(&self) -> Rc<Activity> {
        self.recorder.activity.clone()
    }

    /// Carries bytes until the end; `early` was read behind the client's request already. Returns whether
    /// both sides closed in order.
    pub(crate) async fn carry(
        mut self,
        client: &mut dyn TunnelEnd,
        early: impl Into<Bytes>,
    ) -> bool {
        let is_in_order = self.run(client, early.into(), pending()).await;
        if !is_in_order && self.carried.is_some() {
            self.open.give_up_on_answer();
            self.reset_on_drop();
        }
        is_in_order
    }

    /// Carries bytes over a stream, until the client resets it at the latest. Where one side breaks
    /// off, the other one is reset and not closed in order (RFC 9113, section 8.5; RFC 8441, section
    /// 5).
    pub(crate) async fn carry_stream(
        mut self,
        mut client: impl TunnelEnd,
        reset: impl Future<Output = ()>,
    ) {
        if !self.run(&mut client, Bytes::new(), reset).await {
            self.reset_on_drop();
        }
    }

    /// Returns whether both sides closed in order.
    async fn run(
        &mut self,
        client: &mut dyn TunnelEnd,
        early: Bytes,
        reset: impl Future<Output = ()>,
    ) -> bool {
        let behind_head = std::mem::take(&mut self.target.1);
        let running = Running {
            carried: self.carried,
            open: RefCell::new(&mut self.open),
            recorder: &self.recorder,
            counted: self.carried.and_then(|_| self.recorder.open_tunnel()),
            expects_hello: self.carried == Some(Carried::Tls) && behind_head.is_empty(),
            moved: Cell::new(Instant::now()),
            stall: UploadStall::default(),
            up: Direction::default(),
            down: Direction::default(),
            is_broken: Cell::new(false),
        };
        let (client, target) = (SharedEnd::new(client), SharedEnd::new(&mut *self.target.0));
        let both = async {
            tokio::try_join!(
                running.upload(early, &client, &target),
                running.download(behind_head, &target, &client)
            )
        };
        let Running { up, down, stall, moved, .. } = &running;
        let given_up = async {
            reset.await;
            if down.has_ended.get() {
                pending().await
            }
        };
        // The later branches need no waker for what the first one changes, because they are polled after it.
        tokio::select! {
            biased;
            both = both => both.is_ok() && !running.is_broken.get(),
            () = given_up => false,
            () = poll_fn(|cx| if up.is_writing.get() { stall.poll(cx) } else { Poll::Pending }) => false,
            () = silence(moved, &down.is_writing, &self.timeouts) => false,
            // A reset would discard what the client has not read of a complete answer.
            () = running.half_closed_silence() => down.has_ended.get(),
        }
    }

    /// Closes the connection to the target without an orderly end.
    pub(crate) fn reset_on_drop(mut self) {
        self.target.0.reset_on_drop();
    }
}

impl Running<'_> {
    async fn upload(
        &self,
        early: Bytes,
        client: &SharedEnd<'_>,
        target: &SharedEnd<'_>,
    ) -> Result<(), ()> {
        let received = |bytes| {
            self.stall.clear();
            self.recorder.received(bytes);
            self.recorder.count_bytes(self.counted.as_deref());
            if self.expects_hello {
                self.open.borrow_mut().expect_answer();
            }
        };
        let copied = copy(
            early,
            (client, target),
            &self.recorder.worker.pipes,
            (&self.moved, &self.up.is_writing),
            received,
        )
        .await;
        if let Err(Failed::Writing) = copied {
            // What the target has sent before may still arrive.
            self.is_broken.set(true);
        } else if is_orderly_end(copied, self.carried == Some(Carried::TerminatedTls)) {
            self.up.has_ended.set(true);
            self.is_broken.set(target.shutdown().await.is_err());
        } else {
            return Err(());
        }
        Ok(())
    }

    async fn download(
        &self,
        behind_head: Bytes,
        target: &SharedEnd<'_>,
        client: &SharedEnd<'_>,
    ) -> Result<(), ()> {
        let mut first = Ok(behind_head);
        if self.expects_hello {
            first = target.read().await;
        }
        self.judge(first.as_ref().ok().and_then(|bytes| bytes.first().copied()));
        let sent = |bytes| {
            self.recorder.sent(bytes);
            self.recorder.count_bytes(self.counted.as_deref());
        };
        let copied = match first {
            Ok(first) => {
                copy(
                    first,
                    (target, client),
                    &self.recorder.worker.pipes,
                    (&self.moved, &self.down.is_writing),
                    sent,
                )
                .await
            }
            Err(error) => Err(Failed::Reading(error)),
        };
        if self.carried.is_some_and(Carried::is_tcp) && !self.up.has_ended.get() {
            self.recorder.closed_by_target();
        }
        if !is_orderly_end(copied, self.carried.is_none()) || self.is_broken.get() {
            // Over HTTP/2 the connection's task sends what was written; a reset discards it.
            yield_now().await;
            return Err(());
        }
        self.down.has_ended.set(true);
        client.shutdown().await.map_err(|_| ())
    }

    /// A TLS target is judged by its first byte. For a TCP target, it is enough to accept the connection.
    fn judge(&self, first_byte: Option<u8>) {
        let outcome = match self.carried {
            None => return,
            Some(Carried::Tls) => outcome::of_answer_to_hello(first_byte, self.up.has_ended.get()),
            Some(Carried::Tcp | Carried::TerminatedTls) => RequestOutcome::Good,
        };
        self.open.borrow_mut().decide(outcome);
        self.recorder.connection_decided(outcome);
    }

    /// Returns when one side of a TCP connection has ended, and the other has long been silent.
    async fn half_closed_silence(&self) {
        let is_tcp = self.carried.is_some_and(Carried::is_tcp);
        let has_ended = || self.up.has_ended.get() || self.down.has_ended.get();
        poll_fn(|_| if is_tcp && has_ended() { Poll::Ready(()) } else { Poll::Pending }).await;
        self.moved.set(Instant::now());
        let timeouts = BodyTimeouts { idle: HALF_CLOSED_TIMEOUT, until: None };
        silence(&self.moved, &self.down.is_writing, &timeouts).await;
    }
}

/// Whether a direction has ended in order.
fn is_orderly_end(copied: Result<(), Failed>, may_omit_close_notify: bool) -> bool {
    match copied {
        // Many programs close TLS without close_notify. A relay does so after a reset.
        Err(Failed::Reading(error)) => {
            error.kind() == ErrorKind::UnexpectedEof && may_omit_close_notify
        }
        Err(Failed::Writing) => false,
        Ok(()) => true,
    }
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

/// A peer that has closed its socket looks like one that has only stopped sending.
const HALF_CLOSED_TIMEOUT: Duration = Duration::from_secs(60);
