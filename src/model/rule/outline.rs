//! The outline of a rule: which requests it is for, and how it protects them.
//!
//! Conditions and settings stay encoded, because they are only compared. Reading an outline
//! therefore compiles no regex.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::ids::RuleId;
use crate::rule::ports::RulePorts;
use crate::rule::{HostPattern, NodeSelector};
use crate::words;

/// The parts of a rule or site that show which requests it matches, and which of them it may
/// refuse.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outline {
    /// The hosts that the rule matches. Empty means every host.
    pub hosts: Vec<HostPattern>,
    /// The encoded alternatives of the rule's `match`. Without alternatives, the rule matches every
    /// request for its hosts.
    pub alternatives: Vec<Bytes>,
    /// The names in `match.ports`.
    pub port_names: Vec<String>,
    /// The nodes at which the rule applies.
    pub nodes: NodeSelector,
    /// Whether the rule is a site.
    pub is_site: bool,
    /// Whether the rule has `limits`.
    pub has_limits: bool,
    /// The rule's filters that refuse requests.
    pub protections: Vec<Protection>,
    /// The rules whose targets serve as this rule's auth services.
    pub auth_rules: Vec<RuleId>,
    /// The entries of `auth_rules` that apply to all URLs, because the filter's `when` exempts no
    /// host or path.
    pub auth_rules_of_all_urls: Vec<RuleId>,
    /// The lowest rule format that supports all fields of the rule.
    pub format: u32,
}

/// A filter that refuses requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Protection {
    /// What the filter checks.
    pub kind: ProtectionKind,
    /// The encoded alternatives of the filter's `when`. Empty means every request.
    pub when: Vec<Bytes>,
    /// The filter's encoded settings.
    pub settings: Bytes,
    /// Whether the filter admits unknown clients, as an optional client certificate or a blocklist
    /// does.
    pub admits_strangers: bool,
}

words! {
    /// What a protecting filter checks. Filters of the same kind can replace each other.
    pub enum ProtectionKind {
        /// The filter `access`.
        Access = "access control",
        /// The filter `clientCertificate`, `basicAuth`, `forwardAuth` or `jwt`.
        Authentication = "authentication",
        /// The filter `rateLimit`, unless it is a dry run.
        RateLimit = "rate limiting",
    }
}

/// What a write does to one rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleChange {
    /// The id of the rule.
    pub id: RuleId,
    /// The outline before the write, or `None` for a new rule.
    pub before: Option<Outline>,
    /// The outline after the write, or `None` if the rule is deleted.
    pub after: Option<Outline>,
}

/// Extracts outlines from encoded rule data, which the engine cannot decode itself.
pub trait OutlineReader {
    /// Whether the rule has a filter that refuses requests. Much cheaper than `outline`.
    fn protects(&self, data: &[u8]) -> bool;

    /// Decodes the outline of a rule. Returns `None` if the data is not a rule. Also returns `None`
    /// for a pool, whose empty host list would wrongly mean every host.
    fn outline(&self, data: &[u8]) -> Option<Outline>;
}

impl Outline {
    /// The ports at which the rule's protection applies.
    pub fn ports(&self) -> RulePorts {
        RulePorts::new(self.port_names.clone(), self.is_site)
    }

    /// Whether the rule has a filter that refuses requests.
    pub fn protects(&self) -> bool {
        !self.protections.is_empty()
    }

    /// `site` or `rule`, for messages.
    pub fn noun(&self) -> &'static str {
        if self.is_site { "site" } else { "rule" }
    }

    /// Lists the rule's kinds of protection, for messages.
    pub fn kinds(&self) -> String {
        ProtectionKind::list(self.protections.iter().map(|one| one.kind))
    }

    /// The rule's host patterns. A rule for every host yields a single `None`.
    pub fn patterns(&self) -> impl Iterator<Item = Option<&HostPattern>> {
        self.hosts.iter().map(Some).chain(self.hosts.is_empty().then_some(None))
    }

    /// Whether both outlines apply to the same requests at the same ports and nodes.
    pub fn matches_like(&self, other: &Outline) -> bool {
        self.hosts == other.hosts
            && self.alternatives == other.alternatives
            && self.port_names == other.port_names
            && self.nodes == other.nodes
            && self.is_site == other.is_site
    }

    /// Whether both outlines refuse the same requests at the same ports and nodes.
    fn protects_like(&self, other: &Outline) -> bool {
        self.protections == other.protections && self.matches_like(other)
    }
}

impl ProtectionKind {
    /// Joins the distinct kinds into a phrase such as `access control and authentication`.
    pub fn list(kinds: impl Iterator<Item = ProtectionKind>) -> String {
        let names: BTreeSet<&str> = kinds.map(ProtectionKind::as_str).collect();
        names.into_iter().collect::<Vec<_>>().join(" and ")
    }
}

impl RuleChange {
    /// The new version, if it may refuse requests that the previous one let in.
    pub fn tightened(&self) -> Option<&Outline> {
        self.after.as_ref().filter(|after| after.protects() && !self.keeps_protection())
    }

    /// The previous version, if it refused requests that may be let in now.
    pub fn loosened(&self) -> Option<&Outline> {
        self.before.as_ref().filter(|before| before.protects() && !self.keeps_protection())
    }

    fn keeps_protection(&self) -> bool {
        let both = self.before.as_ref().zip(self.after.as_ref());
        both.is_some_and(|(before, after)| before.protects_like(after))
    }
}

/// Formats a host pattern for messages. `None` becomes "every host".
pub fn host_text(pattern: Option<&HostPattern>) -> String {
    pattern.map_or_else(|| "every host".to_owned(), HostPattern::text)
}
