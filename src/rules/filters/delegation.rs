//! The settings of `dispatch` and `replay`, which delegate requests to internal rules.

use std::borrow::Cow;
use std::collections::BTreeMap;

use http::header::HeaderName;
use tradewind_model::ids::RuleId;
use tradewind_model::limits::NAMED_RULES;
use tradewind_model::rule::{FilterSettings, Rule, same};

use super::header_spelling::is_read_as;
use super::received_request::ReceivedRequest;
use crate::identity_items::NotSingle;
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
    Dispatch(DispatchKey),
    Replay(ReplayHeaders),
}

/// The value by which requests are dispatched.
#[derive(Clone, Debug, PartialEq)]
pub enum DispatchKey {
    /// A header as authentication has set it.
    Identity(HeaderName),
    /// A header of the client. See `ActiveFilters::effective_key` for one that authentication sets.
    Header(HeaderName),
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

    pub fn dispatch_key(&self) -> Option<&DispatchKey> {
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

impl DispatchKey {
    pub fn header(&self) -> &HeaderName {
        let (DispatchKey::Identity(name) | DispatchKey::Header(name)) = self;
        name
    }

    /// The request's value, or `None` if it is missing or empty.
    ///
    /// # Errors
    /// Fails unless an authenticated value is a single item. Also fails if a client repeats its
    /// header, even in another spelling, which an application might read instead.
    pub fn value<'r>(
        &self,
        request: &ReceivedRequest<'r>,
    ) -> Result<Option<Cow<'r, [u8]>>, NotSingle> {
        let name = self.header().as_str();
        if let DispatchKey::Identity(_) = self {
            let item = request.items(name).into_single()?;
            return Ok(item.map(|item| item.into_bytes().into()));
        }

        let headers = request.parts.headers.iter();
        let spellings = headers.filter(|(sent, _)| is_read_as(sent.as_str(), name));
        let mut values = spellings.map(|(_, value)| value.as_bytes());
        match (values.next(), values.next()) {
            (first, None) => Ok(first.filter(|value| !value.is_empty()).map(Cow::from)),
            (_, Some(_)) => Err(NotSingle),
        }
    }
}

impl FilterSettings for Delegation {
    fn equals(&self, other: &dyn FilterSettings) -> bool {
        same(self, other)
    }
}
