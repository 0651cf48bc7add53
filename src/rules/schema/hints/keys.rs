//! Guesses for an unknown key: another spelling, the name that another proxy has for a field, or a
//! field of another level.
//!
//! Only guesses, the likeliest first; the reader decides whether one holds.

use super::edit::{Edit, Placement, Wording};
use super::location::{Level, Location};
use super::{values, vocabulary};
use crate::schema::comments;
use crate::schema::descriptor::{Field, MessageType};
use crate::schema::problems::closest;
use crate::schema::tree::Tree;

/// How many levels further in a key is looked for.
const MAX_DEPTH: usize = 3;

/// Besides the outer mappings themselves, a key may be meant for these fields of theirs. Other
/// fields of outer mappings have keys of the same name by chance: `window` in a rate limit is not
/// meant for `retry.budget`.
const SHARED_FIELDS: [&str; 3] = ["match", "filters", "when"];

/// A field that a key may have been meant as.
struct Destination<'l> {
    /// The mapping at which the route begins.
    level: &'l Level,
    /// The fields that lead from there to `message`.
    route: Vec<&'static Field>,
    message: &'static MessageType,
    field: &'static Field,
    /// Whether the key is a misspelling of that of the field.
    is_misspelt: bool,
}

/// The edits that may correct the unknown key at this location.
pub(super) fn guesses(document: &Tree, location: &Location) -> Vec<Edit> {
    let own = location.mapping();
    let Some(value) = location.value(document) else { return Vec::new() };
    if vocabulary::advice(own.message, &location.key).is_some() {
        return Vec::new();
    }
    let mut edits = Vec::new();
    for patch in entries_in_place_of(own.message, &location.key, value) {
        let edit = Edit::remove(location, Wording::write());
        edits.push(edit.adding(&own.at, patch, Placement::Append));
    }
    let destinations = destinations(document, location);
    for destination in &destinations {
        for form in values::forms(destination.field, value) {
            let is_said = destination.is_misspelt && form == *value;
            let introduction = if is_said { None } else { Some("write") };
            edits.extend(destination.edits(document, location, form, introduction));
        }
    }
    // A key whose value is no condition is not meant as one, whatever its name.
    for destination in destinations.iter().filter(|it| !it.is_guessed_condition()) {
        let Some(example) = comments::field_example(destination.message, destination.field) else {
            continue;
        };
        let introduction = if destination.is_misspelt { None } else { Some("for example") };
        edits.extend(destination.edits(document, location, example, introduction));
    }
    edits
}

/// The entries that a key and its value may stand for, where the key is no name of one field.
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

fn destinations<'l>(document: &Tree, location: &'l Location) -> Vec<Destination<'l>> {
    let (own, key) = (location.mapping(), location.key.as_str());
    let mut found = Vec::new();
    found.extend(Destination::of_alias(own, Vec::new(), key));
    if let Some(close) = closest(key, &own.message.keys()) {
        let destination = Destination::of(own, Vec::new(), close);
        found.extend(destination.map(|it| Destination { is_misspelt: true, ..it }));
    }
    found.extend(further_in(document, own, key));
    for level in location.outer_mappings() {
        found.extend(Destination::of(level, Vec::new(), key));
        if own.message.declared().next().is_none() {
            // Whatever stands in a message without fields is meant for the mapping around it.
            found.extend(Destination::of_alias(level, Vec::new(), key));
        }
        for field in SHARED_FIELDS.iter().filter_map(|name| level.message.field(name)) {
            found.extend(Destination::of(level, vec![field], key));
        }
    }
    for level in [own].into_iter().chain(location.outer_mappings()) {
        if let Some(filters) = level.message.field("filters") {
            found.extend(Destination::of_alias(level, vec![filters], key));
        }
    }
    found
}

/// The fields with this name inside a mapping: one level further in, or deeper if the name means
/// the same everywhere. Those inside keys that the mapping has come first.
fn further_in<'l>(document: &Tree, level: &'l Level, key: &str) -> Vec<Destination<'l>> {
    let mut found = Vec::new();
    let mut routes = vec![(Vec::new(), level.message)];
    for _ in 0..MAX_DEPTH {
        let mut longer = Vec::new();
        for (route, message) in &routes {
            for field in message.in_order() {
                let Some(inner) = field.message() else { continue };
                let route = [&route[..], &[field]].concat();
                found.extend(Destination::of(level, route.clone(), key));
                longer.push((route, inner));
            }
        }
        routes = longer;
    }
    let meaning = |destination: &Destination<'_>| vocabulary::name_of(destination.message);
    let is_unique = found.windows(2).all(|pair| meaning(&pair[0]) == meaning(&pair[1]));
    found.retain(|destination| is_unique || destination.route.len() == 1);
    let mapping = document.at(&level.at);
    found.sort_by_key(|it| mapping.and_then(|mapping| mapping.get(&it.route[0].name)).is_none());
    found
}

impl<'l> Destination<'l> {
    /// The field with this name at the end of the route, if there is one.
    fn of(level: &'l Level, route: Vec<&'static Field>, key: &str) -> Option<Destination<'l>> {
        let message = route.last().map_or(Some(level.message), |field| field.message())?;
        Some(Destination { level, route, message, field: message.field(key)?, is_misspelt: false })
    }

    /// The field that another proxy has this name for, at the end of the route.
    fn of_alias(
        level: &'l Level,
        mut route: Vec<&'static Field>,
        key: &str,
    ) -> Option<Destination<'l>> {
        let mut message = route.last().map_or(Some(level.message), |field| field.message())?;
        let mut names = vocabulary::alias(message, key)?.split('.');
        let last = names.next_back()?;
        for name in names {
            let field = message.field(name)?;
            route.push(field);
            message = field.message()?;
        }
        Destination::of(level, route, last)
    }

    /// The edits that put this value here. The first ones take along the unknown keys beside the
    /// location that belong here, too: lines that are indented wrongly are one mistake. Without an
    /// `introduction`, the hint of the problem stays.
    fn edits(
        &self,
        document: &Tree,
        location: &Location,
        value: Tree,
        introduction: Option<&str>,
    ) -> Vec<Edit> {
        let alone = vec![(self.field.name.clone(), value)];
        let companions = self.companions(document, location);
        let mut groups = vec![alone.clone()];
        if !companions.is_empty() {
            groups.insert(0, [alone, companions].concat());
        }
        let mut placements = vec![Placement::Append];
        if self.has_items(document) {
            placements.insert(0, Placement::IntoItems);
        }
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

    /// The other unknown keys beside the location that are fields here, with their values.
    fn companions(&self, document: &Tree, location: &Location) -> Vec<(String, Tree)> {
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

    /// Whether only the name of the key suggests that it is a condition of a filter.
    fn is_guessed_condition(&self) -> bool {
        self.route.iter().any(|field| field.name == "when")
    }

    /// Whether the route leads through a list that has items already.
    fn has_items(&self, document: &Tree) -> bool {
        let Some(list) = self.route.iter().position(|field| field.repeated) else { return false };
        document.at(&format!("{}{}", self.level.at, pointer(&self.route[..=list]))).is_some()
    }

    /// Says where the key belongs; `introduction` stands before what is to be written.
    fn wording(&self, location: &Location, introduction: &str, placement: Placement) -> Wording {
        let names: Vec<&str> = self.route.iter().map(|field| field.name.as_str()).collect();
        let route = names.join(".");
        if placement == Placement::IntoItems {
            let is_list = self.route.last().is_some_and(|field| field.repeated);
            let entries = if is_list { "the entries of " } else { "" };
            return Wording::Around {
                before: format!("it belongs in {entries}{route}: {introduction} "),
                part: pointer(&self.route),
                after: " there".to_owned(),
            };
        }
        let location_text = if self.field.name != location.key {
            format!("it is called {}", self.field.name)
        } else if route.is_empty() {
            "it belongs further out".to_owned()
        } else {
            format!("it belongs in {route}")
        };
        let is_elsewhere = self.level.at != location.mapping().at;
        let after =
            if is_elsewhere { format!(" beside {}", self.level.key) } else { String::new() };
        Wording::Around {
            before: format!("{location_text}: {introduction} "),
            part: String::new(),
            after,
        }
    }
}

/// The JSON pointer along a route, through the first item of each list.
fn pointer(route: &[&Field]) -> String {
    let step =
        |field: &&Field| format!("/{}{}", field.name, if field.repeated { "/0" } else { "" });
    route.iter().map(step).collect()
}
