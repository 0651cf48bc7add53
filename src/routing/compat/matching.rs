//! The released matching API. Its requests have no peer address, so `peerAddress` conditions never
//! match.

use std::net::IpAddr;
use std::sync::Arc;

use http::HeaderMap;
use tradewind_model::ids::RuleId;
use tradewind_model::rule::{Alternative, Rule};

use crate::matching::captures::{Captured, Capturing};
use crate::matching::condition::{Conditions, FurtherMatcher, Unmet};
use crate::matching::matcher;
use crate::matching::rejected::Rejected;
use crate::matching::table::{Matched, Route, Table};

/// The parts of a request that rules are matched against.
#[derive(Clone, Copy, Debug, Default)]
pub struct MatchInput<'a> {
    /// How the client reached the fleet: `http` or `https`.
    pub scheme: &'a str,
    /// The host in lower case, without port and trailing dot.
    pub host: &'a str,
    /// The method as sent. Methods are case-sensitive.
    pub method: &'a str,
    /// The normalised path, without the query and without `.` segments.
    pub path: &'a str,
    /// The query, without its `?`.
    pub query: Option<&'a str>,
    /// The client's address, as reported by trusted proxies. If `None`, no condition on the address
    /// matches.
    pub client: Option<IpAddr>,
    /// All request headers, for `headerText` conditions.
    pub headers: Option<&'a HeaderMap>,
}

/// The name of [`MatchInput`] in release 0.1.0.
pub type Asked<'a> = MatchInput<'a>;

impl<'a> MatchInput<'a> {
    fn current(&self) -> matcher::MatchInput<'a> {
        let MatchInput { scheme, host, method, path, query, client, headers } = *self;
        matcher::MatchInput {
            scheme,
            host,
            method,
            path,
            query,
            client,
            peer: None,
            headers,
            port: None,
        }
    }
}

/// Whether method, scheme, headers and query of an alternative allow the request.
pub fn allows<'h>(
    alternative: &Alternative,
    request: &MatchInput<'_>,
    header: &impl Fn(&str) -> Option<&'h str>,
) -> bool {
    matcher::allows(alternative, &request.current(), header)
}

/// Returns up to `most` rules for the request's host that do not take the request, the closest
/// matches first. `taken` is the rule that does take it, and is left out.
pub fn rejected<'t, 'h, T: 't>(
    routes: impl Iterator<Item = &'t Arc<Route<T>>>,
    request: &MatchInput<'_>,
    header: &impl Fn(&str) -> Option<&'h str>,
    taken: Option<&RuleId>,
    most: usize,
) -> Vec<Rejected> {
    crate::matching::rejected::rejected(routes, &request.current(), header, taken, most)
}

impl<T> Table<T> {
    /// The site rules that apply to a host on the ordinary HTTP and HTTPS ports, the most specific
    /// one first.
    pub fn sites(&self, host: &str) -> Vec<&Arc<Route<T>>> {
        self.sites_at(None, host)
    }

    /// Finds the rule that matches a request.
    pub fn find<'t, 'h>(
        &'t self,
        request: &MatchInput<'_>,
        header: &impl Fn(&str) -> Option<&'h str>,
    ) -> Option<Matched<'t, T>> {
        self.find_matched(request, header, &|_| true)
    }

    /// Like `find`, but skips rules that `wanted` rejects. `wanted` is called only for matching
    /// rules, with the length of the matched path prefix.
    pub fn find_where<'t, 'h>(
        &'t self,
        request: &MatchInput<'_>,
        header: &impl Fn(&str) -> Option<&'h str>,
        wanted: &impl Fn(&Route<T>, Option<usize>) -> bool,
    ) -> Option<Matched<'t, T>> {
        self.find_matched(request, header, &|matched| wanted(matched.route, matched.prefix))
    }

    /// Like `find_where`, but `wanted` receives the whole match.
    pub fn find_matched<'t, 'h>(
        &'t self,
        request: &MatchInput<'_>,
        header: &impl Fn(&str) -> Option<&'h str>,
        wanted: &impl Fn(&Matched<'t, T>) -> bool,
    ) -> Option<Matched<'t, T>> {
        let request = request.current();
        let meets = |route: &Route<T>, alternative: usize| {
            matcher::allows(&route.rule.alternatives[alternative], &request, header)
                && route.unmet(alternative, &request).is_none()
        };

        self.find_meeting(&request, &meets, wanted)
    }
}

impl<T> Route<T> {
    /// The parts of a request that this alternative has captured, if the rule uses them.
    pub fn captured(&self, alternative: usize, request: &MatchInput<'_>) -> Option<Captured> {
        self.capture(alternative, &request.current())
    }
}

impl Capturing {
    /// The parts of a request that this alternative of the rule captures.
    pub fn captured(&self, rule: &Rule, alternative: usize, request: &MatchInput<'_>) -> Captured {
        self.capture(rule, alternative, &request.current())
    }
}

impl Conditions {
    /// Whether the request meets at least one of the conditions.
    pub fn hold(&self, request: &MatchInput<'_>) -> bool {
        self.are_met_by(&request.current())
    }
}

impl FurtherMatcher {
    /// The first condition that the request does not meet, in the order in which a person would
    /// check them.
    pub fn unmet(&self, request: &MatchInput<'_>) -> Option<Unmet<'_>> {
        self.first_unmet(&request.current())
    }
}
