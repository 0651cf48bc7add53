//! An HTTP/2 connection to a target, and whether it can carry another exchange.
//!
//! h2 handles frames and streams. `flow_control` sizes the receive windows of responses.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use h2::client::{Builder, Connection, SendRequest};
use tokio::sync::oneshot;
use tokio::task::spawn_local;
use tokio::time::timeout;

use super::bulk::BulkLoad;
use super::driver::{Driven, Http2Driver};
use super::layers::{DetachedLayers, Layers, LentStream};
use super::line_quality::LineQuality;
use super::liveness::ConnectionLiveness;
use super::pings::Pings;
use super::settings::{PeerSettings, UNKNOWN_LIMIT};
use super::streams::StreamTracker;
use crate::transport::failure::RequestFailure;
use crate::transport::fields::headers::RESPONSE_HEAD_BYTES;
use crate::transport::flow_control::lifetime_usage::REMEMBERED_RESETS;
use crate::transport::flow_control::streams::{FlowControl, H2_STREAM_WINDOW, connection_window};
use crate::upstream::idle_budget::{IdleBudget, IdleGuard};
use crate::upstream::remote::Remote;
use crate::upstream::sharing::Usage;
use crate::upstream::stream::TargetStream;

pub(crate) struct Multiplexed {
    pub(super) sender: SendRequest<Bytes>,
    pub(super) driver: Rc<Http2Driver>,
    pub(super) settings: Rc<PeerSettings>,
    pub(super) streams: Rc<RefCell<StreamTracker>>,
    pub(super) flow_control: Rc<FlowControl>,
    pub(super) liveness: Rc<ConnectionLiveness>,
    /// Dropping this sender makes the connection's tasks shut down.
    _in_use: oneshot::Sender<()>,
    pub(super) exchanges: Rc<Cell<usize>>,
    /// The number of exchanges that a connection reset would not harm, because they can be retried
    /// or have been given up.
    pub(super) expendable: Cell<usize>,
    opened: Instant,
    /// When the last exchange ended.
    pub(super) idle_since: Cell<Instant>,
    /// The budget that counts the connection while it is idle, if there is one.
    pub(super) budget: Option<Rc<IdleBudget>>,
    pub(super) counted: RefCell<Option<IdleGuard>>,
    /// Whether the connection must not be reused.
    pub(super) spoilt: Cell<bool>,
    pub(in crate::upstream) usage: Rc<Cell<Usage>>,
    pub(crate) remote: Remote,
    pub(in crate::upstream) bulk: Rc<BulkLoad>,
    /// Whether the connection was opened only because large transfers occupied the others.
    pub(in crate::upstream) is_extra: bool,
}

/// An idle HTTP/2 connection on its way to another thread.
pub(in crate::upstream) struct DetachedHttp2 {
    connection: Connection<LentStream>,
    sender: SendRequest<Bytes>,
    pings: Pings,
    layers: DetachedLayers,
    opened: Instant,
    idle_since: Instant,
}

impl DetachedHttp2 {
    pub(in crate::upstream) fn attach(self) -> io::Result<Multiplexed> {
        let DetachedHttp2 { connection, sender, mut pings, layers, opened, idle_since } = self;
        let (layers, remote) = layers.attach()?;
        pings.renew_timer();

        let attached =
            Multiplexed::start(Driven { connection, pings, layers }, sender, remote, opened);
        attached.idle_since.set(idle_since);
        Ok(attached)
    }
}

impl Multiplexed {
    /// Begins HTTP/2 with a target that is known to speak it.
    pub(crate) async fn open(
        stream: Box<dyn TargetStream>,
        remote: Remote,
    ) -> Result<Multiplexed, RequestFailure> {
        let layers = Layers::new(stream, &remote);
        let builder = builder(&layers.flow_control);
        let mut handshake = pin!(builder.handshake(LentStream));
        let (sender, mut connection) = poll_fn(|cx| layers.lend(|| handshake.as_mut().poll(cx)))
            .await
            .map_err(|_| RequestFailure::ConnectRefused)?;

        let pings =
            connection.ping_pong().expect("nothing else has taken it from a new connection");
        let driven = Driven { connection, pings: Pings::new(pings, remote.is_relay), layers };
        Ok(Multiplexed::start(driven, sender, remote, Instant::now()))
    }

    /// Starts the tasks that drive and watch the connection.
    fn start(
        driven: Driven,
        sender: SendRequest<Bytes>,
        remote: Remote,
        opened: Instant,
    ) -> Multiplexed {
        let layers = &driven.layers;
        let bulk = BulkLoad::new(remote.is_distant, LineQuality::between(layers.addresses));
        let settings = layers.settings.clone();
        let streams = layers.streams.clone();
        let flow_control = layers.flow_control.clone();
        let liveness = layers.liveness.clone();
        let exchanges = layers.exchanges.clone();

        let driver = Http2Driver::new(driven);
        Multiplexed {
            _in_use: spawn_tasks(driver.clone(), liveness.clone()),
            sender,
            driver,
            bulk,
            is_extra: false,
            settings,
            streams,
            flow_control,
            liveness,
            exchanges,
            expendable: Cell::new(0),
            opened,
            idle_since: Cell::new(opened),
            budget: None,
            counted: RefCell::default(),
            spoilt: Cell::new(false),
            usage: Rc::new(Cell::new(Usage::Shared)),
            remote,
        }
    }

    /// Whether the connection is idle, and could serve the next request of any thread.
    pub(in crate::upstream) fn is_movable(&self) -> bool {
        !self.has_exchanges()
            && self.has_capacity()
            && self.streams.borrow().is_empty()
            && self.liveness.is_settled()
    }

    /// Prepares a connection that `is_movable` for another thread, and ends it on this one.
    pub(in crate::upstream) fn detach(&self) -> Option<DetachedHttp2> {
        let Driven { connection, pings, layers } = self.driver.take()?;
        Some(DetachedHttp2 {
            connection,
            sender: self.sender.clone(),
            pings,
            layers: layers.detach(self.remote.clone())?,
            opened: self.opened,
            idle_since: self.idle_since.get(),
        })
    }

    /// Whether the connection has never carried a request.
    pub(in crate::upstream) fn is_unused(&self) -> bool {
        !self.has_exchanges() && self.streams.borrow().newest == 0
    }

    /// Whether the connection can take new exchanges, regardless of its stream limit.
    pub(crate) fn is_good(&self) -> bool {
        let streams = self.streams.borrow();
        streams.unsent_since().is_none_or(|since| since.elapsed() < UNSENT_MAX)
            && !streams.is_going_away()
            && !self.spoilt.get()
            && !self.flow_control.usage.is_worn()
            && !self.remote.is_outdated()
            && self.liveness.is_usable()
            && !self.driver.has_ended()
    }

    /// Whether the connection can take another exchange now.
    ///
    /// Only one exchange is allowed until the target's stream limit is known. h2 would queue
    /// further requests, and send them even after a GOAWAY.
    pub(crate) fn has_capacity(&self) -> bool {
        self.is_shared() && self.is_good() && self.exchanges.get() < self.max_streams().unwrap_or(1)
    }

    pub(in crate::upstream) fn is_shared(&self) -> bool {
        self.usage.get() == Usage::Shared
    }

    pub(in crate::upstream) fn has_exchanges(&self) -> bool {
        self.exchanges.get() > 0
    }

    /// Sets the function that is called if the target closes the connection with ENHANCE_YOUR_CALM.
    /// It is not called during a head trial, because nginx rejects a large head with the same code.
    pub(in crate::upstream) fn on_overuse(&self, notify: impl FnOnce() + 'static) {
        let usage = self.usage.clone();
        self.streams.borrow_mut().on_overuse = Some(Box::new(move || {
            if usage.get() != Usage::HeadTrial {
                notify();
            }
        }));
    }

    /// The target's limit of concurrent streams; `None` before its settings have arrived.
    pub(crate) fn max_streams(&self) -> Option<usize> {
        self.settings.max_streams().map(|limit| limit.min(STREAMS_MAX as usize))
    }

    /// Waits until the stream limit is known or the connection is closed.
    pub(crate) async fn settled(&self) {
        poll_fn(|cx| self.settings.poll(cx)).await;
    }

    pub(crate) fn age(&self) -> Duration {
        self.opened.elapsed()
    }

    /// Charges an idle connection to `budget`, now and whenever it is idle again.
    pub(in crate::upstream) fn count_in(&mut self, budget: Rc<IdleBudget>) {
        self.counted.replace(Some(budget.guard()));
        self.budget = Some(budget);
    }

    /// Whether the connection is currently charged to an idle budget.
    pub(in crate::upstream) fn counts_as_idle(&self) -> bool {
        self.counted.borrow().is_some()
    }

    /// For how long the connection has carried no exchange.
    pub(crate) fn idle(&self) -> Duration {
        self.idle_at(Instant::now())
    }

    pub(in crate::upstream) fn idle_at(&self, now: Instant) -> Duration {
        if self.exchanges.get() > 0 { Duration::ZERO } else { now - self.idle_since.get() }
    }
}

impl Drop for Multiplexed {
    fn drop(&mut self) {
        self.liveness.retire();
    }
}

fn builder(flow_control: &FlowControl) -> Builder {
    let mut builder = Builder::new();
    builder
        .enable_push(false)
        .initial_window_size(H2_STREAM_WINDOW)
        .initial_max_send_streams(UNKNOWN_LIMIT)
        .initial_connection_window_size(connection_window(STREAMS_MAX))
        .max_header_list_size(RESPONSE_HEAD_BYTES as u32)
        .max_send_buffer_size(SEND_BUFFER)
        .max_local_error_reset_streams(Some(flow_control.usage.max_errors))
        .max_concurrent_reset_streams(REMEMBERED_RESETS.0)
        .reset_stream_duration(REMEMBERED_RESETS.1);
    builder
}

/// Starts the tasks of a connection, which ends soon after the returned handle is dropped.
fn spawn_tasks(driver: Rc<Http2Driver>, liveness: Rc<ConnectionLiveness>) -> oneshot::Sender<()> {
    let (in_use, unused) = oneshot::channel();
    let running = spawn_local(driver.clone().run());

    spawn_local(async move {
        tokio::select! {
            () = liveness.watch() => {}
            _ = unused => {}
        }

        // Wait only a limited time for h2 to send its last frames and close, because the target may
        // never read them.
        let _ = timeout(CLOSE_WAIT, running).await;
        driver.end();
    });
    in_use
}

/// The maximum number of concurrent requests per connection, even if the target allows more.
const STREAMS_MAX: u32 = 100;
/// How many bytes of a request body h2 may buffer.
const SEND_BUFFER: usize = 64 << 10;
/// How long h2 may hold back the end of a request after its response is complete. After that, the
/// connection takes no new exchanges, because the stuck stream cannot be reset from here.
const UNSENT_MAX: Duration = Duration::from_secs(20);
/// How long an unused connection may take to send its last frames.
const CLOSE_WAIT: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests;
