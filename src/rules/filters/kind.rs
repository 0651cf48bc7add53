//! What a kind of filter consists of, and what its settings are read with.

use std::hash::{DefaultHasher, Hash, Hasher};

use tradewind_model::rule::{Alternative, Filter};
use tradewind_routing::matching::captures::common_names;

use super::active::Activate;
use crate::schema::problems::Findings;
use crate::schema::read_state::ReadState;
use crate::schema::section::Section;

/// A kind of filter.
pub(crate) struct Kind {
    /// Its field in `Filter`, as documents have it.
    pub(super) name: &'static str,
    /// Whether it does nothing in a rule that responds by itself.
    pub(super) needs_targets: bool,
    /// Whether a rule may have several that apply to all requests.
    pub(super) repeats: bool,
    /// Reads its settings from its own message.
    pub(super) read: fn(&mut Section<'_>, &mut Reading<'_>, &mut Findings) -> Option<Filter>,
    /// Adds what it does to the stages; passes over filters of other kinds.
    pub(super) activate: Activate,
    /// Its settings in a few words, without secrets; `None` for filters of other kinds.
    pub(super) describe: fn(&Filter) -> Option<String>,
}

/// What the settings of filters are read with.
pub(crate) struct Reading<'r> {
    pub(crate) matching: &'r RuleMatch,
    pub(crate) state: &'r mut ReadState,
}

/// What filters need to know of the conditions of their rule.
#[derive(Default)]
pub(crate) struct RuleMatch {
    /// Whether it names hosts.
    pub(crate) has_hosts: bool,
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
