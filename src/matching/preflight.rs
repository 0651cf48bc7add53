//! Which rules may take the request that a CORS preflight announces (Fetch standard, section 3.2.2).
//!
//! A preflight contains the method and the header names of the announced request, but no header
//! values. A condition on a header may therefore hold possibly without holding certainly. Nothing
//! here is used for a request that reaches a target.

use std::collections::BTreeSet;

use http::header::{ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, ORIGIN};
use http::{HeaderMap, Method};
use tradewind_model::rule::Alternative;
use tradewind_model::rule::condition::{TextCondition, TextMatch};

use super::condition::{Condition, FurtherMatcher};
use super::matcher::{self, MatchInput};
use super::protection::conditions::Sense;
use super::table::{Matched, Route, Table};

/// Headers that a browser may send although the preflight has not announced them.
const UNANNOUNCED: [&str; 6] =
    ["accept", "accept-language", "content-language", "content-type", "cookie", "range"];

/// A CORS preflight, and what it announces about the request that follows.
pub struct Preflight<'r> {
    /// The method of the request that follows.
    pub method: Method,
    /// The names of the announced headers, in lower case.
    pub announced: BTreeSet<String>,
    /// The headers of the preflight itself.
    pub headers: &'r HeaderMap,
    input: MatchInput<'r>,
    /// Headers that the announced request may have although the preflight does not name them. Their
    /// presence and values are unknown.
    unannounced: &'static [&'static str],
}

impl<'r> Preflight<'r> {
    /// The headers of a request, if it is a preflight.
    #[inline]
    pub fn headers_of(request: &MatchInput<'r>) -> Option<&'r HeaderMap> {
        if request.method != "OPTIONS" {
            return None;
        }
        request.headers.filter(|headers| {
            headers.contains_key(ORIGIN) && headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD)
        })
    }

    /// Parses a request as a preflight. Returns `None` for any other request.
    #[inline]
    pub fn of(request: &MatchInput<'r>) -> Option<Preflight<'r>> {
        let headers = Preflight::headers_of(request)?;
        let method = headers.get(ACCESS_CONTROL_REQUEST_METHOD)?;
        let method = Method::from_bytes(method.as_bytes()).ok()?;

        let lists = headers.get_all(ACCESS_CONTROL_REQUEST_HEADERS).iter();
        let names = lists.flat_map(|list| list.as_bytes().split(|byte| *byte == b','));
        let names = names.filter_map(|name| str::from_utf8(name.trim_ascii()).ok());
        let names = names.filter(|name| !name.is_empty());
        let announced = names.map(str::to_ascii_lowercase).collect();

        Some(Preflight { method, announced, headers, input: *request, unannounced: &[] })
    }

    /// Assumes that the announced request may also have cookies, and the other headers that
    /// browsers do not announce.
    pub fn with_unannounced_headers(self) -> Preflight<'r> {
        Preflight { unannounced: &UNANNOUNCED, ..self }
    }

    /// The request that follows, with the headers of the preflight.
    pub fn next_request(&self) -> MatchInput<'_> {
        MatchInput { method: self.method.as_str(), ..self.input }
    }

    /// The first `wanted` rule, in the order of precedence, that may match the request that follows.
    pub fn find<'t, T>(
        &self,
        table: &'t Table<T>,
        wanted: &impl Fn(&Matched<'t, T>) -> bool,
    ) -> Option<Matched<'t, T>> {
        let meets = |route: &Route<T>, index: usize| {
            self.meets(&route.rule.alternatives[index], route.further(index), Sense::Possibly)
        };
        table.find_meeting(&self.next_request(), &meets, wanted)
    }

    /// Whether a rule returned by `find` matches regardless of the values of the headers.
    pub fn is_certain<T>(&self, matched: &Matched<'_, T>) -> bool {
        let Matched { route, alternative: index, .. } = *matched;
        self.meets(&route.rule.alternatives[index], route.further(index), Sense::Certainly)
    }

    /// Whether the request that follows meets the conditions of an alternative besides its path.
    fn meets(
        &self,
        alternative: &Alternative,
        further: Option<&FurtherMatcher>,
        sense: Sense,
    ) -> bool {
        let request = self.next_request();
        let is_possible = sense == Sense::Possibly;

        // Treat a header of unknown value as matching for `Sense::Possibly`, and as missing for
        // `Sense::Certainly`.
        let header = |name: &str| {
            if !self.is_unknown(name) {
                return self.headers.get(name)?.to_str().ok();
            }
            let (_, expected) = alternative.headers.iter().find(|(known, _)| known == name)?;
            is_possible.then_some(expected.as_str())
        };
        let assumed = |condition: &TextMatch| match condition.text {
            TextCondition::Present if self.announced.contains(&condition.name) => Some(true),
            TextCondition::Absent if self.announced.contains(&condition.name) => Some(false),
            _ => self.is_unknown(&condition.name).then_some(is_possible),
        };

        // Evaluate `not` in the opposite sense: a request possibly matches unless it is certainly
        // excluded.
        let opposite = if is_possible { Sense::Certainly } else { Sense::Possibly };
        let excludes = |not: &Condition| {
            not.has_path(&request) && self.meets(&not.alternative, not.further.as_deref(), opposite)
        };

        matcher::allows(alternative, &request, &header)
            && further.is_none_or(|it| it.unmet_with(&request, assumed, excludes).is_none())
    }

    fn is_unknown(&self, header: &str) -> bool {
        self.announced.contains(header) || self.unannounced.contains(&header)
    }
}
