//! Forwarding headers of trusted proxies: X-Forwarded-For, -Proto and -Host, and Forwarded (RFC
//! 7239).
//!
//! The headers are read once per request. The `Exchange` keeps the result: the client's address and
//! scheme, and the hops that are reported to targets. From untrusted clients the headers are
//! ignored, and `headers` drops them.
//!
//! Each list begins with arbitrary bytes from the client, to which the proxies append. Lists are
//! therefore parsed as bytes and from their end, so that their beginning cannot change the result.

use std::net::{IpAddr, Ipv4Addr};

use http::header::{FORWARDED, HeaderMap, HeaderName, HeaderValue};
use http::request;
use tradewind_model::network::Network;

use crate::exchange::client::Client;
use crate::transport::fields::headers;
use crate::transport::fields::headers::{
    TrustedForwarding, X_FORWARDED_FOR, X_FORWARDED_HOST, X_FORWARDED_PROTO,
};

/// The address of a client that a trusted proxy reports as something else than an IP address, such
/// as `unknown`. The proxy's own address would give that client the proxy's permissions.
const UNKNOWN_CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// One hop from `X-Forwarded-For` or `Forwarded`.
struct ForwardedHop<'h> {
    /// The reported sender, or `None` for a `Forwarded` element without `for`.
    sender: Option<&'h [u8]>,
    scheme: Option<&'static str>,
}

/// The hop that is taken for the client.
struct ReportedClient {
    address: IpAddr,
    scheme: Option<&'static str>,
    /// The number of hops that follow it in the list.
    later_hops: usize,
}

/// The sender of a request according to its connection, regardless of any headers.
struct ConnectionPeer<'c> {
    address: IpAddr,
    text: &'c HeaderValue,
    /// Whether the address comes from a PROXY header. It then belongs to the load balancer's
    /// client, and may already be in `X-Forwarded-For`.
    announced: bool,
    scheme: &'static str,
}

/// Reads the forwarding headers of this client, if they come from a trusted proxy.
pub(crate) fn read(
    parts: &request::Parts,
    client: &Client,
    proxies: &[Network],
) -> Option<Box<TrustedForwarding>> {
    if !client.gateway().is_trusted {
        return None;
    }

    let is_proxy = |address| proxies.iter().any(|network| network.contains(address));
    let peer = ConnectionPeer {
        address: client.address().to_canonical(),
        text: client.text(),
        announced: client.gateway().announces,
        scheme: client.scheme(&parts.uri),
    };
    TrustedForwarding::by(&parts.headers, &peer, is_proxy).map(Box::new)
}

impl TrustedForwarding {
    fn by(
        headers: &HeaderMap,
        peer: &ConnectionPeer<'_>,
        is_proxy: impl Fn(IpAddr) -> bool,
    ) -> Option<TrustedForwarding> {
        let is_forwarding = |name: &HeaderName| {
            *name == FORWARDED || headers::is_forwarding_header(name.as_str().as_bytes())
        };
        if !headers.keys().any(is_forwarding) {
            return None;
        }

        // Collect the hops. `X-Forwarded-For` takes precedence, because a proxy that writes it may
        // pass on a client's `Forwarded` unchecked.
        let mut hops: Vec<ForwardedHop<'_>> =
            members(headers, &X_FORWARDED_FOR).map(ForwardedHop::of_sender).collect();
        let elements = if hops.is_empty() { elements(headers) } else { Vec::new() };
        hops.extend(elements.iter().map(|element| ForwardedHop::of_element(element)));

        // Append the address from a PROXY header, unless it already is the last hop.
        let peer_text = peer.text.as_bytes();
        let is_peer = |hop: &ForwardedHop<'_>| hop.sender.and_then(address) == Some(peer.address);
        let adds_peer = !peer.announced || !hops.last().is_some_and(is_peer);
        let adds_announced_hop = peer.announced && adds_peer;
        if adds_announced_hop {
            hops.push(ForwardedHop::of_sender(peer_text));
        }

        // Find the client and its scheme. A PROXY header has no scheme.
        let unreported = ReportedClient { address: peer.address, scheme: None, later_hops: 0 };
        let client = find_client(&hops, is_proxy).unwrap_or(unreported);
        let later_schemes = client.later_hops.saturating_sub(usize::from(adds_announced_hop));
        let scheme = client.scheme.or_else(|| stated_scheme(headers, later_schemes));

        // Build the headers for the target.
        let senders = hops.iter().map(|hop| hop.sender.unwrap_or(b"unknown"));
        let direct_peer = (!peer.announced).then_some(peer_text);
        Some(TrustedForwarding {
            client: join([client.address.to_string().as_bytes()]),
            client_address: client.address,
            scheme: scheme.unwrap_or(peer.scheme),
            forwarded_for: join(senders.chain(direct_peer)),
            host: headers.get(X_FORWARDED_HOST).cloned(),
            forwarded: join_elements(&elements, adds_peer.then_some(peer.address)),
        })
    }
}

impl<'h> ForwardedHop<'h> {
    fn of_sender(sender: &'h [u8]) -> ForwardedHop<'h> {
        ForwardedHop { sender: Some(sender), scheme: None }
    }

    /// Parses an element such as `for=192.0.2.60;proto=http;by=203.0.113.43` (RFC 7239, section 4).
    fn of_element(element: &'h [u8]) -> ForwardedHop<'h> {
        let parameter = |wanted: &[u8]| {
            rsplit_outside_quotes(element, b';').find_map(|pair| {
                let (name, value) = pair.split_at(pair.iter().position(|byte| *byte == b'=')?);
                name.trim_ascii().eq_ignore_ascii_case(wanted).then(|| unquoted(&value[1..]))
            })
        };

        let scheme = parameter(b"proto").and_then(known_scheme);
        ForwardedHop { sender: parameter(b"for"), scheme }
    }
}

/// Finds the client, which is the nearest hop that is not a trusted proxy. If all reported hops are
/// trusted, it is the farthest one.
fn find_client(
    hops: &[ForwardedHop<'_>],
    is_proxy: impl Fn(IpAddr) -> bool,
) -> Option<ReportedClient> {
    let mut client = None;
    for (later_hops, hop) in hops.iter().rev().enumerate() {
        let Some(sender) = hop.sender else { break };
        let parsed = address(sender);
        let address = parsed.unwrap_or(UNKNOWN_CLIENT);
        client = Some(ReportedClient { address, scheme: hop.scheme, later_hops });

        if !parsed.is_some_and(&is_proxy) {
            break;
        }
    }
    client
}

/// Returns the client's scheme from `X-Forwarded-Proto`, given how many proxies came after the one
/// that the client connected to.
///
/// Proxies append to both the addresses and the schemes, so the lists line up from their ends. If a
/// proxy has replaced or kept the value, the list is shorter and its first scheme is used.
fn stated_scheme(headers: &HeaderMap, later_schemes: usize) -> Option<&'static str> {
    let stated: Vec<&[u8]> = members(headers, &X_FORWARDED_PROTO).collect();
    stated.into_iter().rev().map_while(known_scheme).take(later_schemes + 1).last()
}

/// Splits a list header at every comma. Quotes are not special, so a client cannot use one to hide
/// later members.
fn members<'h>(
    headers: &'h HeaderMap,
    name: &HeaderName,
) -> impl Iterator<Item = &'h [u8]> + use<'h> {
    headers::members(headers, name).filter(|member| !member.is_empty())
}

/// Splits the `Forwarded` headers into their elements, one for each hop.
fn elements(headers: &HeaderMap) -> Vec<&[u8]> {
    let lines = headers.get_all(FORWARDED).iter().rev();
    let elements = lines.flat_map(|line| rsplit_outside_quotes(line.as_bytes(), b','));

    let mut elements: Vec<&[u8]> = elements.filter(|element| !element.is_empty()).collect();
    elements.reverse();
    elements
}

/// Builds `Forwarded` for the target from the received elements, and appends `peer` if it is given.
/// Returns `None` if no element was received.
fn join_elements(elements: &[&[u8]], peer: Option<IpAddr>) -> Option<HeaderValue> {
    if elements.is_empty() {
        return None;
    }

    let appended = peer.map(|peer| match peer {
        IpAddr::V4(peer) => format!("for={peer}"),
        IpAddr::V6(peer) => format!("for=\"[{peer}]\""),
    });
    Some(join(elements.iter().copied().chain(appended.as_ref().map(String::as_bytes))))
}

/// Joins addresses and parts of header values into a list.
fn join<'m>(members: impl IntoIterator<Item = &'m [u8]>) -> HeaderValue {
    let list = Vec::from_iter(members).join(&b", "[..]);
    HeaderValue::from_bytes(&list).expect("each byte is printable or comes from a header value")
}

/// Splits `list` at the separators outside quoted strings (RFC 9110, section 5.6.4), and returns
/// the last part first.
///
/// Quotes matter because they may enclose a `Host` from the client, which can contain separators.
/// Scanning backwards keeps a client's unclosed quote from enclosing the elements that follow it.
fn rsplit_outside_quotes(list: &[u8], separator: u8) -> impl Iterator<Item = &[u8]> {
    let mut unread = Some(list);
    std::iter::from_fn(move || {
        let list = unread.take()?;

        let mut is_quoted = false;
        for (at, byte) in list.iter().enumerate().rev() {
            let is_escaped = is_quoted && list[..at].ends_with(b"\\");
            if *byte == b'"' && !is_escaped {
                is_quoted = !is_quoted;
            } else if *byte == separator && !is_quoted {
                unread = Some(&list[..at]);
                return Some(list[at + 1..].trim_ascii());
            }
        }
        Some(list.trim_ascii())
    })
}

fn unquoted(value: &[u8]) -> &[u8] {
    match value.trim_ascii() {
        [b'"', inside @ .., b'"'] => inside,
        token => token,
    }
}

/// Normalises a scheme to `http` or `https`. Also accepts `ws` and `wss`, which Traefik writes for
/// WebSockets.
fn known_scheme(stated: &[u8]) -> Option<&'static str> {
    let known = [("http", "http"), ("https", "https"), ("ws", "http"), ("wss", "https")];
    let found = known.into_iter().find(|(name, _)| stated.eq_ignore_ascii_case(name.as_bytes()));
    found.map(|(_, scheme)| scheme)
}

/// Parses an IP address, with or without the brackets of RFC 3986. A zone and a port are ignored. The
/// port may be obfuscated, as in `192.0.2.1:_a` (RFC 7239, section 6.3).
fn address(sender: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(sender).ok()?;
    let host = match text.strip_prefix('[') {
        Some(rest) => rest.split_once(']')?.0,
        None => {
            text.split_once(':').filter(|(_, port)| !port.contains(':')).map_or(text, |it| it.0)
        }
    };

    let address: IpAddr = host.split_once('%').map_or(host, |(address, _)| address).parse().ok()?;
    Some(address.to_canonical())
}

#[cfg(test)]
mod tests;
