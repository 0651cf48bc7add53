//! Which silence applies to a problem, and how the silences of several orchestrators are merged.
//!
//! Of two silences for the same name, the later one applies. An ended silence is kept for as long
//! as its predecessor could have lasted. Otherwise an orchestrator that was away could bring the
//! predecessor back.

use std::collections::BTreeMap;

use tradewind_control::messages::fleet::document::problems::{ProblemEntry, Silence};
use tradewind_control::messages::paging::SilenceScope;
use tradewind_monitor::fleet::problem_kind::ProblemKind;

use super::entry::JournalEntry;

pub(super) const MAX_DURATION_MS: u64 = 30 * 86_400_000;
/// The maximum number of active silences. Twice as many are stored, including ended ones.
pub(super) const MAX_SILENCES: usize = 500;

/// Adds silences, unless there are later ones for their names.
pub(super) fn merge(all: &mut Vec<Silence>, more: Vec<Silence>, now: u64) {
    all.extend(more);
    all.retain(|it| now < it.since.saturating_add(MAX_DURATION_MS));

    // Keep only the latest silence for each scope and name.
    all.sort_by(|one, other| {
        (&one.scope, &one.name, other.since, other.until).cmp(&(
            &other.scope,
            &other.name,
            one.since,
            one.until,
        ))
    });
    all.dedup_by(|one, other| one.scope == other.scope && one.name == other.name);

    all.sort_by_key(|it| std::cmp::Reverse(it.until));
    all.truncate(2 * MAX_SILENCES);
    all.sort_by_key(|it| it.since);
}

/// The silences that apply now, by scope and name.
pub(super) struct ActiveSilences(BTreeMap<SilenceScope, BTreeMap<String, Silence>>);

impl ActiveSilences {
    pub(super) fn of(all: &[Silence], now: u64) -> ActiveSilences {
        let of_scope = |scope: SilenceScope| {
            let active = all.iter().filter(|it| now < it.until && it.scope == scope.as_str());
            (scope, active.map(|it| (it.name.clone(), it.clone())).collect())
        };
        ActiveSilences(SilenceScope::ALL.map(of_scope).into())
    }

    /// Returns the silence that applies to a finding. If the finding concerns several rules or
    /// nodes, all of them have to be silenced.
    pub(super) fn find(&self, problem: &ProblemEntry, subject: &str) -> Option<&Silence> {
        let kind = problem.kind.as_deref().unwrap_or_default();
        let for_each = |scope, names: &[String]| {
            // If the problem's subject is one of these names, its silence is enough. An unavailable
            // auth service is the exception, because it also affects the rules that use it.
            if names.iter().any(|it| it == subject) && kind != ProblemKind::AuthUnavailable.as_str()
            {
                return self.named(scope, subject);
            }
            names.iter().map(|name| self.named(scope, name)).collect::<Option<Vec<_>>>()?.pop()
        };

        self.named(SilenceScope::Problem, &problem.id)
            .or_else(|| self.named(SilenceScope::Problem, kind))
            .or_else(|| for_each(SilenceScope::Rule, &problem.rules))
            .or_else(|| for_each(SilenceScope::Node, &problem.nodes))
    }

    /// Returns the silence that applies to an open entry. A silence for the entry's group applies
    /// only if the entry is at least as old as the silence. The operator cannot have meant an entry
    /// that joined the group later.
    pub(super) fn of_entry(&self, entry: &JournalEntry) -> Option<&Silence> {
        if !entry.is_open() {
            return None;
        }

        let of_group = || {
            self.named(SilenceScope::Problem, &entry.group).filter(|it| entry.opened <= it.since)
        };
        let of_whole = || self.named(SilenceScope::Problem, entry.problem.part_of.as_ref()?);
        self.find(&entry.problem, entry.subject()).or_else(of_group).or_else(of_whole)
    }

    fn named(&self, scope: SilenceScope, name: &str) -> Option<&Silence> {
        self.0.get(&scope)?.get(name)
    }
}
