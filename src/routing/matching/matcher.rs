//! Whether one alternative of a rule takes a request, and how specific it is.
//!
//! Pure comparisons on borrowed text; which of several takes it is `table`'s business.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::fmt::Write;
use std::net::IpAddr;

use http::HeaderMap;
use tradewind_model::ids::RuleId;
use tradewind_model::moment::WallTime;
use tradewind_model::rule::Alternative;

pub use crate::matching::expression::{RegexRefused, compile};

/// What matching looks at. Host in lower case, without port and trailing dot.
#[derive(Clone, Copy, Debug, Default)]
pub struct MatchInput<'a> {
    /// How the client reached the fleet: `http` or `https`.
    pub scheme: &'a str,
    /// The one authority of the request.
    pub host: &'a str,
    /// As sent; methods are case-sensitive.
    pub method: &'a str,
    /// Without the query, in its normal form, and without `.` segments.
    pub path: &'a str,
    /// What follows the question mark.
    pub query: Option<&'a str>,
    /// The client's address, as trusted proxies tell it; without one no condition on it is met.
    pub client: Option<IpAddr>,
    /// The address of the connection, which is that of a proxy in front if there is one.
    pub peer: Option<IpAddr>,
    /// All headers, for conditions on parts of their texts.
    pub headers: Option<&'a HeaderMap>,
    /// The named port at which it has arrived.
    pub port: Option<&'a str>,
}

impl<'a> MatchInput<'a> {
    /// The first value of a header, if it is text.
    pub fn header(&self, name: &str) -> Option<&'a str> {
        self.headers?.get(name)?.to_str().ok()
    }
}

/// Order among alternatives of one host and one path: the least comes first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    /// Whether there are methods and a scheme, and how many headers, parameters of the query and
    /// further conditions.
    conditions: Reverse<(bool, bool, usize, usize, usize)>,
    created: WallTime,
    id: RuleId,
    alternative: usize,
}

impl Rank {
    /// The rank of one alternative of a rule.
    pub fn of(alternative: &Alternative, index: usize, created: WallTime, id: &RuleId) -> Rank {
        let Alternative { methods, scheme, headers, query, further, path: _ } = alternative;
        let further = further.as_ref().map_or(0, |further| further.count());
        let conditions =
            (!methods.is_empty(), scheme.is_some(), headers.len(), query.len(), further);
        let conditions = Reverse(conditions);
        Rank { conditions, created, id: id.clone(), alternative: index }
    }

    /// Which alternative of the rule it is.
    pub fn alternative(&self) -> usize {
        self.alternative
    }

    /// Whether only age and id tell two alternatives apart.
    pub fn ties_with(&self, other: &Rank) -> bool {
        self.conditions == other.conditions
    }
}

/// Whether method, scheme, headers and query of an alternative allow the request; `condition` knows the
/// further conditions.
pub fn allows<'h>(
    alternative: &Alternative,
    request: &MatchInput<'_>,
    header: &impl Fn(&str) -> Option<&'h str>,
) -> bool {
    let method = alternative.methods.is_empty()
        || alternative.methods.iter().any(|method| method == request.method);
    method
        && alternative.scheme.is_none_or(|scheme| scheme.as_str() == request.scheme)
        && alternative.headers.iter().all(|(name, value)| header(name) == Some(value.as_str()))
        && alternative.query.iter().all(|(name, value)| {
            request.query.and_then(|query| parameter(query, name)).is_some_and(|at| at == *value)
        })
}

/// Whether `prefix` covers `path` by whole segments.
pub fn covers(prefix: &str, path: &str) -> bool {
    prefix == "/"
        || path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// The normal form of a path, in which paths are compared: nothing is percent-encoded that need not
/// be, and digits that stand for an octet are capitals (RFC 3986, section 6.2.2).
pub fn normal(path: &str) -> Cow<'_, str> {
    if !path.as_bytes().contains(&b'%') {
        return Cow::Borrowed(path);
    }
    let mut parts = path.split('%');
    let mut normal = String::with_capacity(path.len());
    normal.push_str(parts.next().unwrap_or_default());
    for part in parts {
        let octet = part.get(..2).filter(|digits| digits.bytes().all(|b| b.is_ascii_hexdigit()));
        let octet = octet.and_then(|digits| u8::from_str_radix(digits, 16).ok());
        match octet {
            Some(octet) if octet.is_ascii_alphanumeric() || b"-._~".contains(&octet) => {
                normal.push(char::from(octet));
            }
            // Writing to a text never fails.
            Some(octet) => _ = write!(normal, "%{octet:02X}"),
            None => normal.push('%'),
        }
        normal.push_str(if octet.is_some() { &part[2..] } else { part });
    }
    Cow::Owned(normal)
}

/// The first value of a query parameter, as it stands (no decoding).
pub(super) fn parameter<'q>(query: &'q str, name: &str) -> Option<&'q str> {
    query.split('&').find_map(|pair| {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        (key == name).then_some(value)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_that_say_the_same_have_one_normal_form() {
        for (path, same) in [
            ("/a/b", "/a/b"),
            ("/%61dmin", "/admin"),
            ("/%7euser%2D1", "/~user-1"),
            ("/caf%c3%a9", "/caf%C3%A9"),
            ("/a%2fb%20", "/a%2Fb%20"),
            ("/%2561", "/%2561"),
            ("/%", "/%"),
            ("/%4", "/%4"),
            ("/%+1%zz", "/%+1%zz"),
        ] {
            assert_eq!(normal(path), same, "{path}");
            assert_eq!(normal(same), same, "it has none but itself");
        }
    }
}
