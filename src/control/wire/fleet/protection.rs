//! What applies to each rule of the fleet document: `sites`, `protection` and `rulesAffected`.
//!
//! Cost: a summary looks up the sites of every rule once, and is kept until the rules change. A
//! document looks up only those of the rules that it lists.

use std::borrow::Borrow;
use std::collections::BTreeMap;

use tradewind_engine::protection::scope::{Scope, SiteIndex};
use tradewind_engine::traffic::overview::Rules;
use tradewind_model::ids::RuleId;
use tradewind_model::rule::{Action, Rule};
use tradewind_rules::filters;
use tradewind_rules::filters::condition_text;

use super::document::FleetDocument;
use super::document::rules::{ProtectionEntry, RuleEntry};

/// How many sites, and how many protecting filters, the row of a rule lists.
const MAX_LISTED: usize = 20;

/// The sites of one set of rules.
#[derive(Default)]
pub struct SiteSummary {
    index: SiteIndex,
    sites: BTreeMap<RuleId, Site>,
}

struct Site {
    protection: Vec<Protection>,
    rules_affected: usize,
}

/// A filter that refuses requests, in the words that `explain` uses.
struct Protection {
    kind: &'static str,
    text: String,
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
        let site = |rule| Site { protection: protection_of(rule), rules_affected: 0 };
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
    pub fn add_to(&self, document: &mut FleetDocument, rules: &Rules) {
        for row in &mut document.rules {
            let id = RuleId::parse(&row.id);
            if let Some((id, (_, rule))) = id.and_then(|id| rules.get_key_value(&id)) {
                self.add_to_row(row, id, rule);
            }
        }
    }

    fn add_to_row(&self, row: &mut RuleEntry, id: &RuleId, rule: &Rule) {
        let mut protection: Vec<ProtectionEntry> =
            protection_of(rule).iter().map(|it| it.entry(id, "")).collect();
        let scope = Scope::of(rule);
        let mut sites = Vec::new();
        match rule.action {
            Action::Site => {
                row.rules_affected = Some(self.sites.get(id).map_or(0, |it| it.rules_affected));
            }
            // Maintenance responds before the protection of any site, and the others take no requests.
            Action::Maintenance(_) | Action::Drain(_) | Action::Pool(_) => {}
            _ => sites = self.index.sites_of(&scope),
        }
        for (site, _) in &sites {
            let filters = self.sites.get(site).map_or(&[][..], |site| &site.protection);
            if filters.is_empty() || protection.len() >= MAX_LISTED {
                continue;
            }
            let part = if self.index.covers(site, &scope) { "" } else { ", on some of its hosts" };
            protection.extend(filters.iter().map(|filter| filter.entry(site, part)));
        }
        if matches!(rule.action, Action::Ready(_)) {
            // Authentication and rate limits do not apply to readiness checks.
            protection.retain(|filter| filter.kind == "access");
        }
        protection.truncate(MAX_LISTED);
        row.sites = sites.iter().take(MAX_LISTED).map(|(site, _)| site.to_string()).collect();
        row.protection = protection;
    }
}

impl Protection {
    fn entry(&self, from: &RuleId, remark: &str) -> ProtectionEntry {
        let text = format!("{}{remark}", self.text);
        ProtectionEntry { kind: self.kind.to_owned(), from: from.to_string(), text }
    }
}

fn protection_of(rule: &Rule) -> Vec<Protection> {
    let protecting = rule.filters.iter().filter(|filter| filter.parts().0.protects());
    let described = protecting.map(|filter| {
        let (kind, mut text) = filters::describe(filter);
        if let when @ [_, ..] = filter.parts().1 {
            text.push_str(&format!(" for {}", condition_text::any_of(when)));
        }
        Protection { kind, text }
    });
    described.collect()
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
        summary.add_to(&mut document, &rules);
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
