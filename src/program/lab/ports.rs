//! Finds free ports for processes that will listen on them a moment later.
//!
//! The ports are below the system's ephemeral range. This process reuses a port only after it has
//! cycled through all of them.

use std::net::{SocketAddr, TcpListener};
use std::sync::{LazyLock, Mutex};
use std::time::Duration;

use tokio::net::TcpStream;
use tradewind_client::failure::CommandFailure;
use tradewind_model::lock::Locked;

/// Returns `N` distinct loopback addresses whose ports are not in use.
pub(super) fn free_ports<const N: usize>() -> Result<[SocketAddr; N], CommandFailure> {
    let mut next = NEXT.locked();
    let free: Vec<SocketAddr> = (*next..HIGHEST)
        .chain(LOWEST..*next)
        .map(|port| SocketAddr::from(([127, 0, 0, 1], port)))
        .filter(|at| TcpListener::bind(at).is_ok())
        .take(N)
        .collect();

    if let Some(last) = free.last() {
        *next = last.port() + 1;
    }
    free.try_into().map_err(|_| CommandFailure::failed(format!("failed to find {N} free ports")))
}

/// Accepts the next connection. Retries after a short pause if `accept` fails.
pub(super) async fn accept(listener: &tokio::net::TcpListener) -> TcpStream {
    loop {
        if let Ok((stream, _)) = listener.accept().await {
            // A failure to set the option only costs latency.
            let _ = stream.set_nodelay(true);
            return stream;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// The port at which the next search starts. It begins at a random value, because other processes
/// may search at the same time.
static NEXT: LazyLock<Mutex<u16>> =
    LazyLock::new(|| Mutex::new(rand::random_range(LOWEST..HIGHEST)));
/// The start of the port range, which is above the well-known ports.
const LOWEST: u16 = 10_000;
/// The end of the port range. Tests that run a demo or a benchmark choose their own ports from here
/// upwards.
const HIGHEST: u16 = 20_000;

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn free_ports_are_never_handed_out_twice() {
        let chosen: HashSet<SocketAddr> =
            (0..1_000).flat_map(|_| free_ports::<2>().unwrap()).collect();
        assert_eq!(chosen.len(), 2_000);
    }
}
