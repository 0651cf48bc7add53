//! Which filters of a rule and of its sites can apply, for `explain`, `--effective` and the dashboard.
//!
//! Invariant: the result lists the same filters that nodes run after `ActiveFilters::combined`. A
//! property test of the proxy compares the two.

use tradewind_model::rule::passthrough::Passthrough;
use tradewind_model::rule::{Action, Filter, Rule};

use super::kinds::client_headers::{self, ClientHeaders};
use super::{AllowedIn, FilterEffect, FilterKind, Inheritance, WithPassthrough, kind_of};

/// How much of a rule or a site applies to the requests in question.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Extent {
    Whole,
    /// The rule or site applies only to some hosts or nodes, so it replaces no other filter.
    Partial,
    /// Only the protection applies, because another rule or the site of another region is used.
    Protection,
}

/// A filter of a rule or site that can apply to a request.
pub struct AppliedFilter<'r> {
    pub kind: &'static FilterKind,
    pub filter: &'r Filter,
    /// The index of the rule or site that has the filter, in the `levels` passed to
    /// `applied_filters`.
    pub level: usize,
    /// The filter's index in the `filters` of its rule or site.
    pub index: usize,
    /// The headers for which this filter is overridden by the rule or a more specific site. A
    /// site's filter still edits these headers in the node's own errors.
    pub replaced_headers: Vec<&'r str>,
}

/// Returns the filters that can apply, in the order of `levels`. `levels` has the rule first, if
/// there is one, and then the sites from the most to the least specific.
pub fn applied_filters<'r>(
    levels: &[(&'r Rule, Extent)],
) -> impl Iterator<Item = AppliedFilter<'r>> {
    let filters = levels.iter().enumerate().flat_map(|(level, (rule, _))| {
        rule.filters.iter().enumerate().map(move |(index, filter)| (level, index, filter))
    });

    let mut replaced_kinds: Vec<&str> = Vec::new();
    let mut edited: Vec<(usize, (Inheritance, &str))> = Vec::new();
    filters.filter_map(move |(level, index, filter)| {
        // Skip a filter that is replaced, or that its site does not pass on to the rule.
        let kind = kind_of(filter)?;
        let (owner, extent) = levels[level];
        if replaced_kinds.contains(&kind.name)
            || extent == Extent::Protection && !(kind.protects() && owner.protects())
            || level > 0 && !inherits(levels[0].0, kind)
        {
            return None;
        }

        // If the filter always applies, record what it replaces in less specific sites.
        let (settings, when) = filter.parts();
        let headers = edited_headers(settings);
        if when.is_empty() && extent == Extent::Whole {
            if kind.inheritance == Inheritance::MostSpecific {
                replaced_kinds.push(kind.name);
            }
            edited.extend(headers.iter().map(|name| (level, (kind.inheritance, *name))));
        }

        // List the headers for which a more specific level overrides this filter.
        let is_replaced = |name: &&str| {
            edited.iter().any(|(by, header)| *by < level && *header == (kind.inheritance, name))
        };
        let replaced_headers: Vec<&str> = headers.iter().copied().filter(is_replaced).collect();
        Some(AppliedFilter { kind, filter, level, index, replaced_headers })
    })
}

/// Whether a site's filters of this kind have an effect on a rule.
fn inherits(rule: &Rule, kind: &FilterKind) -> bool {
    match rule.action {
        // A passthrough rule inherits all protection. Even a filter that needs a request has an
        // effect: it cannot be evaluated, so the connection is closed.
        _ if Passthrough::of(rule).is_some() => {
            kind.protects() || kind.with_passthrough == WithPassthrough::Applies
        }
        Action::Forward(_) | Action::Site => true,
        Action::Ready(_) => kind.allowed_in == AllowedIn::AllRules,
        Action::Maintenance(_) if kind.effect != FilterEffect::Modifies => false,
        _ => kind.allowed_in != AllowedIn::RulesWithTargets,
    }
}

fn edited_headers(filter: &Filter) -> Vec<&str> {
    match filter {
        Filter::RequestHeaders(edits) | Filter::ResponseHeaders(edits) => {
            let written = edits.set.iter().chain(&edits.add).map(|(name, _)| name);
            written.chain(&edits.remove).map(String::as_str).collect()
        }
        _ if filter.settings::<ClientHeaders>().is_some() => client_headers::NAMES.to_vec(),
        _ => Vec::new(),
    }
}
