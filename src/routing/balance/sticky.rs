//! The values of sticky cookies: which target a value names, and when it is set again.
//!
//! A value is 12 bytes of keyed BLAKE3 over the target's address in hexadecimal, and then `.` and the
//! second of its issue where the cookie has a `maxAge`. It depends on the cluster and the address
//! alone, so all nodes and all rules agree without keeping any state.

use std::fmt::Write;
use std::time::Duration;

use tradewind_model::ids::ClusterId;
use tradewind_model::moment::WallTime;
use tradewind_model::rule::TargetAddress;
use tradewind_model::rule::balance::{SameSite, Sticky};

/// The digits of a value that name the target.
const NAME_BYTES: usize = 24;

/// The key that hides the addresses: without one, the few private addresses could all be tried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CookieKey([u8; 32]);

/// The values that name the targets of one rule.
#[derive(Debug)]
pub struct CookieValues {
    /// In the rule's order.
    names: Box<[[u8; NAME_BYTES]]>,
    /// The indexes of `names`, in the order of the names.
    sorted: Box<[usize]>,
}

/// What the cookies of a request say.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Visit {
    /// Whether one of them has the form of a value, whichever target it names.
    pub has_cookie: bool,
    /// The first usable target that one of them names, or else the first target of the rule.
    pub target: Option<usize>,
    /// When that cookie was set, if it says so.
    pub issued: Option<WallTime>,
}

impl CookieKey {
    /// The key of a cluster's nodes. Nodes that have only rules files share a fixed one.
    pub fn of(cluster: Option<ClusterId>) -> CookieKey {
        let material = cluster.map_or([0; 32], |cluster| cluster.0);
        CookieKey(blake3::derive_key("tradewind sticky cookie v1", &material))
    }

    fn name(&self, address: &TargetAddress) -> [u8; NAME_BYTES] {
        let digits = blake3::keyed_hash(&self.0, address.to_string().as_bytes()).to_hex();
        std::array::from_fn(|at| digits.as_bytes()[at])
    }
}

impl CookieValues {
    /// For targets with these addresses.
    pub fn new<'a>(key: &CookieKey, addresses: impl Iterator<Item = &'a TargetAddress>) -> Self {
        let names: Box<[_]> = addresses.map(|address| key.name(address)).collect();
        let mut sorted: Box<[usize]> = (0..names.len()).collect();
        sorted.sort_unstable_by_key(|index| names[*index]);
        CookieValues { names, sorted }
    }

    /// Reads the values of a request's cookies. Those that cannot be read count as none.
    pub fn read<'v>(
        &self,
        values: impl Iterator<Item = &'v [u8]>,
        is_usable: impl Fn(usize) -> bool,
    ) -> Visit {
        let mut visit = Visit::default();
        for (name, issued) in values.filter_map(split) {
            let Ok(at) = self.sorted.binary_search_by(|index| self.names[*index].cmp(name)) else {
                visit.has_cookie |= name.iter().all(u8::is_ascii_hexdigit);
                continue;
            };
            let named = Visit { has_cookie: true, target: Some(self.sorted[at]), issued };
            if is_usable(self.sorted[at]) {
                return named;
            }
            if visit.target.is_none() {
                visit = named;
            }
        }
        visit
    }

    /// The value of `Set-Cookie` that names a target.
    pub fn set_cookie(&self, sticky: &Sticky, index: usize, https: bool, now: WallTime) -> String {
        let name = str::from_utf8(&self.names[index]).unwrap_or_default();
        let mut text = format!("{}={name}", sticky.cookie);
        if let Some(age) = sticky.max_age {
            // Writing to a string does not fail.
            let _ = write!(text, ".{}; Max-Age={}", now.0 / 1_000, age.as_secs());
        }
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
        // A time in the future comes from a node with a wrong clock.
        let age = |issued: WallTime| Duration::from_millis(now.0.abs_diff(issued.0));
        self.issued.is_none_or(|issued| age(issued) >= max_age / 2)
    }
}

/// The name in a value, and the time of its issue.
fn split(value: &[u8]) -> Option<(&[u8; NAME_BYTES], Option<WallTime>)> {
    let (name, rest) = value.split_first_chunk()?;
    if rest.is_empty() {
        return Some((name, None));
    }
    let seconds: u64 = str::from_utf8(rest.strip_prefix(b".")?).ok()?.parse().ok()?;
    Some((name, Some(WallTime(seconds.checked_mul(1_000)?))))
}
