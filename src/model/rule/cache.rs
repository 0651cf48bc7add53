//! The settings of the filter `cache`. `rules/filters/kinds/cache.rs` reads them from rules.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use super::session_cookies::SessionCookies;
use crate::network::Network;
use crate::rule::{FilterSettings, same};

/// The longest time for which a response is used without revalidation. Purge logs are not kept any
/// longer.
pub const MAX_UNCONFIRMED: Duration = Duration::from_hours(30 * 24);

/// The default limit on the lifetime of error responses. Applications often set a long lifetime
/// before they know that the request fails.
pub const DEFAULT_ERROR_TTL: Duration = Duration::from_secs(5);

/// All settings of a `cache` filter. The default equals `cache: {}`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CacheFilter {
    /// The lifetime for 200, 301 and 308 responses that specify none themselves.
    pub ttl: Option<Duration>,
    /// How long a stale response is served while targets fail, if the rule specifies it.
    pub stale_if_error: Option<Duration>,
    /// The names of query parameters to remove. A trailing `*` matches any text.
    pub ignore_query: Vec<String>,
    /// Where cache misses are sent.
    pub parent: ParentChoice,
    /// Whether the filter turns off the cache of a less specific filter.
    pub off: bool,
    /// The cookies that make a response personal, if the rule specifies them.
    pub session_cookies: Option<SessionCookies>,
    /// The clients that may send `PURGE`.
    pub purge_from: Vec<Network>,
    /// The default for responses that have no `stale-while-revalidate` directive.
    pub stale_while_revalidate: Option<Duration>,
    /// The longest lifetime of errors other than 404 and 410, if the rule specifies it.
    pub error_ttl: Option<Duration>,
}

/// Where a node sends a request that its cache cannot answer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ParentChoice {
    /// Uses a parent near the target, unless that is a long detour.
    #[default]
    Auto,
    /// Sends misses directly to the target.
    None,
    /// Uses a parent in this region.
    Region(Arc<str>),
}

impl CacheFilter {
    /// The query without the parameters of `ignoreQuery`. The others keep their order and spelling.
    pub fn kept_query<'q>(&self, query: &'q str) -> Cow<'q, str> {
        let is_ignored = |pair: &str| self.ignores(pair.split_once('=').map_or(pair, |it| it.0));
        if self.ignore_query.is_empty() || !query.split('&').any(is_ignored) {
            return Cow::Borrowed(query);
        }

        let kept: Vec<&str> = query.split('&').filter(|pair| !is_ignored(pair)).collect();
        Cow::Owned(kept.join("&"))
    }

    /// Whether `ignoreQuery` covers the parameter with this name.
    pub fn ignores(&self, name: &str) -> bool {
        self.ignore_query.iter().any(|ignored| match ignored.strip_suffix('*') {
            Some(beginning) => name.starts_with(beginning),
            None => name == ignored,
        })
    }
}

impl FilterSettings for CacheFilter {
    fn equals(&self, other: &dyn FilterSettings) -> bool {
        same(self, other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignored_query_parameters_are_stripped() {
        let ignore_query = vec!["utm_*".to_owned(), "fbclid".to_owned()];
        let settings = CacheFilter { ignore_query, ..CacheFilter::default() };
        for (query, kept) in [
            ("b=2&utm_source=x&a=%31&fbclid", "b=2&a=%31"),
            ("utm_=1&fbclid=2", ""),
            ("fbclid2=1&xutm_a=1&a=utm_b&&", "fbclid2=1&xutm_a=1&a=utm_b&&"),
        ] {
            assert_eq!(settings.kept_query(query), kept);
        }
    }
}
