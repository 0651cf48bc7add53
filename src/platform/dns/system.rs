//! The lookups of this process, which use the system's resolver (`getaddrinfo`).

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::{Arc, LazyLock};
use std::time::Instant;

use tradewind_model::network::without_brackets;

use super::lookups::{Lookups, ResolverAnswer};

/// The maximum number of concurrent resolver threads. `limit_threads` can lower it.
const MAX_THREADS: usize = 768;

static LOOKUPS: LazyLock<Arc<Lookups>> = LazyLock::new(|| Lookups::new(query, MAX_THREADS));

/// Resolves a host name or an IP literal to socket addresses with the given port.
pub async fn look_up(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let host = without_brackets(host);
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }

    let mut addresses = LOOKUPS.look_up(host).await?;
    for address in &mut addresses {
        address.set_port(port);
    }
    Ok(addresses)
}

/// Whether a lookup failed because the name has no address, rather than because the resolver is
/// broken.
///
/// The standard library keeps only the error's text, so this matches the messages of glibc, musl
/// and macOS.
pub fn is_unknown_name(error: &io::Error) -> bool {
    let texts = ["not known", "No address associated", "does not resolve", "no usable address"];
    texts.iter().any(|text| error.to_string().contains(text))
}

/// Limits the threads for lookups, for a process that may have only few threads or descriptors.
pub fn limit_threads(threads: usize) {
    LOOKUPS.set_max_threads(threads.min(MAX_THREADS));
}

/// Blocks until the resolver answers or gives up, which takes 10 s with the defaults of glibc.
fn query(name: &str) -> ResolverAnswer {
    let begun = Instant::now();
    let addresses = (name, 0).to_socket_addrs().map(Iterator::collect);
    ResolverAnswer { addresses, duration: begun.elapsed() }
}
