//! The values of sticky cookies: which target a value names, and when it is set again.
//!
//! A value is 12 bytes of keyed BLAKE3 over the target's address, in hexadecimal. If the cookie has
//! a `maxAge`, a `.` and the time of issue in seconds follow. The hash depends only on the cluster
//! and the address, so all nodes and rules agree without keeping any state.
//!
//! For a replica behind a host name, the replica's tag precedes the ten digits of the time.
//! A value without a tag names any replica of the target.

use std::fmt::Write;
use std::net::IpAddr;
use std::time::Duration;

use tradewind_model::ids::ClusterId;
use tradewind_model::moment::WallTime;
use tradewind_model::rule::TargetAddress;
use tradewind_model::rule::balance::{SameSite, Sticky};

/// The number of hexadecimal digits that identify the target in a cookie value.
const NAME_BYTES: usize = 24;
/// The factor that shifts a replica's tag in front of the ten digits of the time in a cookie value.
const TAG_UNIT: u64 = 10_000_000_000;
/// The largest replica tag. Tags are hashes modulo this number, so changing it would move the
/// sessions of existing cookies to other replicas.
const MAX_TAG: u32 = 999_999;

/// Identifies one replica of a target. The default value means no replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplicaTag(pub u32);

/// The hash key that hides target addresses in cookies. Without a key, a client could find the
/// address by hashing all private addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CookieKey([u8; 32]);

/// The sticky cookie values of one rule's targets.
#[derive(Debug)]
pub struct CookieValues {
    /// The hashed address and the replica tag of each target, in the rule's order.
    names: Box<[([u8; NAME_BYTES], ReplicaTag)]>,
    /// The indexes of `names`, in the order of the names.
    sorted: Box<[usize]>,
}

/// The result of reading a request's sticky cookies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Visit {
    /// Whether any cookie has a well-formed value, even for an unknown target.
    pub has_cookie: bool,
    /// The first usable target that a cookie names. If none is usable, the first named target that
    /// belongs to the rule.
    pub target: Option<usize>,
    /// When the cookie for `target` was issued, if its value includes the time.
    pub issued: Option<WallTime>,
}

impl CookieKey {
    /// Derives the key that all nodes of a cluster share. Nodes without a cluster, which have only
    /// rules files, use a fixed key.
    pub fn of(cluster: Option<ClusterId>) -> CookieKey {
        let material = cluster.map_or([0; 32], |cluster| cluster.0);
        CookieKey(blake3::derive_key("tradewind sticky cookie v1", &material))
    }

    fn name(&self, address: &TargetAddress) -> [u8; NAME_BYTES] {
        let digits = blake3::keyed_hash(&self.0, address.to_string().as_bytes()).to_hex();
        std::array::from_fn(|at| digits.as_bytes()[at])
    }

    fn tag(&self, replica: IpAddr) -> ReplicaTag {
        let hash = blake3::keyed_hash(&self.0, replica.to_string().as_bytes());
        ReplicaTag(1 + u32::from_le_bytes(std::array::from_fn(|at| hash.as_bytes()[at])) % MAX_TAG)
    }
}

impl CookieValues {
    /// Computes the cookie values for these targets. Each has its address, and an IP address if it
    /// is a replica.
    pub fn new<'a>(
        key: &CookieKey,
        targets: impl Iterator<Item = (&'a TargetAddress, Option<IpAddr>)>,
    ) -> Self {
        let tag = |replica: Option<IpAddr>| replica.map(|ip| key.tag(ip)).unwrap_or_default();
        let names: Box<[_]> = targets.map(|(address, ip)| (key.name(address), tag(ip))).collect();

        let mut sorted: Box<[usize]> = (0..names.len()).collect();
        sorted.sort_unstable_by_key(|index| names[*index]);
        CookieValues { names, sorted }
    }

    /// The tag of the target with this index.
    pub fn tag(&self, index: usize) -> ReplicaTag {
        self.names[index].1
    }

    /// Finds the target that a request's cookie values name. Malformed values are ignored.
    ///
    /// Also returns the cookie's replica tag. If no replica has this tag, the visit names any
    /// replica of the target.
    pub fn read<'v>(
        &self,
        values: impl Iterator<Item = &'v [u8]>,
        is_usable: impl Fn(usize) -> bool,
    ) -> (Visit, ReplicaTag) {
        let mut found = (Visit::default(), ReplicaTag::default());
        for (name, tag, issued) in values.filter_map(split) {
            let exact = self.sorted.binary_search_by_key(&(*name, tag), |at| self.names[*at]);
            let any = |_| self.sorted.binary_search_by_key(name, |at| self.names[*at].0);
            let Ok(at) = exact.or_else(any) else {
                found.0.has_cookie |= name.iter().all(u8::is_ascii_hexdigit);
                continue;
            };

            let named = (Visit { has_cookie: true, target: Some(self.sorted[at]), issued }, tag);
            if is_usable(self.sorted[at]) {
                return named;
            }
            if found.0.target.is_none() {
                found = named;
            }
        }

        found
    }

    /// The value of `Set-Cookie` that names a target.
    ///
    /// The caller passes the replica's tag, because for a target behind a relay, the replica may be
    /// known only to that relay.
    pub fn set_cookie(
        &self,
        sticky: &Sticky,
        index: usize,
        tag: ReplicaTag,
        https: bool,
        now: WallTime,
    ) -> String {
        let name = str::from_utf8(&self.names[index].0).unwrap_or_default();
        let mut text = format!("{}={name}", sticky.cookie);

        let tag = u64::from(tag.0.min(MAX_TAG)) * TAG_UNIT;
        // Writing to a string does not fail.
        let _ = match sticky.max_age {
            Some(age) => write!(text, ".{}; Max-Age={}", tag + now.0 / 1_000, age.as_secs()),
            None if tag > 0 => write!(text, ".{tag}"),
            None => Ok(()),
        };

        let same_site = match sticky.same_site {
            SameSite::Lax => "Lax",
            SameSite::Strict => "Strict",
            SameSite::None => "None",
        };
        let secure = if https { "; Secure" } else { "" };
        let _ = write!(text, "; Path={}; HttpOnly; SameSite={same_site}{secure}", sticky.path);
        text
    }
}

impl Visit {
    /// Whether a cookie with this `maxAge` is set again: half of it has passed, or its age is unknown.
    pub fn needs_renewal(&self, max_age: Duration, now: WallTime) -> bool {
        // Use the absolute difference, because a node with a wrong clock may have issued a time in
        // the future.
        let age = |issued: WallTime| Duration::from_millis(now.0.abs_diff(issued.0));
        self.issued.is_none_or(|issued| age(issued) >= max_age / 2)
    }
}

/// Parses a cookie value into the hashed address, the replica tag and the time of issue.
fn split(value: &[u8]) -> Option<(&[u8; NAME_BYTES], ReplicaTag, Option<WallTime>)> {
    let (name, rest) = value.split_first_chunk()?;
    if rest.is_empty() {
        return Some((name, ReplicaTag::default(), None));
    }

    let number: u64 = str::from_utf8(rest.strip_prefix(b".")?).ok()?.parse().ok()?;
    let tag = u32::try_from(number / TAG_UNIT).ok().filter(|tag| *tag <= MAX_TAG)?;
    Some((name, ReplicaTag(tag), Some(WallTime(number % TAG_UNIT * 1_000))))
}
