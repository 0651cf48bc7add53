//! A client's HTTP/3 connection. Accepts streams, and closes the connection if it is idle or the
//! client resets streams too quickly.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::net::IpAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quinn::crypto::rustls::HandshakeData;
use quinn::{Connection, ConnectionError, RecvStream, SendStream, VarInt};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tradewind_platform::tls::store::Certificates;

use super::control::{self, ClientStreams, ControlStream};
use super::response_stream::{ResponseStream, SendWindow};
use super::stream;
use crate::downstream::drain::{ACCEPT_GRACE, DrainSignal, TrafficPhase};
use crate::downstream::gauge::GaugeGuard;
use crate::downstream::service::ConnectionService;
use crate::downstream::streams::{ClientStreamTracker, OpenClientStream};
use crate::exchange::client::{Client, Gateway};
use crate::pipeline::Pipeline;
use crate::transport::cuts::{self, Cut};
use crate::transport::http3::codes;
use crate::transport::http3::request_stream::RequestStream;

/// Serves a connection until either side closes it.
pub(crate) async fn serve(
    connection: Connection,
    certificates: Arc<Certificates>,
    pipeline: Rc<Pipeline>,
    phase: watch::Receiver<TrafficPhase>,
) {
    let _gauge = GaugeGuard::new(&pipeline.worker.metrics, |metrics| &metrics.connections);
    let Some(client) = client(&connection, &certificates, &pipeline) else { return };
    let Some(control) = ControlStream::open(&connection).await else { return };

    // Serve streams until the connection ends.
    let streams = Rc::new(ClientStreamTracker::new(&client, pipeline.worker.bounds.streams));
    let serving = ServedHttp3Connection {
        service: RefCell::new(Rc::new(ConnectionService { pipeline, client: Rc::new(client) })),
        window: Rc::new(SendWindow::new(connection.clone())),
        known: Rc::default(),
        next: Cell::new(0),
        certificates,
        streams,
        connection,
    };
    let _ = serving.run(control, phase).await;

    // Record a protocol error, or a timeout that interrupted requests.
    let client = serving.connection.remote_address().ip();
    match serving.connection.close_reason() {
        Some(why @ (ConnectionError::LocallyClosed | ConnectionError::TransportError(_))) => {
            cuts::note_client(Cut::ProtocolError, client, why)
        }
        Some(why @ ConnectionError::TimedOut) if serving.streams.active() > 0 => {
            cuts::note_client(Cut::Unresponsive, client, why)
        }
        _ => {}
    }

    serving.connection.close(codes::NO_ERROR, b"");
}

/// Builds a `Client` from the connection's current address and the certificate for its server name.
fn client(
    connection: &Connection,
    certificates: &Certificates,
    pipeline: &Pipeline,
) -> Option<Client> {
    let handshake = connection.handshake_data()?.downcast::<HandshakeData>().ok()?;
    let identity = certificates.choose(handshake.server_name.as_deref())?;

    let address = connection.remote_address().ip();
    let is_trusted =
        pipeline.worker.trusted_proxies.iter().any(|network| network.contains(address));
    let gateway = Gateway { is_trusted, ..Gateway::default() };
    Some(Client::new(address, Some(identity), gateway))
}

/// The client has closed the connection, or it is lost.
struct Closed;

struct ServedHttp3Connection {
    connection: Connection,
    certificates: Arc<Certificates>,
    /// The service for the client's current address. It is replaced when the client migrates.
    service: RefCell<Rc<ConnectionService>>,
    streams: Rc<ClientStreamTracker>,
    known: Rc<ClientStreams>,
    window: Rc<SendWindow>,
    /// The stream id of the next request.
    next: Cell<u64>,
}

impl ServedHttp3Connection {
    /// Serves streams until the connection has to close, then shuts it down gracefully.
    ///
    /// Requests that were in flight at the first GOAWAY are still served. Later requests are
    /// rejected, and the client can retry them on another connection.
    async fn run(
        &self,
        mut control: ControlStream,
        phase: watch::Receiver<TrafficPhase>,
    ) -> Result<(), Closed> {
        let idle = self.service.borrow().pipeline.worker.bounds.head;
        let mut graceful = true;
        let ends = async {
            let mut drain = pin!(DrainSignal::new(phase));
            tokio::select! {
                drained = drain.as_mut() => graceful = drained,
                () = self.streams.shutdown.notified() => {}
                () = self.streams.idle_for(idle) => cuts::note(Cut::KeepAlive),
            }
        };
        self.accept_until(ends, &mut control).await?;
        if !graceful {
            return Ok(());
        }

        control.go_away(LAST_STREAM).await;
        self.accept_until(sleep(ACCEPT_GRACE), &mut control).await?;

        control.go_away(self.next.get()).await;
        self.refuse_until(self.streams.idle_for(CLOSE_DELAY), &mut control).await
    }

    /// Serves streams until `ends` resolves.
    async fn accept_until(
        &self,
        ends: impl Future<Output = ()>,
        control: &mut ControlStream,
    ) -> Result<(), Closed> {
        let mut ends = pin!(ends);
        let mut silent = pin!(sleep(KEEP_ALIVE_INTERVAL));

        loop {
            tokio::select! {
                biased;
                accepted = self.connection.accept_bi() => {
                    let (to, from) = accepted.map_err(|_| Closed)?;
                    self.next.set(u64::from(VarInt::from(from.id())) + 4);
                    self.spawn_stream(to, from);
                }
                accepted = self.connection.accept_uni() => {
                    let stream = accepted.map_err(|_| Closed)?;
                    let connection = self.connection.clone();
                    let known = self.known.clone();
                    tokio::task::spawn_local(control::read(stream, connection, known));
                }
                () = self.streams.abort.notified() => return Err(self.close_for_flood()),
                () = silent.as_mut(), if self.streams.active() > 0 => {
                    control.keep_alive().await;
                    silent.as_mut().reset(Instant::now() + KEEP_ALIVE_INTERVAL);
                }
                () = ends.as_mut() => return Ok(()),
            }
        }
    }

    /// Refuses streams until `ends` resolves.
    async fn refuse_until(
        &self,
        ends: impl Future<Output = ()>,
        control: &mut ControlStream,
    ) -> Result<(), Closed> {
        let mut ends = pin!(ends);
        let mut silent = pin!(sleep(KEEP_ALIVE_INTERVAL));

        loop {
            tokio::select! {
                accepted = self.connection.accept_bi() => {
                    let (mut to, mut from) = accepted.map_err(|_| Closed)?;
                    // Ignore errors, which mean that the client has already reset the stream.
                    let _ = to.reset(codes::REQUEST_REJECTED);
                    let _ = from.stop(codes::REQUEST_REJECTED);
                }
                () = self.streams.abort.notified() => return Err(self.close_for_flood()),
                // Keep sending keep-alives, because a stream may stay open for hours while a region
                // drains.
                () = silent.as_mut() => {
                    control.keep_alive().await;
                    silent.as_mut().reset(Instant::now() + KEEP_ALIVE_INTERVAL);
                }
                () = ends.as_mut() => return Ok(()),
            }
        }
    }

    fn spawn_stream(&self, to: SendStream, from: RecvStream) {
        let service = self.service_at(self.connection.remote_address().ip());
        let from = RequestStream::new(from, self.connection.clone());
        let to = ResponseStream::new(to, self.window.clone());
        let open = OpenClientStream::new(&self.streams);
        tokio::task::spawn_local(stream::serve(service, from, to, open));
    }

    /// Returns the service for requests from `address`, and replaces it if the client has migrated.
    /// Rules and logs need the current address.
    fn service_at(&self, address: IpAddr) -> Rc<ConnectionService> {
        let mut current = self.service.borrow_mut();
        if current.client.address() != address
            && let Some(mut moved) = client(&self.connection, &self.certificates, &current.pipeline)
        {
            moved.activity = current.client.activity.clone();
            let pipeline = current.pipeline.clone();
            *current = Rc::new(ConnectionService { pipeline, client: Rc::new(moved) });
        }
        current.clone()
    }

    fn close_for_flood(&self) -> Closed {
        self.connection.close(codes::EXCESSIVE_LOAD, b"");
        Closed
    }
}

/// The largest stream id of a request. A GOAWAY with this id lets all requests in flight be served
/// (RFC 9114, section 5.2).
const LAST_STREAM: u64 = (1 << 62) - 4;
/// How long a connection stays open after its last response, for acknowledgements and
/// retransmissions.
const CLOSE_DELAY: Duration = Duration::from_millis(100);
/// The interval of keep-alive frames on a connection with open requests. It is less than half of
/// the 30 seconds after which many clients consider a silent connection dead.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
