//! Typed access to the keys of a mapping in a document. All problems are recorded, not only the
//! first.
//!
//! The descriptor of the mapping's message defines the valid keys. Each value that is read is
//! replaced by its normal form, so that equal rules become equal documents and equal bytes.
//!
//! Invariant: if a key is present but a method returns no value for it, that method has recorded a
//! problem.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use tradewind_model::limits::SECTION_KEYS;

use crate::syntax::descriptor::{FieldDescriptor, MessageType};
use crate::syntax::empty_lists;
use crate::syntax::problems::{Findings, InvalidValue, ProblemCode, did_you_mean, quoted};
use crate::syntax::tree::Tree;

/// A value with a canonical spelling, its normal form.
pub trait Normal {
    /// Returns the canonical spelling, which parses back to the same value.
    fn normal(&self) -> Cow<'_, str>;
}

impl Normal for String {
    fn normal(&self) -> Cow<'_, str> {
        Cow::Borrowed(self)
    }
}

impl Normal for Arc<str> {
    fn normal(&self) -> Cow<'_, str> {
        Cow::Borrowed(self)
    }
}

impl Normal for &'static str {
    fn normal(&self) -> Cow<'_, str> {
        Cow::Borrowed(self)
    }
}

/// A mapping of a document that has been checked for unknown and duplicate keys.
pub(crate) struct Section<'a> {
    entries: &'a mut Vec<(String, Tree)>,
    /// The mapping's message type, or `None` if it was opened with `open_beside`.
    message: Option<&'static MessageType>,
    /// JSON pointer to the mapping.
    pub(crate) at: String,
}

impl<'a> Section<'a> {
    /// Opens a mapping as this message, and reports unknown and duplicate keys.
    pub(crate) fn open(
        tree: &'a mut Tree,
        at: String,
        message: &'static MessageType,
        findings: &mut Findings,
    ) -> Option<Section<'a>> {
        let known = |key: &str| message.field(key).is_some();
        let entries = checked_entries(tree, &at, &known, &|| message.keys(), findings)?;
        Some(Section { entries, message: Some(message), at })
    }

    /// Opens a mapping that may have these `keys`. The keys in `beside` are allowed too, but hints
    /// do not suggest them.
    pub(crate) fn open_beside(
        tree: &'a mut Tree,
        at: String,
        keys: &[&'static str],
        beside: &[&str],
        findings: &mut Findings,
    ) -> Option<Section<'a>> {
        let known = |key: &str| keys.contains(&key) || beside.contains(&key);
        let entries = checked_entries(tree, &at, &known, &|| keys.to_vec(), findings)?;
        Some(Section { entries, message: None, at })
    }

    /// Returns which of `keys` is present, and reports a problem unless it is exactly one.
    pub(crate) fn choice<'k>(&self, keys: &[&'k str], findings: &mut Findings) -> Option<&'k str> {
        findings.take(&self.at, self.chosen(keys))
    }

    /// Returns which of `keys` is present, or an error unless it is exactly one. Unlike `choice`,
    /// it reports nothing.
    pub(crate) fn chosen<'k>(&self, keys: &[&'k str]) -> Result<&'k str, InvalidValue> {
        let given: Vec<&str> = keys.iter().copied().filter(|key| self.has(key)).collect();
        let (code, detail) = match given[..] {
            [key] => return Ok(key),
            [] => (ProblemCode::Missing, format!("requires one of {}", keys.join(", "))),
            _ => (ProblemCode::Conflict, format!("only one of {} may be set", given.join(", "))),
        };
        Err(InvalidValue::new(detail).code(code))
    }

    /// Returns which field of the message is present, and reports a problem unless it is exactly
    /// one.
    pub(crate) fn only_field(&self, findings: &mut Findings) -> Option<&'static str> {
        self.choice(&self.message?.keys(), findings)
    }

    /// Reports a problem if none of the message's fields is present.
    pub(crate) fn require_any(&self, findings: &mut Findings) {
        let keys = self.message.map(MessageType::keys).unwrap_or_default();
        if !keys.iter().any(|key| self.has(key)) {
            let detail = format!("requires one of {}", keys.join(", "));
            findings.note(&self.at, ProblemCode::Missing, detail);
        }
    }

    /// JSON pointer to a key.
    pub(crate) fn pointer_to(&self, key: &str) -> String {
        pointer_to(&self.at, key)
    }

    pub(crate) fn has(&self, key: &str) -> bool {
        self.tree(key).is_some()
    }

    /// The names of the fields that are present, other than those in `except`.
    pub(crate) fn other_keys(&self, except: &[&str]) -> Vec<&'static str> {
        let mut keys = self.message.map(MessageType::keys).unwrap_or_default();
        keys.retain(|key| self.has(key) && !except.contains(key));
        keys
    }

    /// Whether the key has an empty list. A list of only invalid items is not empty, because those
    /// items are reported separately.
    pub(crate) fn has_empty_list(&self, key: &str) -> bool {
        matches!(self.tree(key), Some(Tree::List(items)) if items.is_empty())
    }

    /// Whether anything is written under the key, valid or not, except an empty list.
    pub(crate) fn has_content(&self, key: &str) -> bool {
        self.has(key) && !self.has_empty_list(key)
    }

    /// The raw value under the key.
    pub(crate) fn tree(&self, key: &str) -> Option<&Tree> {
        self.entries.iter().find(|(name, _)| name == key).map(|(_, tree)| tree)
    }

    pub(crate) fn tree_mut(&mut self, key: &str) -> Option<&mut Tree> {
        self.entries.iter_mut().find(|(name, _)| name == key).map(|(_, tree)| tree)
    }

    /// Reports a problem if the key is missing.
    pub(crate) fn require(&self, key: &str, findings: &mut Findings) {
        if !self.has(key) {
            findings.note(&self.pointer_to(key), ProblemCode::Missing, "is required");
        }
    }

    /// The text under the key, without parsing or normalising it.
    pub(crate) fn text(&self, key: &str, findings: &mut Findings) -> Option<&str> {
        let tree = self.tree(key)?;
        text(tree, &|| self.pointer_to(key), findings)
    }

    /// Parses the text under the key, and replaces it with its normal form.
    pub(crate) fn read<T: Normal>(
        &mut self,
        key: &str,
        parse: impl FnOnce(&str) -> Result<T, InvalidValue>,
        findings: &mut Findings,
    ) -> Option<T> {
        let (name, tree) = self.entries.iter_mut().find(|(name, _)| name == key)?;
        let at = || pointer_to(&self.at, name);
        let value = parsed(tree, &at, parse, findings)?;
        normalise(tree, &value);
        Some(value)
    }

    /// Reads the integer under the key, which must be within `range`.
    pub(crate) fn whole(
        &self,
        key: &str,
        range: RangeInclusive<u32>,
        findings: &mut Findings,
    ) -> Option<u32> {
        let tree = self.tree(key)?;
        let Tree::Number(number) = tree else {
            let mut error = wrong_type("a whole number", tree);
            if let Tree::Text(text) = tree
                && text.parse::<u32>().is_ok()
            {
                error = error.hint("remove the quotes");
            }
            findings.add(&self.pointer_to(key), error);
            return None;
        };

        let least = *range.start();
        let most = *range.end();
        let read = number
            .as_u64()
            .and_then(|number| u32::try_from(number).ok())
            .filter(|number| range.contains(number))
            .ok_or_else(|| {
                InvalidValue::new(format!("{number} is not a whole number from {least} to {most}"))
            });
        findings.take(&self.pointer_to(key), read)
    }

    /// The boolean under the key.
    pub(crate) fn flag(&self, key: &str, findings: &mut Findings) -> Option<bool> {
        match self.tree(key)? {
            Tree::Flag(flag) => Some(*flag),
            other => {
                findings.add(&self.pointer_to(key), wrong_type("true or false", other));
                None
            }
        }
    }

    /// Reads a flag that must be `true` if it is present.
    pub(crate) fn only_true(&self, key: &str, findings: &mut Findings) -> Option<()> {
        let flag = self.flag(key, findings)?;
        let error = InvalidValue::new("must be true if set").hint("omit this key");
        findings.take(&self.pointer_to(key), flag.then_some(()).ok_or(error))
    }

    /// The items of the list under the key, each with its JSON pointer. A missing key has no items.
    pub(crate) fn list(
        &mut self,
        key: &str,
        most: usize,
        findings: &mut Findings,
    ) -> Vec<(String, &mut Tree)> {
        if !self.has(key) || self.refuse_if_empty(key, findings) {
            return Vec::new();
        }
        let at = self.pointer_to(key);
        self.tree_mut(key).map_or_else(Vec::new, |tree| items_of(tree, &at, most, findings))
    }

    /// The mappings in the list under the key, to be opened one after another.
    pub(crate) fn elements(
        &mut self,
        key: &str,
        most: usize,
        findings: &mut Findings,
    ) -> Vec<Element<'_>> {
        let Some(message) = self.message_of(key) else { return Vec::new() };

        if let Some(Tree::List(items)) = self.tree(key)
            && items.len() > 1
            && items.iter().all(Tree::is_scalar)
        {
            // A list of scalars is reported as one mistake, however long it is.
            let detail =
                format!("expected a list of mappings, found {} in the list", items[0].describe());
            findings.note(&self.pointer_to(key), ProblemCode::WrongType, detail);
            return Vec::new();
        }

        let items = self.list(key, most, findings).into_iter();
        items.map(|(at, tree)| Element { at, tree, message }).collect()
    }

    /// Parses each text in the list under the key, and reports duplicates.
    pub(crate) fn read_list<T: PartialEq + Normal>(
        &mut self,
        key: &str,
        most: usize,
        parse: impl Fn(&str) -> Result<T, InvalidValue>,
        findings: &mut Findings,
    ) -> Vec<T> {
        read_items(self.list(key, most, findings), &parse, findings)
    }

    /// Like `read_list`, but also accepts integers as texts, such as `404` for `"404"`.
    pub(crate) fn read_words<T: PartialEq + Normal>(
        &mut self,
        key: &str,
        most: usize,
        parse: impl Fn(&str) -> Result<T, InvalidValue>,
        findings: &mut Findings,
    ) -> Vec<T> {
        if let Some(Tree::List(items)) = self.tree_mut(key) {
            for item in items {
                if let Tree::Number(number) = item
                    && number.is_u64()
                {
                    *item = Tree::Text(number.to_string());
                }
            }
        }

        self.read_list(key, most, parse, findings)
    }

    /// Parses a list of non-empty lists of texts. An inner list may also be written as its protobuf
    /// wrapper message.
    pub(crate) fn read_lists<T: PartialEq + Normal>(
        &mut self,
        key: &str,
        most_lists: usize,
        most_items: usize,
        parse: impl Fn(&str) -> Result<T, InvalidValue>,
        findings: &mut Findings,
    ) -> Vec<Vec<T>> {
        let Some(message) = self.message_of(key) else { return Vec::new() };
        let Some(field) = message.plain_list() else { return Vec::new() };

        // Report a flat list, and suggest the nested form.
        if let Some(Tree::List(items)) = self.tree(key)
            && let Some(scalar) = items.iter().find(|item| item.is_scalar())
        {
            let wrapped = |item: &Tree| match item {
                Tree::Text(_) => Tree::List(vec![item.clone()]),
                other => other.clone(),
            };
            let meant = Tree::List(items.iter().take(most_lists).map(wrapped).collect());
            let error = wrong_type("a list of lists", scalar);
            findings
                .add(&self.pointer_to(key), error.hint(format!("use {key}: {}", meant.inline())));
            return Vec::new();
        }

        // Read each inner list, unwrapping it first if it is written as a mapping.
        let mut lists = Vec::new();
        for (mut at, mut tree) in self.list(key, most_lists, findings) {
            if matches!(tree, Tree::Map(_)) {
                let Some(section) = Section::open(tree, at, message, findings) else { continue };
                section.require(&field.name, findings);
                at = section.pointer_to(&field.name);
                let Section { entries, .. } = section;
                let entry = entries.iter_mut().find(|(name, _)| *name == field.name);
                let Some((_, inner)) = entry else { continue };
                tree = inner;
            }

            if matches!(tree, Tree::List(items) if items.is_empty())
                && let Some(error) = empty_lists::refusal(message, &field.name, |_| false)
            {
                findings.add(&at, error);
            }
            lists.push(read_items(items_of(tree, &at, most_items, findings), &parse, findings));
        }

        lists
    }

    /// Parses the names and values of the mapping under the key. `what` is the noun for an entry in
    /// error messages.
    pub(crate) fn read_pairs(
        &mut self,
        key: &str,
        most: usize,
        what: &str,
        (parse_name, parse_value): (Parser, impl Fn(&str) -> Result<String, InvalidValue>),
        findings: &mut Findings,
    ) -> BTreeMap<String, String> {
        let mut pairs = BTreeMap::new();
        if !self.has(key) || self.refuse_if_empty(key, findings) {
            return pairs;
        }

        let at = self.pointer_to(key);
        let entries = match self.tree_mut(key) {
            Some(Tree::Map(entries)) => entries,
            Some(other) => {
                findings.add(&at, wrong_type("a mapping", other));
                return pairs;
            }
            None => return pairs,
        };
        if entries.len() > most {
            findings.add(&at, too_many(entries.len(), most));
            return pairs;
        }

        // Parse each entry, and write its normal form back into the document.
        for (written_name, tree) in entries {
            let at = pointer_to(&at, written_name);
            let name = findings.take(&at, parse_name(written_name));
            let value = parsed(tree, &|| at.clone(), &parse_value, findings);
            let (Some(name), Some(value)) = (name, value) else { continue };

            *written_name = name.clone();
            *tree = Tree::text(&value);
            if pairs.insert(name, value).is_some() {
                let detail = format!("duplicate {what}");
                findings.note(&at, ProblemCode::Duplicate, detail);
            }
        }

        pairs
    }

    /// Opens the mapping under the key as the field's message type.
    pub(crate) fn section(&mut self, key: &str, findings: &mut Findings) -> Option<Section<'_>> {
        if !self.has(key) {
            return None;
        }
        let message = self.message_of(key)?;
        let at = self.pointer_to(key);
        Section::open(self.tree_mut(key)?, at, message, findings)
    }

    /// Reports a list or a map that has no entries although it needs some, and returns whether it
    /// did. A key without a value is empty too, because a template's loop leaves that in YAML.
    fn refuse_if_empty(&self, key: &str, findings: &mut Findings) -> bool {
        let Some(message) = self.message else { return false };
        let is_list = || message.field(key).is_some_and(FieldDescriptor::is_list);
        let is_empty = match self.tree(key) {
            Some(Tree::Null) => true,
            Some(Tree::List(items)) => items.is_empty() && is_list(),
            Some(Tree::Map(entries)) => entries.is_empty() && !is_list(),
            _ => false,
        };
        if !is_empty {
            return false;
        }

        let Some(error) = empty_lists::refusal(message, key, |other| self.has(other)) else {
            return false;
        };
        findings.add(&self.pointer_to(key), error);
        true
    }

    fn message_of(&self, key: &str) -> Option<&'static MessageType> {
        self.message?.field(key)?.message()
    }
}

/// An item of a list that can be opened as a `Section`.
pub(crate) struct Element<'a> {
    at: String,
    tree: &'a mut Tree,
    message: &'static MessageType,
}

impl<'a> Element<'a> {
    pub(crate) fn open(self, findings: &mut Findings) -> Option<Section<'a>> {
        Section::open(self.tree, self.at, self.message, findings)
    }
}

/// Reads a text into its normal form.
pub(crate) type Parser = fn(&str) -> Result<String, InvalidValue>;

/// Appends a key to a JSON pointer (RFC 6901).
pub(crate) fn pointer_to(at: &str, key: &str) -> String {
    // This runs for every key of every rule, and `concat` is cheaper than `format!`.
    if key.contains(['~', '/']) {
        [at, "/", &key.replace('~', "~0").replace('/', "~1")].concat()
    } else {
        [at, "/", key].concat()
    }
}

/// The items of a list, each with its pointer.
fn items_of<'t>(
    tree: &'t mut Tree,
    at: &str,
    most: usize,
    findings: &mut Findings,
) -> Vec<(String, &'t mut Tree)> {
    let Tree::List(items) = tree else {
        findings.add(at, wrong_type("a list", tree));
        return Vec::new();
    };
    if items.len() > most {
        findings.add(at, too_many(items.len(), most));
        return Vec::new();
    }

    items.iter_mut().enumerate().map(|(index, item)| (format!("{at}/{index}"), item)).collect()
}

/// Parses and normalises each item, and reports duplicates.
fn read_items<T: PartialEq + Normal>(
    items: Vec<(String, &mut Tree)>,
    parse: &impl Fn(&str) -> Result<T, InvalidValue>,
    findings: &mut Findings,
) -> Vec<T> {
    let mut values = Vec::new();
    for (at, item) in items {
        let Some(value) = parsed(item, &|| at.clone(), parse, findings) else { continue };
        if let Tree::Text(written) = item
            && values.contains(&value)
        {
            let detail = format!("{} is listed twice", quoted(written));
            findings.note(&at, ProblemCode::Duplicate, detail);
        } else {
            normalise(item, &value);
            values.push(value);
        }
    }
    values
}

/// Returns the entries of a mapping, and reports unknown and duplicate keys.
fn checked_entries<'a>(
    tree: &'a mut Tree,
    at: &str,
    is_known: &dyn Fn(&str) -> bool,
    keys: &dyn Fn() -> Vec<&'static str>,
    findings: &mut Findings,
) -> Option<&'a mut Vec<(String, Tree)>> {
    let Tree::Map(entries) = tree else {
        findings.add(at, wrong_type("a mapping", tree));
        return None;
    };
    if entries.len() > SECTION_KEYS {
        findings.add(at, too_many(entries.len(), SECTION_KEYS));
        return None;
    }

    for (index, (key, _)) in entries.iter().enumerate() {
        if !is_known(key) {
            let error = unknown_key(key, &keys());
            findings.add(&pointer_to(at, key), error);
        } else if entries[..index].iter().any(|(earlier, _)| earlier == key) {
            findings.note(&pointer_to(at, key), ProblemCode::Duplicate, "duplicate key");
        }
    }

    Some(entries)
}

fn unknown_key(key: &str, keys: &[&str]) -> InvalidValue {
    let error =
        InvalidValue::new(format!("unknown key {}", quoted(key))).code(ProblemCode::UnknownKey);
    if keys.is_empty() {
        return error.hint("this mapping does not accept any keys; use {}");
    }

    let close = did_you_mean(key, keys).map(|hint| hint + " ").unwrap_or_default();
    error.hint(format!("{close}valid keys: {}", keys.join(", ")))
}

/// Replaces `tree` with the normal form of its parsed `value`, if they differ.
fn normalise(tree: &mut Tree, value: &impl Normal) {
    let normal = value.normal();
    if !matches!(tree, Tree::Text(written) if *written == normal) {
        *tree = Tree::Text(normal.into_owned());
    }
}

/// Parses a string value, and reports a wrong type or the parser's error.
fn parsed<T>(
    tree: &Tree,
    at: &dyn Fn() -> String,
    parse: impl FnOnce(&str) -> Result<T, InvalidValue>,
    findings: &mut Findings,
) -> Option<T> {
    if let Tree::Number(_) | Tree::Flag(_) = tree {
        match parse(&tree.inline()) {
            // The value would be invalid even in quotes, so report that mistake, such as a missing
            // unit.
            Err(error) => findings.add(&at(), error.code(ProblemCode::WrongType)),
            Ok(_) => _ = text(tree, at, findings),
        }
        return None;
    }

    parse(text(tree, at, findings)?).map_err(|error| findings.add(&at(), error)).ok()
}

/// Returns the value as text, or reports its wrong type.
fn text<'t>(tree: &'t Tree, at: &dyn Fn() -> String, findings: &mut Findings) -> Option<&'t str> {
    if let Tree::Text(text) = tree {
        return Some(text);
    }

    let mut error = wrong_type("a string", tree);
    if matches!(tree, Tree::Number(_) | Tree::Flag(_)) {
        error = error.hint("quote the value");
    }
    findings.add(&at(), error);
    None
}

fn wrong_type(wanted: &str, found: &Tree) -> InvalidValue {
    let error = InvalidValue::new(format!("expected {wanted}, found {}", found.describe()))
        .code(ProblemCode::WrongType);
    if *found == Tree::Null { error.hint("omit this key, or set a value") } else { error }
}

fn too_many(found: usize, most: usize) -> InvalidValue {
    InvalidValue::new(format!("found {found} entries, but at most {most} are allowed"))
        .code(ProblemCode::TooLarge)
}
