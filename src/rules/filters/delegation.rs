//! The settings of `dispatch` and `replay`, which delegate requests to internal rules.

use std::collections::BTreeMap;

use http::header::HeaderName;
use tradewind_model::ids::RuleId;
use tradewind_model::limits::NAMED_RULES;
use tradewind_model::rule::{FilterSettings, Rule, same};

use super::request_key::HeaderKey;
use crate::syntax::problems::Findings;
use crate::syntax::section::{Parser, Section};
use crate::syntax::text::rule_id;

/// How a rule delegates requests. A rule has at most one such filter, because a replay could
/// otherwise lead from one cell to another.
#[derive(Clone, Debug, PartialEq)]
pub struct Delegation {
    pub trigger: Trigger,
    /// The internal rules, by the value or the name that selects each.
    pub rules: BTreeMap<String, RuleId>,
}

/// What selects the internal rule.
#[derive(Clone, Debug, PartialEq)]
pub enum Trigger {
    Dispatch(HeaderKey),
    Replay(ReplayHeaders),
}

#[derive(Clone, Debug, PartialEq)]
pub struct ReplayHeaders {
    /// The response header with which a target asks for a replay.
    pub response: HeaderName,
    /// The request header that tells the next target about the replay.
    pub source: HeaderName,
    /// The request header that names the preferred instance, if another target gets the request.
    pub unavailable: HeaderName,
}

impl ReplayHeaders {
    /// The request headers that only the node may set.
    pub fn request(&self) -> [&HeaderName; 2] {
        [&self.source, &self.unavailable]
    }
}

impl Delegation {
    /// The rule's `dispatch` or `replay` filter.
    pub fn of(rule: &Rule) -> Option<&Delegation> {
        rule.filters.iter().find_map(|filter| filter.settings())
    }

    pub fn dispatch_key(&self) -> Option<&HeaderKey> {
        match &self.trigger {
            Trigger::Dispatch(key) => Some(key),
            Trigger::Replay(_) => None,
        }
    }

    pub fn replay_headers(&self) -> Option<&ReplayHeaders> {
        match &self.trigger {
            Trigger::Replay(headers) => Some(headers),
            Trigger::Dispatch(_) => None,
        }
    }

    /// The key of the filter in rule documents.
    pub fn filter_name(&self) -> &'static str {
        match self.trigger {
            Trigger::Dispatch(_) => "dispatch",
            Trigger::Replay(_) => "replay",
        }
    }

    /// The internal rule that `name` selects.
    pub fn rule_for(&self, name: &[u8]) -> Option<&RuleId> {
        self.rules.get(str::from_utf8(name).ok()?)
    }

    /// Whether `rule` is one of the cells of a `dispatch`.
    pub fn has_cell(&self, rule: &RuleId) -> bool {
        self.dispatch_key().is_some() && self.rules.values().any(|cell| cell == rule)
    }

    /// Reads `rules`, whose keys `parse_key` validates.
    pub(super) fn read_rules(
        settings: &mut Section<'_>,
        parse_key: Parser,
        findings: &mut Findings,
    ) -> BTreeMap<String, RuleId> {
        let parse_id: Parser = |text| Ok(rule_id(text)?.to_string());
        let pairs =
            settings.read_pairs("rules", NAMED_RULES, "key", (parse_key, parse_id), findings);
        pairs.into_iter().filter_map(|(key, id)| Some((key, RuleId::parse(&id)?))).collect()
    }
}

impl FilterSettings for Delegation {
    fn equals(&self, other: &dyn FilterSettings) -> bool {
        same(self, other)
    }
}
