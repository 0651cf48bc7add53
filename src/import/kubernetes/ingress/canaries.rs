//! Canaries. In ingress-nginx a canary is only a second backend of its main Ingress, so its
//! requests get the protection and all other settings of that Ingress.

use serde_json::{Value, json};

use super::routes::{Ingress, backends};
use super::spec::PathEntry;
use crate::draft::Draft;
use crate::filters::is_protection;
use crate::kubernetes::cluster::Cluster;
use crate::kubernetes::nginx::Canary;
use crate::missing::Note;

/// Returns the drafts for a path that has a canary. `draft` belongs to the main Ingress, and has no
/// targets yet.
pub(super) fn split(
    mut draft: Draft,
    (main, main_entry): (&Ingress<'_>, &PathEntry),
    (ingress, entry): (&Ingress<'_>, &PathEntry),
    canary: &Canary,
    cluster: &Cluster,
) -> Vec<Draft> {
    draft.regions = draft.regions.max(ingress.annotations.template.regions);
    let annotations = Some(&main.annotations);
    let of_main = || backends(main.object, main_entry, annotations, cluster);
    let of_canary = || backends(ingress.object, entry, annotations, cluster);

    // Each condition of the canary gets a rule of its own.
    let mut drafts = Vec::new();
    let count = canary.conditions.len();
    for (index, condition) in canary.conditions.iter().enumerate() {
        let mut conditional = with_condition(&draft, &condition.header, count - index);
        conditional.name =
            if index == 0 { entry.name.clone() } else { format!("{}.{index}", entry.name) };
        conditional.source = ingress.source(entry);
        if condition.selects_canary {
            add_own_protection(&mut conditional, ingress, entry);
            of_canary().write(&mut conditional);
        } else {
            of_main().write(&mut conditional);
        }
        drafts.push(conditional);
    }

    // Split the remaining requests by weight, unless a note closes only the canary.
    let mut shared = of_main();
    let own_notes = ingress.annotations.template.notes.iter().chain(&entry.notes);
    let obstacle = own_notes.filter(|note| note.closes).find(|note| !draft.notes.contains(note));
    if let Some(note) = obstacle {
        let what = format!("canary {} receives no traffic: {}", ingress.object.name(), note.what);
        draft.note(Note::new(what, note.instead.as_str()));
    } else if canary.weight > 0 {
        shared.join(of_canary(), canary.weight.min(canary.total), canary.total);
    }

    shared.write(&mut draft);
    drafts.push(draft);
    drafts
}

/// Copies a draft for the requests that match `header`. The copy ranks just above the original.
fn with_condition(draft: &Draft, header: &Value, rank: usize) -> Draft {
    let mut own = draft.clone();
    for alternative in &mut own.alternatives {
        alternative.insert("headerText".to_owned(), json!([header]));
    }
    if let Some(order) = &mut own.order {
        order.priority.push(i64::try_from(rank).unwrap_or(i64::MAX));
    }
    own
}

/// Adds the protection from the canary's own annotations to a draft that leads only to the canary.
fn add_own_protection(draft: &mut Draft, ingress: &Ingress<'_>, entry: &PathEntry) {
    let template = &ingress.annotations.template;
    for note in template.notes.iter().chain(&entry.notes).filter(|note| note.closes) {
        draft.note(note.clone());
    }

    for filter in template.filters.0.iter().filter(|filter| is_protection(filter)) {
        if !draft.filters.0.contains(filter) {
            for (key, settings) in filter.iter().filter(|(key, _)| *key != "when") {
                draft.filters.add(key, settings.clone());
            }
        }
    }
}
