//! Parses target URLs, and refuses addresses that must never be targets.
//!
//! Names are not resolved here, so the connecting code calls `never_a_target` again after
//! resolution. Loopback addresses are not checked, because that check depends on where a node
//! listens.

use std::borrow::Cow;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use tradewind_model::rule::{Scheme, TargetAddress};

use crate::syntax::problems::{InvalidValue, did_you_mean, quoted};
use crate::syntax::section::Normal;
use crate::syntax::text::{UrlHost, parse_port, split_port};

impl Normal for TargetAddress {
    fn normal(&self) -> Cow<'_, str> {
        Cow::Owned(self.to_string())
    }
}

/// Reads `SCHEME://HOST[:PORT]`. A missing port is the scheme's default.
pub(in crate::documents) fn target_address(text: &str) -> Result<TargetAddress, InvalidValue> {
    let wrong = |why: &str| InvalidValue::new(format!("{}: {why}", quoted(text)));
    let Some((scheme, rest)) = text.split_once("://") else {
        let error = wrong("a target URL must start with http://, https://, h2c:// or tcp://");
        let meant = format!("http://{text}");
        return Err(if text.starts_with("unix:") || text.starts_with('/') {
            error.hint(
                "Unix sockets are not supported as targets; make the application \
                 listen on a TCP port",
            )
        } else if target_address(&meant).is_ok() {
            error.did_you_mean(&meant)
        } else {
            error
        });
    };

    let scheme = scheme.to_ascii_lowercase();
    let Some(scheme) = Scheme::parse(&scheme) else {
        let mut error = wrong("the scheme must be http, https, h2c or tcp");
        error.hint = did_you_mean(&scheme, &Scheme::ALL.map(Scheme::as_str));
        return Err(error);
    };

    // As in any URL, a single trailing slash is equivalent to an empty path.
    let authority = rest.trim_suffix('/');
    for (mark, why) in [
        ('@', "a target URL must not include a user name or password"),
        ('?', "a target URL must not include a query"),
        ('#', "a target URL must not include a fragment"),
        ('/', "a target URL must not include a path"),
    ] {
        if authority.contains(mark) {
            let error = wrong(why);
            let rewrite = "use a rewrite filter to change the path";
            return Err(if mark == '/' { error.hint(rewrite) } else { error });
        }
    }

    let (host, port) = match split_port(authority) {
        Some((host, port)) => (UrlHost::parse(host)?, parse_port(port)?),
        None => {
            let port = default_port(scheme)
                .ok_or_else(|| wrong("TCP has no default port").hint("add a port, such as :22"))?;
            (UrlHost::parse(authority)?, port)
        }
    };
    if let Some(why) = refusal(&host) {
        return Err(wrong(why));
    }

    Ok(TargetAddress { scheme, host: host.plain(), port, via: None })
}

/// Returns the reason if this address is forbidden as a target, whether written or resolved.
pub fn never_a_target(address: IpAddr) -> Option<&'static str> {
    match address {
        IpAddr::V4(address) => never_v4(address),
        IpAddr::V6(address) => never_v6(address),
    }
}

fn never_v4(address: Ipv4Addr) -> Option<&'static str> {
    if METADATA_V4.contains(&address) {
        Some("a cloud metadata address is not allowed as a target")
    } else if address.is_link_local() {
        Some("link-local and metadata addresses are not allowed as targets")
    } else if address.octets()[0] == 0 {
        Some("an unspecified address is not allowed as a target")
    } else if address.is_multicast() || address.is_broadcast() {
        Some("a multicast or broadcast address is not allowed as a target")
    } else {
        None
    }
}

fn never_v6(address: Ipv6Addr) -> Option<&'static str> {
    let segments = address.segments();
    // Mapped, compatible and NAT64 forms reach the IPv4 address in their last 32 bits.
    let carries_v4 =
        matches!(segments, [0, 0, 0, 0, 0, 0 | 0xffff, _, _] | [0x64, 0xff9b, 0, 0, 0, 0, _, _]);

    if address.is_unspecified() {
        Some("an unspecified address is not allowed as a target")
    } else if address.is_loopback() {
        None
    } else if carries_v4 {
        let [.., a, b, c, d] = address.octets();
        never_v4(Ipv4Addr::new(a, b, c, d))
    } else if METADATA_V6.contains(&address) {
        Some("a cloud metadata address is not allowed as a target")
    } else if address.is_unicast_link_local() {
        Some("link-local and metadata addresses are not allowed as targets")
    } else if address.is_multicast() {
        Some("a multicast or broadcast address is not allowed as a target")
    } else {
        None
    }
}

fn refusal(host: &UrlHost) -> Option<&'static str> {
    match host {
        UrlHost::Name(name) => METADATA_NAMES
            .contains(&name.as_str())
            .then_some("link-local and metadata addresses are not allowed as targets"),
        UrlHost::V4(address) => never_a_target(IpAddr::V4(*address)),
        UrlHost::V6(address) => never_a_target(IpAddr::V6(*address)),
    }
}

fn default_port(scheme: Scheme) -> Option<u16> {
    match scheme {
        Scheme::Http | Scheme::H2c => Some(80),
        Scheme::Https => Some(443),
        Scheme::Tcp => None,
    }
}

/// The metadata addresses of Alibaba Cloud, Azure and Oracle Cloud. The usual 169.254.169.254 is
/// already refused as link-local.
const METADATA_V4: [Ipv4Addr; 3] = [
    Ipv4Addr::new(100, 100, 100, 200),
    Ipv4Addr::new(168, 63, 129, 16),
    Ipv4Addr::new(192, 0, 0, 192),
];

/// The IPv6 addresses of AWS instance metadata, the EKS identity agent and Google Cloud metadata.
const METADATA_V6: [Ipv6Addr; 3] = [
    Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254),
    Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x23),
    Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254),
];

const METADATA_NAMES: [&str; 2] = ["metadata.google.internal", "metadata"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_urls_are_normalised() {
        for (text, shown) in [
            ("http://A.example", "http://a.example:80"),
            ("https://a.example/", "https://a.example:443"),
            ("TCP://[::1]:22", "tcp://[::1]:22"),
            ("h2c://10.0.0.1:9000", "h2c://10.0.0.1:9000"),
            ("HTTP://[2001:db8::1]:81", "http://[2001:db8::1]:81"),
            ("http://127.0.0.1:9001", "http://127.0.0.1:9001"),
            ("http://[::1]:9001", "http://[::1]:9001"),
        ] {
            let address = target_address(text).unwrap();
            assert_eq!(address.to_string(), shown);
            assert_eq!(target_address(shown).unwrap(), address);
        }
    }

    #[test]
    fn malformed_target_urls_are_rejected() {
        for bad in [
            "",
            "a.example",
            "ftp://a",
            "tcp://a",
            "tcp://169.254.169.254:80",
            "http://",
            "http://a/b",
            "http://a?b",
            "http://a#b",
            "http://u:p@a",
            "http://a:0",
            "http://a:70000",
            "http://a//",
            "http://a b",
        ] {
            assert!(target_address(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn link_local_and_metadata_targets_are_rejected() {
        let cases = [
            "169.254.169.254",
            "[fe80::1]",
            "[fd00:ec2::254]",
            "0.0.0.0",
            "0.1.2.3",
            "[::]",
            "224.0.0.1",
            "255.255.255.255",
            "[ff02::1]",
            "[::ffff:169.254.169.254]",
            "[::169.254.169.254]",
            "[64:ff9b::a9fe:a9fe]",
            "2852039166",
            "0xa9fea9fe",
            "169.254.43518",
            "metadata.google.internal.",
            "100.100.100.200",
            "168.63.129.16",
            "[::ffff:168.63.129.16]",
            "192.0.0.192",
            "[fd00:ec2::23]",
            "[fd20:ce::254]",
        ];

        for bad in cases {
            assert!(target_address(&format!("http://{bad}:80")).is_err(), "{bad}");
        }
    }
}
