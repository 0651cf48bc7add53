//! Sends one probe to a relay. `balancer::relays::health` decides when, and `listener::relay_probes` answers.
//!
//! The relay's process must answer, so a probe fails if only the kernel still accepts connections.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, timeout};
use tokio_rustls::client::TlsStream;
use tradewind_model::ids::NodeId;
use tradewind_model::protocol::relay::{ProbeAnswer, ProbeSize};

use crate::transport::failure::RequestFailure;
use crate::transport::node_identity::{
    NodePeer, PROBE_DRAINING, RELAY_PADDED_PROBE_ALPN, TUNNEL_FOR_PROBES,
};
use crate::upstream::relays::{RelayLink, Relaying};

/// A probe's answer and the connection to reuse for the next probe, or the failure.
pub type ProbeResult = Result<(ProbeAnswer, ProbeConnection), RequestFailure>;

/// A connection that carries only probes.
pub struct ProbeConnection {
    relay: NodePeer,
    stream: Box<TlsStream<Box<dyn RelayLink>>>,
    /// The round-trip time of the last probe.
    pub round_trip: Duration,
    /// Whether the last probe had to open this connection because the previous one was no longer
    /// usable.
    pub is_replacement: bool,
}

/// Probes a relay over the connection of an earlier probe, or over a new one.
pub async fn probe(
    relaying: &Relaying,
    region: &str,
    address: SocketAddr,
    size: ProbeSize,
    kept: Option<ProbeConnection>,
) -> ProbeResult {
    probe_over(relaying, region, size, kept, relaying.link_to(region, address)).await
}

/// Probes a relay through a detour. `address` belongs to the transit relay in `transit_region`.
pub async fn probe_detour(
    relaying: &Relaying,
    region: &str,
    (transit_region, address): (&str, SocketAddr),
    size: ProbeSize,
    kept: Option<ProbeConnection>,
) -> ProbeResult {
    let tunnel = async {
        let link = relaying.link_to(transit_region, address).await?;
        let (tunnel, ..) =
            relaying.open_tunnel(link, (transit_region, region), TUNNEL_FOR_PROBES).await?;
        Ok(Box::new(tunnel) as Box<dyn RelayLink>)
    };
    probe_over(relaying, region, size, kept, tunnel).await
}

async fn probe_over(
    relaying: &Relaying,
    region: &str,
    size: ProbeSize,
    kept: Option<ProbeConnection>,
    new_link: impl Future<Output = Result<Box<dyn RelayLink>, RequestFailure>>,
) -> ProbeResult {
    let is_replacement = kept.is_some();

    // A connection whose certificate is no longer valid is replaced, because the relay may have a
    // new certificate.
    if let Some(kept) = kept.filter(|kept| (kept.relay.counts)()) {
        match (ProbeConnection { is_replacement: false, ..kept }).ask(size).await {
            // Retry on a new connection, because the relay may have closed this one, for example in
            // a hot restart.
            Err(RequestFailure::ConnectionEnded) => {}
            result => return result,
        }
    }

    let opening = async { ProbeConnection::open(relaying, region, new_link.await?).await };
    let opened =
        timeout(CONNECT_TIMEOUT, opening).await.map_err(|_| RequestFailure::ConnectTimeout)??;
    ProbeConnection { is_replacement, ..opened }.ask(size).await
}

impl ProbeConnection {
    async fn open(
        relaying: &Relaying,
        region: &str,
        stream: Box<dyn RelayLink>,
    ) -> Result<ProbeConnection, RequestFailure> {
        let (stream, relay) =
            relaying.handshake(stream, Some(region), RELAY_PADDED_PROBE_ALPN).await?;
        let stream = Box::new(stream);
        Ok(ProbeConnection { relay, stream, round_trip: Duration::ZERO, is_replacement: false })
    }

    async fn ask(mut self, size: ProbeSize) -> ProbeResult {
        let node = NodeId::parse(&self.relay.name).ok_or(RequestFailure::TlsCertificate)?;

        let begun = Instant::now();
        let answered = timeout(ANSWER_TIMEOUT, self.exchange(size)).await;
        let is_draining = answered.map_err(|_| RequestFailure::ResponseTimeout)??;
        self.round_trip = begun.elapsed();

        Ok((ProbeAnswer { node, is_draining }, self))
    }

    /// Sends a probe and waits for the response. Returns whether the relay is draining.
    async fn exchange(&mut self, size: ProbeSize) -> Result<bool, RequestFailure> {
        let padding = if size == ProbeSize::Large { LARGE_PADDING } else { 0 };
        let mut probe = padding.to_be_bytes().to_vec();
        probe.resize(probe.len() + usize::from(padding), 0);

        let mut response = vec![0; 1 + usize::from(padding)];
        let exchange = async {
            self.stream.write_all(&probe).await?;
            self.stream.flush().await?;
            self.stream.read_exact(&mut response).await
        };
        exchange.await.map_err(|_| RequestFailure::ConnectionEnded)?;
        Ok(response[0] == PROBE_DRAINING)
    }
}

/// The padding of a large probe, in bytes. The probe then fills an ordinary Ethernet packet. If
/// both ends use jumbo frames, it travels as one larger packet.
const LARGE_PADDING: u16 = 1_500;
/// The timeout for TCP and TLS. It allows two intercontinental round trips and one lost packet, or
/// the four round trips of a detour.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout for a probe's answer. It allows one round trip and one lost packet.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
