//! Finds routers that Traefik would try in another order than the imported rules are tried.
//!
//! Traefik goes by `priority`, or else by the length of the expression; here the most specific rule takes
//! a request. Mostly both agree.

use serde_json::Value;

use super::conditions::{Alternative, Conditions, is_below};
use crate::import::expression::literal_start;

/// A router as both orders see it.
pub(super) struct Ranked {
    pub(super) name: String,
    pub(super) source: String,
    pub(super) priority: u64,
    /// Routers with TLS and without never compete.
    pub(super) has_tls: bool,
    pub(super) conditions: Vec<Conditions>,
}

/// How specific an alternative is for a host. The greatest rank takes a request, and the fields are
/// compared in this order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// 0 for any host, 1 for a wildcard, 2 for an exact host.
    host_kind: u8,
    suffix_length: usize,
    /// 0 for any path, else `REGEX`, `PREFIX` or `EXACT`.
    path_kind: u8,
    path_length: usize,
    other_conditions: usize,
}

/// Pairs of routers in which Traefik prefers the first, while the imported rules prefer the second.
pub(super) fn differences(routers: &[Ranked]) -> Vec<(&Ranked, &Ranked)> {
    let mut found = Vec::new();
    for first in routers {
        let later = routers
            .iter()
            .filter(|later| later.priority < first.priority && later.has_tls == first.has_tls);
        found.extend(later.filter(|later| takes_first(later, first)).map(|later| (first, later)));
        if found.len() > MAX_PAIRS {
            break;
        }
    }
    found
}

/// Whether a rule for `one` takes requests that match `other`, too.
fn takes_first(one: &Ranked, other: &Ranked) -> bool {
    let all = |ranked: &Ranked| -> Vec<(String, Alternative)> {
        let hosts = |group: &Conditions| match group.hosts.is_empty() {
            true => vec![String::new()],
            false => group.hosts.clone(),
        };
        let groups = ranked.conditions.iter();
        let pairs = groups.flat_map(|group| {
            hosts(group).into_iter().flat_map(|host| {
                group.alternatives.iter().map(move |one| (host.clone(), one.clone()))
            })
        });
        pairs.collect()
    };
    let others = all(other);
    all(one).iter().any(|(host, alternative)| {
        others.iter().any(|(other_host, other)| {
            let shares = share_host(host, other_host) && share_path(alternative, other);
            shares && rank(host, alternative) > rank(other_host, other)
        })
    })
}

fn rank(host: &str, alternative: &Alternative) -> Rank {
    let (host_kind, suffix_length) = match host.strip_prefix('*') {
        Some(suffix) => (1, suffix.len()),
        None if host.is_empty() => (0, 0),
        None => (2, 0),
    };
    let (kind, path) = path(alternative);
    let path_length = if kind == REGEX { 0 } else { path.trim_end_matches('/').len() };
    let other_conditions =
        alternative.keys().filter(|key| *key != "path" && *key != "scheme").count();
    let path_kind = if path_length == 0 && kind == PREFIX { 0 } else { kind };
    Rank { host_kind, suffix_length, path_kind, path_length, other_conditions }
}

const REGEX: u8 = 1;
const PREFIX: u8 = 2;
const EXACT: u8 = 3;

/// The kind of the path, and what it begins with.
fn path(alternative: &Alternative) -> (u8, String) {
    let path = alternative.get("path").unwrap_or(&Value::Null);
    let text = |key: &str| path[key].as_str().map(str::to_owned);
    let regex = text("regex").map(|regex| (REGEX, literal_start(&regex).0));
    let exact = text("exact").map(|exact| (EXACT, exact));
    regex.or(exact).unwrap_or_else(|| (PREFIX, text("prefix").unwrap_or_default()))
}

fn share_host(one: &str, other: &str) -> bool {
    let includes = |pattern: &str, host: &str| {
        pattern.is_empty()
            || pattern == host
            || pattern.strip_prefix('*').is_some_and(|suffix| host.ends_with(suffix))
    };
    includes(one, other) || includes(other, one)
}

/// Whether a path can match both; of expressions only the beginnings are compared.
fn share_path(one: &Alternative, other: &Alternative) -> bool {
    let ((one_kind, one), (other_kind, other)) = (path(one), path(other));
    match (one_kind, other_kind) {
        (EXACT, EXACT) => one == other,
        (PREFIX, PREFIX) => is_below(&one, &other) || is_below(&other, &one),
        (EXACT, PREFIX) => is_below(&one, &other),
        (PREFIX, EXACT) => is_below(&other, &one),
        _ => one.starts_with(&other) || other.starts_with(&one),
    }
}

/// How many pairs are reported; a longer list would not be read.
const MAX_PAIRS: usize = 1_000;

#[cfg(test)]
mod tests {
    use super::super::conditions::conditions;
    use super::*;

    #[test]
    fn only_routers_that_compete_are_listed() {
        let router = |name: &str, priority: u64, rule: &str| Ranked {
            name: name.to_owned(),
            source: String::new(),
            priority,
            has_tls: rule.contains("tls"),
            conditions: conditions(rule).unwrap(),
        };
        for (first, second, differs) in [
            ("Host(`a.b`)", "Host(`a.b`) && PathPrefix(`/api`)", true),
            ("Host(`a.b`) && PathPrefix(`/api`)", "Host(`a.b`)", false),
            ("Host(`a.b`)", "Host(`c.d`) && PathPrefix(`/api`)", false),
            ("HostRegexp(`.+`)", "Host(`c.d`)", true),
            ("Host(`a.b`) && PathPrefix(`/x`)", "Host(`a.b`) && PathPrefix(`/api`)", false),
            ("Host(`a.b`)", "Host(`a.b`) && Header(`a`, `b`)", true),
        ] {
            let routers = [router("first", 9, first), router("second", 1, second)];
            assert_eq!(!differences(&routers).is_empty(), differs, "{first}, {second}");
        }
    }
}
