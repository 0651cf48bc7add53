//! Opens connections to servers outside the cluster: TCP or a Unix socket, a proxy, and TLS.
//!
//! Invariant: a request for an `https://` URL is never sent without verified TLS.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};
use std::time::Duration;

use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::Name;
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;
use tower::{BoxError, Service, ServiceExt, service_fn};
use tradewind_model::network::without_brackets;

use super::client::root_cause;
use super::stream::IoStream;
use crate::dns;
use crate::tls::certified_key::{CertificateError, UnusableFile};
use crate::tls::client::{self, ServerTrust};

/// Opens connections for an HTTP client. The default dialer connects directly, and supports only
/// `http://` URLs.
#[derive(Clone, Debug, Default)]
pub struct HttpDialer {
    pub destination: DialDestination,
    /// The configuration for `https://` URLs.
    pub tls: Option<Arc<ClientConfig>>,
    /// Selects the proxy for an `https://` URL. Loopback hosts are always reached directly.
    pub proxy: Option<Arc<Matcher>>,
    /// The TLS server name to use instead of the URL's host.
    pub server_name: Option<ServerName<'static>>,
}

/// Where a dialer connects to.
#[derive(Clone, Debug, Default)]
pub enum DialDestination {
    /// Connects to any address of the URL's host.
    #[default]
    Host,
    /// Connects to an address of the URL's host that the filter allows. A proxy resolves names
    /// itself, so behind a proxy the filter applies only to a host that is an IP address.
    Filtered(Arc<dyn AddressFilter>),
    /// Connects to this address, regardless of the URL's host.
    Address(SocketAddr),
    Unix(PathBuf),
    /// Connects through this proxy, even to loopback hosts.
    Proxy(Intercept),
}

impl DialDestination {
    /// Parses the URL of an HTTP or SOCKS5 proxy. Returns `None` for any other text.
    pub fn proxy(url: &str) -> Option<DialDestination> {
        let proxy = Matcher::builder()
            .all(url)
            .build_lossy()
            .intercept(&Uri::from_static("https://any"))?;
        matches!(proxy.uri().scheme_str()?, "http" | "socks5" | "socks5h")
            .then_some(DialDestination::Proxy(proxy))
    }
}

/// Decides which addresses may be connected to.
pub trait AddressFilter: std::fmt::Debug + Send + Sync {
    fn allows(&self, address: SocketAddr) -> bool;
}

impl HttpDialer {
    /// Creates a dialer for third-party services.
    ///
    /// The dialer trusts the CAs in the PEM file `ca_file`, or by default the public CAs. It uses
    /// `HTTPS_PROXY` except for the hosts in `NO_PROXY`.
    pub fn external(ca_file: Option<&Path>) -> Result<HttpDialer, UnusableFile> {
        let tls = client::config(ServerTrust::read(ca_file)?, None)
            .map_err(|why| CertificateError::Tls(why).at(ca_file.unwrap_or(Path::new("TLS"))))?;
        Ok(HttpDialer::with_tls(Arc::new(tls)))
    }

    /// Creates a dialer that uses `HTTPS_PROXY` and the given TLS configuration, which must not
    /// offer ALPN.
    pub fn with_tls(tls: Arc<ClientConfig>) -> HttpDialer {
        HttpDialer { tls: Some(tls), proxy: PROXY.clone(), ..HttpDialer::default() }
    }

    async fn open(self, url: Uri) -> Result<TokioIo<Box<dyn IoStream>>, BoxError> {
        let host = without_brackets(url.host().unwrap_or_default());
        let (tls, default_port) = match (url.scheme_str(), &self.tls) {
            (Some("http"), _) => (None, 80),
            (Some("https"), Some(tls)) => (Some(TlsConnector::from(tls.clone())), 443),
            _ => return Err("unsupported URL scheme".into()),
        };
        let port = url.port_u16().unwrap_or(default_port);

        let stream: Box<dyn IoStream> = if let DialDestination::Unix(path) = &self.destination {
            let stream = UnixStream::connect(path).await;
            Box::new(stream.map_err(|error| format!("{}: {error}", path.display()))?)
        } else if let Some(proxy) = self.proxy_for(&url, host) {
            // The proxy resolves names itself, so the address filter can only check an IP address.
            if host.parse::<IpAddr>().is_ok() {
                self.addresses(host, port).await?;
            }
            let authority = format!("https://{}:{port}", url.host().unwrap_or_default());
            Box::new(tunnel(&proxy, authority.parse()?).await?)
        } else {
            Box::new(connect(self.addresses(host, port).await?).await?)
        };

        let Some(tls) = tls else { return Ok(TokioIo::new(stream)) };
        let name = self.server_name.map_or_else(|| ServerName::try_from(host.to_owned()), Ok)?;
        let stream = tls.connect(name, stream).await?;
        Ok(TokioIo::new(Box::new(stream)))
    }

    fn proxy_for(&self, url: &Uri, host: &str) -> Option<Intercept> {
        if let DialDestination::Proxy(proxy) = &self.destination {
            return Some(proxy.clone());
        }

        let is_loopback = host.eq_ignore_ascii_case("localhost")
            || host.parse().is_ok_and(|ip: IpAddr| ip.to_canonical().is_loopback());
        if is_loopback { None } else { self.proxy.as_ref()?.intercept(url) }
    }

    /// Resolves a host to the addresses that the destination allows. Fails if there are none.
    async fn addresses(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>, BoxError> {
        if let DialDestination::Address(address) = self.destination {
            return Ok(vec![address]);
        }

        let mut found = dns::system::look_up(host, port).await?;
        if let DialDestination::Filtered(filter) = &self.destination {
            found.retain(|address| filter.allows(*address));
        }

        if found.is_empty() {
            Err("the host name resolves to no allowed address".into())
        } else {
            Ok(found)
        }
    }
}

impl Service<Uri> for HttpDialer {
    type Response = TokioIo<Box<dyn IoStream>>;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, BoxError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        Box::pin(self.clone().open(url))
    }
}

/// The proxy configured in the environment. It is read once, so that a bad value is logged once.
static PROXY: LazyLock<Option<Arc<Matcher>>> =
    LazyLock::new(|| read_proxy(|name| std::env::var(name).ok()).map(Arc::new));

/// Reads `HTTPS_PROXY` and `NO_PROXY`, or their lower-case forms. An empty variable is treated as
/// unset.
///
/// An unusable proxy is ignored, because the variable may be meant for other programs.
fn read_proxy(environment: impl Fn(&str) -> Option<String>) -> Option<Matcher> {
    let variable = |name: &str| {
        let values = [environment(name), environment(&name.to_lowercase())].into_iter().flatten();
        values.map(|value| value.trim().to_owned()).find(|value| !value.is_empty())
    };

    let url = variable("HTTPS_PROXY")?;
    let authority =
        ["http://", "socks5://", "socks5h://"].iter().find_map(|it| url.strip_prefix(it));
    let authority = authority.unwrap_or(&url).trim_end_matches('/');
    if authority.parse::<http::uri::Authority>().is_err() {
        // The value is not logged, because it may contain a password.
        tracing::warn!(
            "ignoring invalid HTTPS_PROXY; expected http://HOST:PORT or \
             http://USER:PASSWORD@HOST:PORT, with special characters percent-encoded"
        );
        return None;
    }

    // Drop the ports from `NO_PROXY`, because `Matcher` does not support them. An entry with a port
    // then exempts its whole host.
    let exempt = variable("NO_PROXY").unwrap_or_default();
    let exempt: Vec<&str> = exempt.split(',').map(|entry| without_port(entry.trim())).collect();
    // Use no proxy at all for `*`. `Matcher` would exempt only names, and not IP addresses.
    if exempt.contains(&"*") {
        return None;
    }

    Some(Matcher::builder().https(url).no(exempt.join(",")).build_lossy())
}

fn without_port(entry: &str) -> &str {
    match entry.rsplit_once(':') {
        Some((host, _)) if !host.contains(':') || host.ends_with(']') => without_brackets(host),
        _ => entry,
    }
}

/// Connects to the first address that answers (Happy Eyeballs, RFC 8305).
async fn connect(addresses: Vec<SocketAddr>) -> Result<TcpStream, BoxError> {
    let resolved = move |_| std::future::ready(io::Result::Ok(addresses.clone().into_iter()));
    let mut connector = HttpConnector::new_with_resolver(service_fn(resolved));
    connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
    connector.set_nodelay(true);

    // The URL is a placeholder, because the addresses are already resolved. It has no port, so each
    // address keeps its own.
    Ok(connector.oneshot(Uri::from_static("http://resolved")).await?.into_inner())
}

/// Opens a tunnel to the host of `url`, with CONNECT or with SOCKS5.
async fn tunnel(proxy: &Intercept, url: Uri) -> Result<TcpStream, String> {
    let resolver = service_fn(|name: Name| async move {
        dns::system::look_up(name.as_str(), 0).await.map(Vec::into_iter)
    });
    let address = proxy.uri().clone();
    let mut connector = HttpConnector::new_with_resolver(resolver);

    let opened = if address.scheme_str() == Some("http") {
        let mut tunnel = Tunnel::new(address, connector);
        if let Some(credentials) = proxy.basic_auth() {
            tunnel = tunnel.with_auth(credentials.clone());
        }
        tunnel.oneshot(url).await.map_err(|error| root_cause(&error))
    } else {
        connector.enforce_http(false);
        let mut tunnel = SocksV5::new(address, connector);
        if let Some((user, password)) = proxy.raw_auth() {
            tunnel = tunnel.with_auth(user.to_owned(), password.to_owned());
        }
        tunnel.oneshot(url).await.map_err(|error| root_cause(&error))
    };

    opened.map(TokioIo::into_inner).map_err(|why| format!("the proxy {}: {why}", proxy.uri()))
}

/// The connect timeout for a host. It is divided among the host's addresses, so that a silent
/// address leaves time for the next.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    fn is_proxied(variables: &[(&str, &str)]) -> bool {
        let environment = |name: &str| {
            variables.iter().find(|(key, _)| *key == name).map(|(_, value)| value.to_string())
        };
        let url = Uri::from_static("https://issuer.example/keys");
        read_proxy(environment).is_some_and(|proxy| proxy.intercept(&url).is_some())
    }

    #[test]
    fn invalid_https_proxy_url_is_ignored() {
        for url in [
            "http://p:3128",
            "p:3128",
            "http://u:a%2Fb@p:3128/",
            " http://p:3128 ",
            "socks5h://p:1080",
        ] {
            assert!(is_proxied(&[("HTTPS_PROXY", url)]), "{url}");
        }
        for url in ["", "socks4://p:1080", "https://p", "htp://p", "http://u:a/b#c@p:3128"] {
            assert!(!is_proxied(&[("HTTPS_PROXY", url)]), "{url}");
        }
    }

    #[test]
    fn empty_proxy_variable_falls_back_to_lowercase_name() {
        let proxy = ("https_proxy", "http://p:3128");
        assert!(is_proxied(&[("HTTPS_PROXY", ""), proxy]));
        assert!(!is_proxied(&[proxy, ("NO_PROXY", ""), ("no_proxy", "issuer.example")]));
    }

    #[test]
    fn no_proxy_list_supports_ports_and_wildcard() {
        let proxy = ("HTTPS_PROXY", "http://p:3128");
        assert!(!is_proxied(&[proxy, ("NO_PROXY", "a, issuer.example:443")]));
        assert!(is_proxied(&[proxy, ("NO_PROXY", "other.example:443")]));
        let all_exempt =
            |name: &str| Some(if name == "NO_PROXY" { "*" } else { proxy.1 }.to_owned());
        assert!(read_proxy(all_exempt).is_none());
        assert_eq!(["[::1]:443", "::1", "fd00::/8"].map(without_port), ["::1", "::1", "fd00::/8"]);
    }
}
