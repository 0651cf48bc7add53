//! Forwarding headers of trusted proxies: X-Forwarded-For, -Proto and -Host, and Forwarded (RFC
//! 7239).
//!
//! The headers are read once per request. The `Exchange` keeps the result: the client's address and
//! scheme, and the hops that are reported to targets. From untrusted clients the headers are
//! ignored, and `headers` drops them.

use std::net::{IpAddr, SocketAddr};

use http::header::{FORWARDED, HeaderMap, HeaderName, HeaderValue};
use http::request;
use tradewind_model::network::Network;

use crate::exchange::client::Client;
use crate::transport::headers;
use crate::transport::headers::{
    TrustedForwarding, X_FORWARDED_FOR, X_FORWARDED_HOST, X_FORWARDED_PROTO,
};

/// One hop from `X-Forwarded-For` or `Forwarded`.
struct ForwardedHop<'h> {
    text: &'h str,
    scheme: Option<&'static str>,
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
        let peer_text = peer.text.to_str().ok()?;
        if !headers.keys().any(is_forwarding) {
            return None;
        }

        // Collect the hops from the headers.
        let [addresses, schemes] =
            [X_FORWARDED_FOR, X_FORWARDED_PROTO].map(|it| texts(headers, &it));
        // `X-Forwarded-For` takes precedence, because a proxy that writes it may pass on a client's
        // `Forwarded` unchecked.
        let elements = if addresses.is_empty() { elements(headers) } else { Vec::new() };
        let mut hops: Vec<ForwardedHop<'_>> = if addresses.is_empty() {
            elements.iter().map(|element| ForwardedHop::of_element(element)).collect()
        } else {
            addresses.iter().map(|text| ForwardedHop { text, scheme: None }).collect()
        };

        // Append the address from a PROXY header, unless it already is the last hop.
        let is_last = |hop: &ForwardedHop<'_>| address(hop.text) == Some(peer.address);
        let adds_peer = !peer.announced || !hops.last().is_some_and(is_last);
        if peer.announced && adds_peer {
            hops.push(ForwardedHop { text: peer_text, scheme: None });
        }

        // Find the client, which is the nearest hop that is not a trusted proxy.
        let mut first = None;
        for (behind, hop) in hops.iter().rev().enumerate() {
            // The entries before an invalid address cannot be trusted.
            let Some(address) = address(hop.text) else { break };
            first = Some((address, hop.scheme, behind));
            if !is_proxy(address) {
                break;
            }
        }
        let client = first.and_then(|(it, ..)| HeaderValue::try_from(it.to_string()).ok());
        let client_address = first.map_or(peer.address, |(address, ..)| address);

        // Find the client's scheme. Proxies append to both the addresses and the schemes, so the
        // lists line up from their ends. Fall back to the first scheme if that list is shorter, as
        // when a proxy replaces or keeps the value.
        let without_scheme = usize::from(peer.announced && adds_peer);
        let behind = first.map_or(0, |(.., behind)| behind).saturating_sub(without_scheme);
        let stated = schemes.iter().rev().nth(behind).or(schemes.first());
        let stated = stated.and_then(|scheme| known_scheme(scheme));
        let scheme = stated.or(first.and_then(|(_, scheme, _)| scheme)).unwrap_or(peer.scheme);

        // Build the headers for the target.
        let direct_peer = (!peer.announced).then_some(peer_text);
        let addresses: Vec<&str> = hops.iter().map(|hop| hop.text).chain(direct_peer).collect();
        let forwarded_for = HeaderValue::try_from(addresses.join(", ")).ok()?;
        let forwarded = join_elements(&elements, adds_peer.then_some(peer_text));

        let client = client.unwrap_or_else(|| peer.text.clone());
        let host = headers.get(X_FORWARDED_HOST).cloned();
        Some(TrustedForwarding { client, client_address, scheme, forwarded_for, host, forwarded })
    }
}

impl<'h> ForwardedHop<'h> {
    /// Parses an element such as `for=192.0.2.60;proto=http;by=203.0.113.43` (RFC 7239, section 4).
    fn of_element(element: &'h str) -> ForwardedHop<'h> {
        let mut hop = ForwardedHop { text: "unknown", scheme: None };
        for pair in split_outside_quotes(element, ';') {
            let Some((name, value)) = pair.split_once('=') else { continue };
            let value = value.trim().trim_matches('"');
            if name.trim().eq_ignore_ascii_case("for") {
                hop.text = value;
            } else if name.trim().eq_ignore_ascii_case("proto") {
                hop.scheme = known_scheme(value);
            }
        }

        hop
    }
}

/// Splits a list header at every comma. Quotes are not special, so a client cannot use one to hide
/// later members.
fn texts<'h>(headers: &'h HeaderMap, name: &HeaderName) -> Vec<&'h str> {
    let said = headers::members(headers, name).filter_map(|text| std::str::from_utf8(text).ok());
    said.filter(|text| !text.is_empty()).collect()
}

/// Splits the `Forwarded` headers into their elements, one for each hop.
fn elements(headers: &HeaderMap) -> Vec<&str> {
    let lines = headers.get_all(FORWARDED).iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| split_outside_quotes(line, ',')).filter(|text| !text.is_empty()).collect()
}

/// Builds `Forwarded` for the target from the received elements, and appends `peer` if it is given.
/// Returns `None` if no element was received.
fn join_elements(elements: &[&str], peer: Option<&str>) -> Option<HeaderValue> {
    if elements.is_empty() {
        return None;
    }

    let appended = peer.map(|peer| {
        if peer.contains(':') { format!("for=\"[{peer}]\"") } else { format!("for={peer}") }
    });
    let all: Vec<&str> = elements.iter().copied().chain(appended.as_deref()).collect();
    HeaderValue::try_from(all.join(", ").into_bytes()).ok()
}

/// Splits `text` at the separators outside quoted strings (RFC 9110, section 5.6.4). Quotes matter
/// because they may enclose a `Host` from the client, which can contain separators.
fn split_outside_quotes(text: &str, separator: char) -> impl Iterator<Item = &str> {
    let mut quoted = false;
    let mut escaped = false;
    let separates = move |character: char| {
        if escaped {
            escaped = false;
            return false;
        }

        escaped = quoted && character == '\\';
        quoted ^= character == '"';
        character == separator && !quoted
    };

    text.split(separates).map(str::trim)
}

/// Normalises a scheme to `http` or `https`. Also accepts `ws` and `wss`, which Traefik writes for
/// WebSockets.
fn known_scheme(text: &str) -> Option<&'static str> {
    let known = [("http", "http"), ("https", "https"), ("ws", "http"), ("wss", "https")];
    known.into_iter().find(|(said, _)| text.eq_ignore_ascii_case(said)).map(|(_, scheme)| scheme)
}

/// Parses an IP address, with or without a port and the brackets of RFC 3986.
fn address(text: &str) -> Option<IpAddr> {
    let alone = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    let address = alone.parse().or_else(|_| text.parse::<SocketAddr>().map(|with| with.ip()));
    address.ok().map(|address: IpAddr| address.to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is taken from these fields, sent by 10.0.0.1, where 10.0.0.0/8 is trusted.
    fn trusted(fields: &[(&'static str, &'static str)]) -> Option<TrustedForwarding> {
        sent_by("10.0.0.1", false, fields)
    }

    /// The same of another address, which may be announced by a balancer that is trusted.
    fn sent_by(
        peer: &'static str,
        announced: bool,
        fields: &[(&'static str, &'static str)],
    ) -> Option<TrustedForwarding> {
        let mut headers = HeaderMap::new();
        for (name, value) in fields {
            headers.append(*name, HeaderValue::from_static(value));
        }
        let network = Network::parse("10.0.0.0/8").unwrap();
        let (address, text) = (peer.parse().unwrap(), &HeaderValue::from_static(peer));
        let peer = ConnectionPeer { address, text, announced, scheme: "http" };
        TrustedForwarding::by(&headers, &peer, |address| network.contains(address))
    }

    #[test]
    fn the_client_is_the_last_that_is_not_trusted() {
        for (said, client) in [
            ("203.0.113.9", "203.0.113.9"),
            ("6.6.6.6, 203.0.113.9", "203.0.113.9"),
            ("6.6.6.6, 203.0.113.9, 10.0.0.7", "203.0.113.9"),
            ("10.0.0.8, 10.0.0.7", "10.0.0.8"),
            ("203.0.113.9:5555", "203.0.113.9"),
            ("[2001:db8::9]:5555", "2001:db8::9"),
            ("2001:DB8::9", "2001:db8::9"),
            ("6.6.6.6, nonsense, 10.0.0.7", "10.0.0.7"),
            ("nonsense", "10.0.0.1"),
            ("\"6.6.6.6, 203.0.113.9", "203.0.113.9"),
        ] {
            let trusted = trusted(&[("x-forwarded-for", said)]).unwrap();
            assert_eq!(trusted.client, client, "{said}");
            assert_eq!(trusted.forwarded_for, format!("{said}, 10.0.0.1"));
            assert_eq!((trusted.scheme, trusted.forwarded), ("http", None));
        }
        assert!(trusted(&[("accept", "*/*")]).is_none());
        assert_eq!(trusted(&[("x-forwarded-port", "443")]).unwrap().forwarded_for, "10.0.0.1");
    }

    #[test]
    fn the_scheme_is_taken_where_it_is_one() {
        let scheme = |said| trusted(&[("x-forwarded-proto", said)]).unwrap().scheme;
        assert_eq!(["https", "HTTPS", "http"].map(scheme), ["https", "https", "http"]);
        assert_eq!(["https, http", "ftp"].map(scheme), ["http", "http"]);
        assert_eq!(["wss", "ws", "https, https"].map(scheme), ["https", "http", "https"]);
    }

    #[test]
    fn of_several_schemes_that_of_the_client_counts() {
        for (addresses, schemes, scheme) in [
            ("203.0.113.9", "https, https", "https"),
            ("203.0.113.9, 10.0.0.7", "https, http", "https"),
            ("203.0.113.9, 10.0.0.7", "http, https", "http"),
            ("6.6.6.6, 203.0.113.9", "https, http", "http"),
            ("203.0.113.9", "https, http", "http"),
            ("203.0.113.9, 10.0.0.8, 10.0.0.7", "https, http", "https"),
            ("203.0.113.9, 10.0.0.7", "https", "https"),
        ] {
            let sent = trusted(&[("x-forwarded-for", addresses), ("x-forwarded-proto", schemes)]);
            assert_eq!(sent.unwrap().scheme, scheme, "{addresses}: {schemes}");
        }
        let twice = [("x-forwarded-proto", "https"), ("x-forwarded-proto", "https")];
        assert_eq!(trusted(&twice).unwrap().scheme, "https");
    }

    #[test]
    fn the_client_that_a_balancer_announces_is_a_hop_like_others() {
        for (peer, said, client, forwarded_for) in [
            ("203.0.113.9", "203.0.113.9", "203.0.113.9", "203.0.113.9"),
            ("203.0.113.9", "6.6.6.6", "203.0.113.9", "6.6.6.6, 203.0.113.9"),
            ("203.0.113.9", "6.6.6.6, 203.0.113.9", "203.0.113.9", "6.6.6.6, 203.0.113.9"),
            ("10.0.0.7", "203.0.113.9", "203.0.113.9", "203.0.113.9, 10.0.0.7"),
        ] {
            let sent = sent_by(peer, true, &[("x-forwarded-for", said)]).unwrap();
            assert_eq!(
                (sent.client, sent.forwarded_for),
                (client.parse().unwrap(), forwarded_for.parse().unwrap())
            );
        }
        let only_scheme = sent_by("203.0.113.9", true, &[("x-forwarded-proto", "https")]).unwrap();
        assert_eq!(
            (only_scheme.scheme, only_scheme.forwarded_for.to_str().unwrap()),
            ("https", "203.0.113.9")
        );
    }

    #[test]
    fn the_words_of_the_standard_say_the_same() {
        let said = "for=6.6.6.6;proto=http, For=\"[2001:db8::9]:80\"; Proto=https;host=a";
        let both = trusted(&[("forwarded", said)]).unwrap();
        assert_eq!((both.client.to_str().unwrap(), both.scheme), ("2001:db8::9", "https"));
        assert_eq!(both.forwarded_for, "6.6.6.6, [2001:db8::9]:80, 10.0.0.1");
        assert_eq!(both.forwarded.unwrap(), format!("{said}, for=10.0.0.1"));
        let tricked =
            "for=203.0.113.9;host=\"a,for=6.6.6.6;for=6.6.6.6\\\",for=6.6.6.6\";proto=https";
        let tricked = trusted(&[("forwarded", tricked)]).unwrap();
        assert_eq!((tricked.client.to_str().unwrap(), tricked.scheme), ("203.0.113.9", "https"));
        let both = trusted(&[("forwarded", "for=6.6.6.6"), ("x-forwarded-for", "203.0.113.9")]);
        assert_eq!(both.unwrap().forwarded, None, "the client may have written that");
        let hidden = trusted(&[("forwarded", "for=_hidden;proto=https")]).unwrap();
        assert_eq!((hidden.client.to_str().unwrap(), hidden.scheme), ("10.0.0.1", "http"));
    }
}
