//! Refuses a rule that sets a list to `[]` in an attempt to switch off the list that it inherits
//! from a site.
//!
//! The server cannot check this, because an empty list and an omitted one are encoded alike.

use std::collections::{BTreeMap, BTreeSet};

use tradewind_engine::protection::scope::{Scope, SiteIndex};
use tradewind_model::ids::RuleId;
use tradewind_model::rule::{Action, Rule};
use tradewind_model::text::plural::plural;
use tradewind_rules::schema::empty_list::EmptyList;
use tradewind_rules::wire::document::{ParsedRule, decode_rule_data};
use tradewind_rules::wire::rollout_proto::newest;
use tradewind_rules::wire::version::RuleVersion;

use super::differences::HeldRules;
use crate::console::client::ClientWrite;
use crate::console::failure::CommandFailure;

/// Fails if a new or changed rule has an empty list where one of its sites sets that list. For an
/// unchanged rule, only warns. `gone` holds the deletions of the same write.
pub(super) fn check(
    lists: &[EmptyList],
    rules: &[ParsedRule],
    held: &HeldRules,
    gone: &[ClientWrite],
) -> Result<(), CommandFailure> {
    if lists.is_empty() {
        return Ok(());
    }

    // Index the sites as they will be after the write.
    let written: BTreeMap<_, _> = rules.iter().map(|rule| (&rule.id, rule)).collect();
    let gone: BTreeSet<_> = gone.iter().map(|write| &write.id).collect();
    let kept = held.iter().filter(|(id, _)| !written.contains_key(id) && !gone.contains(id));
    let sites: BTreeMap<&RuleId, Rule> = kept
        .chain(rules.iter().map(|rule| (&rule.id, &rule.data)))
        .filter(|(_, data)| RuleVersion::oldest(data).is_site)
        .filter_map(|(id, data)| Some((id, decode_rule_data(&newest(data)).ok()?)))
        .collect();
    let index =
        SiteIndex::new(sites.iter().map(|(id, site)| ((*id).clone(), Scope::of_rule(site))));

    // Find the empty lists for which the rule would inherit a site's list.
    let mut refused = Vec::new();
    for list in lists {
        let rule = written[&list.rule];
        let mut above = sites_above(&rule.rule, &index);
        let Some(site) = above.find(|site| list.is_set_by(&sites[site])) else { continue };

        let message = list.message(&format!("the site {site}"));
        if held.changed_by(std::slice::from_ref(rule)).is_empty() {
            eprintln!("warning: {message}");
        } else {
            refused.push(message);
        }
    }

    if refused.is_empty() {
        return Ok(());
    }
    let cause = format!("{}; nothing was changed", plural(refused.len(), "problem"));
    Err(CommandFailure::configuration(cause).evidence(refused.join("\n")))
}

/// Returns the sites from which a rule inherits. If the rule is a site itself, sites with more
/// specific hosts are left out.
fn sites_above<'i>(rule: &Rule, index: &'i SiteIndex) -> impl Iterator<Item = &'i RuleId> {
    let scope = Scope::of_rule(rule);
    index.sites_of(&scope).into_iter().map(|(id, _)| id).filter(move |site| {
        rule.action != Action::Site
            || scope.patterns().any(|pattern| {
                let hosts = pattern.into_iter().cloned().collect();
                index.covers(site, &Scope { hosts, ..Scope::default() })
            })
    })
}
