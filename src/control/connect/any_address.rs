//! Connects to an orchestrator or a peer by name, over the first of its addresses that answers
//! (Happy Eyeballs, RFC 8305).

use std::future::Ready;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;

use tokio::net::TcpStream;
use tradewind_platform::dns;
use tradewind_platform::net::happy_eyeballs;

/// Resolves a host name or an address literal. Returns the addresses in random order, so that a
/// fleet spreads its connections over them.
pub(crate) async fn look_up(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let found = dns::system::look_up(host, port).await?;
    let addresses: Vec<IpAddr> = found.iter().map(|address| address.ip()).collect();
    let ordered = happy_eyeballs::order(&addresses, rand::random_range(0..1 << 16));
    Ok(ordered.into_iter().map(|ip| SocketAddr::new(ip, port)).collect())
}

pub(crate) async fn connect(mut addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let mut no_more_addresses = None::<Pin<Box<Ready<Vec<SocketAddr>>>>>;
    let connected =
        happy_eyeballs::first(&mut addresses, &mut no_more_addresses, TcpStream::connect).await;
    connected.map_err(|failure| failure.unwrap_or_else(|| io::ErrorKind::AddrNotAvailable.into()))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::net::{TcpListener, TcpSocket};
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
    async fn connect_skips_unresponsive_address() {
        // With a full accept queue, it does not answer further connections.
        let silent = TcpSocket::new_v4().unwrap();
        silent.bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
        let silent = silent.listen(0).unwrap();
        let silent_at = silent.local_addr().unwrap();
        let mut queued = Vec::new();
        while let Ok(stream) =
            timeout(Duration::from_millis(100), TcpStream::connect(silent_at)).await
        {
            queued.push(stream.unwrap());
            assert!(queued.len() < 8, "the queue never fills");
        }

        let closed = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        let alive = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let alive_at = alive.local_addr().unwrap();

        let connecting = connect(vec![silent_at, closed, alive_at]);
        let connected = timeout(Duration::from_secs(10), connecting).await.expect("in time");
        assert_eq!(connected.unwrap().peer_addr().unwrap(), alive_at);

        let refused = connect(vec![closed]).await.unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
        assert!(connect(Vec::new()).await.is_err());
    }
}
