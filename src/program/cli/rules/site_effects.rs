//! Determines which hosts and rules a changed site affects, for the output of `diff` and `apply`.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde_json::{Value, json};
use tradewind_client::output::{Format, say};
use tradewind_control::messages::rules::scope::{rule_scope, site_scope};
use tradewind_model::ids::RuleId;
use tradewind_model::text::plural::plural;
use tradewind_replication::protection::scope::{Scope, SiteIndex};
use tradewind_rules::documents::version::RuleVersion;

use crate::cli::suggestions::addressed;

/// The maximum number of hosts, and of rules, that are listed for a site.
const MAX_NAMED: usize = 5;

/// The effects of the sites that a change writes or deletes, before and after the change.
#[derive(Default)]
pub(super) struct SiteEffects {
    before: BTreeMap<RuleId, SiteEffect>,
    after: BTreeMap<RuleId, SiteEffect>,
}

/// The hosts and rules that one version of a site affects.
struct SiteEffect {
    /// The hosts of the site. An empty list means every host.
    hosts: Vec<String>,
    rules: Vec<String>,
    /// The total number of rules that any site could affect.
    rules_total: usize,
}

impl SiteEffects {
    /// Compares the effects of sites before and after a write. An entry of `None` in `written`
    /// deletes its rule.
    pub(super) fn of(
        held: &BTreeMap<&RuleId, &Bytes>,
        written: &BTreeMap<&RuleId, Option<&Bytes>>,
    ) -> SiteEffects {
        let mut after = held.clone();
        let mut changed = Vec::new();
        for (id, data) in written {
            let before = match data {
                Some(data) => after.insert(id, data),
                None => after.remove(id),
            };
            if before != *data
                && before.iter().chain(data).any(|data| RuleVersion::oldest(data).is_site)
            {
                changed.push(*id);
            }
        }

        SiteEffects { before: effects(&changed, held), after: effects(&changed, &after) }
    }

    /// Prints a line for each site. With JSON or YAML output, the lines go to standard error.
    pub(super) fn print(&self, format: Format) {
        for line in self.lines() {
            if format == Format::Table {
                say!("{line}");
            } else {
                eprintln!("{line}");
            }
        }
    }

    /// Warns of the written sites that affect no rule.
    pub(super) fn warn(&self) {
        for (id, _) in self.after.iter().filter(|(_, effect)| effect.rules.is_empty()) {
            eprintln!(
                "warning: {id}: this site does not apply to any rule; check its `match.hosts` and \
                 `nodes` against your rules (see `{}`)",
                addressed("tradewind rule list")
            );
        }
    }

    /// Adds the hosts and rules of a site to its JSON difference: under `affects` for after the
    /// change, and under `affected` for before it.
    pub(super) fn add_to(&self, difference: &mut Value) {
        let Some(id) = difference["id"].as_str().and_then(RuleId::parse) else { return };
        for (key, effects) in [("affects", &self.after), ("affected", &self.before)] {
            if let Some(effect) = effects.get(&id) {
                difference[key] = json!({ "hosts": effect.hosts, "rules": effect.rules });
            }
        }
    }

    fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (id, effect) in &self.after {
            let verb =
                if effect.hosts.is_empty() { "has no hosts, so it affects" } else { "affects" };
            let mut line = format!("site {id} {verb} {}", effect.text());
            if let Some(before) = self.before.get(id).filter(|before| before.hosts != effect.hosts)
            {
                line.push_str(&format!("; previously {}", before.text()));
            }
            lines.push(line);
        }

        for (id, effect) in self.before.iter().filter(|(id, _)| !self.after.contains_key(id)) {
            lines.push(format!("site {id} no longer affects {}", effect.text()));
        }
        lines
    }
}

impl SiteEffect {
    /// Describes the effect, such as `shop.example and 2 of 7 rules (api, shop)`.
    fn text(&self) -> String {
        let hosts = match self.hosts.as_slice() {
            [] => "every host".to_owned(),
            [only] => only.clone(),
            hosts => format!("{} ({})", plural(hosts.len(), "host"), first_few(hosts)),
        };
        let rules = match self.rules.len() {
            0 => return format!("{hosts} and no rules"),
            count @ 2.. if count == self.rules_total => format!("all {count} rules"),
            count => format!("{count} of {}", plural(self.rules_total, "rule")),
        };
        format!("{hosts} and {rules} ({})", first_few(&self.rules))
    }
}

/// Computes the effect of each site in `ids`. The ids of other rules are ignored.
fn effects(ids: &[&RuleId], rules: &BTreeMap<&RuleId, &Bytes>) -> BTreeMap<RuleId, SiteEffect> {
    let site = |id: &&RuleId| {
        let version = Some(RuleVersion::oldest(rules.get(id)?)).filter(|it| !it.is_marker())?;
        Some(((*id).clone(), site_scope(&version)?))
    };
    let sites: Vec<(RuleId, Scope)> = ids.iter().filter_map(site).collect();
    if sites.is_empty() {
        return BTreeMap::new();
    }

    let scopes: Vec<(&RuleId, Scope)> = rules
        .iter()
        .filter_map(|(id, data)| Some((*id, rule_scope(&RuleVersion::oldest(data))?)))
        .collect();
    let effect = |site: &Scope| SiteEffect {
        hosts: site.hosts.iter().map(|host| host.text()).collect(),
        rules: Vec::new(),
        rules_total: scopes.len(),
    };
    let mut effects: BTreeMap<RuleId, SiteEffect> =
        sites.iter().map(|(id, site)| (id.clone(), effect(site))).collect();

    let index = SiteIndex::new(sites);
    for (rule, scope) in &scopes {
        for (site, _) in index.sites_of(scope) {
            if let Some(effect) = effects.get_mut(site)
                && RuleVersion::oldest(rules[site])
                    .ports()
                    .overlaps(&RuleVersion::oldest(rules[*rule]).ports())
            {
                effect.rules.push(rule.to_string());
            }
        }
    }
    effects
}

fn first_few(names: &[String]) -> String {
    match names.split_at_checked(MAX_NAMED) {
        Some((first, more @ [_, ..])) => format!("{} and {} more", first.join(", "), more.len()),
        _ => names.join(", "),
    }
}
