//! The fields of a rule that were added after `Rule` was released.
//!
//! `Rule` and its parts cannot get more fields, because programs build them. Only `Filter::Other` can
//! hold a new type, so one entry of `Rule::filters` holds all later fields. Code that looks for a kind of
//! filter never matches that entry, and code that shows all filters uses `Rule::listed_filters`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::rule::{
    ActiveHealth, ClientScheme, Filter, FilterSettings, Rule, Target, TargetAddress, same,
};

/// The value of `via` for a target that is reached through a relay only while it cannot be reached directly.
pub const VIA_FALLBACK: &str = "fallback";

/// The `Redirect::port` that stands for `keepPort`. No rule can name this port.
pub const REQUESTED_PORT: u16 = 0;

/// The later fields of a rule or site, as it gives them itself.
#[derive(Clone, Debug, PartialEq)]
pub struct RuleExtensions {
    /// `retry.hedge`.
    pub hedge: Option<bool>,
    /// `retry.methods`.
    pub retry_methods: Vec<String>,
    /// The codes of `retry.grpcStatuses`.
    pub grpc_statuses: Vec<u16>,
    /// The later fields of `health.active`.
    pub check: CheckOptions,
    /// The targets that have `via: fallback`.
    pub fallbacks: BTreeSet<TargetAddress>,
    /// `match.ports`, whose meaning `Ports::of` knows.
    pub ports: Vec<String>,
    /// `balance.boundedLoad`.
    pub has_bounded_load: bool,
    /// `notify: false`.
    pub is_muted: bool,
    /// `health.standby`.
    pub standby_check: Option<Box<(ActiveHealth, CheckOptions)>>,
    /// `hostHeader`, `waitForTarget` and `connections`.
    pub forwarding: Forwarding,
}

/// What the targets of a rule need beyond ordinary forwarding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Forwarding {
    /// `hostHeader: target`.
    pub sends_target_host: bool,
    /// `waitForTarget`, or zero.
    pub wait_for_target: Duration,
    /// `connections.reuse`.
    pub reuses_connections: bool,
    /// `connections.closeWithTarget`.
    pub closes_with_target: bool,
}

impl Forwarding {
    /// The settings of a rule without these fields.
    pub const DEFAULT: Forwarding = Forwarding {
        sends_target_host: false,
        wait_for_target: Duration::ZERO,
        reuses_connections: true,
        closes_with_target: false,
    };
}

/// Where an active health check is sent, and what passes it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct CheckOptions {
    /// None means the port of the target.
    pub port: Option<u16>,
    /// None means the scheme of the target.
    pub scheme: Option<ClientScheme>,
    /// The first and the last status of each range. None means 200 to 399.
    pub statuses: Vec<(u16, u16)>,
    /// Whether a PROXY header comes first. It follows from `passthrough`.
    pub announces: bool,
    /// The headers of a probe. Their values may be secret.
    pub headers: BTreeMap<String, String>,
    /// What a TCP probe sends, which may be secret.
    pub send: String,
    /// What the answer to a TCP probe has to contain.
    pub expect: String,
    /// Whether a target with another answer is healthy, and only has another role.
    pub selects_role: bool,
}

impl CheckOptions {
    /// Whether a TCP probe does more than to connect.
    pub fn has_dialogue(&self) -> bool {
        !self.send.is_empty() || !self.expect.is_empty()
    }

    /// Whether a response with this status passes the check.
    pub fn passes(&self, status: u16) -> bool {
        let ranges = if self.statuses.is_empty() { &[(200, 399)] } else { &self.statuses[..] };
        ranges.iter().any(|(first, last)| (*first..=*last).contains(&status))
    }
}

impl RuleExtensions {
    /// Those of a rule that gives none of the fields.
    pub const NONE: RuleExtensions = RuleExtensions {
        hedge: None,
        retry_methods: Vec::new(),
        grpc_statuses: Vec::new(),
        check: CheckOptions {
            port: None,
            scheme: None,
            statuses: Vec::new(),
            announces: false,
            headers: BTreeMap::new(),
            send: String::new(),
            expect: String::new(),
            selects_role: false,
        },
        fallbacks: BTreeSet::new(),
        ports: Vec::new(),
        has_bounded_load: false,
        is_muted: false,
        standby_check: None,
        forwarding: Forwarding::DEFAULT,
    };

    /// Those of this rule.
    pub fn of(rule: &Rule) -> &RuleExtensions {
        static NONE: RuleExtensions = RuleExtensions::NONE;
        rule.filters.iter().find_map(Filter::settings).unwrap_or(&NONE)
    }

    /// Whether the relays of this region forward the requests of other nodes to a target of the rule.
    pub fn is_relayed_by(&self, target: &Target, region: &str) -> bool {
        target.address.via.as_deref() == Some(region)
            || target.region == region && self.fallbacks.contains(&target.address)
    }

    /// The entry for `Rule::filters`. Most rules need none.
    pub fn into_entry(self) -> Option<Filter> {
        if self == RuleExtensions::NONE { None } else { Some(Filter::Other(Arc::new(self))) }
    }
}

impl FilterSettings for RuleExtensions {
    fn equals(&self, other: &dyn FilterSettings) -> bool {
        same(self, other)
    }
}

impl Rule {
    /// The filters that the rule's document lists, in that order.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn listed_filters(&self) -> impl Iterator<Item = &Filter> {
        self.filters.iter().filter(|entry| entry.settings::<RuleExtensions>().is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rule::target_trust::TargetTrust;
    use crate::samples::forwarding;

    #[test]
    fn extensions_are_found_at_any_position_and_are_not_listed_as_a_filter() {
        let listed =
            [Filter::Rewrite(Default::default()), Filter::Other(Arc::new(TargetTrust::Any))];
        let hedged = RuleExtensions { hedge: Some(false), ..RuleExtensions::NONE };
        for position in 0..=listed.len() {
            let mut rule = Rule { filters: listed.to_vec(), ..forwarding(&[1]) };
            assert_eq!(RuleExtensions::of(&rule), &RuleExtensions::NONE);
            rule.filters.insert(position, hedged.clone().into_entry().unwrap());
            assert_eq!(RuleExtensions::of(&rule), &hedged);
            assert!(rule.listed_filters().eq(&listed));
        }
    }

    #[test]
    fn a_rule_without_later_fields_has_no_entry() {
        assert_eq!(RuleExtensions::NONE.into_entry(), None);
    }
}
