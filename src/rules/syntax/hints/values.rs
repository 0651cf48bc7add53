//! Guesses for a value of the wrong type, which convert it to the type of its field.
//!
//! The likeliest guess comes first. The caller checks each guess by validating the edited document.

use super::edit::{Edit, Wording};
use super::location::ProblemLocation;
use super::vocabulary;
use crate::syntax::descriptor::{FieldDescriptor, FieldKind, MESSAGES, MessageType};
use crate::syntax::tree::Tree;
use crate::syntax::{comments, variable};

/// The size of the largest value for which conversions are guessed. It is limited because each
/// guess holds a copy, but the longest valid list of addresses still fits.
const MAX_VALUE_BYTES: usize = 64 << 10;

/// The edits that may correct the value at this location.
pub(super) fn guesses(document: &Tree, location: &ProblemLocation) -> Vec<Edit> {
    let Some(field) = location.field() else { return Vec::new() };
    let Some(value) = location.value(document) else { return Vec::new() };
    if is_explained(location, field, value) {
        return Vec::new();
    }

    let forms = if location.index.is_some() { single(field, value) } else { forms(field, value) };
    // A filter that is given only by its name gets example settings.
    let has_settings = matches!(value, Tree::Map(_)) || field.name != "filters";
    let wording = if has_settings { Wording::write() } else { Wording::example() };
    let edit = |form| Edit::replace(location, form, wording.clone());
    let mut edits: Vec<Edit> = forms.into_iter().map(edit).collect();

    if location.index.is_none() && (*value == Tree::Null || is_switched_off(field, value)) {
        let example = example(document, location).and_then(|example| example.hint());
        let words = match example {
            Some(example) if *value == Tree::Null => {
                format!("omit this key, or set a value: {example}")
            }
            _ => "omit this key".to_owned(),
        };
        edits.push(Edit::remove(location, Wording::Fixed(words)));
    }

    if advice(location, field, value).is_none() {
        edits.extend(example(document, location));
    }
    edits
}

/// The hint for a value that no guess corrects.
pub(super) fn general_hint(document: &Tree, location: &ProblemLocation) -> Option<String> {
    let field = location.field()?;
    let value = location.value(document)?;
    if is_explained(location, field, value) {
        return None;
    }

    match advice(location, field, value) {
        Some(advice) => Some(advice.to_owned()),
        None => example(document, location)?.hint(),
    }
}

/// Returns the edit that replaces the value at the location with the field's example.
pub(super) fn example(document: &Tree, location: &ProblemLocation) -> Option<Edit> {
    let mut example = comments::field_example(location.mapping().message, location.field()?)?;
    if location.index.is_some() {
        example = example.at("/0")?.clone();
    }

    // If `{}` replaces `true` or an empty value, the hint says "use" instead of "for example",
    // because `{}` is the complete correction.
    let is_complete = example == Tree::Map(Vec::new())
        && location.value(document).is_some_and(|it| *it == Tree::Null || flag(it) == Some(true));
    let wording = if is_complete { Wording::write() } else { Wording::example() };
    Some(Edit::replace(location, example, wording))
}

/// Whether the problem already has a better hint from the parser of a text field, which knows the
/// field's units and keywords.
fn is_explained(location: &ProblemLocation, field: &FieldDescriptor, value: &Tree) -> bool {
    let is_one_text =
        matches!(field.kind, FieldKind::Text) && (!field.repeated || location.index.is_some());
    is_one_text && matches!(value, Tree::Number(_) | Tree::Flag(_))
}

/// Whether the value is `false` for a mapping whose presence enables a feature.
fn is_switched_off(field: &FieldDescriptor, value: &Tree) -> bool {
    field.optional && field.message().is_some() && flag(value) == Some(false)
}

fn advice(
    location: &ProblemLocation,
    field: &FieldDescriptor,
    value: &Tree,
) -> Option<&'static str> {
    let message = location.mapping().message;
    if message.name == "Filter" && is_switched_off(field, value) {
        return Some("remove this entry from `filters`");
    }
    vocabulary::value_advice(message, field)
}

/// Returns the possible conversions of a value to the type of `field`. A value that already has
/// that type is returned unchanged.
pub(super) fn forms(field: &FieldDescriptor, value: &Tree) -> Vec<Tree> {
    match (&field.kind, value) {
        _ if value.size() > MAX_VALUE_BYTES => vec![value.clone()],

        (FieldKind::Map(_), Tree::Map(_)) => vec![value.clone()],
        (FieldKind::Map(_), Tree::List(items)) => {
            items.iter().map(pair).collect::<Option<_>>().map(Tree::Map).into_iter().collect()
        }
        (FieldKind::Map(_), _) => {
            pair(value).map(|pair| Tree::Map(vec![pair])).into_iter().collect()
        }

        _ if !field.repeated => single(field, value),
        (_, Tree::List(items)) => lists(field, items),
        (_, Tree::Map(entries)) => {
            let is_headers = field.message().is_some_and(|inner| inner.name == "Header");
            let item = |(key, value): &(String, Tree)| {
                if is_headers { header(key, value) } else { Tree::entry(key, value.clone()) }
            };
            let each: Vec<Tree> = entries.iter().map(item).collect();
            [lists(field, std::slice::from_ref(value)), lists(field, &each)].concat()
        }
        (_, Tree::Text(text)) if text.contains([',', ' ']) => {
            let words = text.split([',', ' ']).filter(|word| !word.is_empty());
            let words: Vec<Tree> = words.map(Tree::text).collect();
            [lists(field, &words), lists(field, std::slice::from_ref(value))].concat()
        }
        _ => lists(field, std::slice::from_ref(value)),
    }
}

/// Returns the possible conversions of `items` for a list field: a list with one mapping that holds
/// them all, or a list with each item converted.
fn lists(field: &FieldDescriptor, items: &[Tree]) -> Vec<Tree> {
    let mut lists = Vec::new();
    if let Some(inner) = field.message()
        && !items.is_empty()
        && items.iter().all(Tree::is_scalar)
    {
        let together = mappings(inner, &Tree::List(items.to_vec()));
        lists.extend(together.into_iter().map(|mapping| Tree::List(vec![mapping])));
    }

    let each = items.iter().map(|item| single(field, item).into_iter().next());
    lists.extend(each.collect::<Option<_>>().map(Tree::List));
    lists
}

/// Returns the possible conversions of a value to one item of the field's type.
fn single(field: &FieldDescriptor, value: &Tree) -> Vec<Tree> {
    let mut forms = match (&field.kind, value) {
        (FieldKind::Text, Tree::Text(_)) | (FieldKind::Number, Tree::Number(_)) => {
            vec![value.clone()]
        }
        (FieldKind::Message(inner), Tree::Map(entries)) => {
            let entries = entries.iter().map(|entry| converted(MESSAGES.at(*inner), entry));
            vec![Tree::Map(entries.collect())]
        }
        (FieldKind::Text, Tree::Number(number)) => vec![Tree::Text(number.to_string())],
        // Without quotes, YAML reads the template {host} as a mapping.
        (FieldKind::Text, Tree::Map(entries)) => match &entries[..] {
            [(name, Tree::Null)] => vec![Tree::Text(format!("{{{name}}}"))],
            _ => Vec::new(),
        },
        (FieldKind::Number, Tree::Text(text)) => {
            text.parse().map(Tree::Number).into_iter().collect()
        }
        (FieldKind::Flag, _) => flag(value).map(Tree::Flag).into_iter().collect(),
        _ => field.message().map(|inner| mappings(inner, value)).unwrap_or_default(),
    };

    if let Tree::List(items) = value
        && let [only] = &items[..]
    {
        forms.extend(single(field, only));
    }
    forms
}

/// Converts an entry to the key and type of its field in `message`. Returns the entry unchanged if
/// that is not possible.
fn converted(message: &MessageType, (key, value): &(String, Tree)) -> (String, Tree) {
    let field = message.field(key).or_else(|| message.field(vocabulary::alias(message, key)?));
    let form = |field: &FieldDescriptor| {
        Some((field.name.clone(), forms(field, value).into_iter().next()?))
    };
    field.and_then(form).unwrap_or_else(|| (key.clone(), value.clone()))
}

/// The mappings that a scalar or a list may be short for. For a target, for example, a bare URL is
/// short for `{ url: … }`.
pub(super) fn mappings(message: &MessageType, value: &Tree) -> Vec<Tree> {
    // Parse the short forms that particular messages have in other proxies.
    let mut found = Vec::new();
    if let Tree::Text(text) = value {
        found.extend(match message.name.as_str() {
            "Filter" => named_filter(message, text),
            "Header" => pair(value).map(|(name, value)| header(&name, &value)),
            "PathMatch" => text.strip_suffix("/*").map(|prefix| {
                Tree::entry("prefix", Tree::text(if prefix.is_empty() { "/" } else { prefix }))
            }),
            "Redirect" => redirect_to(text),
            _ => None,
        });
    }

    // Put the value under each field whose values look like it.
    let items = match value {
        Tree::List(items) => &items[..],
        one => std::slice::from_ref(one),
    };
    for (field, fits) in vocabulary::shorthands(message) {
        let is_meant = |item: &Tree| match item {
            Tree::Text(text) => flag(item).is_none() && fits(text),
            Tree::Number(_) => matches!(field.kind, FieldKind::Number) || field.name == "on",
            Tree::Map(_) => field.repeated,
            _ => false,
        };
        if !items.is_empty() && items.iter().all(is_meant) {
            found.extend(forms(field, value).into_iter().map(|it| Tree::entry(&field.name, it)));
        }
    }

    found
}

/// Expands a filter's bare name into the filter with example settings.
fn named_filter(filter: &MessageType, name: &str) -> Option<Tree> {
    let field = filter.field(vocabulary::alias(filter, name).unwrap_or(name))?;
    Some(Tree::entry(&field.name, comments::field_example(filter, field)?))
}

/// Converts a redirect as nginx and Caddy write it, such as `301 https://$host$request_uri`.
fn redirect_to(text: &str) -> Option<Tree> {
    // Split off the status, which may come before or after the URL.
    let mut entries = Vec::new();
    let (status, url) = match text.split_once(' ') {
        Some((status, url)) if !status.contains('/') => (Some(status), url),
        Some((url, status)) => (Some(status), url),
        None => (None, text),
    };
    let (scheme, rest) = url.split_once("://")?;

    // Set the scheme and the host, unless they are variables for the request's own.
    let is_requested = |text: &str, value: &str| {
        variable::find(text).is_some_and(|it| it.written == text && it.same == Some(value))
    };
    if !is_requested(scheme, "scheme") {
        entries.push(("scheme", Tree::text(scheme)));
    }

    // A redirect keeps the requested path and query by default, so these variables are dropped.
    let rest =
        ["$request_uri", "{uri}"].iter().find_map(|it| rest.strip_suffix(it)).unwrap_or(rest);
    let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    if !is_requested(host, "host") {
        entries.push(("host", Tree::text(host)));
    }

    // Give up if the path is not fixed text.
    if variable::find(path).is_some() || (!path.is_empty() && !url.ends_with(path)) {
        return None;
    }
    if !path.is_empty() {
        entries.push(("path", Tree::text(path)));
    }

    if let Some(status) = status {
        let status = if status == "permanent" { "301" } else { status };
        entries.push(("status", Tree::Number(status.parse().ok()?)));
    }

    Some(Tree::Map(entries.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()))
}

/// Parses a name and a value from `a: b`, `a=b`, `{ a: b }` or `{ name: a, value: b }`.
fn pair(item: &Tree) -> Option<(String, Tree)> {
    if let (Some(Tree::Text(name)), Some(value)) = (item.get("name"), item.get("value")) {
        return Some((name.clone(), value.clone()));
    }

    match item {
        Tree::Text(text) => {
            let (name, value) = text.split_once([':', '='])?;
            Some((name.trim().to_owned(), Tree::text(value.trim())))
        }
        Tree::Map(entries) if entries.len() == 1 => entries.first().cloned(),
        _ => None,
    }
}

/// Builds a `{ name, value }` item for the header lists `set` and `add`.
pub(super) fn header(name: &str, value: &Tree) -> Tree {
    let value = match value {
        Tree::Number(number) => Tree::Text(number.to_string()),
        Tree::Flag(flag) => Tree::Text(flag.to_string()),
        other => other.clone(),
    };
    Tree::Map(vec![("name".to_owned(), Tree::text(name)), ("value".to_owned(), value)])
}

/// Parses a boolean, also in the spellings of other configuration formats.
fn flag(value: &Tree) -> Option<bool> {
    match value {
        Tree::Flag(flag) => Some(*flag),
        Tree::Number(number) => number.as_u64().filter(|it| *it <= 1).map(|it| it == 1),
        Tree::Text(text) => match text.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" => Some(true),
            "false" | "no" | "off" => Some(false),
            _ => None,
        },
        _ => None,
    }
}
