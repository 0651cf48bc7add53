//! The fields of a rule that were added after `Rule` was released.
//!
//! `Rule` and its parts cannot gain fields, because external programs construct them. Only
//! `Filter::Other` can hold a new type, so one entry of `Rule::filters` holds all newer fields. A
//! search for a kind of filter never matches that entry. Code that shows all filters uses
//! `Rule::listed_filters` to skip it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::rule::{
    ActiveHealth, ClientScheme, Filter, FilterSettings, Rule, Target, TargetAddress, same,
};

/// The value of `via` for a target that is reached through a relay only while it cannot be reached directly.
pub const VIA_FALLBACK: &str = "fallback";

/// The value of `Redirect::port` that represents `keepPort`. A rule cannot specify port 0 itself.
pub const REQUESTED_PORT: u16 = 0;

/// The fields that were added after `Rule` was released. They hold only what one rule or site sets
/// itself, without inherited values.
#[derive(Clone, Debug, PartialEq)]
pub struct RuleExtensions {
    /// Whether late requests are hedged (`retry.hedge`).
    pub hedge: Option<bool>,
    /// Additional methods that are safe to retry (`retry.methods`).
    pub retry_methods: Vec<String>,
    /// The gRPC status codes that are retried (`retry.grpcStatuses`).
    pub grpc_statuses: Vec<u16>,
    /// The fields of `health.active` that `ActiveHealth` lacks.
    pub check: CheckOptions,
    /// The targets that have `via: fallback`.
    pub fallbacks: BTreeSet<TargetAddress>,
    /// The port names in `match.ports`. `RulePorts::of` interprets them.
    pub ports: Vec<String>,
    /// Whether the hash policy diverts requests from overloaded targets (`balance.boundedLoad`).
    pub has_bounded_load: bool,
    /// Whether the rule's failures raise no notifications (`notify: false`).
    pub is_muted: bool,
    /// The health check for targets with a priority above 0 (`health.standby`).
    pub standby_check: Option<Box<(ActiveHealth, CheckOptions)>>,
    /// The settings `hostHeader`, `waitForTarget` and `connections`.
    pub forwarding: Forwarding,
}

/// Options for how requests are forwarded to a rule's targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Forwarding {
    /// Whether each target receives its own name as `Host` (`hostHeader: target`).
    pub sends_target_host: bool,
    /// How long a request waits for an available target (`waitForTarget`). Zero if unset.
    pub wait_for_target: Duration,
    /// Whether connections to targets are reused (`connections.reuse`).
    pub reuses_connections: bool,
    /// Whether TCP, passthrough and WebSocket connections are closed when their target fails its
    /// health check or is removed (`connections.closeWithTarget`).
    pub closes_with_target: bool,
}

impl Forwarding {
    /// The settings of a rule that sets no forwarding option.
    pub const DEFAULT: Forwarding = Forwarding {
        sends_target_host: false,
        wait_for_target: Duration::ZERO,
        reuses_connections: true,
        closes_with_target: false,
    };
}

/// Where an active health check is sent, and which responses pass.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct CheckOptions {
    /// The port to probe. `None` means the target's port.
    pub port: Option<u16>,
    /// The scheme of the probes. `None` means the target's scheme.
    pub scheme: Option<ClientScheme>,
    /// The inclusive ranges of statuses that pass. Empty means 200 to 399.
    pub statuses: Vec<(u16, u16)>,
    /// Whether a probe starts with a PROXY header. This is derived from the rule's `passthrough`
    /// settings.
    pub announces: bool,
    /// The headers of a probe. Their values may be secret.
    pub headers: BTreeMap<String, String>,
    /// What a TCP probe sends, which may be secret.
    pub send: String,
    /// What the answer to a TCP probe has to contain.
    pub expect: String,
    /// Whether the check selects the targets with a certain role, such as a database's primary. A
    /// target that responds with another role is unused, but not unhealthy.
    pub selects_role: bool,
}

impl CheckOptions {
    /// Whether a TCP probe sends or expects data after connecting.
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
    /// The extensions of a rule that sets none of these fields.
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

    /// Returns the extensions of a rule, or `NONE` if it has none.
    pub fn of(rule: &Rule) -> &RuleExtensions {
        static NONE: RuleExtensions = RuleExtensions::NONE;
        rule.filters.iter().find_map(Filter::settings).unwrap_or(&NONE)
    }

    /// Whether the relays of this region forward the requests of other nodes to a target of the rule.
    pub fn is_relayed_by(&self, target: &Target, region: &str) -> bool {
        target.address.via.as_deref() == Some(region)
            || target.region == region && self.fallbacks.contains(&target.address)
    }

    /// Wraps the extensions as an entry of `Rule::filters`. Returns `None` if no field is set, as
    /// in most rules.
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
