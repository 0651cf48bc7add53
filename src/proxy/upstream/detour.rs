//! Opens a detour: a tunnel through a relay of a third region, inside which the usual TLS with a relay of
//! the target's region begins. `listener::detours` is the side of the transit relay.

use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::Instant;
use tokio_rustls::client::TlsStream;

use crate::transport::failure::Failure;
use crate::transport::node_identity::{
    NodePeer, RELAY_PROBE_ALPN, RELAY_TUNNEL_ALPN, TUNNEL_FOR_REQUESTS, TUNNEL_FULL, TUNNEL_OPEN,
};
use crate::upstream::endpoint::Endpoint;
use crate::upstream::relay_stream::RelayStream;
use crate::upstream::relays::Relaying;
use crate::upstream::stream::Stream;
use crate::upstream::tls::ClosingTls;

impl Relaying {
    /// Asks the relay of the region `transit` at the other end of a new connection for a tunnel to
    /// `region`. Returns it with that relay, and the round trip of the whole way.
    pub(super) async fn open_tunnel<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
        (transit, region): (&str, &str),
        purpose: u8,
    ) -> Result<(TlsStream<S>, NodePeer, Duration), Failure> {
        // With the first protocol alone, a relay of an earlier release would take this node for a
        // client, and report a failed handshake.
        let protocols = [RELAY_TUNNEL_ALPN, RELAY_PROBE_ALPN];
        let (mut stream, relay) = self.handshake(stream, Some(transit), &protocols).await?;
        if stream.get_ref().1.alpn_protocol() != Some(RELAY_TUNNEL_ALPN) {
            return Err(Failure::TlsFailed);
        }
        let length = u8::try_from(region.len()).map_err(|_| Failure::ConnectRefused)?;
        let begun = Instant::now();
        let answer = async {
            stream.write_all(&[&[purpose, length], region.as_bytes()].concat()).await?;
            stream.flush().await?;
            stream.read_u8().await
        };
        match answer.await {
            Ok(TUNNEL_OPEN) => Ok((stream, relay, begun.elapsed())),
            Ok(TUNNEL_FULL) => Err(Failure::Overloaded),
            _ => Err(Failure::ConnectRefused),
        }
    }

    /// A new connection with its round trip, continued through the tunnel if the endpoint is a detour.
    /// It then fails once the transit relay is revoked.
    pub(super) async fn enter_detour(
        &self,
        (stream, rtt): (Box<dyn Stream>, Duration),
        endpoint: &Endpoint,
    ) -> Result<(Box<dyn Stream>, Duration), Failure> {
        let regions =
            endpoint.learned.transit_region.as_deref().zip(endpoint.address.via.as_deref());
        let Some(regions) = regions else { return Ok((stream, rtt)) };
        let opening = self.open_tunnel(stream, regions, TUNNEL_FOR_REQUESTS);
        // Boxed: the state of a TLS handshake is large, and few connections need it.
        let (stream, transit, rtt) = Box::pin(opening).await?;
        Ok((Box::new(RelayStream::new(ClosingTls::new(stream), Arc::new(transit))), rtt))
    }
}
