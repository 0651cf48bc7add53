//! Moves the targets of routes into one pool rule for each service.
//!
//! Invariant: a route that uses pools lists no endpoints, so it does not change when they do.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use tradewind_model::limits::TARGETS_PER_RULE;
use tradewind_rules::documents::document::ParsedRule;

use super::draft::Draft;
use super::missing::Note;
use super::recipe::Recipe;
use super::translation::Imported;
use super::weights::{TargetSet, scaled};

/// The longest part of a pool's name that is taken from the name of a service.
const MAX_SEGMENT_BYTES: usize = 128;

/// Collects the services of one source, each of which becomes a pool.
pub(super) struct ServicePools<'a> {
    /// The prefix of pool names.
    name: &'a str,
    services: BTreeMap<String, TargetSet>,
}

impl<'a> ServicePools<'a> {
    pub(super) fn new(name: &'a str) -> ServicePools<'a> {
        ServicePools { name, services: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, set: TargetSet) {
        self.services.entry(set.service.clone()).or_insert(set);
    }

    /// Replaces the targets of a draft by the pools of its services.
    pub(super) fn take_targets(&mut self, draft: &mut Draft) {
        if !draft.has_targets() || draft.sets.is_empty() {
            return;
        }

        // Add up the weights of each service at its first priority, because a rule can name a pool
        // only once.
        let mut shares: BTreeMap<String, (u8, u64)> = BTreeMap::new();
        draft.sets.sort_by_key(|set| set.priority);
        for set in std::mem::take(&mut draft.sets) {
            let (priority, weight) = shares.entry(set.service.clone()).or_insert((set.priority, 0));
            if *priority == set.priority {
                *weight = weight.saturating_add(set.weight);
            }

            set.add_headers("pool", &format!("{}/{}", self.name, set.service), &mut draft.filters);
            self.add(set);
        }

        // Write a target for each pool. It needs a weight only if another pool has its priority.
        let highest = shares.values().map(|(_, weight)| *weight).max().unwrap_or_default();
        let mut entries = Vec::new();
        for (service, (priority, weight)) in &shares {
            let mut entry = json!({ "pool": format!("{}/{service}", self.name) });
            if shares.values().filter(|(other, _)| other == priority).count() > 1 {
                entry["weight"] = json!(scaled(*weight, highest));
            }
            if *priority > 0 {
                entry["priority"] = json!(priority);
            }
            entries.push(entry);
        }

        draft.set("targets", json!(entries));
    }

    /// Builds a pool rule for each service, even if it has no endpoints.
    pub(super) fn into_rules(self, mut new_id: impl FnMut(&str) -> String) -> Vec<Imported> {
        let rule = |set: TargetSet| {
            let id = new_id(&format!("pool.{}", set.service.replace('/', ".")));
            pool_rule(&id, &format!("{}/{}", self.name, set.service), set)
        };
        self.services.into_values().filter_map(rule).collect()
    }
}

/// Converts a name into a valid segment of a pool name. Different names yield different segments.
pub(super) fn segment(name: &str) -> String {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let fitting = |c: char| if is_plain(c) || "-_.".contains(c) { c } else { '-' };
    let text: String =
        name.to_ascii_lowercase().chars().map(fitting).take(MAX_SEGMENT_BYTES).collect();
    let text = text.trim_matches(|c| !is_plain(c));

    if text == name && !text.is_empty() {
        return name.to_owned();
    }

    let hash = blake3::hash(name.as_bytes()).to_hex();
    format!("{text}-{}", &hash[..8]).trim_start_matches('-').to_owned()
}

/// Builds the rule of a pool. Invalid or surplus endpoints are left out with a note.
pub(super) fn pool_rule(id: &str, name: &str, set: TargetSet) -> Option<Imported> {
    let source = format!("pool {name}");
    let mut targets: Vec<Value> = set.targets.iter().cloned().chain(set.marked_leaving()).collect();
    let recipe = Recipe::of(Draft { sets: vec![set], ..Draft::default() });

    let mut urls = BTreeSet::new();
    targets.retain(|target| urls.insert(target["url"].to_string()));
    if let Some(rule) = check(id, name, &targets) {
        return Some(Imported { recipe, ..Imported::new(rule, source, Vec::new()) });
    }

    let count = targets.len();
    targets.retain(|target| check(id, name, std::slice::from_ref(target)).is_some());
    targets.truncate(TARGETS_PER_RULE);
    // Leave the pool empty if it is still invalid. Targets that are valid on their own can
    // conflict, such as two spellings of one address.
    let rule = check(id, name, &targets).or_else(|| {
        targets.clear();
        check(id, name, &targets)
    })?;

    let what = format!("skipped {} of the pool's {count} endpoints", count - targets.len());
    let instead = format!(
        "limit the service to {TARGETS_PER_RULE} distinct, valid target addresses; see \
         docs/reference/rules.md#targets"
    );
    Some(Imported { recipe, ..Imported::new(rule, source, vec![Note::new(what, instead)]) })
}

fn check(id: &str, name: &str, targets: &[Value]) -> Option<ParsedRule> {
    let mut draft = Draft::default();
    draft.set("pool", json!({ "name": name }));
    draft.set("targets", json!(targets));
    draft.check(id).ok()
}
