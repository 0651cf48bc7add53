//! Evaluates the conditions of alternatives against a request, with their expressions compiled.
//!
//! The route table checks hosts, paths and the basic conditions itself, and uses this module only
//! for `FurtherConditions`. Filters use it for all of `when`, except protecting filters, which use
//! `protection`.

use std::borrow::Cow;
use std::net::IpAddr;

use http::{HeaderMap, HeaderName};
use memchr::memchr2_iter;
use percent_encoding::percent_decode;
use regex_automata::meta::Regex;
use tradewind_model::network::NetworkSet;
use tradewind_model::rule::condition::{FurtherConditions, Party, TextCondition, TextMatch};
use tradewind_model::rule::{Alternative, PathMatch};

use super::expression::{self, RegexRefused};
use super::matcher::{self, MatchInput};

/// A list of compiled alternatives. A request has to match one of them.
#[derive(Debug)]
pub struct Conditions(Vec<Condition>);

/// One compiled alternative. A request has to meet all of its conditions.
#[derive(Debug)]
pub struct Condition {
    pub(super) alternative: Alternative,
    /// The compiled path condition, if it is an expression.
    path: Option<Regex>,
    pub(super) further: Option<Box<FurtherMatcher>>,
}

/// The compiled `FurtherConditions` of an alternative: addresses, a host expression, header and
/// query texts, and `not`.
#[derive(Debug)]
pub(crate) struct FurtherMatcher {
    clients: NetworkSet,
    peers: NetworkSet,
    host: Option<Regex>,
    headers: Vec<TextMatcher>,
    query: Vec<TextMatcher>,
    not: Vec<Condition>,
}

#[derive(Debug)]
struct TextMatcher {
    condition: TextMatch,
    /// The parsed header name, or `None` if the name is not valid for a header.
    header: Option<HeaderName>,
    /// The compiled condition, if it is an expression.
    regex: Option<Regex>,
}

/// The first further condition that a request does not meet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unmet<'m> {
    /// The address of the client or of the peer is outside the required networks.
    ClientAddress,
    /// The host does not match the host expression.
    Host,
    /// The header with this name does not meet its condition.
    Header(&'m str),
    /// The query parameter with this name does not meet its condition.
    Query(&'m str),
    /// The request matches a condition in `not`.
    Not,
}

impl Conditions {
    /// Compiles the expressions of the alternatives.
    ///
    /// # Errors
    /// Fails if an expression cannot be compiled.
    pub fn compile(alternatives: &[Alternative]) -> Result<Conditions, RegexRefused> {
        alternatives.iter().map(Condition::compile).collect::<Result<_, _>>().map(Conditions)
    }

    /// Whether the request matches any alternative.
    pub fn are_met_by(&self, request: &MatchInput<'_>) -> bool {
        self.0.iter().any(|condition| condition.holds(request))
    }
}

impl Condition {
    fn compile(alternative: &Alternative) -> Result<Condition, RegexRefused> {
        let path = match &alternative.path {
            Some(PathMatch::Regex(pattern)) => Some(expression::compile(pattern)?),
            _ => None,
        };
        let further = alternative.further.as_deref().map(FurtherMatcher::compile).transpose()?;
        Ok(Condition { alternative: alternative.clone(), path, further: further.map(Box::new) })
    }

    fn holds(&self, request: &MatchInput<'_>) -> bool {
        self.has_path(request)
            && matcher::allows(&self.alternative, request, &|name| request.header(name))
            && self.further.as_ref().is_none_or(|further| further.first_unmet(request).is_none())
    }

    /// Whether the request meets the condition on its path.
    pub(super) fn has_path(&self, request: &MatchInput<'_>) -> bool {
        match &self.alternative.path {
            None => true,
            Some(PathMatch::Exact(exact)) => exact == request.path,
            Some(PathMatch::Prefix(prefix)) => matcher::covers(prefix, request.path),
            Some(PathMatch::Regex(_)) => {
                self.path.as_ref().is_some_and(|regex| regex.is_match(request.path))
            }
        }
    }
}

impl FurtherMatcher {
    /// Compiles the expressions of further conditions.
    ///
    /// # Errors
    /// Fails if an expression cannot be compiled.
    pub(crate) fn compile(conditions: &FurtherConditions) -> Result<FurtherMatcher, RegexRefused> {
        let texts = |texts: &[TextMatch]| {
            texts.iter().map(TextMatcher::compile).collect::<Result<Vec<_>, _>>()
        };
        let networks = |party| NetworkSet::new(conditions.networks(party));

        Ok(FurtherMatcher {
            clients: networks(Party::Client),
            peers: networks(Party::Peer),
            host: conditions.host.as_deref().map(expression::compile).transpose()?,
            headers: texts(&conditions.headers)?,
            query: texts(&conditions.query)?,
            not: conditions.not.iter().map(Condition::compile).collect::<Result<_, _>>()?,
        })
    }

    /// Whether each value of a repeated query parameter meets its condition, and not just one of them.
    pub(super) fn holds_for_all_parameters(&self, query: Option<&str>) -> bool {
        self.query.iter().all(|text| {
            parameters(query, text.condition.name.as_bytes()).all(|value| text.is_met_by(&value))
        })
    }

    /// Returns the first unmet condition, in the order: addresses, host, headers, query, `not`.
    pub(crate) fn first_unmet(&self, request: &MatchInput<'_>) -> Option<Unmet<'_>> {
        self.unmet_with(request, |_| None, |condition| condition.holds(request))
    }

    /// Returns the party, client or peer, whose address is outside the required networks.
    pub(super) fn unmet_address(&self, request: &MatchInput<'_>) -> Option<Party> {
        let excludes = |networks: &NetworkSet, address: Option<IpAddr>| {
            !networks.is_empty() && !address.is_some_and(|address| networks.contains(address))
        };

        if excludes(&self.clients, request.client) {
            return Some(Party::Client);
        }
        excludes(&self.peers, request.peer).then_some(Party::Peer)
    }

    /// Like `first_unmet`, with two hooks. `assumed` may override the result of a header condition,
    /// and `holds` evaluates the conditions in `not`.
    pub(super) fn unmet_with(
        &self,
        request: &MatchInput<'_>,
        assumed: impl Fn(&TextMatch) -> Option<bool>,
        holds: impl Fn(&Condition) -> bool,
    ) -> Option<Unmet<'_>> {
        if self.unmet_address(request).is_some() {
            return Some(Unmet::ClientAddress);
        }
        if self.host.as_ref().is_some_and(|regex| !regex.is_match(request.host)) {
            return Some(Unmet::Host);
        }

        let header = self.headers.iter().find(|text| {
            !assumed(&text.condition).unwrap_or_else(|| text.holds_for_header(request.headers))
        });
        if let Some(text) = header {
            return Some(Unmet::Header(&text.condition.name));
        }

        let parameter = self.query.iter().find(|text| !text.holds_for_query(request.query));
        if let Some(text) = parameter {
            return Some(Unmet::Query(&text.condition.name));
        }

        self.not.iter().any(holds).then_some(Unmet::Not)
    }
}

impl TextMatcher {
    fn compile(condition: &TextMatch) -> Result<TextMatcher, RegexRefused> {
        let regex = match &condition.text {
            TextCondition::Regex(pattern) => {
                Some(expression::compile_search(pattern, condition.ignore_case)?)
            }
            _ => None,
        };
        Ok(TextMatcher { condition: condition.clone(), header: condition.name.parse().ok(), regex })
    }

    fn holds_for_header(&self, headers: Option<&HeaderMap>) -> bool {
        let (Some(headers), Some(name)) = (headers, &self.header) else {
            return self.holds_for(std::iter::empty());
        };
        self.holds_for(headers.get_all(name).iter().map(|value| Cow::Borrowed(value.as_bytes())))
    }

    fn holds_for_query(&self, query: Option<&str>) -> bool {
        self.holds_for(parameters(query, self.condition.name.as_bytes()))
    }

    /// Whether any of the values meets the condition. One is enough, because a client could
    /// otherwise hide a value behind another value of the same name.
    fn holds_for<'v>(&self, mut values: impl Iterator<Item = Cow<'v, [u8]>>) -> bool {
        match self.condition.text {
            TextCondition::Absent => values.next().is_none(),
            _ => values.any(|value| self.is_met_by(&value)),
        }
    }

    fn is_met_by(&self, value: &[u8]) -> bool {
        let same = |one: &[u8], other: &[u8]| {
            if self.condition.ignore_case { one.eq_ignore_ascii_case(other) } else { one == other }
        };

        match &self.condition.text {
            TextCondition::Exact(text) => same(value, text.as_bytes()),
            TextCondition::Contains(part) => {
                let Some(first) = part.bytes().next() else { return false };
                let mut starts =
                    memchr2_iter(first.to_ascii_lowercase(), first.to_ascii_uppercase(), value);
                starts.any(|at| {
                    value.get(at..at + part.len()).is_some_and(|it| same(it, part.as_bytes()))
                })
            }
            TextCondition::Regex(_) => self.regex.as_ref().is_some_and(|it| it.is_match(value)),
            TextCondition::Present => true,
            TextCondition::Absent => false,
        }
    }
}

/// The decoded values of the query parameters with this decoded name.
pub(super) fn parameters<'q>(
    query: Option<&'q str>,
    name: &[u8],
) -> impl Iterator<Item = Cow<'q, [u8]>> {
    let pairs = query.into_iter().flat_map(|query| query.split('&'));
    let pairs = pairs.filter(|pair| !pair.is_empty());
    let pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.filter(move |(sent, _)| *decoded(sent) == *name).map(|(_, value)| decoded(value))
}

/// Returns the first decoded value of a query parameter, or an empty value if it is missing.
pub fn first_parameter<'q>(query: Option<&'q str>, name: &str) -> Cow<'q, [u8]> {
    parameters(query, name.as_bytes()).next().unwrap_or_default()
}

/// Decodes a name or value of a query: resolves percent-encoding, and turns `+` into a space.
pub(super) fn decoded(part: &str) -> Cow<'_, [u8]> {
    if !part.bytes().any(|byte| matches!(byte, b'%' | b'+')) {
        return Cow::Borrowed(part.as_bytes());
    }

    let spaced = part.replace('+', " ");
    Cow::Owned(percent_decode(spaced.as_bytes()).collect())
}

#[cfg(test)]
mod tests;
