//! The client and the scheme that forwarding headers yield.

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
fn client_ip_is_last_untrusted_forwarded_address() {
    for (value, client) in [
        ("203.0.113.9", "203.0.113.9"),
        ("6.6.6.6, 203.0.113.9", "203.0.113.9"),
        ("6.6.6.6, 203.0.113.9, 10.0.0.7", "203.0.113.9"),
        ("10.0.0.8, 10.0.0.7", "10.0.0.8"),
        ("203.0.113.9:5555", "203.0.113.9"),
        ("[2001:db8::9]:5555", "2001:db8::9"),
        ("203.0.113.9:_hidden", "203.0.113.9"),
        ("fe80::9%eth0", "fe80::9"),
        ("2001:DB8::9", "2001:db8::9"),
        ("6.6.6.6, nonsense, 10.0.0.7", "0.0.0.0"),
        ("nonsense", "0.0.0.0"),
        ("\"6.6.6.6, 203.0.113.9", "203.0.113.9"),
    ] {
        let trusted = trusted(&[("x-forwarded-for", value)]).unwrap();
        assert_eq!(trusted.client, client, "{value}");
        assert_eq!(trusted.forwarded_for, format!("{value}, 10.0.0.1"));
        assert_eq!((trusted.scheme, trusted.forwarded), ("http", None));
    }

    assert!(trusted(&[("accept", "*/*")]).is_none());
    assert_eq!(trusted(&[("x-forwarded-port", "443")]).unwrap().forwarded_for, "10.0.0.1");
}

#[test]
fn forwarded_proto_is_normalised_to_http_or_https() {
    let scheme = |value| trusted(&[("x-forwarded-proto", value)]).unwrap().scheme;
    assert_eq!(["https", "HTTPS", "http"].map(scheme), ["https", "https", "http"]);
    assert_eq!(["https, http", "ftp"].map(scheme), ["http", "http"]);
    assert_eq!(["wss", "ws", "https, https"].map(scheme), ["https", "http", "https"]);
}

#[test]
fn forwarded_proto_list_uses_entry_of_client() {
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
fn proxy_protocol_address_is_treated_as_forwarding_hop() {
    for (peer, value, client, forwarded_for) in [
        ("203.0.113.9", "203.0.113.9", "203.0.113.9", "203.0.113.9"),
        ("203.0.113.9", "6.6.6.6", "203.0.113.9", "6.6.6.6, 203.0.113.9"),
        ("203.0.113.9", "6.6.6.6, 203.0.113.9", "203.0.113.9", "6.6.6.6, 203.0.113.9"),
        ("10.0.0.7", "203.0.113.9", "203.0.113.9", "203.0.113.9, 10.0.0.7"),
    ] {
        let sent = sent_by(peer, true, &[("x-forwarded-for", value)]).unwrap();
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
fn forwarded_header_yields_client_ip_and_scheme() {
    let value = "for=6.6.6.6;proto=http, For=\"[2001:db8::9]:80\"; Proto=https;host=a";
    let both = trusted(&[("forwarded", value)]).unwrap();
    assert_eq!((both.client.to_str().unwrap(), both.scheme), ("2001:db8::9", "https"));
    assert_eq!(both.forwarded_for, "6.6.6.6, [2001:db8::9]:80, 10.0.0.1");
    assert_eq!(both.forwarded.unwrap(), format!("{value}, for=10.0.0.1"));
    let tricked = "for=203.0.113.9;host=\"a,for=6.6.6.6;for=6.6.6.6\\\",for=6.6.6.6\";proto=https";
    let tricked = trusted(&[("forwarded", tricked)]).unwrap();
    assert_eq!((tricked.client.to_str().unwrap(), tricked.scheme), ("203.0.113.9", "https"));
    let both = trusted(&[("forwarded", "for=6.6.6.6"), ("x-forwarded-for", "203.0.113.9")]);
    assert_eq!(both.unwrap().forwarded, None, "the client may have written that");
    let hidden = trusted(&[("forwarded", "for=_hidden;proto=https")]).unwrap();
    assert_eq!((hidden.client.to_str().unwrap(), hidden.scheme), ("0.0.0.0", "https"));
}

#[test]
fn forwarded_element_without_for_falls_back_to_peer_address() {
    let forwarding = trusted(&[("forwarded", "for=6.6.6.6, host=shop.example")]).unwrap();

    assert_eq!(forwarding.client, "10.0.0.1");
}
