//! Identifiers and sequence numbers that all other modules use.
//!
//! They are newtypes, whose constructors reject invalid values.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use data_encoding::HEXLOWER;

use super::record_kind::RecordKind;

macro_rules! text_ids {
    ($($(#[$doc:meta])+ $name:ident => $is_valid:expr,)+) => {$(
        $(#[$doc])+
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(Arc<str>);

        impl $name {
            /// Parses an id. Returns `None` if the text is not valid for this type.
            pub fn parse(text: &str) -> Option<$name> {
                let is_valid: fn(&[u8]) -> bool = $is_valid;
                is_valid(text.as_bytes()).then(|| $name(Arc::from(text)))
            }

            /// The id as a string.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }
    )+};
}

text_ids! {
    /// The immutable id of a rule: `[a-z0-9]([-a-z0-9._]{0,126}[a-z0-9])?`.
    RuleId => |text| {
        let edge = |b: &u8| b.is_ascii_lowercase() || b.is_ascii_digit();
        let inner = |b: &u8| edge(b) || matches!(b, b'-' | b'.' | b'_');
        text.len() <= 128
            && text.first().is_some_and(edge)
            && text.last().is_some_and(edge)
            && text.iter().all(inner)
    },
    /// The name of a node: `[a-z0-9-]{1,63}`.
    NodeId => |text| {
        let fits = |b: &u8| b.is_ascii_lowercase() || b.is_ascii_digit() || *b == b'-';
        (1..=63).contains(&text.len()) && text.iter().all(fits)
    },
    /// The id of one write: 1 to 128 visible characters. The client or the receiving server chooses
    /// it.
    WriteId => |text| (1..=128).contains(&text.len()) && text.iter().all(u8::is_ascii_graphic),
}

impl RuleId {
    /// The kind of ledger record that this id names.
    pub fn kind(&self) -> RecordKind {
        RecordKind::of(self.as_str())
    }
}

/// The version of one rule: 1, 2, 3 …, below 2^53, so that JSON numbers hold it exactly.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version(u64);

impl Version {
    /// The first version of a rule.
    pub const FIRST: Version = Version(1);
    /// The highest possible version.
    pub const MAX: Version = Version((1 << 53) - 1);

    /// Creates a version. Returns `None` if the number is 0 or above `MAX`.
    pub fn new(number: u64) -> Option<Version> {
        (1..=Version::MAX.0).contains(&number).then_some(Version(number))
    }

    /// The version number.
    pub fn get(self) -> u64 {
        self.0
    }

    /// The next version, or `None` after `MAX`.
    pub fn next(self) -> Option<Version> {
        Version::new(self.0 + 1)
    }
}

/// The sequence number of a commit in the orchestrator's history. Commits are numbered from 1, and
/// 0 means "before the first commit".
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision(pub u64);

impl Revision {
    /// The revision after this one.
    pub fn next(self) -> Revision {
        Revision(self.0 + 1)
    }
}

/// The number of an unbranched stretch of the orchestrator's history, starting at 1. A merge or a
/// recovery opens a new epoch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Epoch(pub u64);

/// The id of a fleet: the hash of its first cluster key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(pub [u8; 32]);

/// The IP address and port at which a node serves its peers over HTTP.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PeerAddr(pub SocketAddr);

impl PeerAddr {
    /// Parses `http://ADDRESS:PORT`. The address must be an IP literal, because peers never
    /// exchange host names.
    pub fn parse(url: &str) -> Option<PeerAddr> {
        let rest = url.strip_prefix("http://")?;
        let rest = rest.trim_suffix('/');
        rest.parse().ok().filter(|at: &SocketAddr| at.port() != 0).map(PeerAddr)
    }

    /// The URL with its real scheme, for operators and external tools. Between nodes, the scheme is
    /// always written as `http://`, because nodes know when to use TLS.
    pub fn url(self, has_tls: bool) -> String {
        format!("{}://{}", if has_tls { "https" } else { "http" }, self.0)
    }
}

impl fmt::Display for PeerAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "http://{}", self.0)
    }
}

impl ClusterId {
    /// The first eight bytes of the id in hexadecimal, for display.
    pub fn short(&self) -> String {
        HEXLOWER.encode(&self.0[..8])
    }
}

macro_rules! plain_text {
    ($($name:ident => $show:expr),* $(,)?) => {$(
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                let show: fn(&$name, &mut fmt::Formatter<'_>) -> fmt::Result = $show;
                show(self, f)
            }
        }
    )*};
}

macro_rules! debug_as_display {
    ($($name:ident),* $(,)?) => {$(
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }
    )*};
}

plain_text! {
    RuleId => |id, f| f.write_str(&id.0),
    NodeId => |id, f| f.write_str(&id.0),
    WriteId => |id, f| f.write_str(&id.0),
    Version => |version, f| write!(f, "v{}", version.0),
    Revision => |revision, f| write!(f, "{}", revision.0),
    Epoch => |epoch, f| write!(f, "{}", epoch.0),
    ClusterId => |id, f| f.write_str(&HEXLOWER.encode(&id.0)),
}

debug_as_display!(RuleId, NodeId, WriteId, Version, Revision, Epoch, ClusterId, PeerAddr);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rule_id_parser_accepts_only_valid_ids() {
        for good in ["a", "shop-api", "a.b_c-d", "0", &"x".repeat(128)] {
            assert!(RuleId::parse(good).is_some(), "{good}");
        }
        for bad in ["", "-a", "a-", "A", "a/b", "a b", "ü", &"x".repeat(129)] {
            assert!(RuleId::parse(bad).is_none(), "{bad}");
        }
    }

    #[test]
    fn version_must_be_positive_json_safe_integer() {
        assert!(Version::new(0).is_none());
        assert!(Version::new(1 << 53).is_none());
        assert_eq!(Version::MAX.next(), None);
    }

    #[test]
    fn peer_address_requires_http_ip_and_port() {
        assert!(PeerAddr::parse("http://10.0.0.2:7500").is_some());
        assert!(PeerAddr::parse("http://[::1]:7500/").is_some());
        for bad in ["http://peer:7500", "https://10.0.0.2:7500", "http://10.0.0.2", "10.0.0.2:1"] {
            assert!(PeerAddr::parse(bad).is_none(), "{bad}");
        }
    }
}
