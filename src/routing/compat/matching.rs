//! The released matching API. Its requests have no peer address, so `peerAddress` conditions never
//! match.

use std::net::IpAddr;

use http::HeaderMap;
use tradewind_model::compat::rule::Rule;
use tradewind_model::ids::RuleId;
use tradewind_model::moment::WallTime;
use tradewind_model::rule::Alternative;

use crate::matching::captures::{Captured, Capturing};
use crate::matching::condition::{Conditions, FurtherMatcher, Unmet};
use crate::matching::expression::RegexRefused;
use crate::matching::shadowing::Shadowing;
use crate::matching::{matcher, regex_sizes, rejected};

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
    pub(super) fn current(&self) -> matcher::MatchInput<'a> {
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

/// Whether a rule applies to a host.
pub fn is_for_host(rule: &Rule, host: &str) -> bool {
    rejected::is_for_host(&rule.current(), host)
}

/// Estimates the memory of all expressions of a rule, in bytes.
///
/// # Errors
/// Fails if an expression cannot be compiled.
pub fn regex_bytes(rule: &Rule) -> Result<usize, RegexRefused> {
    regex_sizes::of_rule(&rule.current())
}

impl Shadowing {
    /// Adds a rule, or replaces its last version.
    pub fn set(&mut self, id: &RuleId, rule: &Rule, created: WallTime) {
        self.insert(id, &rule.current(), created);
    }
}

impl Capturing {
    /// Compiles the capturing expressions of a rule's alternatives.
    ///
    /// # Errors
    /// Fails if an expression cannot be compiled.
    pub fn compile(rule: &Rule) -> Result<Capturing, RegexRefused> {
        Capturing::new(&rule.alternatives)
    }

    /// The parts of a request that this alternative of the rule captures.
    pub fn captured(&self, rule: &Rule, alternative: usize, request: &MatchInput<'_>) -> Captured {
        self.capture(&rule.hosts, alternative, &request.current())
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
