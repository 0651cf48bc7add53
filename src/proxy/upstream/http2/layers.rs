//! The layers between h2 and the socket, and how h2 reaches them.
//!
//! The layers share state with the connection's exchanges through `Rc`, so they belong to one thread.
//! h2 never returns the stream that it is given. It therefore gets only a `LentStream`, and borrows
//! the layers while it is polled. An idle connection can then move to another thread, with new layers.

use std::cell::{Cell, RefCell};
use std::io::{self, ErrorKind, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tradewind_platform::net::tcp;

use super::liveness::ConnectionLiveness;
use super::observed::{SavedScan, ScannedStream};
use super::read_buffer::ReadBuffer;
use super::resettable::Resettable;
use super::settings::PeerSettings;
use super::streams::StreamTracker;
use crate::transport::flow_control::io::{FlowControlled, SavedFlow};
use crate::transport::flow_control::streams::FlowControl;
use crate::upstream::remote::{DetachedStream, Remote};
use crate::upstream::silence::Watched;
use crate::upstream::stream::TargetStream;

type LayeredStream = ScannedStream<FlowControlled<Resettable>>;

thread_local! {
    /// The stream of the connection that is being polled.
    static LENT: RefCell<Option<Rc<RefCell<LayeredStream>>>> = const { RefCell::new(None) };
}

/// The layers of one connection, and the state that they share with its exchanges.
pub(super) struct Layers {
    stream: Rc<RefCell<LayeredStream>>,
    pub(super) settings: Rc<PeerSettings>,
    pub(super) streams: Rc<RefCell<StreamTracker>>,
    pub(super) flow_control: Rc<FlowControl>,
    pub(super) liveness: Rc<ConnectionLiveness>,
    pub(super) exchanges: Rc<Cell<usize>>,
    /// The local and the remote address, if the line to the peer can be measured.
    pub(super) addresses: Option<(SocketAddr, SocketAddr)>,
}

/// The layers of an idle connection on its way to another thread.
pub(super) struct DetachedLayers {
    stream: DetachedStream,
    read_buffer: Option<ReadBuffer>,
    flow: SavedFlow,
    scan: SavedScan,
}

/// The stream that h2 owns. It works only inside `Layers::lend`.
pub(super) struct LentStream;

impl Layers {
    /// Wraps the stream of a new connection.
    pub(super) fn new(stream: Box<dyn TargetStream>, remote: &Remote) -> Layers {
        if let Some(socket) = stream.carrier() {
            tcp::limit_unsent(socket);
        }
        let read_buffer = stream.socket().map(|_| ReadBuffer::default());
        Layers::with_buffer(stream, read_buffer, remote)
    }

    fn with_buffer(
        stream: Box<dyn TargetStream>,
        read_buffer: Option<ReadBuffer>,
        remote: &Remote,
    ) -> Layers {
        let socket = if remote.is_end_to_end { stream.carrier() } else { None };
        let addresses = socket.and_then(|it| it.local_addr().ok().zip(it.peer_addr().ok()));

        let settings = Rc::<PeerSettings>::default();
        let streams = Rc::<RefCell<StreamTracker>>::default();
        let flow_control = FlowControl::new();
        let exchanges = Rc::<Cell<usize>>::default();

        let (stream, socket) =
            Resettable::new(Watched::new(stream, remote.watch.clone()), read_buffer);
        let liveness =
            ConnectionLiveness::new(socket, flow_control.clone(), remote, exchanges.clone());
        let stream = FlowControlled::to_server(stream, flow_control.clone());
        let stream =
            ScannedStream::new(stream, settings.clone(), streams.clone(), liveness.clone());
        let stream = Rc::new(RefCell::new(stream));
        Layers { stream, settings, streams, flow_control, liveness, exchanges, addresses }
    }

    /// Connects `LentStream` to these layers while `poll` runs.
    pub(super) fn lend<R>(&self, poll: impl FnOnce() -> R) -> R {
        let outer = LENT.replace(Some(self.stream.clone()));
        let polled = poll();
        LENT.set(outer);
        polled
    }

    /// Defers all flushes until `poll_uncork`.
    pub(super) fn cork(&self) {
        self.stream.borrow_mut().inner.cork();
    }

    /// Sends everything that h2 has written.
    pub(super) fn poll_uncork(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.borrow_mut().inner.poll_uncork(cx)
    }

    /// Returns `None` if the connection has ended. It must have no open streams.
    pub(super) fn detach(self, remote: Remote) -> Option<DetachedLayers> {
        let (stream, scan) = Rc::into_inner(self.stream)?.into_inner().into_saved();
        let (stream, flow) = stream.into_saved();
        let (stream, read_buffer) = stream.into_parts()?;
        Some(DetachedLayers {
            stream: DetachedStream::new(stream, remote),
            read_buffer,
            flow,
            scan,
        })
    }
}

impl DetachedLayers {
    pub(super) fn attach(self) -> io::Result<(Layers, Remote)> {
        let (stream, remote) = self.stream.attach()?;
        let layers = Layers::with_buffer(stream, self.read_buffer, &remote);
        layers.stream.borrow_mut().inner.restore(self.flow);
        layers.stream.borrow_mut().restore(self.scan);
        Ok((layers, remote))
    }
}

impl AsyncRead for LentStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        poll_lent(|stream| stream.poll_read(cx, buffer))
    }
}

impl AsyncWrite for LentStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        poll_lent(|stream| stream.poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        poll_lent(|stream| stream.poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        poll_lent(|stream| stream.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        poll_lent(|stream| stream.poll_shutdown(cx))
    }
}

#[inline]
fn poll_lent<R>(
    poll: impl FnOnce(Pin<&mut LayeredStream>) -> Poll<io::Result<R>>,
) -> Poll<io::Result<R>> {
    let stream = LENT.with_borrow(Clone::clone).ok_or(ErrorKind::NotConnected)?;
    poll(Pin::new(&mut *stream.borrow_mut()))
}
