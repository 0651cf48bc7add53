//! The precedence of route rules that the Gateway API specifies.
//!
//! Hosts and paths take precedence in the same order as in Tradewind. So only rules that share a
//! host and a path with another rule need an explicit order, and all others stay as they are.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use crate::choices::NodePort;
use crate::draft::Draft;
use crate::order::Order;

const PROXY: &str = "gateway";

/// A rule of a route, with the tie-breakers that apply after hosts and paths.
pub(super) struct RankedRule {
    pub(super) draft: Draft,
    /// For each alternative, its numbers of conditions on the method, on headers and on the query.
    pub(super) conditions: Vec<[usize; 3]>,
    /// The index of the route from oldest to newest, and the index of the rule within the route.
    pub(super) position: [usize; 2],
}

/// A combination of port, host, path and scheme. Rules that share a slot compete for requests.
type Slot<'a> = (&'a NodePort, &'a str, (PathRank, &'a str), &'a str);

/// The kinds of paths, from the lowest precedence to the highest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum PathRank {
    Any,
    Expression,
    Prefix,
    Exact,
}

/// Returns the drafts of all rules. Rules that compete for requests get an explicit order.
pub(super) fn ordered(candidates: Vec<RankedRule>) -> Vec<Draft> {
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

/// The lowest priority, for a rule that must not take requests from any other rule.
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

/// Splits a rule into one draft for each priority that its hosts and matches have. The draft with
/// the highest priority keeps the rule's name.
fn split(candidate: &RankedRule) -> Vec<Draft> {
    let RankedRule { draft, conditions, position } = candidate;

    // Group the hosts by how specific they are.
    let mut by_host: BTreeMap<usize, Vec<String>> = BTreeMap::new();
    for host in hosts(draft) {
        let rank = if host.is_empty() || host.starts_with('*') { host.len() } else { EXACT_HOST };
        by_host.entry(rank).or_default().extend((!host.is_empty()).then(|| host.to_owned()));
    }

    // Group the matches by their path, and then by their numbers of conditions.
    let mut by_match: BTreeMap<Vec<usize>, Vec<Map<String, Value>>> = BTreeMap::new();
    for (alternative, [method, headers, query]) in draft.alternatives.iter().zip(conditions) {
        let (kind, text) = path(alternative);
        let rank = vec![kind as usize, text.len(), *method, *headers, *query];
        by_match.entry(rank).or_default().push(alternative.clone());
    }

    // Make a draft for each pair of groups. The older route and the earlier rule break ties.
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

/// The hosts of a draft. A draft for all hosts yields the empty string.
fn hosts(draft: &Draft) -> impl Iterator<Item = &str> {
    draft.hosts.iter().map(String::as_str).chain(draft.hosts.is_empty().then_some(""))
}

/// The path of an alternative. Any two expressions may overlap, so their texts are not compared.
fn path(alternative: &Map<String, Value>) -> (PathRank, &str) {
    let Some(path) = alternative.get("path") else { return (PathRank::Any, "") };
    if let Some(exact) = path["exact"].as_str() {
        return (PathRank::Exact, exact);
    }
    match path["prefix"].as_str().map(|prefix| prefix.trim_end_matches('/')) {
        None => (PathRank::Expression, ""),
        Some("") => (PathRank::Any, ""),
        Some(prefix) => (PathRank::Prefix, prefix),
    }
}

/// The rank of a host without a wildcard. A wildcard's rank is its length, which DNS limits to 253.
const EXACT_HOST: usize = 1_000;
