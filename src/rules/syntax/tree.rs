//! A parsed YAML or JSON document, before the schema is applied.
//!
//! Unlike `serde_json::Value`, a tree keeps the order of keys and every duplicate key, so that
//! validation can report duplicates. Invariant: a tree of rules is no deeper than `DOCUMENT_DEPTH`.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde::ser::{SerializeMap, SerializeSeq};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Number, Value};
use tradewind_model::limits::DOCUMENT_DEPTH;

use crate::syntax::problems::quoted;

/// The longest value that an error message shows in full.
const INLINE_BYTES: usize = 160;

/// A document or a part of one.
#[derive(Clone, Debug, PartialEq)]
pub enum Tree {
    Null,
    Flag(bool),
    Number(Number),
    Text(String),
    List(Vec<Tree>),
    /// A mapping with its entries in the written order, including duplicate keys.
    Map(Vec<(String, Tree)>),
}

impl Tree {
    /// Describes the value for an "expected …, found …" message.
    pub(crate) fn describe(&self) -> String {
        match self {
            Tree::Null => String::from("nothing"),
            Tree::Flag(flag) => flag.to_string(),
            Tree::Number(number) => format!("the number {number}"),
            Tree::Text(text) => format!("the string {}", quoted(text)),
            Tree::List(_) => String::from("a list"),
            Tree::Map(_) => String::from("a mapping"),
        }
    }

    pub(crate) fn text(text: &str) -> Tree {
        Tree::Text(text.to_owned())
    }

    /// A mapping with one entry.
    pub(crate) fn entry(key: &str, value: Tree) -> Tree {
        Tree::Map(vec![(key.to_owned(), value)])
    }

    pub(crate) fn is_scalar(&self) -> bool {
        matches!(self, Tree::Flag(_) | Tree::Number(_) | Tree::Text(_))
    }

    /// The value under a key, if this is a mapping.
    pub(crate) fn get(&self, key: &str) -> Option<&Tree> {
        let Tree::Map(entries) = self else { return None };
        entries.iter().find(|(name, _)| name == key).map(|(_, value)| value)
    }

    /// The value at a JSON pointer.
    pub(crate) fn at(&self, pointer: &str) -> Option<&Tree> {
        pointer_keys(pointer).try_fold(self, |tree, key| match tree {
            Tree::List(items) => items.get(key.parse::<usize>().ok()?),
            _ => tree.get(&key),
        })
    }

    pub(crate) fn at_mut(&mut self, pointer: &str) -> Option<&mut Tree> {
        pointer_keys(pointer).try_fold(self, |tree, key| match tree {
            Tree::List(items) => items.get_mut(key.parse::<usize>().ok()?),
            Tree::Map(entries) => entries.iter_mut().find(|it| it.0 == key).map(|it| &mut it.1),
            _ => None,
        })
    }

    /// The approximate size of the tree in memory, in bytes.
    pub(crate) fn size(&self) -> usize {
        let inside = match self {
            Tree::Text(text) => text.len(),
            Tree::List(items) => items.iter().map(Tree::size).sum(),
            Tree::Map(entries) => entries.iter().map(|(key, value)| key.len() + value.size()).sum(),
            _ => 0,
        };
        size_of::<Tree>() + inside
    }

    /// Formats the tree as one line of YAML for an error message. In a large tree, `…` replaces the
    /// later items and the innermost parts.
    pub(crate) fn inline(&self) -> String {
        let shorter = (1..=6).rev().map(|depth| self.shortened(depth, 2));
        let mut forms = [self.shortened(usize::MAX, usize::MAX)].into_iter().chain(shorter);
        forms.find(|shown| shown.len() <= INLINE_BYTES).unwrap_or_else(|| String::from("…"))
    }

    fn shortened(&self, depth: usize, width: usize) -> String {
        let joined = |parts: &mut dyn ExactSizeIterator<Item = String>| {
            let rest = (parts.len() > width).then(|| String::from("…"));
            parts.take(width).chain(rest).collect::<Vec<String>>().join(", ")
        };

        match self {
            Tree::Null => String::from("null"),
            Tree::Flag(flag) => flag.to_string(),
            Tree::Number(number) => number.to_string(),
            _ if depth == 0 => String::from("…"),
            Tree::Text(text) => quoted(text),
            Tree::List(items) => {
                format!("[{}]", joined(&mut items.iter().map(|it| it.shortened(depth - 1, width))))
            }
            Tree::Map(entries) if entries.is_empty() => String::from("{}"),
            Tree::Map(entries) => {
                let entry = |(key, value): &(String, Tree)| {
                    let is_plain = key.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
                    let key = if is_plain && !key.is_empty() { key.clone() } else { quoted(key) };
                    format!("{key}: {}", value.shortened(depth - 1, width))
                };
                format!("{{ {} }}", joined(&mut entries.iter().map(entry)))
            }
        }
    }
}

/// The keys and indexes of a JSON pointer (RFC 6901).
pub(crate) fn pointer_keys(pointer: &str) -> impl Iterator<Item = String> {
    pointer.split('/').skip(1).map(|key| key.replace("~1", "/").replace("~0", "~"))
}

impl From<&Value> for Tree {
    fn from(value: &Value) -> Tree {
        match value {
            Value::Null => Tree::Null,
            Value::Bool(flag) => Tree::Flag(*flag),
            Value::Number(number) => Tree::Number(number.clone()),
            Value::String(text) => Tree::text(text),
            Value::Array(items) => Tree::List(items.iter().map(Tree::from).collect()),
            Value::Object(entries) => {
                let entry = |(key, value): (&String, &Value)| (key.clone(), Tree::from(value));
                Tree::Map(entries.iter().map(entry).collect())
            }
        }
    }
}

impl From<Tree> for Value {
    fn from(tree: Tree) -> Value {
        match tree {
            Tree::Null => Value::Null,
            Tree::Flag(flag) => Value::Bool(flag),
            Tree::Number(number) => Value::Number(number),
            Tree::Text(text) => Value::String(text),
            Tree::List(items) => Value::Array(items.into_iter().map(Value::from).collect()),
            Tree::Map(entries) => {
                let entry = |(key, tree)| (key, Value::from(tree));
                Value::Object(entries.into_iter().map(entry).collect())
            }
        }
    }
}

impl Serialize for Tree {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Tree::Null => serializer.serialize_unit(),
            Tree::Flag(flag) => serializer.serialize_bool(*flag),
            Tree::Number(number) => number.serialize(serializer),
            Tree::Text(text) => serializer.serialize_str(text),
            Tree::List(items) => {
                let mut list = serializer.serialize_seq(Some(items.len()))?;
                for item in items {
                    list.serialize_element(item)?;
                }
                list.end()
            }
            Tree::Map(entries) => {
                let mut map = serializer.serialize_map(Some(entries.len()))?;
                for (key, value) in entries {
                    map.serialize_entry(key, value)?;
                }
                map.end()
            }
        }
    }
}

impl<'de> Deserialize<'de> for Tree {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Tree, D::Error> {
        TreeVisitor(DOCUMENT_DEPTH).deserialize(deserializer)
    }
}

/// A tree from a file that holds no rules. Only the parser limits its depth.
pub(crate) struct DeepTree(pub(crate) Tree);

impl<'de> Deserialize<'de> for DeepTree {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<DeepTree, D::Error> {
        TreeVisitor(usize::MAX).deserialize(deserializer).map(DeepTree)
    }
}

/// Deserialises a `Tree` with at most this many levels of nesting.
#[derive(Clone, Copy)]
struct TreeVisitor(usize);

impl TreeVisitor {
    fn below<E: Error>(self) -> Result<TreeVisitor, E> {
        let deeper = self.0.checked_sub(1).map(TreeVisitor);
        let limit = DOCUMENT_DEPTH;
        deeper.ok_or_else(|| E::custom(format_args!("nested more than {limit} levels deep")))
    }
}

impl<'de> DeserializeSeed<'de> for TreeVisitor {
    type Value = Tree;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Tree, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for TreeVisitor {
    type Value = Tree;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E: Error>(self) -> Result<Tree, E> {
        Ok(Tree::Null)
    }

    fn visit_none<E: Error>(self) -> Result<Tree, E> {
        Ok(Tree::Null)
    }

    fn visit_bool<E: Error>(self, flag: bool) -> Result<Tree, E> {
        Ok(Tree::Flag(flag))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Tree, E> {
        Ok(Tree::Number(Number::from(number)))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Tree, E> {
        Ok(Tree::Number(Number::from(number)))
    }

    fn visit_u128<E: Error>(self, number: u128) -> Result<Tree, E> {
        self.visit_f64(number as f64)
    }

    fn visit_i128<E: Error>(self, number: i128) -> Result<Tree, E> {
        self.visit_f64(number as f64)
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<Tree, E> {
        Number::from_f64(number)
            .map(Tree::Number)
            .ok_or_else(|| E::custom("numbers must be finite"))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Tree, E> {
        Ok(Tree::text(text))
    }

    fn visit_string<E: Error>(self, text: String) -> Result<Tree, E> {
        Ok(Tree::Text(text))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Tree, A::Error> {
        let below = self.below()?;
        let mut list = Vec::new();
        while let Some(item) = items.next_element_seed(below)? {
            list.push(item);
        }
        Ok(Tree::List(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Tree, A::Error> {
        let below = self.below()?;
        let mut map = Vec::new();
        while let Some(key) = entries.next_key::<String>()? {
            map.push((key, entries.next_value_seed(below)?));
        }
        Ok(Tree::Map(map))
    }
}
