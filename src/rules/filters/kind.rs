//! The facts that every kind of filter states about itself, and what its settings are read with.

use std::hash::{DefaultHasher, Hash, Hasher};

use tradewind_model::rule::outline::ProtectionKind;
use tradewind_model::rule::{Alternative, Filter};
use tradewind_routing::matching::captures::common_names;

use super::active::Activate;
use crate::schema::problems::Findings;
use crate::schema::read_state::ReadState;
use crate::schema::section::Section;

/// A kind of filter.
pub struct Kind {
    /// Its field in `Filter`, as documents have it.
    pub name: &'static str,
    /// The rule format that introduced it. Fields that came later are listed in `wire/fields.rs`.
    pub format: u32,
    pub effect: Effect,
    pub(crate) inheritance: Inheritance,
    pub(crate) allowed_in: AllowedIn,
    pub(crate) with_passthrough: WithPassthrough,
    /// Whether the annotation `tradewind.dev/filters` may use it. Such a filter can name no other rule,
    /// no file of a node and no cached response.
    pub in_annotation: bool,
    pub kept_by_sync: KeptBySync,
    /// Whether a rule may have several that apply to all requests.
    pub(super) repeats: bool,
    /// Reads its settings from its own message.
    pub(super) read: fn(&mut Section<'_>, &mut Reading<'_>, &mut Findings) -> Option<Filter>,
    /// Adds what it does to the stages; passes over filters of other kinds.
    pub(super) activate: Activate,
    /// Its settings in a few words, without secrets; `None` for filters of other kinds.
    pub(super) describe: fn(&Filter) -> Option<String>,
}

/// What a filter can do to a request.
#[derive(Clone, Copy, PartialEq)]
pub enum Effect {
    /// It refuses requests, as `FilterSettings::protects` says too. The text is its name for people.
    Protects(ProtectionKind, &'static str),
    /// It only responds in place of the rule.
    Responds,
    /// It changes the request, the response, or how they are handled.
    Modifies,
}

/// How a filter or a field of a rule combines with that of its sites.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Inheritance {
    /// A site cannot pass it on. Such a filter applies to connections, so it has no `when` either.
    Never,
    /// Those of the rule and of all sites can apply.
    All,
    /// Only the most specific one that matches applies.
    MostSpecific,
    /// For each header of a request, the edits of the most specific rule or site apply.
    ByRequestHeader,
    /// The same for each header of a response.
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
    /// It applies if it needs only the client's address and the server name.
    ByAddress,
    /// It applies where the node terminates TLS.
    Handshake,
    /// It applies only to the rule's health checks.
    HealthChecks,
    Refused,
}

/// Where `sync` keeps a published filter while it cannot read the object that may have configured it.
#[derive(Clone, Copy, PartialEq)]
pub enum KeptBySync {
    Nowhere,
    OnItsRoute,
    /// On its route, which then stays open although the filter's Secret cannot be read.
    InPlaceOfSecret,
    /// Also on new routes of its host, because a ConfigMap can add it to all routes.
    OnItsHost,
}

impl Kind {
    /// How many kinds a request passes before this one.
    pub fn order(&self) -> usize {
        super::names().take_while(|name| *name != self.name).count()
    }

    /// Whether such filters can refuse requests.
    pub fn protects(&self) -> bool {
        matches!(self.effect, Effect::Protects(..))
    }

    /// What one such filter checks, if it refuses requests.
    pub(crate) fn protection(&self, is_dry_run: bool) -> Option<ProtectionKind> {
        match self.effect {
            Effect::Protects(protection, _) if !is_dry_run => Some(protection),
            _ => None,
        }
    }
}

/// What the settings of filters are read with.
pub(crate) struct Reading<'r> {
    pub(crate) matching: &'r RuleMatch,
    pub(crate) state: &'r mut ReadState,
}

/// What filters need to know of the conditions of their rule.
#[derive(Default)]
pub(crate) struct RuleMatch {
    /// Whether it names hosts, or only named ports.
    pub(crate) has_hosts_or_own_ports: bool,
    /// Whether every alternative asks for a prefix, or is too malformed to tell.
    pub(crate) only_prefixes: bool,
    /// The names of the parts that every alternative captures.
    pub(crate) captures: Vec<String>,
    /// Whether the conditions have problems, so that they may be meant to capture more.
    pub(crate) has_problems: bool,
}

impl RuleMatch {
    /// What a filter with this `when` sees. For a name that both capture, `match` takes precedence.
    pub(super) fn with_groups_of(&self, when: &[Alternative]) -> RuleMatch {
        let mut captures = self.captures.clone();
        for name in common_names(when) {
            // Equal conditions capture the same, also in a site, so only they share a scope.
            let mut scope = DefaultHasher::new();
            format!("{when:?}").hash(&mut scope);
            captures.push(format!("{name} {:x}", scope.finish()));
        }
        RuleMatch { captures, ..*self }
    }
}
