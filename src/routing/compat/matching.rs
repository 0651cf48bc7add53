//! Matching with a request that has no address of a peer, so that no `peerAddress` is met.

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
    /// All headers, for conditions on parts of their texts.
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

/// The rules for the request's host that do not take it, except `taken`, which does: at most `most`,
/// those that come closest first.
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
    /// The sites of a host at the ordinary ports, the most specific one first.
    pub fn sites(&self, host: &str) -> Vec<&Arc<Route<T>>> {
        self.sites_at(None, host)
    }

    /// The rule that takes a request.
    pub fn find<'t, 'h>(
        &'t self,
        request: &MatchInput<'_>,
        header: &impl Fn(&str) -> Option<&'h str>,
    ) -> Option<Matched<'t, T>> {
        self.find_matched(request, header, &|_| true)
    }

    /// The same among the rules that are `wanted`, which is called only for those that match, with
    /// the bytes of the path that a prefix took.
    pub fn find_where<'t, 'h>(
        &'t self,
        request: &MatchInput<'_>,
        header: &impl Fn(&str) -> Option<&'h str>,
        wanted: &impl Fn(&Route<T>, Option<usize>) -> bool,
    ) -> Option<Matched<'t, T>> {
        self.find_matched(request, header, &|matched| wanted(matched.route, matched.prefix))
    }

    /// The same where more than the rule decides whether it is wanted.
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
    /// The parts of a request that this alternative of the rule has taken.
    pub fn captured(&self, rule: &Rule, alternative: usize, request: &MatchInput<'_>) -> Captured {
        self.capture(rule, alternative, &request.current())
    }
}

impl Conditions {
    /// Whether the request meets one of them.
    pub fn hold(&self, request: &MatchInput<'_>) -> bool {
        self.are_met_by(&request.current())
    }
}

impl FurtherMatcher {
    /// The first condition that is not met, in the order in which people look at a request.
    pub fn unmet(&self, request: &MatchInput<'_>) -> Option<Unmet<'_>> {
        self.first_unmet(&request.current())
    }
}
