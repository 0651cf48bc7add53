//! One list of the fleet document, searched and sorted: `GET /v1/fleet?list=rules&search=shop`.
//!
//! The whole document lists only some of the rules, nodes and targets of a large fleet. A selection
//! can find any of them.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tradewind_model::ids::{NodeId, RuleId};
use tradewind_monitor::traffic::overview::TargetStateKind;
use tradewind_monitor::traffic::timelines::TimelineSubject;
use tradewind_proto::v1::GetFleetRequest;
use tradewind_rules::word::Word;

use super::document::FleetDocument;
use super::document::nodes::NodeEntry;
use super::document::rules::RuleEntry;
use super::document::traffic::{Flow, History, TargetEntry};

/// The number of entries that a response lists by default.
pub const MAX_LISTED: usize = 200;
/// The largest `limit` that a reader may set.
pub const MAX_LIMIT: u32 = 50_000;
const RULE_ORDERS: &[&str] = &["name", "requests", "failed", "refused", "rejected", "p99"];
const NODE_ORDERS: &[&str] = &["name", "region", "state", "revision", "requests", "failed", "p99"];
const TARGET_ORDERS: &[&str] = &["name", "region", "state", "requests", "failed", "p99"];
/// The values of `period`, each with its length in steps of ten seconds.
const PERIODS: [(&str, u32); 4] = [("15m", 90), ("1h", 360), ("6h", 2_160), ("24h", 8_640)];

/// The part of the fleet document that a reader requests, by default all of it. `GetFleetRequest`
/// describes the fields.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(default)]
pub struct FleetSelection {
    pub list: String,
    pub name: String,
    pub search: String,
    pub sort: String,
    pub period: String,
    pub rule: String,
    /// Filters targets by region. An empty string selects the targets without a region.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    pub state: Word<TargetStateKind>,
    pub limit: u32,
}

/// The result of a list query.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct FleetList {
    pub at: u64,
    /// How many entries match.
    pub total: usize,
    pub nodes: Vec<NodeEntry>,
    pub rules: Vec<RuleEntry>,
    /// In a list of rules, only the targets of the matching rules.
    pub targets: Vec<TargetEntry>,
    pub flows: Vec<Flow>,
    /// Present only if `period` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<History>,
}

/// Why a selection is not valid.
#[derive(Debug, thiserror::Error)]
pub enum InvalidSelection {
    #[error("`list` must be rules, nodes or targets")]
    List,
    #[error("`sort` must be one of {}, optionally prefixed with - for descending order", .0.join(", "))]
    Sort(&'static [&'static str]),
    #[error("`period` must be 15m, 1h, 6h or 24h")]
    Period,
    #[error("`state` must be one of {}", TargetStateKind::ALL.map(TargetStateKind::as_str).join(", "))]
    State,
    #[error("`rule`, `region`, `state` and `limit` apply only to the list of targets")]
    OnlyForTargets,
    #[error("`limit` must be at most {MAX_LIMIT}")]
    Limit,
}

/// What entries are sorted by. An unknown number is the smallest.
#[derive(PartialEq, PartialOrd)]
enum SortKey<'a> {
    Number(Option<f64>),
    Text(&'a str),
}

impl FleetSelection {
    /// Validates and normalises the selection.
    pub fn checked(self) -> Result<FleetSelection, InvalidSelection> {
        let orders = match &*self.list {
            "" => return Ok(FleetSelection::default()),
            "rules" => RULE_ORDERS,
            "nodes" => NODE_ORDERS,
            "targets" => TARGET_ORDERS,
            _ => return Err(InvalidSelection::List),
        };

        if !self.sort.is_empty() && !orders.contains(&self.order()) {
            return Err(InvalidSelection::Sort(orders));
        }
        if !self.period.is_empty() && self.period_steps().is_none() {
            return Err(InvalidSelection::Period);
        }
        if !self.state.is_empty() && self.state.known().is_none() {
            return Err(InvalidSelection::State);
        }
        if self.limit > MAX_LIMIT {
            return Err(InvalidSelection::Limit);
        }

        let has_filter = !self.rule.is_empty() || self.region.is_some() || !self.state.is_empty();
        if !self.is_of_targets() && (has_filter || self.limit > 0) {
            return Err(InvalidSelection::OnlyForTargets);
        }

        Ok(FleetSelection { search: self.search.trim().to_lowercase(), ..self })
    }

    pub fn is_whole(&self) -> bool {
        self.list.is_empty()
    }

    pub fn is_of_rules(&self) -> bool {
        self.list == "rules"
    }

    pub fn is_of_targets(&self) -> bool {
        self.list == "targets"
    }

    /// The rule or node whose history is asked for, and the number of steps.
    pub(super) fn timeline(&self) -> Option<(TimelineSubject, u32)> {
        let subject = match &*self.list {
            "rules" => TimelineSubject::Rule(RuleId::parse(&self.name)?),
            "nodes" => TimelineSubject::Node(NodeId::parse(&self.name)?),
            _ => return None,
        };
        Some((subject, self.period_steps()?))
    }

    fn period_steps(&self) -> Option<u32> {
        PERIODS.iter().find(|(name, _)| *name == self.period).map(|(_, steps)| *steps)
    }

    pub(super) fn includes_target(&self, region: &str, state: TargetStateKind) -> bool {
        self.region.as_ref().is_none_or(|wanted| wanted == region)
            && (self.state.is_empty() || self.state == state)
    }

    /// Whether the selection asks for a single entry with its details.
    pub fn is_detailed(&self) -> bool {
        !self.name.is_empty()
    }

    /// Whether the selection includes the entry `name`. `text` returns the entry's search text in
    /// lower case.
    pub fn includes<T: AsRef<str>>(&self, name: &str, text: impl FnOnce() -> T) -> bool {
        if self.is_detailed() {
            return name == self.name;
        }
        if self.search.is_empty() {
            return true;
        }

        // Search for the host and the path of `shop.example/api` separately, because they are not
        // adjacent in a rule's search text.
        let (host, path) = self.search.split_at(self.search.find('/').unwrap_or(0));
        let text = text();
        text.as_ref().contains(host) && text.as_ref().contains(path)
    }

    /// Narrows the `found` rules to those that could end up in the list: all `busy` rules, and the
    /// first idle rules by name.
    ///
    /// Idle rules have no stats, so no order can move the remaining ones to the top. This saves
    /// decoding them.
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

    /// Extracts the response from a document that was built for this selection.
    pub fn response(&self, document: FleetDocument) -> Value {
        if self.is_whole() {
            return json!(document);
        }

        let FleetDocument { at, nodes, rules, targets, mut flows, history, .. } = document;
        let history = self.timeline().map(|_| history);
        let empty = FleetList { at, history, ..FleetList::default() };

        if self.is_of_rules() {
            json!(FleetList { total: document.rules_total, rules, targets, flows, ..empty })
        } else if self.is_of_targets() {
            if !self.is_detailed() {
                flows.clear();
            }
            json!(FleetList { total: document.targets_total, targets, flows, ..empty })
        } else {
            json!(FleetList { total: document.nodes_total, nodes, ..empty })
        }
    }

    /// Sorts rules in the requested order, and applies the limit.
    pub(super) fn first_rules(&self, all: impl Iterator<Item = RuleEntry>) -> Vec<RuleEntry> {
        self.sort_and_limit(all, |rule| match self.order() {
            "requests" => SortKey::Number(rule.stats.requests_per_second),
            "failed" => SortKey::Number(rule.stats.failed_share),
            "rejected" => SortKey::Number(rule.stats.rejected_share),
            "refused" => SortKey::Number(rule.stats.refused_share),
            "p99" => SortKey::Number(rule.stats.p99_ms),
            _ => SortKey::Text(&rule.id),
        })
    }

    /// Sorts nodes in the requested order, and applies the limit.
    pub(super) fn first_nodes(&self, all: impl Iterator<Item = NodeEntry>) -> Vec<NodeEntry> {
        self.sort_and_limit(all, |node| match self.order() {
            "region" => SortKey::Text(&node.region),
            "state" => SortKey::Text(node.condition.as_str()),
            "revision" => SortKey::Number(node.revision.map(|revision| revision as f64)),
            "requests" => SortKey::Number(node.requests_per_second),
            "failed" => SortKey::Number(node.failed_share),
            "p99" => SortKey::Number(node.p99_ms.flatten()),
            _ => SortKey::Text(&node.name),
        })
    }

    /// Sorts targets in the requested order, and applies the limit. `T` is any value that the
    /// caller attaches to a target.
    pub(super) fn first_targets<T>(
        &self,
        all: impl Iterator<Item = (T, TargetEntry)>,
    ) -> Vec<(T, TargetEntry)> {
        self.sort_and_limit(all, |(_, target)| match self.order() {
            "region" => SortKey::Text(&target.region),
            "state" => SortKey::Text(target.state.as_str()),
            "requests" => SortKey::Number(Some(target.requests_per_second)),
            "failed" => SortKey::Number(target.failed_share),
            "p99" => SortKey::Number(target.p99_ms),
            _ => SortKey::Text(&target.url),
        })
    }

    fn sort_and_limit<T>(
        &self,
        all: impl Iterator<Item = T>,
        key: impl Fn(&T) -> SortKey<'_>,
    ) -> Vec<T> {
        let limit = if self.limit == 0 { MAX_LISTED } else { self.limit as usize };
        if self.sort.is_empty() {
            return all.take(limit).collect();
        }

        let mut all: Vec<T> = all.collect();
        all.sort_by(|one, other| {
            let ascending = key(one).partial_cmp(&key(other)).unwrap_or(Ordering::Equal);
            if self.sort.starts_with('-') { ascending.reverse() } else { ascending }
        });
        all.truncate(limit);
        all
    }

    fn order(&self) -> &str {
        self.sort.trim_prefix('-')
    }
}

impl From<GetFleetRequest> for FleetSelection {
    fn from(request: GetFleetRequest) -> FleetSelection {
        let GetFleetRequest { list, name, search, sort, period, rule, region, state, limit } =
            request;
        let state = Word::parse(&state);
        FleetSelection { list, name, search, sort, period, rule, region, state, limit }
    }
}

impl From<FleetSelection> for GetFleetRequest {
    fn from(selection: FleetSelection) -> GetFleetRequest {
        let FleetSelection { list, name, search, sort, period, rule, region, state, limit } =
            selection;
        let state = state.to_string();
        GetFleetRequest { list, name, search, sort, period, rule, region, state, limit }
    }
}
