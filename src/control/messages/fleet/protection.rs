//! What applies to each rule of the fleet document: its sites, filters and protection.
//!
//! Cost: a summary looks up the sites of every rule once, and is kept until the rules change. A
//! document looks up only those of the rules that it lists.

use std::borrow::Borrow;
use std::collections::BTreeMap;

use tradewind_matching::matcher::covers;
use tradewind_model::ids::RuleId;
use tradewind_model::moment::WallTime;
use tradewind_model::rule::ports::RulePorts;
use tradewind_model::rule::{Action, Alternative, Filter, PathMatch, Rule};
use tradewind_monitor::traffic::overview::Rules;
use tradewind_replication::protection::scope::{Scope, SiteIndex};
use tradewind_rules::filters;
use tradewind_rules::filters::applied::{AppliedFilter, Extent, applied_filters};
use tradewind_rules::filters::condition_text;

use super::document::FleetDocument;
use super::document::rules::FilterEntry;
use super::selection::FleetSelection;

/// How many sites, and how many protecting filters, the row of a rule lists.
const MAX_LISTED: usize = 20;
/// How many filters the page of a rule lists.
const MAX_FILTERS: usize = 100;

/// An index of all sites, with the number of rules that each affects.
#[derive(Default)]
pub struct SiteSummary {
    index: SiteIndex,
    sites: BTreeMap<RuleId, SummarisedSite>,
}

struct SummarisedSite {
    rule: Rule,
    ports: RulePorts,
    rules_affected: usize,
}

impl SiteSummary {
    /// Summarises `sites`, which come with their creation times. `rules` lists all rules that a
    /// site can affect, and is only read if there is a site.
    pub fn new<'r>(
        sites: impl Iterator<Item = (WallTime, &'r RuleId, &'r Rule)>,
        rules: impl Iterator<Item = impl Borrow<(Scope, RulePorts)>>,
    ) -> SiteSummary {
        let mut listed: Vec<_> = sites.collect();
        if listed.is_empty() {
            return SiteSummary::default();
        }

        // Index the sites in order of precedence: those for particular ports first, then by age.
        listed.sort_by_key(|(created, id, site)| {
            (RulePorts::of(site) == RulePorts::Every, *created, *id)
        });
        let scopes = listed.iter().map(|(_, id, site)| ((*id).clone(), Scope::of_rule(site)));
        let index = SiteIndex::new(scopes);

        let site = |rule: &Rule| SummarisedSite {
            rule: rule.clone(),
            ports: RulePorts::of(rule),
            rules_affected: 0,
        };
        let mut sites: BTreeMap<RuleId, SummarisedSite> =
            listed.into_iter().map(|(_, id, rule)| (id.clone(), site(rule))).collect();

        // Count the rules that each site affects.
        for rule in rules {
            let (scope, ports) = rule.borrow();
            for (id, _) in index.sites_of(scope) {
                if let Some(site) = sites.get_mut(id).filter(|site| site.ports.overlaps(ports)) {
                    site.rules_affected += 1;
                }
            }
        }

        SiteSummary { index, sites }
    }

    /// Returns the sites that apply to some requests for the hosts and nodes in `scope`, each with
    /// the extent to which it applies. More specific sites come first, and then older ones.
    pub fn sites_of(&self, scope: &Scope, ports: &RulePorts) -> Vec<(&RuleId, Extent)> {
        let extent = |id: &RuleId, site: &Scope| {
            if self.index.covers(id, scope)
                && site.nodes.includes(&scope.nodes)
                && self.sites[id].ports.includes(ports)
            {
                Extent::Whole
            } else {
                Extent::Partial
            }
        };

        let sites = self
            .index
            .sites_of(scope)
            .into_iter()
            .filter(|(id, _)| self.sites[id].ports.overlaps(ports));
        sites.map(|(id, site)| (id, extent(id, site))).collect()
    }

    /// Whether a site is for all hosts of a scope.
    pub fn has_all_hosts(&self, site: &RuleId, scope: &Scope) -> bool {
        self.index.covers(site, scope)
    }

    /// Adds sites, protection and filters to each rule of a fleet document. The document must have
    /// been built from `rules`.
    pub fn add_to(&self, document: &mut FleetDocument, rules: &Rules, selection: &FleetSelection) {
        for row in &mut document.rules {
            let id = RuleId::parse(&row.id);
            let Some((id, (_, rule))) = id.and_then(|id| rules.get_key_value(&id)) else {
                continue;
            };

            if rule.action == Action::Site {
                row.rules_affected = Some(self.sites.get(id).map_or(0, |it| it.rules_affected));
            }

            // Find the sites that apply to the rule.
            let scope = Scope::of_rule(rule);
            let sites = match rule.action {
                // These rules handle no requests, so no site applies to them.
                Action::Drain(_) | Action::Pool(_) | Action::Site => Vec::new(),
                // The sites of an internal rule's requests are listed with the rules that use it.
                _ if rule.internal.is_some() => Vec::new(),
                _ => self.sites_of(&scope, &RulePorts::of(rule)),
            };
            // List no sites for a maintenance rule, which responds before any site's protection
            // runs.
            if !matches!(rule.action, Action::Maintenance(_)) {
                row.sites = sites.iter().take(MAX_LISTED).map(|(id, _)| id.to_string()).collect();
            }

            // Stack the rule and its sites. Level 0 is the rule itself.
            let mut levels = vec![(&**rule, Extent::Whole)];
            levels.extend(sites.iter().map(|(id, extent)| (&self.sites[*id].rule, *extent)));
            let entry = |applied: AppliedFilter<'_>| match applied.level.checked_sub(1) {
                None => entry(&applied, id, true),
                Some(index) => self.site_entry(&applied, sites[index].0, rule, &scope),
            };

            // List the protecting filters, and all filters if details are requested.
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

    /// Describes a filter that `rule` inherits from `site`.
    fn site_entry(
        &self,
        applied: &AppliedFilter<'_>,
        site: &RuleId,
        rule: &Rule,
        scope: &Scope,
    ) -> FilterEntry {
        let mut entry = entry(applied, site, self.has_all_hosts(site, scope));
        if !self.sites[site].ports.includes(&RulePorts::of(rule)) {
            entry.text.push_str(", on some of its ports");
        }
        entry
    }
}

/// Describes a filter in the same words as `explain`.
fn entry(applied: &AppliedFilter<'_>, from: &RuleId, has_all_hosts: bool) -> FilterEntry {
    let AppliedFilter { filter, replaced_headers, .. } = applied;
    let (kind, mut text) = filters::describe(filter);
    if let when @ [_, ..] = filter.parts().1 {
        text.push_str(&format!(" for {}", condition_text::any_of(when)));
    }
    if !has_all_hosts {
        text.push_str(", on some of its hosts");
    }
    if !replaced_headers.is_empty() {
        text.push_str(&format!("; a more specific filter edits {}", replaced_headers.join(", ")));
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

/// Whether one request could match both alternatives. Returns false only if their paths or schemes
/// exclude each other. Like protection, it ignores the case of paths.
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
    use tradewind_model::rule::{HostPattern, NodeSelector};
    use tradewind_rules::documents::document::rules_from_yaml_or_json;
    use tradewind_rules::documents::version::RuleVersion;

    use super::*;
    use crate::messages::rules::scope::rule_scope;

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
    fn sites_of_one_host_apply_oldest_first() {
        let text = "
- { id: regional, data: { site: {}, match: { hosts: [a] }, nodes: { regions: [iad] } } }
- { id: older, data: { site: {}, match: { hosts: [a] } } }
- { id: newer, data: { site: {}, match: { hosts: [a, b] } } }
";
        let parsed = rules_from_yaml_or_json(text).unwrap();
        let sites = (0..).zip(&parsed).map(|(created, it)| (WallTime(created), &it.id, &it.rule));
        let summary = SiteSummary::new(sites, std::iter::empty::<(Scope, RulePorts)>());

        let extents = |hosts: &[&str], region: Option<&str>| {
            let hosts = hosts.iter().map(|host| HostPattern::Exact(host.to_string())).collect();
            let regions = Vec::from_iter(region.map(str::to_owned));
            let scope = Scope { hosts, nodes: NodeSelector { regions, ..NodeSelector::default() } };
            Vec::from_iter(
                summary
                    .sites_of(&scope, &RulePorts::Ordinary)
                    .iter()
                    .map(|(id, extent)| format!("{id} {extent:?}")),
            )
        };

        assert_eq!(extents(&["a"], None), ["regional Partial", "older Whole", "newer Whole"]);
        assert_eq!(extents(&["a"], Some("fra")), ["older Whole", "newer Whole"]);
        assert_eq!(extents(&["a"], Some("iad"))[0], "regional Whole");
        assert_eq!(extents(&["b"], None), ["newer Whole"]);
        assert_eq!(extents(&["a", "b"], Some("fra")), ["older Partial", "newer Whole"]);
    }

    #[test]
    fn rule_listing_shows_applicable_sites_and_protection() {
        let parsed = rules_from_yaml_or_json(RULES).unwrap();
        let sites = parsed.iter().filter(|it| it.rule.action == Action::Site);
        let scopes = parsed.iter().filter_map(|it| rule_scope(&RuleVersion::oldest(&it.data)));
        let summary = SiteSummary::new(
            sites.map(|it| (WallTime(1), &it.id, &it.rule)),
            scopes.map(|it| (it, RulePorts::Ordinary)),
        );
        let rules: Rules = parsed
            .iter()
            .map(|it| (it.id.clone(), (Version::FIRST, Arc::new(it.rule.clone()))))
            .collect();
        let rows: Vec<_> = parsed.iter().map(|it| json!({ "id": it.id.as_str() })).collect();
        let mut document = serde_json::from_value(json!({ "rules": rows })).unwrap();
        summary.add_to(&mut document, &rules, &FleetSelection::default());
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
            { "kind": "access", "from": "shop", "text": "allows only requests with a specific x-key header" },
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
