//! Checks that a name points to the fleet, by requesting a challenge from each of its addresses as
//! a CA would.
//!
//! This rehearsal comes before the real order, because CAs allow only a few failed attempts and
//! report less about the cause. It fails only on evidence that an order would fail too: an address
//! belongs to another server, or no address answers.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{LOCATION, USER_AGENT};
use http::uri::Scheme;
use http::{Request, Response, StatusCode, Uri};
use tokio::task::JoinSet;
use tower::BoxError;
use tradewind_model::protocol::acme::{PATH, SELF_CHECK};
use tradewind_platform::http_client::client::{HttpClient, HttpClientOptions};
use tradewind_platform::http_client::dialer::{DialDestination, HttpDialer};
use tradewind_platform::tls::client::{self, ServerTrust};

use super::failed::AcmeFailure;

/// The result of the rehearsal at one address of a name.
enum RehearsalResult {
    Node,
    /// Nothing answers, as when a node is down.
    Silent(String),
    /// A server answers, but not as a node of this fleet would.
    Foreign(String),
}

/// Checks that the DNS records of a name point to nodes of the fleet.
pub(super) async fn rehearse(name: &str, thumbprint: &str, port: u16) -> Result<(), AcmeFailure> {
    let found = tokio::net::lookup_host((name, port)).await;
    let addresses: BTreeSet<IpAddr> = match found {
        Ok(found) => found.map(|address| address.ip()).collect(),
        Err(error) => {
            let why = format!(
                "failed to resolve {name} ({error}); check that it has an A or AAAA record"
            );
            return Err(AcmeFailure::early(why));
        }
    };
    if addresses.is_empty() {
        let why =
            format!("{name} has no IP address; add A or AAAA records that point to the nodes");
        return Err(AcmeFailure::early(why));
    }

    rehearse_at(name, thumbprint, port, addresses, has_route).await
}

/// Rehearses the challenge at these addresses, except IPv6 addresses that this machine cannot send to.
async fn rehearse_at(
    name: &str,
    thumbprint: &str,
    port: u16,
    addresses: impl IntoIterator<Item = IpAddr>,
    has_ipv6_route: impl Fn(SocketAddr) -> bool,
) -> Result<(), AcmeFailure> {
    // Check all addresses concurrently.
    let mut checks = JoinSet::new();
    for address in addresses.into_iter().take(MAX_ADDRESSES) {
        let at = SocketAddr::new(address, port);
        if at.is_ipv6() && !has_ipv6_route(at) {
            tracing::info!(name, %address, "skipping the reachability check for an IPv6 address: \
                                            no IPv6 route available");
            continue;
        }

        let name = name.to_owned();
        let thumbprint = thumbprint.to_owned();
        checks.spawn(async move { (address, examine(at, &name, &thumbprint).await) });
    }

    // Fail if any address belongs to another server.
    let mut findings = checks.join_all().await;
    findings.sort_by_key(|(address, _)| *address);
    let mut has_node = false;
    let mut silent = None;
    for (address, finding) in findings {
        let describe = |what: &str| format!("{name} resolves to {address}, {what}");
        match finding {
            RehearsalResult::Node => has_node = true,
            RehearsalResult::Silent(what) => silent = silent.or(Some(describe(&what))),
            RehearsalResult::Foreign(what) => return Err(AcmeFailure::early(describe(&what))),
        }
    }

    // Tolerate silent addresses if at least one node has answered.
    match silent {
        None => Ok(()),
        Some(why) if has_node => {
            tracing::warn!(
                name,
                why,
                "continuing with the certificate order although one address is unreachable"
            );
            Ok(())
        }
        Some(why) => Err(AcmeFailure::early(format!(
            "{why}; if the host is unreachable only from the orchestrator, start the orchestrator \
             with --acme-unchecked"
        ))),
    }
}

/// Whether this machine can send to an IPv6 address. Connecting a UDP socket sends no packet.
fn has_route(address: SocketAddr) -> bool {
    UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).and_then(|socket| socket.connect(address)).is_ok()
}

async fn examine(at: SocketAddr, name: &str, thumbprint: &str) -> RehearsalResult {
    let token = format!("{SELF_CHECK}{:032x}", rand::random::<u128>());
    match request_challenge(at, name, &token).await {
        Err(error) => {
            RehearsalResult::Silent(format!("where port {} is unreachable ({error})", at.port()))
        }
        Ok((_, text)) if text == format!("{token}.{thumbprint}").as_bytes() => {
            RehearsalResult::Node
        }
        Ok((StatusCode::OK, text)) if text.starts_with(token.as_bytes()) => {
            RehearsalResult::Foreign(
                "which is an out-of-date node or a node in another fleet".into(),
            )
        }
        Ok((status, _)) => RehearsalResult::Foreign(format!(
            "which is not a node of this fleet (it returned status {})",
            status.as_u16()
        )),
    }
}

/// Requests a challenge. Follows one redirect, such as a CDN's, but only to HTTPS at the same host
/// and address.
async fn request_challenge(
    at: SocketAddr,
    name: &str,
    token: &str,
) -> Result<(StatusCode, Bytes), BoxError> {
    let mut answer = get(at, format!("http://{name}{PATH}{token}").parse()?).await?;
    if let Some(url) = https_redirect(&answer, name) {
        let at = SocketAddr::new(at.ip(), url.port_u16().unwrap_or(HTTPS_PORT));
        let failed = |error| {
            format!("failed to follow the redirect to HTTPS on port {}: {error}", at.port())
        };
        answer = get(at, url).await.map_err(failed)?;
    }
    Ok((answer.status(), answer.into_body()))
}

/// Returns the target of a redirect, if it is an HTTPS URL at the host `name`.
fn https_redirect(response: &Response<Bytes>, name: &str) -> Option<Uri> {
    if !response.status().is_redirection() {
        return None;
    }

    let url = Uri::try_from(response.headers().get(LOCATION)?.as_bytes()).ok()?;
    let is_https = url.scheme() == Some(&Scheme::HTTPS);
    let is_same_host = url.host().is_some_and(|host| host.eq_ignore_ascii_case(name));
    (is_https && is_same_host).then_some(url)
}

/// Sends a GET request to one address. Like a CA, it accepts any TLS certificate, because the name
/// has no valid one yet.
async fn get(at: SocketAddr, url: Uri) -> Result<Response<Bytes>, BoxError> {
    let request = Request::get(url).header(USER_AGENT, "tradewind").body(Bytes::new())?;
    let dialer = HttpDialer::with_tls(Arc::new(client::config(ServerTrust::Any, None)?));
    let dialer = HttpDialer { destination: DialDestination::Address(at), ..dialer };
    Ok(HttpClient::new(dialer, HttpClientOptions::new(REQUEST_TIMEOUT))
        .fetch(request, MAX_RESPONSE_BYTES)
        .await?)
}

const HTTPS_PORT: u16 = 443;
/// How many addresses of a name are checked. CAs validate from several places, and may use any of
/// the addresses.
const MAX_ADDRESSES: usize = 32;
/// The time limit of a request, which matches the limit that CAs use.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The size limit of a response. A foreign server may answer with a large page.
const MAX_RESPONSE_BYTES: usize = 4 << 20;

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;
    use tradewind_platform::tls::server::OfferedGroups;
    use tradewind_platform::tls::store::Certificates;

    use super::*;

    /// A server that answers the token of each request and this text.
    async fn server(status: u16, text: &'static str) -> SocketAddr {
        server_at(SocketAddr::from(([127, 0, 0, 1], 0)), status, text).await
    }

    async fn server_at(address: SocketAddr, status: u16, text: &'static str) -> SocketAddr {
        let listener = TcpListener::bind(address).await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut head = vec![0; 4_096];
                let length = stream.read(&mut head).await.unwrap();
                let head = String::from_utf8_lossy(&head[..length]).into_owned();
                assert!(head.contains("\r\nhost: shop.example.com\r\n"), "{head}");
                let token =
                    head.split([' ', '/']).find(|part| part.starts_with(SELF_CHECK)).unwrap();
                let body = format!("{token}{text}");
                let length = body.len();
                let answer =
                    format!("HTTP/1.1 {status} x\r\ncontent-length: {length}\r\n\r\n{body}");
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
        });
        address
    }

    #[tokio::test]
    async fn acme_self_check_explains_why_domain_fails() {
        let rehearse = async |at: SocketAddr| {
            let done =
                rehearse_at("shop.example.com", "thumb", at.port(), [at.ip()], |_| true).await;
            done.map_err(|failed| failed.why)
        };

        assert_eq!(rehearse(server(200, ".thumb").await).await, Ok(()));
        let why = rehearse(server(404, "").await).await.unwrap_err();
        let expected = "shop.example.com resolves to 127.0.0.1, which is not a node of this fleet (it \
                        returned status 404)";
        assert_eq!(why, expected);

        let why = rehearse(server(200, ".other").await).await.unwrap_err();
        assert!(why.contains("in another fleet"), "{why}");

        let closed = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        let why = rehearse(closed).await.unwrap_err();
        assert!(why.contains("is unreachable (Connection refused"), "{why}");
        assert!(why.contains("--acme-unchecked"), "{why}");
    }

    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
    #[tokio::test]
    async fn acme_self_check_tolerates_down_node_but_not_foreign_server() {
        let port = server(200, ".thumb").await.port();
        let [node, down, foreign] = [1, 201, 202].map(|last| IpAddr::from([127, 0, 0, last]));
        server_at(SocketAddr::new(foreign, port), 404, "").await;
        let check = async |addresses: [IpAddr; 2]| {
            rehearse_at("shop.example.com", "thumb", port, addresses, |_| true).await
        };
        assert_eq!(check([down, node]).await, Ok(()));
        for addresses in [[node, foreign], [down, foreign]] {
            let why = check(addresses).await.unwrap_err().why;
            assert!(why.contains("127.0.0.202, which is not a node"), "{why}");
        }
    }

    #[tokio::test]
    async fn acme_self_check_skips_ipv6_when_unavailable() {
        let (ipv4, ipv6) = (IpAddr::from([127, 0, 0, 1]), IpAddr::from(Ipv6Addr::LOCALHOST));
        let check = async |port: u16, addresses: &[IpAddr]| {
            let addresses = addresses.to_vec();
            rehearse_at("shop.example.com", "thumb", port, addresses, |_| false).await.is_ok()
        };
        let (node, foreign) = (server(200, ".thumb").await, server(404, "").await);
        assert!(check(node.port(), &[ipv4, ipv6]).await);
        assert!(check(node.port(), &[ipv6]).await);
        assert!(!check(foreign.port(), &[ipv4, ipv6]).await);
    }

    /// A server that redirects each request to its path at this origin.
    async fn redirecting(origin: String) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let path = requested_path(&mut stream).await;
            let answer =
                format!("HTTP/1.1 301 x\r\nlocation: {origin}{path}\r\ncontent-length: 0\r\n\r\n");
            stream.write_all(answer.as_bytes()).await.unwrap();
        });
        address
    }

    async fn requested_path(stream: &mut (impl AsyncRead + Unpin)) -> String {
        let mut head = vec![0; 4_096];
        let length = stream.read(&mut head).await.unwrap();
        String::from_utf8_lossy(&head[..length]).split(' ').nth(1).unwrap().to_owned()
    }

    #[tokio::test]
    async fn acme_self_check_follows_only_https_redirects_to_same_host() {
        let certificates = Certificates::of_fleet();
        certificates.set_fleet_has_none(true);
        let tls =
            TlsAcceptor::from(certificates.choose(None).unwrap().config(OfferedGroups::Usual));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async move {
            let mut stream = tls.accept(listener.accept().await.unwrap().0).await.unwrap();
            let body = requested_path(&mut stream).await.replace(PATH, "") + ".thumb";
            let answer = format!("HTTP/1.1 200 x\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            stream.write_all(answer.as_bytes()).await.unwrap();
            stream.shutdown().await.unwrap();
        });

        for origin in
            ["https://other.example.com", "http://shop.example.com", "https://shop.example.com"]
        {
            let at = redirecting(format!("{origin}:{port}")).await;
            let done =
                rehearse_at("shop.example.com", "thumb", at.port(), [at.ip()], |_| true).await;
            let why = done.err().map(|failed| failed.why).unwrap_or_default();
            assert_eq!(why.is_empty(), origin == "https://shop.example.com", "{why}");
            assert!(why.is_empty() || why.contains("it returned status 301"), "{why}");
        }
    }
}
