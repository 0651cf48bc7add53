//! The `tradewind-cache` request header, which carries the parameters that a parent needs to use
//! its cache.
//!
//! A parent cannot derive the parameters from the request, because the child node has already
//! applied authentication, rewrites and the conditions of filters.

use std::fmt;
use std::time::Duration;

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use tradewind_model::ids::RuleId;
use tradewind_model::moment::millis;

use super::store::CacheKey;
use crate::cache::policy::resource::Resource;

/// The characters that are percent-encoded. They include the space, which separates the parameters.
const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'%');

/// The cache parameters that a child node sends to its parent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ParentQuery {
    /// The cache key at the child node.
    pub(super) key: CacheKey,
    /// The URL against which purges are matched.
    pub(super) resource: Resource,
    /// Whether the request has `Authorization` or has passed an authentication filter.
    pub(super) is_authenticated: bool,
    pub(super) ttl: Option<Duration>,
    pub(super) stale_if_error: Option<Duration>,
    /// Whether even a fresh entry must be revalidated, because an unsafe request such as a POST has
    /// changed the resource.
    pub(super) revalidates: bool,
    /// Whether the child serves its own stale entry if the fetch stalls. The parent then waits for
    /// the target, so that the child learns whether the target is slow or hangs.
    pub(super) has_stale: bool,
}

impl ParentQuery {
    /// Parses the header of a request for `rule`. Unknown parameters are ignored, because later
    /// releases may add some.
    pub(super) fn parse(text: &str, rule: &RuleId) -> Option<ParentQuery> {
        let word = |name: &str| {
            let mut words = text.split(' ').map(|word| word.split_once('=').unwrap_or((word, "")));
            words.find(|(known, _)| *known == name).map(|(_, value)| value)
        };
        let decoded = |name: &str| percent_decode_str(word(name)?).decode_utf8().ok();
        let time =
            |name: &str| word(name).map(|it| it.parse().map(Duration::from_millis)).transpose();

        let host = decoded("host")?;
        let path = decoded("path")?;
        let query = decoded("query")?;
        let resource = Resource::new(rule.clone(), &host, &path, Some(&*query));

        Some(ParentQuery {
            key: CacheKey(*blake3::Hash::from_hex(word("key")?).ok()?.as_bytes()),
            resource: Resource {
                ignored: decoded("ignored").unwrap_or_default().into(),
                ..resource
            },
            is_authenticated: word("authenticated").is_some(),
            ttl: time("ttl").ok()?,
            stale_if_error: time("stale-if-error").ok()?,
            revalidates: word("revalidate").is_some(),
            has_stale: word("has-stale").is_some(),
        })
    }
}

impl fmt::Display for ParentQuery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Resource { host, path, query, ignored, .. } = &self.resource;
        write!(f, "key={}", blake3::Hash::from_bytes(self.key.0))?;

        let query = query.as_deref().unwrap_or_default();
        for (name, text) in [("host", &**host), ("path", &**path), ("query", query)] {
            write!(f, " {name}={}", utf8_percent_encode(text, ESCAPED))?;
        }
        if !ignored.is_empty() {
            write!(f, " ignored={}", utf8_percent_encode(ignored, ESCAPED))?;
        }

        for (name, time) in [("ttl", self.ttl), ("stale-if-error", self.stale_if_error)] {
            if let Some(time) = time {
                write!(f, " {name}={}", millis(time))?;
            }
        }

        if self.is_authenticated {
            f.write_str(" authenticated")?;
        }
        if self.revalidates {
            f.write_str(" revalidate")?;
        }
        if self.has_stale {
            f.write_str(" has-stale")?;
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parent_cache_query_round_trips_with_unusual_urls() {
        let rule = RuleId::parse("shop").unwrap();
        let plain = ParentQuery {
            key: CacheKey([7; 32]),
            resource: Resource::new(rule.clone(), "shop.test", "/", None),
            is_authenticated: false,
            ttl: None,
            stale_if_error: None,
            revalidates: false,
            has_stale: false,
        };
        let odd =
            Resource::new(rule.clone(), "", "/ä%20 authenticated ttl=5\n", Some("a=b revalidate"));
        let full = ParentQuery {
            resource: plain.resource.clone().ignoring(&["utm_*".to_owned(), "%5B".to_owned()]),
            is_authenticated: true,
            ttl: Some(Duration::from_secs(5)),
            stale_if_error: Some(Duration::ZERO),
            revalidates: true,
            has_stale: true,
            ..plain.clone()
        };

        for query in [plain.clone(), ParentQuery { resource: odd, ..plain.clone() }, full] {
            let text = query.to_string();
            assert!(text.bytes().all(|byte| (b' '..=b'~').contains(&byte)), "{text}");
            assert_eq!(ParentQuery::parse(&format!("{text} later=1"), &rule), Some(query));
        }

        let text = plain.to_string();
        for wrong in [text.replace("key=07", "key="), text.replace("path", "x"), text + " ttl=soon"]
        {
            assert_eq!(ParentQuery::parse(&wrong, &rule), None, "{wrong}");
        }
    }
}
