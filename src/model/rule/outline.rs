//! The outline of a rule: which requests it is for, and how it protects them.
//!
//! Conditions and settings stay encoded, because they are only compared. So reading an outline
//! compiles no expression.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::ids::RuleId;
use crate::rule::ports::Ports;
use crate::rule::{HostPattern, NodeSelector};
use crate::words;

/// No encoded message begins with this. The types here are released, so it marks what they have no field for.
const MARK: [u8; 1] = [0];

/// What the control plane knows of one version of a rule or a site.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outline {
    /// Empty means every host.
    pub hosts: Vec<HostPattern>,
    /// The encoded alternatives of its match; without any, it takes every request of its hosts. Entries
    /// for its named ports follow them.
    pub alternatives: Vec<Bytes>,
    /// The nodes that it is for.
    pub nodes: NodeSelector,
    /// Whether it is a site.
    pub is_site: bool,
    /// Whether it has `limits`.
    pub has_limits: bool,
    /// Whether it has a `cache` filter.
    pub has_cache: bool,
    /// Its filters that refuse requests.
    pub protections: Vec<Protection>,
    /// The rules whose targets are its auth services.
    pub auth_rules: Vec<RuleId>,
    /// Those of `auth_rules` whose filter exempts no host and no path with `when`.
    pub auth_rules_of_all_urls: Vec<RuleId>,
    /// The lowest rule format of a node that knows all of its fields.
    pub format: u32,
    /// One of its `jwt.claims` that earlier releases compare differently.
    pub newer_claim: Option<String>,
}

/// A filter that refuses requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Protection {
    /// What it checks.
    pub kind: ProtectionKind,
    /// The encoded alternatives of its `when`; empty means every request.
    pub when: Vec<Bytes>,
    /// Its encoded settings.
    pub settings: Bytes,
}

words! {
    /// What a filter checks. One filter of a kind can replace another.
    pub enum ProtectionKind {
        /// `access`.
        Access = "access control",
        /// `clientCertificate`, `basicAuth`, `forwardAuth` or `jwt`.
        Authentication = "authentication",
        /// `rateLimit`, unless it is a dry run.
        RateLimit = "rate limiting",
    }
}

/// What a write does to one rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleChange {
    /// Which rule.
    pub id: RuleId,
    /// None for a new rule.
    pub before: Option<Outline>,
    /// None if the rule is deleted.
    pub after: Option<Outline>,
}

/// Reads the data of rules, which is opaque to engines.
pub trait OutlineReader {
    /// Whether the rule has a filter that refuses requests. Much cheaper than `outline`.
    fn protects(&self, data: &[u8]) -> bool;

    /// None if the data is not a rule, or is a pool: that has no hosts, yet takes no requests.
    fn outline(&self, data: &[u8]) -> Option<Outline>;
}

impl Outline {
    /// The same with this `match.ports`.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn with_ports(mut self, names: &[String]) -> Outline {
        self.alternatives.extend(names.iter().map(|name| [&MARK, name.as_bytes()].concat().into()));
        self
    }

    /// `alternatives` without the ports.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn conditions(&self) -> &[Bytes] {
        &self.alternatives[..self.alternatives.partition_point(|it| !it.starts_with(&MARK))]
    }

    /// The ports at which its protection applies.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn ports(&self) -> Ports {
        let names = self.alternatives.iter().filter_map(|it| it.strip_prefix(&MARK));
        Ports::new(names.map(|name| String::from_utf8_lossy(name).into()).collect(), self.is_site)
    }

    /// Whether it has a filter that refuses requests.
    pub fn protects(&self) -> bool {
        !self.protections.is_empty()
    }

    /// `site` or `rule`, for messages.
    pub fn noun(&self) -> &'static str {
        if self.is_site { "site" } else { "rule" }
    }

    /// The kinds of its protection, for messages.
    pub fn kinds(&self) -> String {
        ProtectionKind::list(self.protections.iter().map(|one| one.kind))
    }

    /// Its host patterns; a single `None` stands for every host.
    pub fn patterns(&self) -> impl Iterator<Item = Option<&HostPattern>> {
        self.hosts.iter().map(Some).chain(self.hosts.is_empty().then_some(None))
    }

    /// Whether both refuse the same requests at the same nodes.
    fn protects_like(&self, other: &Outline) -> bool {
        self.protections == other.protections
            && self.hosts == other.hosts
            && self.alternatives == other.alternatives
            && self.nodes == other.nodes
            && self.is_site == other.is_site
    }
}

impl Protection {
    /// The same for a filter that lets in clients of which it knows nothing: an optional certificate, or
    /// a list of blocked addresses.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn open_to_strangers(self) -> Protection {
        Protection { settings: [&MARK[..], &self.settings].concat().into(), ..self }
    }

    /// Whether it is such a filter.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn admits_strangers(&self) -> bool {
        self.settings.starts_with(&MARK)
    }
}

impl ProtectionKind {
    /// `access control and authentication`.
    #[cfg_attr(not(doc), doc(hidden))]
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

/// A host pattern as rules have it, for messages.
pub fn host_text(pattern: Option<&HostPattern>) -> String {
    pattern.map_or_else(|| "every host".to_owned(), HostPattern::text)
}

/// Whether earlier releases compare the claim of this name differently. The dots in a URL, such as
/// Auth0's `https://example.com/roles`, belong to the name of a top-level claim.
pub fn is_compared_differently(claim: &str) -> bool {
    matches!(claim, "scope" | "scp") || claim.contains('.') && !claim.contains("://")
}
