//! The properties that each kind of filter declares, and the context for reading its settings.

use std::hash::{DefaultHasher, Hash, Hasher};

use tradewind_model::rule::outline::ProtectionKind;
use tradewind_model::rule::{Alternative, Filter};

use super::active::Activate;
use crate::syntax::problems::Findings;
use crate::syntax::read_state::ReadState;
use crate::syntax::section::Section;

/// A kind of filter. A new kind also needs a rule format in `documents/fields.rs`.
pub struct FilterKind {
    /// The filter's key in rule documents, which is a field of the message `Filter`.
    pub name: &'static str,
    pub effect: FilterEffect,
    pub(crate) inheritance: Inheritance,
    pub(crate) allowed_in: AllowedIn,
    pub(crate) with_passthrough: WithPassthrough,
    /// Whether the Kubernetes annotation `tradewind.dev/filters` may use the filter. That is
    /// allowed only for filters that cannot refer to another rule, a file on a node or a cached
    /// response.
    pub in_annotation: bool,
    pub kept_by_sync: KeptBySync,
    /// Whether a rule may have several filters of this kind without `when`.
    pub(super) repeats: bool,
    /// Reads the filter's settings from its section of the document.
    pub(super) read: fn(&mut Section<'_>, &mut ReadContext<'_>, &mut Findings) -> Option<Filter>,
    /// Adds a filter of this kind to its stages, and ignores other kinds.
    pub(super) activate: Activate,
    /// Summarises a filter's settings, without secrets. Returns `None` for other kinds.
    pub(super) describe: fn(&Filter) -> Option<String>,
}

/// What a filter can do to a request.
#[derive(Clone, Copy, PartialEq)]
pub enum FilterEffect {
    /// The filter refuses requests (see `FilterSettings::protects`). The string is its display
    /// name.
    Protects(ProtectionKind, &'static str),
    /// The filter may respond in place of the rule, but is not a protection.
    Responds,
    /// The filter changes the request, the response, or how they are handled.
    Modifies,
}

/// How a setting (a filter or a field) of a rule combines with the same setting of its sites.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Inheritance {
    /// A rule never inherits the setting from a site. Filters of this sort apply to all of the
    /// rule's traffic, so they cannot have a `when` either.
    Never,
    /// The settings of the rule and of all its sites can apply.
    All,
    /// Only the most specific matching setting applies.
    MostSpecific,
    /// For each header of a request, the edits of the most specific rule or site apply.
    ByRequestHeader,
    /// For each header of a response, the edits of the most specific rule or site apply.
    ByResponseHeader,
}

/// The rules in which a filter has an effect.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum AllowedIn {
    AllRules,
    AllButReady,
    RulesWithTargets,
}

/// What a filter or a field does in a rule with `passthrough` or `tcp`, where nodes see no request.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum WithPassthrough {
    Applies,
    /// The setting applies if it needs only the client's address and the server name.
    ByAddress,
    /// The setting applies if the node terminates TLS.
    Handshake,
    /// The setting applies only to the rule's health checks.
    HealthChecks,
    Refused,
}

/// What `sync` does with a filter that it has already published, while it cannot read the
/// Kubernetes object that may have configured the filter.
#[derive(Clone, Copy, PartialEq)]
pub enum KeptBySync {
    Nowhere,
    OnItsRoute,
    /// The filter stays on its route, which keeps serving although the filter's Secret is
    /// unreadable.
    InPlaceOfSecret,
    /// The filter stays on its route and is added to new routes of the host, because a ConfigMap
    /// can add it to all routes.
    OnItsHost,
}

impl FilterKind {
    /// The position of this kind in the order in which requests pass filters.
    pub fn order(&self) -> usize {
        super::names().take_while(|name| *name != self.name).count()
    }

    /// Whether filters of this kind can refuse requests.
    pub fn protects(&self) -> bool {
        matches!(self.effect, FilterEffect::Protects(..))
    }

    /// The protection that a filter of this kind provides. A dry run provides none.
    pub(crate) fn protection(&self, is_dry_run: bool) -> Option<ProtectionKind> {
        match self.effect {
            FilterEffect::Protects(protection, _) if !is_dry_run => Some(protection),
            _ => None,
        }
    }
}

/// The context for reading the settings of a filter.
pub(crate) struct ReadContext<'r> {
    pub(crate) matching: &'r RuleMatch,
    pub(crate) state: &'r mut ReadState,
}

/// The facts about a rule's `match` that are needed to validate its filters.
#[derive(Default)]
pub(crate) struct RuleMatch {
    /// Whether the rule names hosts, or applies only to named ports.
    pub(crate) has_hosts_or_own_ports: bool,
    /// Whether every alternative matches a path prefix, or is too malformed to tell.
    pub(crate) only_prefixes: bool,
    /// The names of the groups that every alternative captures.
    pub(crate) captures: Vec<String>,
    /// Whether the conditions are invalid, so that `captures` may be incomplete.
    pub(crate) has_problems: bool,
}

impl RuleMatch {
    /// Returns a copy that includes the groups which a filter's `when` captures. If `match`
    /// captures the same name, it takes precedence.
    pub(super) fn with_groups_of(&self, when: &[Alternative], state: &ReadState) -> RuleMatch {
        let mut captures = self.captures.clone();
        for name in state.capture_names(when) {
            // Qualify the name with a hash of the conditions. Two filters then share a group only
            // if their conditions are equal and so capture the same value, whether they are in a
            // rule or in a site.
            let mut scope = DefaultHasher::new();
            format!("{when:?}").hash(&mut scope);
            captures.push(format!("{name} {:x}", scope.finish()));
        }
        RuleMatch { captures, ..*self }
    }
}
