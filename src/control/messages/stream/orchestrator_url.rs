//! Normalises the gRPC URLs of orchestrators that other processes send.
//!
//! `--orchestrator` is validated elsewhere, with error messages. Invariant: each address has
//! exactly one canonical URL, so that lists can be compared.

use std::net::{IpAddr, SocketAddr};

use tradewind_model::limits;
use tradewind_model::network::without_brackets;

/// Normalises and deduplicates a list of URLs. Invalid URLs are skipped, because a later release
/// may use new forms.
pub fn read_list(urls: &[String]) -> Vec<String> {
    let mut read: Vec<String> = Vec::new();
    for url in urls.iter().take(limits::ORCHESTRATORS).filter_map(|url| canonical(url)) {
        if !read.contains(&url) {
            read.push(url);
        }
    }
    read
}

/// Normalises a URL to `http://HOST:PORT` in lower case. Returns `None` for any other form, and for
/// an address that cannot be connected to.
pub fn canonical(url: &str) -> Option<String> {
    if url.len() > limits::WORD_BYTES {
        return None;
    }

    let uri = url.parse::<http::Uri>().ok()?;
    let authority = uri.authority().filter(|at| !at.as_str().contains('@'))?;
    let is_bare = uri.path_and_query().is_none_or(|rest| rest.as_str() == "/");
    let port = match authority.as_str().strip_prefix(authority.host())? {
        "" => DEFAULT_PORT,
        port => port.strip_prefix(':')?.parse::<u16>().ok()?,
    };

    let host = authority.host().to_ascii_lowercase();
    let ip = without_brackets(&host).parse::<IpAddr>().ok();
    let reaches_nobody = ip.is_some_and(|ip| ip.is_unspecified() || ip.is_multicast());
    if uri.scheme_str() != Some("http") || !is_bare || port == 0 || reaches_nobody {
        return None;
    }

    Some(match ip {
        Some(ip) => format!("http://{}", SocketAddr::new(ip, port)),
        None => format!("http://{host}:{port}"),
    })
}

const DEFAULT_PORT: u16 = 80;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orchestrator_urls_are_canonicalised() {
        for (given, read) in [
            ("http://a.example:7400", Some("http://a.example:7400")),
            ("http://A.example:7400/", Some("http://a.example:7400")),
            ("http://a.example", Some("http://a.example:80")),
            ("http://[0:0::1]:7400", Some("http://[::1]:7400")),
            ("https://a.example:7400", None),
            ("http://user@a.example:7400", None),
            ("http://a.example:7400/path", None),
            ("http://a.example:7400?query", None),
            ("http://a.example:0", None),
            ("http://a.example:99999", None),
            ("http://0.0.0.0:7400", None),
            ("a.example:7400", None),
            ("", None),
        ] {
            assert_eq!(canonical(given).as_deref(), read, "{given}");
        }

        assert_eq!(canonical(&format!("http://{}:1", "a".repeat(250))), None);
    }

    #[test]
    fn orchestrator_list_is_deduplicated_and_bounded() {
        let urls = ["http://a:1", "nonsense", "http://A:1/", "http://b:1"].map(String::from);
        assert_eq!(read_list(&urls), ["http://a:1", "http://b:1"]);
        let many: Vec<String> = (1..=100).map(|port| format!("http://a:{port}")).collect();
        assert_eq!(read_list(&many).len(), limits::ORCHESTRATORS);
    }
}
