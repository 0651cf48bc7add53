//! Which silence applies to a problem, and how the silences of several orchestrators are merged.
//!
//! Of two silences for the same name, the later one applies. An ended one is kept for as long as the
//! one that it replaced could last, so that an orchestrator which was away does not bring that back.

use tradewind_control::wire::fleet::document::problems::{ProblemEntry, Silence, problem_id};
use tradewind_control::wire::paging::SilenceScope;

pub(super) const MAX_DURATION_MS: u64 = 30 * 86_400_000;
/// Those that apply at one time. As many again are kept after their end.
pub(super) const MAX_SILENCES: usize = 500;

/// Adds silences, unless there are later ones for their names.
pub(super) fn merge(all: &mut Vec<Silence>, more: Vec<Silence>, now: u64) {
    all.extend(more);
    all.retain(|it| now < it.since.saturating_add(MAX_DURATION_MS));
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

/// The silence for a problem with these subjects, which has last `grown` at that time. If it concerns
/// several rules or nodes, all of them have to be silenced.
pub(super) fn find<'a>(
    all: &'a [Silence],
    problem: &ProblemEntry,
    subjects: &[&String],
    grown: u64,
    now: u64,
) -> Option<&'a Silence> {
    let named = |scope: SilenceScope, name: &str| {
        all.iter().find(|it| now < it.until && it.name == name && it.scope == scope.as_str())
    };
    let kind = problem.kind.as_deref().unwrap_or_default();
    let for_each = |scope, names: &[String]| {
        // A text may name further nodes, which belong to another entry. An auth service is a rule
        // too, but its problem is also that of the rules behind it.
        let is_subject =
            subjects.first().is_some_and(|it| names.contains(it)) && kind != "auth_unavailable";
        let names = if is_subject { subjects.to_vec() } else { names.iter().collect() };
        names.iter().map(|name| named(scope, name)).collect::<Option<Vec<_>>>()?.pop()
    };
    let ids = subjects.iter().map(|subject| problem_id(kind, subject));
    // An id stands for the other subjects of its problem only if the operator could see them.
    let by_id = ids.chain([problem.id.clone()]).find_map(|id| named(SilenceScope::Problem, &id));
    let is_exact =
        |it: &Silence| subjects.iter().all(|subject| problem_id(kind, subject) == it.name);
    by_id
        .filter(|it| grown <= it.since || is_exact(it))
        .or_else(|| named(SilenceScope::Problem, kind))
        .or_else(|| for_each(SilenceScope::Rule, &problem.rules))
        .or_else(|| for_each(SilenceScope::Node, &problem.nodes))
}
