//! Guesses for an unknown key: another spelling, the name that another proxy has for a field, or a
//! field of another level.
//!
//! The likeliest guess comes first. The caller checks each guess by validating the edited document.

use super::edit::{Edit, MergeMode, Wording};
use super::location::{EnclosingMapping, ProblemLocation};
use super::{values, vocabulary};
use crate::syntax::comments;
use crate::syntax::descriptor::{FieldDescriptor, MessageType};
use crate::syntax::problems::closest;
use crate::syntax::tree::Tree;

/// How many levels of nested messages are searched for an unknown key.
const MAX_DEPTH: usize = 3;

/// The fields of enclosing mappings inside which an unknown key is also looked for. Inside other
/// fields, an equal name is a coincidence: `window` in a rate limit is not meant for
/// `retry.budget`.
const SHARED_FIELDS: [&str; 3] = ["match", "filters", "when"];

/// A field that the author may have meant by an unknown key.
struct CandidateField<'l> {
    /// The mapping at which `route` begins.
    level: &'l EnclosingMapping,
    /// The fields that lead from `level` to `message`.
    route: Vec<&'static FieldDescriptor>,
    message: &'static MessageType,
    field: &'static FieldDescriptor,
    /// Whether the unknown key is a misspelling of the field's name.
    is_misspelt: bool,
}

/// The edits that may correct the unknown key at this location.
pub(super) fn guesses(document: &Tree, location: &ProblemLocation) -> Vec<Edit> {
    let mapping = location.mapping();
    let Some(value) = location.value(document) else { return Vec::new() };
    if vocabulary::advice(mapping.message, &location.key).is_some() {
        return Vec::new();
    }

    // First try to rewrite the entry where it stands.
    let mut edits = Vec::new();
    for patch in entries_in_place_of(mapping.message, &location.key, value) {
        let edit = Edit::remove(location, Wording::write());
        edits.push(edit.adding(&mapping.at, patch, MergeMode::Append));
    }

    // Then try the written value in each field that may be meant.
    let destinations = destinations(document, location);
    for destination in &destinations {
        for form in values::forms(destination.field, value) {
            let is_only_misspelt = destination.is_misspelt && form == *value;
            let introduction = if is_only_misspelt { None } else { Some("use") };
            edits.extend(destination.edits(document, location, form, introduction));
        }
    }

    // Finally try those fields with example values. Skip fields in `when`: if the written value is
    // not a condition, the name has matched by chance.
    for destination in destinations.iter().filter(|it| !it.is_guessed_condition()) {
        let Some(example) = comments::field_example(destination.message, destination.field) else {
            continue;
        };
        let introduction = if destination.is_misspelt { None } else { Some("for example") };
        edits.extend(destination.edits(document, location, example, introduction));
    }

    edits
}

/// Rewrites an entry whose key corresponds to no single field, such as a redirect's `url` or a
/// header name that is used as a key.
fn entries_in_place_of(message: &MessageType, key: &str, value: &Tree) -> Vec<Tree> {
    let is_header = key.contains('-') && value.is_scalar();
    match (message.name.as_str(), key) {
        ("Redirect", "url" | "to" | "location") => values::mappings(message, value),
        ("Header", _) if is_header => vec![values::header(key, value)],
        ("HeaderEdits", _) if is_header => {
            vec![Tree::entry("set", Tree::List(vec![values::header(key, value)]))]
        }
        _ => Vec::new(),
    }
}

fn destinations<'l>(document: &Tree, location: &'l ProblemLocation) -> Vec<CandidateField<'l>> {
    let own = location.mapping();
    let key = location.key.as_str();

    let mut found = Vec::new();
    found.extend(CandidateField::of_alias(own, Vec::new(), key));
    if let Some(close) = closest(key, &own.message.keys()) {
        let destination = CandidateField::of(own, Vec::new(), close);
        found.extend(destination.map(|it| CandidateField { is_misspelt: true, ..it }));
    }
    found.extend(nested_fields(document, own, key));

    for level in location.outer_mappings() {
        found.extend(CandidateField::of(level, Vec::new(), key));
        if own.message.declared().next().is_none() {
            // A message without fields has no valid keys, so its keys belong to an outer mapping.
            found.extend(CandidateField::of_alias(level, Vec::new(), key));
        }
        for field in SHARED_FIELDS.iter().filter_map(|name| level.message.field(name)) {
            found.extend(CandidateField::of(level, vec![field], key));
        }
    }

    for level in [own].into_iter().chain(location.outer_mappings()) {
        if let Some(filters) = level.message.field("filters") {
            found.extend(CandidateField::of_alias(level, vec![filters], key));
        }
    }

    found
}

/// Finds the fields named `key` in the messages below `level`. Fields more than one level down are
/// included only if the name means the same everywhere. Fields under keys that the mapping already
/// has come first.
fn nested_fields<'l>(
    document: &Tree,
    level: &'l EnclosingMapping,
    key: &str,
) -> Vec<CandidateField<'l>> {
    let mut found = Vec::new();
    let mut routes = vec![(Vec::new(), level.message)];
    for _ in 0..MAX_DEPTH {
        let mut longer = Vec::new();
        for (route, message) in &routes {
            for field in message.in_order() {
                let Some(inner) = field.message() else { continue };
                let route = [&route[..], &[field]].concat();
                found.extend(CandidateField::of(level, route.clone(), key));
                longer.push((route, inner));
            }
        }
        routes = longer;
    }

    let meaning = |destination: &CandidateField<'_>| vocabulary::name_of(destination.message);
    let is_unique = found.array_windows().all(|[a, b]| meaning(a) == meaning(b));
    found.retain(|destination| is_unique || destination.route.len() == 1);

    let mapping = document.at(&level.at);
    found.sort_by_key(|it| mapping.and_then(|mapping| mapping.get(&it.route[0].name)).is_none());
    found
}

impl<'l> CandidateField<'l> {
    /// Looks up `key` in the message at the end of `route`.
    fn of(
        level: &'l EnclosingMapping,
        route: Vec<&'static FieldDescriptor>,
        key: &str,
    ) -> Option<CandidateField<'l>> {
        let message = route.last().map_or(Some(level.message), |field| field.message())?;
        Some(CandidateField {
            level,
            route,
            message,
            field: message.field(key)?,
            is_misspelt: false,
        })
    }

    /// Looks up `key` as another proxy's name for a field of the message at the end of `route`.
    fn of_alias(
        level: &'l EnclosingMapping,
        mut route: Vec<&'static FieldDescriptor>,
        key: &str,
    ) -> Option<CandidateField<'l>> {
        let mut message = route.last().map_or(Some(level.message), |field| field.message())?;
        let mut names = vocabulary::alias(message, key)?.split('.');
        let last = names.next_back()?;

        for name in names {
            let field = message.field(name)?;
            route.push(field);
            message = field.message()?;
        }
        CandidateField::of(level, route, last)
    }

    /// Returns the edits that move `value` to this field. `introduction` is the hint's words before
    /// the suggested YAML, such as "use". Without it, the problem keeps its own hint.
    ///
    /// The first edits also move unknown sibling keys that belong to the same message, because
    /// several wrongly indented lines are one mistake.
    fn edits(
        &self,
        document: &Tree,
        location: &ProblemLocation,
        value: Tree,
        introduction: Option<&str>,
    ) -> Vec<Edit> {
        // Choose what to move: the key with its misplaced siblings, or the key alone.
        let alone = vec![(self.field.name.clone(), value)];
        let companions = self.companions(document, location);
        let mut groups = vec![alone.clone()];
        if !companions.is_empty() {
            groups.insert(0, [alone, companions].concat());
        }

        // Choose how to merge it: into the existing list items, or appended.
        let mut placements = vec![MergeMode::Append];
        if self.has_items(document) {
            placements.insert(0, MergeMode::IntoItems);
        }

        // Build an edit for each combination.
        let mut edits = Vec::new();
        for entries in groups {
            let moved: Vec<String> = entries.iter().skip(1).map(|(key, _)| key.clone()).collect();
            let patch = self.route.iter().rev().fold(Tree::Map(entries), |inner, field| {
                let value = if field.repeated { Tree::List(vec![inner]) } else { inner };
                Tree::entry(&field.name, value)
            });

            for placement in &placements {
                let wording = introduction.map_or(Wording::Unchanged, |introduction| {
                    self.wording(location, introduction, *placement)
                });
                let removal = Edit::remove(location, wording).removing(&moved);
                edits.push(removal.adding(&self.level.at, patch.clone(), *placement));
            }
        }

        edits
    }

    /// Returns the location's siblings whose keys are unknown there, but valid in `self.message`.
    fn companions(&self, document: &Tree, location: &ProblemLocation) -> Vec<(String, Tree)> {
        let own = location.mapping();
        let Some(Tree::Map(entries)) = document.at(&own.at) else { return Vec::new() };

        let companion = |(key, value): &(String, Tree)| {
            if *key == location.key || *key == self.field.name || own.message.field(key).is_some() {
                return None;
            }
            let value = values::forms(self.message.field(key)?, value).into_iter().next()?;
            Some((key.clone(), value))
        };
        entries.iter().filter_map(companion).collect()
    }

    /// Whether this guess would move the unknown key into a filter's `when`.
    fn is_guessed_condition(&self) -> bool {
        self.route.iter().any(|field| field.name == "when")
    }

    /// Whether the way to the field leads through a list that already exists in the document.
    fn has_items(&self, document: &Tree) -> bool {
        let Some(list) = self.route.iter().position(|field| field.repeated) else { return false };
        document.at(&format!("{}{}", self.level.at, pointer(&self.route[..=list]))).is_some()
    }

    /// Words a hint that says where the key belongs. `introduction` precedes the suggested YAML.
    fn wording(
        &self,
        location: &ProblemLocation,
        introduction: &str,
        placement: MergeMode,
    ) -> Wording {
        let names: Vec<&str> = self.route.iter().map(|field| field.name.as_str()).collect();
        let route = names.join(".");

        // Point to the existing list items that the key belongs in.
        if placement == MergeMode::IntoItems {
            let is_list = self.route.last().is_some_and(|field| field.repeated);
            let entries = if is_list { "the entries of " } else { "" };
            return Wording::Around {
                before: format!("it belongs in {entries}{route}: {introduction} "),
                part: pointer(&self.route),
                after: " there".to_owned(),
            };
        }

        // Otherwise say what the key is called, or where it belongs.
        let location_text = if self.field.name != location.key {
            format!("the correct key is {}", self.field.name)
        } else if route.is_empty() {
            "this key belongs at an outer nesting level".to_owned()
        } else {
            format!("it belongs in {route}")
        };

        let is_elsewhere = self.level.at != location.mapping().at;
        let after =
            if is_elsewhere { format!(" next to {}", self.level.key) } else { String::new() };
        Wording::Around {
            before: format!("{location_text}: {introduction} "),
            part: String::new(),
            after,
        }
    }
}

/// The JSON pointer that follows these nested fields, through the first item of each list.
fn pointer(route: &[&FieldDescriptor]) -> String {
    let step = |field: &&FieldDescriptor| {
        format!("/{}{}", field.name, if field.repeated { "/0" } else { "" })
    };
    route.iter().map(step).collect()
}
