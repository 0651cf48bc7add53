//! Moves the filters that all rules of a host have in common into a site, so that they are written
//! once.
//!
//! Invariant: requests are treated exactly as before. A filter moves to a site only if every rule
//! that could match the site's hosts has that filter. Each host has at most one site.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use super::draft::Draft;
use super::host_patterns;

/// Moves common settings to sites.
pub(super) fn gather(drafts: &mut Vec<Draft>) {
    // Group the rules that have exactly the same hosts.
    let mut groups: BTreeMap<Vec<String>, Vec<usize>> = BTreeMap::new();
    for (index, draft) in drafts.iter().enumerate().filter(|(_, draft)| !draft.is_site()) {
        groups.entry(draft.hosts.clone()).or_default().push(index);
    }

    let overlapping = Overlapping::of(drafts);
    let mut sites = Vec::new();
    for (hosts, members) in
        groups.iter().filter(|(hosts, members)| members.len() > 1 && !hosts.is_empty())
    {
        // Find the filters that are in every rule which can get a request for these hosts.
        let competing = || overlapping.rules(hosts).filter(|index| !is_redirect(&drafts[*index]));
        let Some(first) = members.iter().find(|index| !is_redirect(&drafts[**index])) else {
            continue;
        };

        let can_move = |filter: &&Map<String, Value>| {
            let is_shared = competing().all(|index| drafts[index].filters.0.contains(filter));
            let has_templates = Value::Object((*filter).clone()).to_string().contains("emplate\"");
            is_shared
                && !has_templates
                && MOVABLE_FILTERS.iter().any(|key| filter.contains_key(*key))
        };
        let common: Vec<Map<String, Value>> =
            drafts[*first].filters.0.iter().filter(can_move).cloned().collect();

        // Move the filters into a new site if at least two routes share them.
        let sources: BTreeSet<&str> =
            members.iter().map(|index| drafts[*index].source.as_str()).collect();
        if common.is_empty() || sources.len() < 2 {
            continue;
        }

        let sources = sources.into_iter().collect::<Vec<_>>().join("; ");
        for index in members {
            drafts[*index].filters.0.retain(|filter| !common.contains(filter));
        }

        let mut site = Draft {
            name: format!("{}-site", hosts[0].trim_start_matches("*.")),
            source: format!("settings shared by {sources}"),
            hosts: hosts.clone(),
            ..Draft::default()
        };
        site.set("site", json!({}));
        site.filters.0 = common;
        sites.push(site);
    }

    drafts.extend(sites);
}

/// Merges all sites of each host into one, so that the order of their filters does not depend on
/// which site was written first.
pub(super) fn join_sites(drafts: &mut Vec<Draft>) {
    let (sites, rules): (Vec<Draft>, Vec<Draft>) =
        std::mem::take(drafts).into_iter().partition(Draft::is_site);
    *drafts = rules;

    // Split the sites by host, and merge the parts that have the same host.
    let mut by_host: BTreeMap<Option<String>, Draft> = BTreeMap::new();
    for site in sites {
        let hosts: Vec<Option<String>> = if site.hosts.is_empty() {
            vec![None]
        } else {
            site.hosts.iter().cloned().map(Some).collect()
        };

        for host in hosts {
            let one = Draft { hosts: host.clone().into_iter().collect(), ..site.clone() };
            let Some(known) = by_host.get_mut(&host) else {
                by_host.insert(host, one);
                continue;
            };

            known.source = format!("{}; {}", known.source, one.source);
            for filter in one.filters.0 {
                let Some((key, settings)) = filter.iter().find(|(key, _)| *key != "when") else {
                    continue;
                };
                match filter.get("when") {
                    Some(when) => known.filters.add_when(key, settings.clone(), when.clone()),
                    None => known.filters.add(key, settings.clone()),
                }
            }
            known.data.extend(one.data);
            known.notes.extend(one.notes);
        }
    }

    // Hosts whose sites are equal share one site again.
    let mut joined: Vec<Draft> = Vec::new();
    let mut by_name: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for site in by_host.into_values() {
        let namesakes = by_name.entry(site.name.clone()).or_default();
        let same = namesakes.iter().copied().find(|index| {
            let known = &joined[*index];
            known.filters == site.filters
                && known.data == site.data
                && known.notes == site.notes
                && !known.hosts.is_empty()
                && !site.hosts.is_empty()
        });

        if let Some(index) = same {
            joined[index].hosts.extend(site.hosts);
        } else {
            namesakes.push(joined.len());
            joined.push(site);
        }
    }

    drafts.extend(joined);
}

/// Whether a draft only redirects. Such a rule serves no content, so it need not have the shared
/// filters.
fn is_redirect(draft: &Draft) -> bool {
    draft.data.contains_key("redirect")
}

/// An index from host patterns to positions of drafts. `at` lists a draft under its own patterns,
/// and `below` under the wider patterns that cover them.
#[derive(Default)]
struct Overlapping {
    at: BTreeMap<String, Vec<usize>>,
    below: BTreeMap<String, Vec<usize>>,
}

impl Overlapping {
    fn of(drafts: &[Draft]) -> Overlapping {
        let mut all = Overlapping::default();
        for (index, draft) in drafts.iter().enumerate().filter(|(_, draft)| !draft.is_site()) {
            for host in host_patterns::of(draft) {
                all.at.entry(host.to_owned()).or_default().push(index);
                for wider in host_patterns::covering(host).into_iter().skip(1) {
                    all.below.entry(wider).or_default().push(index);
                }
            }
        }
        all
    }

    /// The rules that can take a request for one of these hosts.
    fn rules<'a>(&'a self, hosts: &'a [String]) -> impl Iterator<Item = usize> + 'a {
        let wider = hosts.iter().flat_map(|host| host_patterns::covering(host));
        let wider = wider.filter_map(|pattern| self.at.get(&pattern));
        let narrower = hosts.iter().filter_map(|host| self.below.get(host));
        wider.chain(narrower).flatten().copied()
    }
}

/// The filters that have the same effect in a site as in a rule. `access` stays in the rules, so
/// that a route is protected even without its site.
const MOVABLE_FILTERS: [&str; 5] =
    ["redirect", "cors", "requestHeaders", "responseHeaders", "errors"];
