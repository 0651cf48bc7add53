//! The order in which the Gateway API gives a request to the rules of routes.
//!
//! Hosts and paths take precedence in the same order as in Tradewind. So only rules that share a
//! host and a path with another rule need an explicit order, and all others stay as they are.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use crate::choices::NodePort;
use crate::draft::Draft;
use crate::order::Order;

const PROXY: &str = "gateway";

/// A rule of a route, with what decides its precedence besides its hosts and paths.
pub(super) struct Candidate {
    pub(super) draft: Draft,
    /// For each alternative, its numbers of conditions on the method, on headers and on the query.
    pub(super) conditions: Vec<[usize; 3]>,
    /// The position of the route from the oldest to the newest, then that of the rule in the route.
    pub(super) position: [usize; 2],
}

/// A port, a host, a kind of path with its text, and a scheme.
type Slot<'a> = (&'a NodePort, &'a str, (PathKind, &'a str), &'a str);

/// The kinds of paths, from the lowest precedence to the highest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum PathKind {
    Any,
    Expression,
    Prefix,
    Exact,
}

/// The drafts of all rules, with an order wherever they compete.
pub(super) fn ordered(candidates: Vec<Candidate>) -> Vec<Draft> {
    let mut is_contested = vec![false; candidates.len()];
    let mut owners: BTreeMap<Slot<'_>, usize> = BTreeMap::new();
    for (index, candidate) in candidates.iter().enumerate() {
        for slot in slots(&candidate.draft) {
            let owner = *owners.entry(slot).or_insert(index);
            if owner != index {
                is_contested[owner] = true;
                is_contested[index] = true;
            }
        }
    }
    let mut drafts = Vec::new();
    for (candidate, is_contested) in candidates.into_iter().zip(is_contested) {
        if is_contested && candidate.draft.order.is_none() {
            drafts.extend(split(&candidate));
        } else {
            drafts.push(candidate.draft);
        }
    }
    drafts
}

/// The order of a rule that must take no request from another one.
pub(super) fn last() -> Order {
    Order { proxy: PROXY, priority: vec![i64::MIN] }
}

fn slots(draft: &Draft) -> Vec<Slot<'_>> {
    let mut slots = Vec::new();
    for host in hosts(draft) {
        for alternative in &draft.alternatives {
            let own = alternative.get("scheme").and_then(Value::as_str);
            let schemes = ["http", "https"].into_iter();
            let schemes = schemes.filter(|scheme| own.is_none_or(|own| own == *scheme));
            slots.extend(schemes.map(|scheme| (&draft.port, host, path(alternative), scheme)));
        }
    }
    slots
}

/// One draft for each priority that the hosts and matches of a rule have. The highest keeps the
/// name.
fn split(candidate: &Candidate) -> Vec<Draft> {
    let Candidate { draft, conditions, position } = candidate;
    let mut by_host: BTreeMap<usize, Vec<String>> = BTreeMap::new();
    for host in hosts(draft) {
        let rank = if host.is_empty() || host.starts_with('*') { host.len() } else { EXACT_HOST };
        by_host.entry(rank).or_default().extend((!host.is_empty()).then(|| host.to_owned()));
    }
    let mut by_match: BTreeMap<Vec<usize>, Vec<Map<String, Value>>> = BTreeMap::new();
    for (alternative, [method, headers, query]) in draft.alternatives.iter().zip(conditions) {
        let (kind, text) = path(alternative);
        let rank = vec![kind as usize, text.len(), *method, *headers, *query];
        by_match.entry(rank).or_default().push(alternative.clone());
    }
    let signed = |number: &usize| i64::try_from(*number).unwrap_or(i64::MAX);
    let mut parts: Vec<Draft> = Vec::new();
    for (host_rank, hosts) in by_host.iter().rev() {
        for (match_rank, alternatives) in by_match.iter().rev() {
            let ranks = [host_rank].into_iter().chain(match_rank).map(signed);
            let priority = ranks.chain(position.iter().map(|number| -signed(number))).collect();
            let mut part = draft.clone();
            part.hosts.clone_from(hosts);
            part.alternatives.clone_from(alternatives);
            part.order = Some(Order { proxy: PROXY, priority });
            if !parts.is_empty() {
                part.name = format!("{}.part{}", draft.name, parts.len() + 1);
            }
            parts.push(part);
        }
    }
    parts
}

/// The hosts of a draft. The empty text stands for all hosts.
fn hosts(draft: &Draft) -> impl Iterator<Item = &str> {
    draft.hosts.iter().map(String::as_str).chain(draft.hosts.is_empty().then_some(""))
}

/// The path of an alternative. Any two expressions may overlap, so their texts are not compared.
fn path(alternative: &Map<String, Value>) -> (PathKind, &str) {
    let Some(path) = alternative.get("path") else { return (PathKind::Any, "") };
    if let Some(exact) = path["exact"].as_str() {
        return (PathKind::Exact, exact);
    }
    match path["prefix"].as_str().map(|prefix| prefix.trim_end_matches('/')) {
        None => (PathKind::Expression, ""),
        Some("") => (PathKind::Any, ""),
        Some(prefix) => (PathKind::Prefix, prefix),
    }
}

/// The rank of a host without a wildcard. A wildcard's rank is its length, which DNS limits to 253.
const EXACT_HOST: usize = 1_000;
