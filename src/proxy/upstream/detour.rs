//! Opens a detour, which is a tunnel through a transit relay in a third region.
//!
//! The tunnel carries the usual TLS session with a relay in the target's region. The transit
//! relay's side is in `listener::detours`.

use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::Instant;
use tokio_rustls::client::TlsStream;

use crate::transport::failure::RequestFailure;
use crate::transport::node_identity::{
    NodePeer, RELAY_TUNNEL_ALPN, TUNNEL_FOR_REQUESTS, TUNNEL_FULL, TUNNEL_OPEN,
};
use crate::upstream::endpoint::Endpoint;
use crate::upstream::relay_stream::RelayStream;
use crate::upstream::relays::Relaying;
use crate::upstream::stream::TargetStream;
use crate::upstream::tls::ClosingTls;

impl Relaying {
    /// Requests a tunnel to `region` over a new connection to a relay in the region `transit`.
    ///
    /// Returns the tunnel, the transit relay's identity, and the round trip of the whole path.
    pub(super) async fn open_tunnel<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
        (transit, region): (&str, &str),
        purpose: u8,
    ) -> Result<(TlsStream<S>, NodePeer, Duration), RequestFailure> {
        let (mut stream, relay) = self.handshake(stream, Some(transit), RELAY_TUNNEL_ALPN).await?;

        let length = u8::try_from(region.len()).map_err(|_| RequestFailure::ConnectRefused)?;
        let begun = Instant::now();
        let answer = async {
            stream.write_all(&[&[purpose, length], region.as_bytes()].concat()).await?;
            stream.flush().await?;
            stream.read_u8().await
        };

        match answer.await {
            Ok(TUNNEL_OPEN) => Ok((stream, relay, begun.elapsed())),
            Ok(TUNNEL_FULL) => Err(RequestFailure::Overloaded),
            _ => Err(RequestFailure::ConnectRefused),
        }
    }

    /// Opens the tunnel on a new connection if the endpoint is a detour. Otherwise returns the
    /// connection and its round trip unchanged.
    ///
    /// The tunnel fails once the transit relay is revoked.
    pub(super) async fn enter_detour(
        &self,
        (stream, rtt): (Box<dyn TargetStream>, Duration),
        endpoint: &Endpoint,
    ) -> Result<(Box<dyn TargetStream>, Duration), RequestFailure> {
        let regions =
            endpoint.learned.transit_region.as_deref().zip(endpoint.address.via.as_deref());
        let Some(regions) = regions else { return Ok((stream, rtt)) };

        let opening = self.open_tunnel(stream, regions, TUNNEL_FOR_REQUESTS);
        // The future is boxed because a TLS handshake is large and few connections need it.
        let (stream, transit, rtt) = Box::pin(opening).await?;
        Ok((Box::new(RelayStream::new(ClosingTls::new(stream), Arc::new(transit))), rtt))
    }
}
