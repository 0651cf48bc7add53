//! Creates rules for the services that receive mirrored requests, because the filter `mirror` names
//! a rule.
//!
//! Invariant: such a rule refuses every client, and a mirror that cannot be translated never closes its route.

use std::collections::BTreeMap;

use serde_json::json;
use tradewind_rules::documents::pools::MIRROR_HOST_SUFFIX;

use super::draft::Draft;
use super::missing::Note;

/// Turns the mirrors of `drafts` into `mirror` filters. Returns the rules that the filters refer
/// to, with their ids.
pub(super) fn extract_rules(
    drafts: &mut [Draft],
    is_ignored: bool,
    mut new_id: impl FnMut(&str) -> String,
) -> Vec<(String, Draft)> {
    let mut rules: BTreeMap<String, (String, Draft)> = BTreeMap::new();
    for draft in drafts.iter_mut().filter(|it| it.has_targets() && !it.forwards_connections()) {
        for (mut settings, mut service) in std::mem::take(&mut draft.mirrors) {
            if is_ignored {
                draft.note(ignored());
                continue;
            }
            if let Some(why) = invalid_setting(&service) {
                draft.note(skipped(&why));
                continue;
            }

            // Mirrored requests contain client data, so they are restricted to the route's regions.
            service.regions = draft.regions;

            // Create the receiving rule, unless an equal mirror already has one.
            let (id, _) = rules.entry(name(&service)).or_insert_with_key(|name| {
                let id = new_id(name);
                service.hosts = vec![format!("{}{MIRROR_HOST_SUFFIX}", digest(&id))];
                service.source = format!("mirror of {}", draft.source);
                service.filters.close();
                (id, service)
            });

            settings["rule"] = json!(id);
            draft.filters.push("mirror", settings);
        }
    }

    rules.into_values().collect()
}

/// The note for a mirror that `sync` was not asked to translate.
pub(super) fn ignored() -> Note {
    Note::new("requests are not mirrored", "run sync with --mirrors (sync.mirrors in the chart)")
}

pub(super) fn skipped(why: &str) -> Note {
    let instead =
        "fix the mirror, or add the filter manually; see docs/reference/filters.md#mirror";
    Note::fault(format!("skipped a mirror: {why}"), instead)
}

fn invalid_setting(service: &Draft) -> Option<String> {
    if let Some(note) = service.notes.iter().find(|note| note.closes) {
        return Some(note.what.clone());
    }
    if !service.has_targets() {
        return Some("the mirror service has no servers".to_owned());
    }

    service.check("mirror").err()?.list().first().map(ToString::to_string)
}

/// The name of a mirror's rule. Equal mirrors get the same name, regardless of their current
/// endpoints.
fn name(service: &Draft) -> String {
    let shares: Vec<_> = service.sets.iter().map(|set| (&set.service, set.weight)).collect();
    let settings = json!([shares, service.filters.0, service.regions as u8]);
    let first = service.sets.first().map_or("", |set| &set.name);
    format!("mirror-{first}-{}", digest(&settings.to_string()))
}

/// Hashes a string. The hash is long enough to prevent an attacker from crafting a colliding
/// mirror.
pub(super) fn digest(text: &str) -> String {
    blake3::hash(text.as_bytes()).to_hex()[..20].to_owned()
}
