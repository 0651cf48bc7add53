//! The lookups of this process, which use the system's resolver (`getaddrinfo`).

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::{Arc, LazyLock};
use std::time::Instant;
use std::{fs, io};

use tradewind_model::network::without_brackets;

use super::lookups::{Lookups, ResolverAnswer};

/// The maximum number of concurrent resolver threads. `limit_threads` can lower it.
const MAX_THREADS: usize = 768;
const UNKNOWN_OR_OUTAGE: &str = "the name is unknown, or DNS is unavailable";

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

/// Whether a lookup certainly failed because the name has no address, rather than because the
/// resolver is broken.
///
/// The standard library keeps only the error's text, so this matches the messages of glibc and
/// musl. That of macOS is omitted, because macOS also uses it when no name server is reachable.
pub fn is_unknown_name(error: &io::Error) -> bool {
    let texts = [
        "Name or service not known",
        "No address associated with hostname",
        "Name does not resolve",
        "Name has no usable address",
    ];
    texts.iter().any(|text| error.to_string().contains(text))
}

/// Whether a lookup may have failed because the name has no address, at a resolver that reports an
/// outage in the same way.
pub fn may_be_unknown_name(error: &io::Error) -> bool {
    let of_macos = "nodename nor servname provided, or not known";
    [UNKNOWN_OR_OUTAGE, of_macos].iter().any(|text| error.to_string().contains(text))
}

/// Limits the threads for lookups, for a process that may have only few threads or descriptors.
pub fn limit_threads(threads: usize) {
    LOOKUPS.set_max_threads(threads.min(MAX_THREADS));
}

/// Blocks until the resolver answers or gives up, which takes 10 s with the defaults of glibc.
fn query(name: &str) -> ResolverAnswer {
    let begun = Instant::now();
    let mut addresses = (name, 0).to_socket_addrs().map(Iterator::collect);

    if addresses.as_ref().is_err_and(is_unknown_name) && may_hide_outage() {
        let text = format!("failed to lookup address information: {UNKNOWN_OR_OUTAGE}");
        addresses = Err(io::Error::other(text));
    }
    ResolverAnswer { addresses, duration: begun.elapsed() }
}

/// Whether the resolver may report a name as unknown although DNS has not answered.
///
/// glibc returns the result of the last source that it has tried, such as `files` or `myhostname`.
/// It also reports an unknown name if the process has no free file descriptor.
fn may_hide_outage() -> bool {
    if !cfg!(target_env = "gnu") {
        return false;
    }

    match fs::read_to_string("/etc/nsswitch.conf") {
        Ok(configuration) => has_source_after_dns(&configuration),
        Err(error) => error.kind() != io::ErrorKind::NotFound,
    }
}

/// Whether the `hosts` line of `nsswitch.conf` uses DNS, and ends with a source that does not.
pub(super) fn has_source_after_dns(configuration: &str) -> bool {
    let lines = configuration.lines().filter_map(|line| line.split('#').next());
    let mut hosts = lines.filter_map(|line| line.trim_start().strip_prefix("hosts:"));
    let mut sources = hosts.next_back().unwrap_or_default().split_whitespace();

    let is_dns = |source: &str| matches!(source, "dns" | "resolve");
    let last = sources.rfind(|word| !word.contains(['[', '=', ']']));
    !last.is_some_and(is_dns) && sources.any(is_dns)
}
