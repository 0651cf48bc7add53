//! One list of the fleet document, searched and sorted: `GET /v1/fleet?list=rules&search=shop`.
//!
//! The whole document lists only some rules and nodes of a large fleet. A selection reaches all.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tradewind_model::ids::RuleId;

use super::document::FleetDocument;
use super::document::nodes::NodeEntry;
use super::document::rules::RuleEntry;
use super::document::traffic::{Flow, TargetEntry};

/// The rules, and the nodes, that one response lists.
pub const MAX_LISTED: usize = 200;
const RULE_ORDERS: &[&str] = &["name", "requests", "failed", "refused", "p99"];
const NODE_ORDERS: &[&str] = &["name", "region", "state", "revision", "requests", "failed", "p99"];

/// What a reader asks for; by default the whole document. `GetFleetRequest` describes the fields.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(default)]
pub struct Selection {
    pub list: String,
    pub name: String,
    pub search: String,
    pub sort: String,
}

/// The response to a selection.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct FleetList {
    at: u64,
    /// How many entries match.
    total: usize,
    nodes: Vec<NodeEntry>,
    rules: Vec<RuleEntry>,
    /// Those of the matching rules alone.
    targets: Vec<TargetEntry>,
    flows: Vec<Flow>,
}

/// Why a selection is not valid.
#[derive(Debug, thiserror::Error)]
pub enum InvalidSelection {
    #[error("`list` is rules or nodes")]
    List,
    #[error("`sort` is one of {}, with a leading - for the descending order", .0.join(", "))]
    Sort(&'static [&'static str]),
}

/// What entries are sorted by. An unknown number is the smallest.
#[derive(PartialEq, PartialOrd)]
enum SortKey<'a> {
    Number(Option<f64>),
    Text(&'a str),
}

impl Selection {
    /// Checks what a reader has sent, and brings it into its normal form.
    pub fn checked(self) -> Result<Selection, InvalidSelection> {
        let orders = match &*self.list {
            "" => return Ok(Selection::default()),
            "rules" => RULE_ORDERS,
            "nodes" => NODE_ORDERS,
            _ => return Err(InvalidSelection::List),
        };
        if !self.sort.is_empty() && !orders.contains(&self.order()) {
            return Err(InvalidSelection::Sort(orders));
        }
        Ok(Selection { search: self.search.trim().to_lowercase(), ..self })
    }

    pub fn is_whole(&self) -> bool {
        self.list.is_empty()
    }

    pub fn is_of_rules(&self) -> bool {
        self.list == "rules"
    }

    /// Whether it asks for one entry with its details.
    pub fn is_detailed(&self) -> bool {
        !self.name.is_empty()
    }

    /// Whether it includes the entry with this name, whose searchable `text` is in lower case.
    pub fn includes<T: AsRef<str>>(&self, name: &str, text: impl FnOnce() -> T) -> bool {
        if self.is_detailed() {
            return name == self.name;
        }
        if self.search.is_empty() {
            return true;
        }
        // The host and the path of `shop.example/api` are separate words of a rule's text.
        let (host, path) = self.search.split_at(self.search.find('/').unwrap_or(0));
        let text = text();
        text.as_ref().contains(host) && text.as_ref().contains(path)
    }

    /// Those of the `found` rules that can be listed: all `busy` ones, and the first others. This saves
    /// decoding the rest, which have no figures to be sorted by.
    pub fn candidates<'a>(&self, found: &'a [RuleId], busy: &BTreeSet<&RuleId>) -> Vec<&'a RuleId> {
        let (mut chosen, mut idle): (Vec<_>, Vec<_>) =
            found.iter().partition(|id| busy.contains(id));
        idle.sort();
        if self.sort == "-name" {
            idle.reverse();
        }
        chosen.extend(idle.into_iter().take(MAX_LISTED));
        chosen
    }

    /// The response, from a document that was made for this selection.
    pub fn response(&self, document: FleetDocument) -> Value {
        if self.is_whole() {
            return json!(document);
        }
        let FleetDocument { at, nodes, rules, targets, flows, .. } = document;
        let empty = FleetList { at, ..FleetList::default() };
        if self.is_of_rules() {
            json!(FleetList { total: document.rules_total, rules, targets, flows, ..empty })
        } else {
            json!(FleetList { total: document.nodes_total, nodes, ..empty })
        }
    }

    /// The first of these rules in the requested order.
    pub(super) fn first_rules(&self, all: impl Iterator<Item = RuleEntry>) -> Vec<RuleEntry> {
        self.first(all, |rule| match self.order() {
            "requests" => SortKey::Number(rule.figures.requests_per_second),
            "failed" => SortKey::Number(rule.figures.failed_share),
            "refused" => SortKey::Number(rule.figures.refused_share),
            "p99" => SortKey::Number(rule.figures.p99_ms),
            _ => SortKey::Text(&rule.id),
        })
    }

    /// The first of these nodes in the requested order.
    pub(super) fn first_nodes(&self, all: impl Iterator<Item = NodeEntry>) -> Vec<NodeEntry> {
        self.first(all, |node| match self.order() {
            "region" => SortKey::Text(&node.region),
            "state" => SortKey::Text(&node.condition),
            "revision" => SortKey::Number(node.revision.map(|revision| revision as f64)),
            "requests" => SortKey::Number(node.requests_per_second),
            "failed" => SortKey::Number(node.failed_share),
            "p99" => SortKey::Number(node.p99_ms.flatten()),
            _ => SortKey::Text(&node.name),
        })
    }

    fn first<T>(&self, all: impl Iterator<Item = T>, key: impl Fn(&T) -> SortKey<'_>) -> Vec<T> {
        if self.sort.is_empty() {
            return all.take(MAX_LISTED).collect();
        }
        let mut all: Vec<T> = all.collect();
        all.sort_by(|one, other| {
            let ascending = key(one).partial_cmp(&key(other)).unwrap_or(Ordering::Equal);
            if self.sort.starts_with('-') { ascending.reverse() } else { ascending }
        });
        all.truncate(MAX_LISTED);
        all
    }

    fn order(&self) -> &str {
        self.sort.strip_prefix('-').unwrap_or(&self.sort)
    }
}
