//! Explains why the other rules for a request's host do not handle the request.
//!
//! This scans every rule, so it is meant for explanations and not for traffic.

use std::fmt;
use std::sync::Arc;

use tradewind_model::ids::RuleId;
use tradewind_model::rule::condition::Party;
use tradewind_model::rule::passthrough::Passthrough;
use tradewind_model::rule::ports::RulePorts;
use tradewind_model::rule::{Action, Alternative, HostPattern, PathMatch, Rule};

use super::condition::{FurtherMatcher, Unmet};
use super::matcher::{MatchInput, covers, parameter};
use super::table::Route;

/// A rule that does not take the request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejected {
    /// The id of the rule.
    pub rule: RuleId,
    /// The condition that is not met.
    pub why: Mismatch,
}

/// Why a rule does not handle a request. The nearest misses sort first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mismatch {
    /// The rule matches, but another rule takes precedence.
    Precedence,
    /// A further condition is not met, as the text describes.
    Further(String),
    /// This query parameter has another value or is missing.
    Query(String),
    /// This header has another value or is missing.
    Header(String),
    /// The request came over this scheme, and the rule wants the other one.
    Scheme(String),
    /// The rule does not allow this method.
    Method(String),
    /// The path does not match. The text describes the required path.
    Path(String),
}

/// Lists up to `most` rules for the request's host that do not handle it, nearest misses first.
/// `taken` is the rule that handles the request, which is left out.
pub fn rejected<'t, 'h, T: 't>(
    routes: impl Iterator<Item = &'t Arc<Route<T>>>,
    request: &MatchInput<'_>,
    header: &impl Fn(&str) -> Option<&'h str>,
    taken: Option<&RuleId>,
    most: usize,
) -> Vec<Rejected> {
    let others = routes.filter(|route| {
        Some(&route.id) != taken
            && !matches!(route.rule.action, Action::Site | Action::Drain(_) | Action::Pool(_))
            && is_for_host(&route.rule, request.host)
    });

    let mut rejected: Vec<Rejected> = others
        .filter_map(|route| {
            let why = nearest_mismatch(route, request, header)?;
            Some(Rejected { rule: route.id.clone(), why })
        })
        .collect();

    rejected.sort_by(|a, b| a.why.cmp(&b.why).then_with(|| a.rule.cmp(&b.rule)));
    rejected.truncate(most);
    rejected
}

/// Returns the nearest miss among a rule's alternatives, or `None` if it is not worth listing.
fn nearest_mismatch<'h, T>(
    route: &Route<T>,
    request: &MatchInput<'_>,
    header: &impl Fn(&str) -> Option<&'h str>,
) -> Option<Mismatch> {
    let ports = RulePorts::of(&route.rule);
    if !ports.has(request.port) {
        // Do not list a TCP rule without hosts, which would otherwise appear for every request.
        if Passthrough::takes_whole_ports(&route.rule) || request.host.is_empty() {
            return None;
        }

        let why =
            format!("only applies to other ports: {}", Vec::from_iter(ports.names()).join(", "));
        return Some(Mismatch::Further(why));
    }

    let alternatives = route.rule.alternatives.iter().enumerate();
    let mismatches = alternatives.map(|(index, alternative)| {
        let is_path = takes_path(route, index, alternative, request.path);
        let further = || described(route.further(index)?, request);
        mismatch(alternative, is_path, request, header, further)
    });
    mismatches.min()
}

/// Whether a rule applies to a host.
pub fn is_for_host(rule: &Rule, host: &str) -> bool {
    let takes = |pattern: &HostPattern| match pattern {
        HostPattern::Exact(name) => name == host,
        HostPattern::Suffix(suffix) => host
            .strip_suffix(suffix.as_str())
            .is_some_and(|rest| rest.len() > 1 && rest.ends_with('.')),
    };
    rule.hosts.is_empty() || rule.hosts.iter().any(takes)
}

fn takes_path<T>(route: &Route<T>, index: usize, alternative: &Alternative, path: &str) -> bool {
    match &alternative.path {
        None => true,
        Some(PathMatch::Exact(exact)) => exact == path,
        Some(PathMatch::Prefix(prefix)) => covers(prefix, path),
        Some(PathMatch::Regex(_)) => route.matches(index, path),
    }
}

/// Returns the first unmet condition, in the order: path, method, scheme, headers, query, further
/// conditions.
fn mismatch<'h>(
    alternative: &Alternative,
    is_path: bool,
    request: &MatchInput<'_>,
    header: &impl Fn(&str) -> Option<&'h str>,
    further: impl FnOnce() -> Option<String>,
) -> Mismatch {
    let Alternative { path, methods, headers, query, scheme, further: _ } = alternative;
    if !is_path {
        return Mismatch::Path(match path {
            Some(PathMatch::Exact(exact)) => format!("is not {exact}"),
            Some(PathMatch::Prefix(prefix)) => format!("is not under {prefix}"),
            Some(PathMatch::Regex(pattern)) => format!("does not match {pattern}"),
            None => String::new(),
        });
    }

    if !methods.is_empty() && !methods.iter().any(|method| method == request.method) {
        return Mismatch::Method(request.method.to_owned());
    }
    if scheme.is_some_and(|scheme| scheme.as_str() != request.scheme) {
        return Mismatch::Scheme(request.scheme.to_owned());
    }

    let missing = headers.iter().find(|(name, value)| header(name) != Some(value.as_str()));
    if let Some((name, value)) = missing {
        return Mismatch::Header(format!("{name}: {value}"));
    }

    let has = |name: &str| request.query.and_then(|query| parameter(query, name));
    let missing = query.iter().find(|(name, value)| has(name) != Some(value.as_str()));
    match missing {
        Some((name, value)) => Mismatch::Query(format!("{name}={value}")),
        None => further().map_or(Mismatch::Precedence, Mismatch::Further),
    }
}

/// Describes the first further condition that the request does not meet.
fn described(further: &FurtherMatcher, request: &MatchInput<'_>) -> Option<String> {
    Some(match further.first_unmet(request)? {
        Unmet::ClientAddress => match (further.unmet_address(request)?, request) {
            (Party::Client, MatchInput { client: Some(address), .. }) => {
                format!("client address {address} does not match clientAddress")
            }
            (Party::Peer, MatchInput { peer: Some(address), .. }) => {
                format!("peer address {address} does not match peerAddress")
            }
            _ => "the client address is unknown".to_owned(),
        },
        Unmet::Host => "the host does not match hostRegex".to_owned(),
        Unmet::Header(name) => format!("header {name} does not match the headerText condition"),
        Unmet::Query(name) => {
            format!("query parameter {name} does not match the queryText condition")
        }
        Unmet::Not => "the request is excluded by the rule's `not` condition".to_owned(),
    })
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Mismatch::Precedence => f.write_str("also matches but has lower precedence"),
            Mismatch::Further(why) => f.write_str(why),
            Mismatch::Query(wanted) => write!(f, "the query string does not contain {wanted}"),
            Mismatch::Header(wanted) => write!(f, "the request is missing the header {wanted}"),
            Mismatch::Scheme(request) => write!(f, "does not match {request} requests"),
            Mismatch::Method(request) => write!(f, "does not match the method {request}"),
            Mismatch::Path(wanted) => write!(f, "the path {wanted}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use tradewind_model::moment::WallTime;
    use tradewind_model::rule::{ClientScheme, Respond};
    use tradewind_model::samples;

    use super::*;
    use crate::table::Table;

    fn add(table: &mut Table<()>, id: &str, host: &str, alternative: Alternative) {
        let respond = Respond { status: 200, headers: Vec::new(), body: String::new() };
        let rule = Rule {
            hosts: vec![match host.strip_prefix("*.") {
                Some(suffix) => HostPattern::Suffix(suffix.to_owned()),
                None => HostPattern::Exact(host.to_owned()),
            }],
            alternatives: vec![alternative],
            action: Action::Respond(respond),
            ..samples::forwarding(&[])
        };
        let id = RuleId::parse(id).unwrap();
        let route = Route::compile(id, Arc::new(rule), WallTime(1), |_| ()).unwrap();
        table.insert(Arc::new(route));
    }

    #[test]
    fn explains_why_each_rule_did_not_match() {
        let below = |path: &str| Some(PathMatch::Prefix(path.to_owned()));
        let pair = |name: &str, value: &str| vec![(name.to_owned(), value.to_owned())];
        let any = Alternative::default;

        let mut table = Table::new(1);
        add(&mut table, "taken", "a.example", Alternative { path: below("/api"), ..any() });
        add(&mut table, "wider", "*.example", any());
        add(&mut table, "path", "a.example", Alternative { path: below("/apis"), ..any() });
        let expression = Some(PathMatch::Regex("/x[0-9]+".to_owned()));
        add(&mut table, "regex", "a.example", Alternative { path: expression, ..any() });
        let post = Alternative { methods: vec!["POST".to_owned()], ..any() };
        add(&mut table, "method", "a.example", post);
        let secure = Alternative { scheme: Some(ClientScheme::Https), ..any() };
        add(&mut table, "scheme", "a.example", secure);
        let beta = Alternative { headers: pair("x-beta", "1"), ..any() };
        add(&mut table, "header", "a.example", beta);
        add(&mut table, "query", "a.example", Alternative { query: pair("v", "2"), ..any() });
        for host in ["b.example", "*.a.example", "a.exampl", "*.xample"] {
            add(&mut table, &format!("no-{}", host.replace('*', "all")), host, any());
        }

        let request = MatchInput {
            scheme: "http",
            host: "a.example",
            method: "GET",
            path: "/api/carts",
            query: Some("v=1"),
            ..MatchInput::default()
        };
        let none = |_: &str| None;

        let taken = table.first_match(&request).map(|matched| matched.route.id.clone());
        let found = rejected(table.routes(), &request, &none, taken.as_ref(), 20);
        let found: Vec<String> =
            found.iter().map(|one| format!("{}: {}", one.rule, one.why)).collect();

        assert_eq!(
            found,
            [
                "wider: also matches but has lower precedence",
                "query: the query string does not contain v=2",
                "header: the request is missing the header x-beta: 1",
                "scheme: does not match http requests",
                "method: does not match the method GET",
                "regex: the path does not match /x[0-9]+",
                "path: the path is not under /apis",
            ]
        );
        assert_eq!(rejected(table.routes(), &request, &none, None, 2).len(), 2);
    }
}
