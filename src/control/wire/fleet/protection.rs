//! What applies to each rule of the fleet document: its sites, filters and protection.
//!
//! Cost: a summary looks up the sites of every rule once, and is kept until the rules change. A
//! document looks up only those of the rules that it lists.

use std::borrow::Borrow;
use std::collections::BTreeMap;

use tradewind_engine::protection::scope::{Scope, SiteIndex};
use tradewind_engine::traffic::overview::Rules;
use tradewind_model::ids::RuleId;
use tradewind_model::rule::{Action, Alternative, Filter, PathMatch, Rule};
use tradewind_routing::matching::matcher::covers;
use tradewind_rules::filters;
use tradewind_rules::filters::applied::{Applied, Extent, applied_filters};
use tradewind_rules::filters::condition_text;

use super::document::FleetDocument;
use super::document::rules::FilterEntry;
use super::selection::Selection;

/// How many sites, and how many protecting filters, the row of a rule lists.
const MAX_LISTED: usize = 20;
/// How many filters the page of a rule lists.
const MAX_FILTERS: usize = 100;

/// The sites of one set of rules.
#[derive(Default)]
pub struct SiteSummary {
    index: SiteIndex,
    sites: BTreeMap<RuleId, Site>,
}

struct Site {
    rule: Rule,
    rules_affected: usize,
}

impl SiteSummary {
    /// Summarizes these sites. `rules` are all that sites can affect; they are read only if there is a site.
    pub fn new<'r>(
        sites: impl Iterator<Item = (&'r RuleId, &'r Rule)>,
        rules: impl Iterator<Item = impl Borrow<Scope>>,
    ) -> SiteSummary {
        let listed: Vec<(&RuleId, &Rule)> = sites.collect();
        if listed.is_empty() {
            return SiteSummary::default();
        }
        let index =
            SiteIndex::new(listed.iter().map(|(id, site)| ((*id).clone(), Scope::of(site))));
        let site = |rule: &Rule| Site { rule: rule.clone(), rules_affected: 0 };
        let mut sites: BTreeMap<RuleId, Site> =
            listed.into_iter().map(|(id, rule)| (id.clone(), site(rule))).collect();
        for rule in rules {
            for (id, _) in index.sites_of(rule.borrow()) {
                if let Some(site) = sites.get_mut(id) {
                    site.rules_affected += 1;
                }
            }
        }
        SiteSummary { index, sites }
    }

    /// Adds the keys to the rows in `rules` of a fleet document that was made of these rules.
    pub fn add_to(&self, document: &mut FleetDocument, rules: &Rules, selection: &Selection) {
        for row in &mut document.rules {
            let id = RuleId::parse(&row.id);
            let Some((id, (_, rule))) = id.and_then(|id| rules.get_key_value(&id)) else {
                continue;
            };
            if rule.action == Action::Site {
                row.rules_affected = Some(self.sites.get(id).map_or(0, |it| it.rules_affected));
            }
            let sites = self.sites_of(rule);
            row.sites = sites.iter().take(MAX_LISTED).map(ToString::to_string).collect();
            let scope = Scope::of(rule);
            let mut levels = vec![(&**rule, Extent::Whole)];
            for site in &sites {
                let has_all_hosts = self.index.covers(site, &scope);
                let extent = if has_all_hosts { Extent::Whole } else { Extent::SomeHosts };
                levels.push((&self.sites[*site].rule, extent));
            }
            let ids = [&[id], &sites[..]].concat();
            let entry = |it: Applied<'_>| entry(it.filter, ids[it.level], levels[it.level].1);
            let applied = || applied_filters(&levels).filter(|it| can_match(it.filter, rule));
            let protecting = applied().filter(|it| it.filter.parts().0.protects());
            row.protection = protecting.take(MAX_LISTED).map(entry).collect();
            if selection.is_detailed() {
                let mut all: Vec<_> = applied().take(MAX_FILTERS).collect();
                all.sort_by_key(|it| it.kind.order());
                row.filters = Some(all.into_iter().map(entry).collect());
            }
        }
    }

    fn sites_of(&self, rule: &Rule) -> Vec<&RuleId> {
        match rule.action {
            // Maintenance responds before the protection of any site, and the others take no requests.
            Action::Maintenance(_) | Action::Drain(_) | Action::Pool(_) | Action::Site => {
                Vec::new()
            }
            _ => self.index.sites_of(&Scope::of(rule)).into_iter().map(|(id, _)| id).collect(),
        }
    }
}

/// A filter in the words that `explain` uses.
fn entry(filter: &Filter, from: &RuleId, extent: Extent) -> FilterEntry {
    let (kind, mut text) = filters::describe(filter);
    if let when @ [_, ..] = filter.parts().1 {
        text.push_str(&format!(" for {}", condition_text::any_of(when)));
    }
    if extent == Extent::SomeHosts {
        text.push_str(", on some of its hosts");
    }
    FilterEntry { kind: kind.to_owned(), from: from.to_string(), text }
}

/// Whether a request of the rule can meet the conditions of a filter.
fn can_match(filter: &Filter, rule: &Rule) -> bool {
    let is_met =
        |condition: &Alternative| rule.alternatives.iter().any(|it| may_both_hold(it, condition));
    let may_match = |any: &[Alternative]| {
        any.is_empty() || rule.alternatives.is_empty() || any.iter().any(is_met)
    };
    let (settings, when) = filter.parts();
    may_match(when) && filters::only_denied(settings).is_none_or(may_match)
}

/// False only if the paths or the schemes exclude each other. Protection ignores the case of paths.
fn may_both_hold(one: &Alternative, other: &Alternative) -> bool {
    use PathMatch::{Exact, Prefix};
    let includes = |outer: &PathMatch, inner: &PathMatch| match (outer, inner) {
        (Prefix(prefix), Prefix(path) | Exact(path)) => {
            covers(&prefix.to_lowercase(), &path.to_lowercase())
        }
        (Exact(exact), Prefix(path) | Exact(path)) => {
            exact.trim_end_matches('/').eq_ignore_ascii_case(path.trim_end_matches('/'))
        }
        _ => true,
    };
    let paths = one.path.as_ref().zip(other.path.as_ref());
    paths.is_none_or(|(one, other)| includes(one, other) || includes(other, one))
        && one.scheme.zip(other.scheme).is_none_or(|(one, other)| one == other)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;
    use tradewind_model::ids::Version;
    use tradewind_rules::wire::document::rules_from_yaml_or_json;

    use super::*;
    use crate::wire::rules::scope::rule_scope;

    const RULES: &str = "
- { id: all, data: { site: {}, filters: [{ rateLimit: { rate: 100/min } }, { compression: {} }] } }
- id: office
  data:
    site: {}
    match: { hosts: [a.example] }
    filters: [{ basicAuth: { usersFile: staff }, when: [{ path: { prefix: /admin } }] }]
- { id: typo, data: { site: {}, match: { hosts: [a.exmaple] } } }
- id: shop
  data:
    match: { hosts: [a.example] }
    respond: {}
    filters:
      - access: { allow: [{ headers: { x-key: secret } }] }
      - rateLimit: { rate: 1/s, dryRun: true }
- { id: both, data: { match: { hosts: [a.example, b.example] }, respond: {} } }
- { id: closed, data: { match: { hosts: [a.example] }, maintenance: {} } }
- { id: ready, data: { match: { any: [{ path: { exact: /ready } }] }, ready: {} } }
";

    #[test]
    fn a_row_has_the_sites_and_the_protection_that_apply_to_its_rule() {
        let parsed = rules_from_yaml_or_json(RULES).unwrap();
        let sites = parsed.iter().filter(|it| it.rule.action == Action::Site);
        let scopes = parsed.iter().filter_map(|it| rule_scope(&it.data));
        let summary = SiteSummary::new(sites.map(|it| (&it.id, &it.rule)), scopes);
        let rules: Rules = parsed
            .iter()
            .map(|it| (it.id.clone(), (Version::FIRST, Arc::new(it.rule.clone()))))
            .collect();
        let rows: Vec<_> = parsed.iter().map(|it| json!({ "id": it.id.as_str() })).collect();
        let mut document = serde_json::from_value(json!({ "rules": rows })).unwrap();
        summary.add_to(&mut document, &rules, &Selection::default());
        let document = json!(document);

        let [all, office, typo, shop, both, closed, ready] =
            &document["rules"].as_array().unwrap()[..]
        else {
            panic!("{document}");
        };
        assert_eq!(
            [all, office, typo].map(|site| site["rulesAffected"].as_u64()),
            [2, 2, 0].map(Some)
        );
        assert_eq!(shop["sites"], json!(["office", "all"]));
        let expected = json!([
            { "kind": "access", "from": "shop", "text": "allows only requests with a certain header x-key" },
            { "kind": "basicAuth", "from": "office", "text": "password for /admin" },
            { "kind": "rateLimit", "from": "all", "text": "100/min per client" },
        ]);
        assert_eq!(shop["protection"], expected);
        assert_eq!(office["protection"], json!([expected[1]]));
        assert_eq!(both["protection"][0]["text"], "password for /admin, on some of its hosts");
        assert_eq!(closed["protection"], json!([]));
        assert_eq!(ready["protection"], json!([]));
    }
}
