//! The fields that a node and its parent add to those of `relay_headers`, which also keeps them away
//! from clients and targets.

use http::header::{HeaderMap, HeaderName, HeaderValue};

/// In a request, what the parent needs to use its cache. In a response, a `ParentResult`.
pub(crate) const CACHE: HeaderName = HeaderName::from_static("tradewind-cache");
/// The purges that the parent must have applied.
pub(crate) const PURGED: HeaderName = HeaderName::from_static("tradewind-purged");
/// Marks a request for the parent's round trip to a target. In the response, that time in microseconds.
pub(crate) const DISTANCE: HeaderName = HeaderName::from_static("tradewind-distance");

/// Where the response of a parent comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ParentResult {
    /// From its cache, or from the fetch for another request.
    Hit,
    /// The target has sent or confirmed it for this request.
    Miss,
    /// From its cache, although it is stale: the target has failed.
    Stale,
}

impl ParentResult {
    /// The result and the target whose response it is; `None` if the field is missing or unknown.
    pub(crate) fn of(headers: &HeaderMap) -> Option<(ParentResult, &str)> {
        let (word, target) = headers.get(CACHE)?.to_str().ok()?.split_once(' ')?;
        let all = [ParentResult::Hit, ParentResult::Miss, ParentResult::Stale];
        Some((all.into_iter().find(|result| result.as_str() == word)?, target))
    }

    /// The value of the field for a response of this target.
    pub(crate) fn value(self, target: &str) -> Option<HeaderValue> {
        HeaderValue::try_from(format!("{} {target}", self.as_str()).into_bytes()).ok()
    }

    fn as_str(self) -> &'static str {
        match self {
            ParentResult::Hit => "hit",
            ParentResult::Miss => "miss",
            ParentResult::Stale => "stale",
        }
    }
}
