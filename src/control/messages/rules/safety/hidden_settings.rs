//! Finds settings of a site that never apply, because an older site for the same hosts and ports has
//! them too.

use std::collections::{BTreeMap, BTreeSet};

use tradewind_model::rule::HostPattern;
use tradewind_model::rule::outline::host_text;
use tradewind_model::rule::ports::RulePorts;
use tradewind_rules::documents::site_settings::SiteSettings;

use super::facts::{Purpose, SafetyFacts};
use super::hazard::{Hazard, HazardKind};

/// A site with its settings.
pub(super) struct Site<'r> {
    pub(super) facts: &'r SafetyFacts,
    pub(super) settings: SiteSettings,
}

pub(super) fn find(rules: &[&SafetyFacts]) -> Vec<Hazard> {
    let mut found = Vec::new();
    visit_rivals(rules, |older, newer, host| {
        let hidden = hidden_by(older, newer);
        // If the ages are unknown, a setting is certainly hidden only if each site hides one of the
        // other's. The pair is visited in both orders, and reported in one of them.
        let kind = if older.facts.created.is_some() {
            HazardKind::HiddenSetting
        } else if hidden.is_empty() || hidden_by(newer, older).is_empty() {
            HazardKind::PossiblyHiddenSetting
        } else if older.facts.id < newer.facts.id {
            HazardKind::HiddenSetting
        } else {
            return;
        };
        found.extend(hidden.into_iter().map(|setting| hazard(kind, older, newer, host, setting)));
    });
    found
}

/// Visits each pair of sites that only age puts in order: the older site, the newer site, and one
/// host pattern that they share. Sites of unknown age are visited in both orders.
pub(super) fn visit_rivals(
    rules: &[&SafetyFacts],
    mut visit: impl FnMut(&Site<'_>, &Site<'_>, Option<&HostPattern>),
) {
    let mut by_host: BTreeMap<Option<&HostPattern>, Vec<&SafetyFacts>> = BTreeMap::new();
    for site in rules.iter().filter(|rule| rule.purpose == Purpose::Site) {
        for pattern in site.patterns() {
            by_host.entry(pattern).or_default().push(site);
        }
    }

    let mut visited = BTreeSet::new();
    for (host, sites) in by_host.into_iter().filter(|(_, sites)| sites.len() > 1) {
        let sites = sites.into_iter();
        let sites: Vec<Site<'_>> =
            sites.map(|facts| Site { facts, settings: SiteSettings::of(&facts.data) }).collect();

        for older in &sites {
            for newer in sites.iter().filter(|newer| may_precede(older.facts, newer.facts)) {
                if visited.insert((older.facts.id.clone(), newer.facts.id.clone())) {
                    visit(older, newer, host);
                }
            }
        }
    }
}

/// Whether `older` may come first at some node and port, only because of its age.
fn may_precede(older: &SafetyFacts, newer: &SafetyFacts) -> bool {
    let is_older = match (older.created, newer.created) {
        (Some(one), Some(other)) => (one, &older.id) < (other, &newer.id),
        _ => older.id != newer.id,
    };
    let names_ports = |site: &SafetyFacts| site.ports != RulePorts::Every;

    is_older && names_ports(older) == names_ports(newer) && older.meets(newer, None)
}

/// The settings of `newer` that `older` hides at all of its nodes and ports.
fn hidden_by<'s>(older: &Site<'_>, newer: &'s Site<'_>) -> BTreeSet<&'s str> {
    let (one, other) = (older.facts, newer.facts);
    // In its home region, a site replaces the sites of other regions.
    let is_replaced = !one.home.is_empty() && !other.home.is_empty() && one.home != other.home;
    if is_replaced || !one.applies_wherever([other, other]) {
        return BTreeSet::new();
    }
    newer.settings.hidden_by(&older.settings).collect()
}

fn hazard(
    kind: HazardKind,
    older: &Site<'_>,
    newer: &Site<'_>,
    host: Option<&HostPattern>,
    setting: &str,
) -> Hazard {
    let (one, other) = (&older.facts.id, &newer.facts.id);
    let host = host_text(host);
    let text = match (kind, older.facts.created) {
        (HazardKind::HiddenSetting, Some(_)) => format!(
            "{setting} of site {other} never applies to {host}, because the older site {one} has \
             that setting too"
        ),
        (HazardKind::HiddenSetting, None) => format!(
            "sites {one} and {other} both have {setting} for {host}, so that of the newer site \
             never applies"
        ),
        _ => format!(
            "{setting} of site {other} never applies to {host} if site {one} is older, because \
             that site has the setting too"
        ),
    };

    Hazard {
        kind,
        rule: other.clone(),
        other: one.clone(),
        subject: setting.to_owned(),
        text,
        remedy: "move both settings into one site, or remove one of them".to_owned(),
    }
}
