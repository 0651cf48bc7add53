//! The header fields that a node exchanges with its cache parent. Like the fields in
//! `relay_headers`, they never reach clients or targets.

use http::header::{HeaderMap, HeaderName, HeaderValue};

/// The header that coordinates caching with a parent. In a request, it carries the data that the
/// parent needs to use its cache. In a response, it carries a `ParentResult`.
pub(crate) const CACHE: HeaderName = HeaderName::from_static("tradewind-cache");
/// Marks a `stale` response that replaces a stalled fetch instead of a failed one. It is a separate
/// field because a child discards a response with an unknown result.
const STALLED: HeaderName = HeaderName::from_static("tradewind-stalled");
/// The purges that the parent must have applied.
pub(crate) const PURGED: HeaderName = HeaderName::from_static("tradewind-purged");
/// Asks a parent for its round trip to a target. In the response, the field carries that time in
/// microseconds.
pub(crate) const DISTANCE: HeaderName = HeaderName::from_static("tradewind-distance");

/// Where the response of a parent comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ParentResult {
    /// The response comes from the parent's cache, or from a fetch for another request.
    Hit,
    /// The target has sent or revalidated the response for this request.
    Miss,
    /// The parent has served a stale response because the target has failed.
    Stale,
    /// The parent has served a stale response because it is still waiting for the target.
    Stalled,
}

impl ParentResult {
    /// Parses the `tradewind-cache` field into the result and the target that sent the response.
    /// Returns `None` if the field is missing or the result is unknown.
    pub(crate) fn of(headers: &HeaderMap) -> Option<(ParentResult, &str)> {
        let (word, target) = headers.get(CACHE)?.to_str().ok()?.split_once(' ')?;
        let all = [ParentResult::Hit, ParentResult::Miss, ParentResult::Stale];
        match all.into_iter().find(|result| result.as_str() == word)? {
            ParentResult::Stale if headers.contains_key(STALLED) => {
                Some((ParentResult::Stalled, target))
            }
            result => Some((result, target)),
        }
    }

    /// Adds the result to a response from `target`. Returns `None` if `target` is not valid in a
    /// header.
    pub(crate) fn write(self, target: &str, headers: &mut HeaderMap) -> Option<()> {
        let value = format!("{} {target}", self.as_str());
        headers.insert(CACHE, HeaderValue::from_bytes(value.as_bytes()).ok()?);
        if self == ParentResult::Stalled {
            headers.insert(STALLED, HeaderValue::from_static("1"));
        }
        Some(())
    }

    /// Whether the response replaces a failed or stalled fetch. It must stay stale at the child.
    pub(crate) fn is_stale(self) -> bool {
        matches!(self, ParentResult::Stale | ParentResult::Stalled)
    }

    /// Whether the parent's fetch has failed.
    pub(crate) fn hides_failure(self) -> bool {
        self == ParentResult::Stale
    }

    fn as_str(self) -> &'static str {
        match self {
            ParentResult::Hit => "hit",
            ParentResult::Miss => "miss",
            ParentResult::Stale | ParentResult::Stalled => "stale",
        }
    }
}
