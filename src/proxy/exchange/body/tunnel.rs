//! Copies bytes in both directions for a connection that no longer speaks HTTP, until it is closed
//! or stays idle.
//!
//! An idle tunnel holds no buffer. The module `upgrade` decides which requests become tunnels.

mod silence;
mod target_watch;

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
use tradewind_model::reports::outcome::{AttemptFault, RequestOutcome};
use tradewind_model::rule::passthrough::Carried;
use tradewind_telemetry::counters::tunnel::TunnelBytes;
use tradewind_telemetry::counters::tunnel_clients::TunnelClient;
use tradewind_telemetry::request_record::RecordedOutcome;

use self::silence::{SilenceWatch, Silent};
pub(crate) use self::target_watch::TargetWatch;
use crate::exchange::body::open::OpenBody;
use crate::exchange::outcome;
use crate::exchange::recorder::RequestRecorder;
use crate::transport::activity::ConnectionActivity;
use crate::transport::bodies::body::BodyTimeouts;
use crate::transport::cuts::{self, Cut};
use crate::transport::splice::tunnel::{SharedEnd, TunnelCopyError, TunnelEnd, copy};
use crate::transport::upload_stall::UploadStall;
use crate::upstream::silence::Watched;

/// The response with which a PostgreSQL server agrees to TLS.
const POSTGRES_CONSENT: u8 = b'S';
/// A TCP target that closes within this time, before bytes have flowed both ways, has probably
/// rejected its client.
const EARLY_CLOSE_TIME: Duration = Duration::from_secs(1);

/// The target's side of a tunnel, waiting for the client's side.
pub(crate) struct Tunnel {
    /// The connection to the target, and the bytes that were already read after the response head.
    target: (Box<Watched>, Bytes),
    timeouts: BodyTimeouts,
    /// The protocol of a passthrough connection, or `None` for an HTTP upgrade. A passthrough
    /// connection forwards a reset from one side to the other.
    pub(crate) carried: Option<Carried>,
    pub(crate) target_watch: Option<TargetWatch>,
    /// Lists the client in the node's summaries. `None` at a relay.
    pub(crate) client: Option<TunnelClient>,
    open: OpenBody,
    recorder: Rc<RequestRecorder>,
}

/// What the two directions of a running tunnel share.
struct Running<'t> {
    carried: Option<Carried>,
    open: RefCell<&'t mut OpenBody>,
    recorder: &'t RequestRecorder,
    counted: Option<Arc<TunnelBytes>>,
    /// Whether the TLS hello has yet to arrive through the tunnel, as happens at a relay.
    expects_hello: bool,
    moved: Cell<Instant>,
    stall: UploadStall,
    up: DirectionState,
    down: DirectionState,
    /// Whether writing to the target has failed.
    is_broken: Cell<bool>,
}

/// The sides that are reset when a tunnel ends, so that they do not mistake a truncated stream for
/// a complete one.
#[derive(Clone, Copy)]
struct Resets {
    client: bool,
    target: bool,
}

impl Resets {
    const NONE: Resets = Resets { client: false, target: false };
    const BOTH: Resets = Resets { client: true, target: true };
}

#[derive(Default)]
struct DirectionState {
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
        recorder.ends(RecordedOutcome::Tunnelled);
        recorder.activity.allow_pause(timeouts.idle);
        Tunnel { target, timeouts, carried: None, target_watch: None, client: None, open, recorder }
    }

    /// The activity tracker of the client's connection.
    pub(crate) fn activity(&self) -> Rc<ConnectionActivity> {
        self.recorder.activity.clone()
    }

    /// Takes the response of a PostgreSQL target to the SSLRequest. Returns false unless the target
    /// agrees and sends nothing else, so that no clear text reaches the client.
    pub(crate) fn take_consent_to_tls(&mut self) -> bool {
        if std::mem::take(&mut self.target.1) == [POSTGRES_CONSENT][..] {
            self.open.decide(RequestOutcome::Good);
            return true;
        }

        let outcome = RequestOutcome::Failed(AttemptFault::NoResponse);
        self.open.refused_tls(self.recorder.worker.clock.now());
        self.open.decide(outcome);
        self.recorder.connection_decided(outcome);
        false
    }

    /// Runs the tunnel to its end. `early` holds the bytes that were already read after the
    /// client's request. Returns whether the client's connection should be closed gracefully.
    pub(crate) async fn carry(
        mut self,
        client: &mut dyn TunnelEnd,
        early: impl Into<Bytes>,
    ) -> bool {
        let resets = self.run(client, early.into(), pending()).await;

        if resets.client && self.carried.is_some() {
            self.open.give_up_on_answer();
        }
        if resets.target && self.carried.is_some() {
            self.reset_on_drop();
        }

        !resets.client
    }

    /// Runs the tunnel over a client's stream, until the tunnel ends or the client resets the
    /// stream. If one side breaks off, the other side is reset instead of closed gracefully (RFC
    /// 9113, section 8.5; RFC 8441, section 5).
    pub(crate) async fn carry_stream(
        mut self,
        mut client: impl TunnelEnd,
        reset: impl Future<Output = ()>,
    ) {
        if self.run(&mut client, Bytes::new(), reset).await.target {
            self.reset_on_drop();
        }
    }

    async fn run(
        &mut self,
        client: &mut dyn TunnelEnd,
        early: Bytes,
        reset: impl Future<Output = ()>,
    ) -> Resets {
        let behind_head = std::mem::take(&mut self.target.1);
        let running = Running {
            carried: self.carried,
            open: RefCell::new(&mut self.open),
            recorder: &self.recorder,
            counted: self.carried.and_then(|_| self.recorder.open_tunnel()),
            expects_hello: self.carried == Some(Carried::Tls) && behind_head.is_empty(),
            moved: Cell::new(Instant::now()),
            stall: UploadStall::default(),
            up: DirectionState::default(),
            down: DirectionState::default(),
            is_broken: Cell::new(false),
        };

        // Copy bytes in both directions.
        let client = SharedEnd::new(client);
        let target = SharedEnd::new(&mut *self.target.0);
        let both = async {
            tokio::try_join!(
                running.upload(early, &client, &target),
                running.download(behind_head, &target, &client)
            )
        };

        // Watch for a reset by the client, unless the download has already ended.
        let Running { up, down, stall, .. } = &running;
        let given_up = async {
            reset.await;
            if down.has_ended.get() {
                pending().await
            }
        };

        // Watch for the loss of the target, and for silence.
        let target_watch = self.target_watch.take();
        let target_gone = async {
            match target_watch {
                // The future is boxed because few rules use it.
                Some(watch) => Box::pin(watch.gone()).await,
                None => pending().await,
            }
            cuts::note(Cut::TargetGone);
            running.recorder.cut_off();
        };
        let mut silence = SilenceWatch::new(&running, &client, &target, &self.timeouts);

        // Run until the copying ends or a watch fires. The copying is polled first, so the other
        // branches see its changes without needing a waker.
        let resets = tokio::select! {
            biased;
            both = both => if both.is_ok() && !running.is_broken.get() { Resets::NONE } else { Resets::BOTH },
            () = given_up => Resets::BOTH,
            () = target_gone => Resets::BOTH,
            () = poll_fn(|cx| if up.is_writing.get() { stall.poll(cx) } else { Poll::Pending }) => Resets::BOTH,
            silent = poll_fn(|cx| silence.poll(cx)) => running.end_silent(silent, &client, &target),
        };

        if up.is_writing.get() || down.is_writing.get() {
            self.recorder.cut_off();
        }
        resets
    }

    /// Closes the connection to the target with a reset.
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

        // Pass a graceful end on to the target.
        if let Err(TunnelCopyError::Writing) = copied {
            // The tunnel stays open, because bytes that the target has already sent may still
            // arrive.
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
        // Judge the attempt. A relay first has to read the target's response to the TLS hello.
        let mut first = Ok(behind_head);
        if self.expects_hello {
            first = target.read().await;
        }
        self.judge(first.as_ref().ok().and_then(|bytes| bytes.first().copied()));

        // Copy the target's bytes to the client.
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
            Err(error) => Err(TunnelCopyError::Reading(error)),
        };

        // Pass the end on to the client, as a reset or as a graceful close.
        if self.carried.is_some_and(Carried::is_tcp) && !self.up.has_ended.get() {
            self.note_close_by_target();
        }
        if !is_orderly_end(copied, self.carried.is_none()) || self.is_broken.get() {
            // Yield, so that the task of an HTTP/2 connection can send the written bytes. The reset
            // that follows would discard them.
            yield_now().await;
            return Err(());
        }

        self.down.has_ended.set(true);
        client.shutdown().await.map_err(|_| ())
    }

    fn note_close_by_target(&self) {
        let recorder = self.recorder;
        recorder.closed_by_target();
        if recorder.begun.elapsed() < EARLY_CLOSE_TIME && !recorder.has_bytes_both_ways() {
            self.open.borrow().closed_at_once(recorder.worker.clock.now());
        }
    }

    /// Decides the outcome of a passthrough attempt. A TLS target is judged by its first byte,
    /// whereas a TCP target only has to accept the connection.
    fn judge(&self, first_byte: Option<u8>) {
        let outcome = match self.carried {
            None => return,
            // At a relay, the first byte is the response to the sending node's SSLRequest.
            Some(Carried::Tls)
                if first_byte == Some(POSTGRES_CONSENT)
                    && self.open.borrow().answers_postgres() =>
            {
                RequestOutcome::Good
            }
            Some(Carried::Tls) => outcome::of_answer_to_hello(first_byte, self.up.has_ended.get()),
            Some(Carried::Tcp | Carried::TerminatedTls) => RequestOutcome::Good,
        };

        self.open.borrow_mut().decide(outcome);
        self.recorder.connection_decided(outcome);
    }

    /// Decides which sides of a silent tunnel are reset. A side to which everything was sent is
    /// closed gracefully, because a reset would discard its unread bytes.
    fn end_silent(&self, why: Silent, client: &SharedEnd<'_>, target: &SharedEnd<'_>) -> Resets {
        if why == Silent::Displaced || client.undelivered() > 0 || target.undelivered() > 0 {
            self.recorder.cut_off();
        }
        Resets { client: !self.down.has_ended.get(), target: !self.up.has_ended.get() }
    }

    fn is_half_closed(&self) -> bool {
        self.up.has_ended.get() || self.down.has_ended.get()
    }
}

/// Whether one direction of the tunnel has ended gracefully.
fn is_orderly_end(copied: Result<(), TunnelCopyError>, may_omit_close_notify: bool) -> bool {
    match copied {
        // Accept a missing TLS close_notify where allowed, because many programs omit it. A relay
        // omits it only to signal a reset.
        Err(TunnelCopyError::Reading(error)) => {
            error.kind() == ErrorKind::UnexpectedEof && may_omit_close_notify
        }
        Err(TunnelCopyError::Writing) => false,
        Ok(()) => true,
    }
}
