//! Whether one alternative of a rule matches a request, and how specific it is.
//!
//! These are pure comparisons of borrowed text. `table` decides between several matching rules.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::fmt::Write;
use std::net::IpAddr;

use data_encoding::HEXLOWER_PERMISSIVE;
use http::HeaderMap;
use tradewind_model::ids::RuleId;
use tradewind_model::moment::WallTime;
use tradewind_model::rule::Alternative;

/// The parts of a request that rules match on.
#[derive(Clone, Copy, Debug, Default)]
pub struct MatchInput<'a> {
    /// How the client reached the fleet: `http` or `https`.
    pub scheme: &'a str,
    /// The request's host in lower case, without port and trailing dot.
    pub host: &'a str,
    /// The method as it was sent. Methods are case-sensitive.
    pub method: &'a str,
    /// The path in its normal form, without the query and without `.` segments.
    pub path: &'a str,
    /// The query, without the question mark.
    pub query: Option<&'a str>,
    /// The client's address, as reported by trusted proxies. If it is `None`, conditions on it are
    /// not met.
    pub client: Option<IpAddr>,
    /// The remote address of the connection. Behind another proxy, this is that proxy's address.
    pub peer: Option<IpAddr>,
    /// The request headers.
    pub headers: Option<&'a HeaderMap>,
    /// The named port at which the request arrived.
    pub port: Option<&'a str>,
}

impl<'a> MatchInput<'a> {
    /// The first value of a header, if it is text.
    pub fn header(&self, name: &str) -> Option<&'a str> {
        self.headers?.get(name)?.to_str().ok()
    }
}

/// The precedence among alternatives with the same host and path. The lowest rank wins.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    /// How specific the alternative is: whether it has methods, whether it has a scheme, and its
    /// numbers of header, query and further conditions.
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

    /// The index of the alternative within its rule.
    pub(crate) fn alternative(&self) -> usize {
        self.alternative
    }

    /// Whether two alternatives are equally specific, so that only age and id decide between them.
    pub(crate) fn ties_with(&self, other: &Rank) -> bool {
        self.conditions == other.conditions
    }
}

/// Whether the request matches the method, scheme, headers and query of an alternative. The module
/// `condition` checks the further conditions.
pub(crate) fn allows<'h>(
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

/// Normalises a path for comparison: decodes unreserved characters, and writes the remaining
/// percent-escapes in upper case (RFC 3986, section 6.2.2).
pub fn normal(path: &str) -> Cow<'_, str> {
    if !path.as_bytes().contains(&b'%') {
        return Cow::Borrowed(path);
    }

    let mut parts = path.split('%');
    let mut normal = String::with_capacity(path.len());
    normal.push_str(parts.next().unwrap_or_default());

    for part in parts {
        let octet = part.as_bytes().first_chunk().copied().and_then(escaped_octet);

        match octet {
            Some(octet) if octet.is_ascii_alphanumeric() || b"-._~".contains(&octet) => {
                normal.push(char::from(octet));
            }
            // Writing to a `String` never fails.
            Some(octet) => _ = write!(normal, "%{octet:02X}"),
            None => normal.push('%'),
        }
        normal.push_str(if octet.is_some() { &part[2..] } else { part });
    }

    Cow::Owned(normal)
}

/// Decodes the two hexadecimal digits of a percent-escape.
pub(crate) fn escaped_octet(digits: [u8; 2]) -> Option<u8> {
    let mut octet = [0];
    HEXLOWER_PERMISSIVE.decode_mut(&digits, &mut octet).ok()?;
    Some(octet[0])
}

/// The first value of a query parameter, without decoding.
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
    fn path_normalisation_canonicalises_percent_encoding() {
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
