//! Decodes protobuf messages into documents, and encodes documents into canonical bytes.
//!
//! Both directions follow the descriptors, so no field can be forgotten. This module knows only the
//! types of fields, and `Section` validates their values.
//!
//! Invariants:
//! - Equal documents encode to equal bytes, which are the bytes that prost produces.
//! - Decoding the output of `encode` and encoding it again yields the same bytes.

use std::borrow::Cow;
use std::collections::BTreeMap;

use prost::encoding::{encode_varint, encoded_len_varint};
use serde_json::Number;

use crate::syntax::descriptor::{FieldDescriptor, FieldKind, MESSAGES, MessageType, WireValue};
use crate::syntax::tree::Tree;

/// Why bytes are not a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MalformedMessage(&'static str);

impl std::fmt::Display for MalformedMessage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.0)
    }
}

/// The value of one field while its message is being decoded.
enum Value<'b> {
    One(Tree),
    List(Vec<Tree>),
    Map(BTreeMap<String, Tree>),
    /// The bytes of a nested message, which protobuf allows to be split over several occurrences.
    Inner(&'static MessageType, Cow<'b, [u8]>),
}

/// Decodes a message into a document with the fields that are present, in declaration order.
/// Unknown fields are ignored.
pub(crate) fn decode(message: &MessageType, bytes: &[u8]) -> Result<Tree, MalformedMessage> {
    // Collect the values of each field, which may occur several times.
    let mut given: BTreeMap<usize, (&FieldDescriptor, Value<'_>)> = BTreeMap::new();
    let mut fields = message.fields(bytes);
    for (field, content) in fields.by_ref() {
        let Ok(field) = field else { continue };
        let held = given.entry(field.position);

        match (&field.kind, content) {
            (FieldKind::Map(entry), WireValue::Bytes(bytes)) => {
                let (key, value) = map_entry(decode(MESSAGES.at(*entry), bytes)?);
                let held = held.or_insert_with(|| (field, Value::Map(BTreeMap::new())));
                if let Value::Map(entries) = &mut held.1 {
                    entries.insert(key, value);
                }
            }

            (FieldKind::Message(inner), WireValue::Bytes(bytes)) if !field.repeated => {
                let inner = MESSAGES.at(*inner);
                let nothing = || (field, Value::Inner(inner, Cow::Borrowed(&[])));
                if let Value::Inner(_, before) = &mut held.or_insert_with(nothing).1 {
                    if before.is_empty() {
                        *before = Cow::Borrowed(bytes);
                    } else {
                        before.to_mut().extend_from_slice(bytes);
                    }
                }
            }

            (kind, content) => {
                let value = single(kind, content)?;
                if !field.repeated && !field.optional && is_default(&value) {
                    // Remove the field, because in protobuf a default value means "absent" and
                    // overrides earlier values.
                    given.remove(&field.position);
                } else if !field.repeated {
                    given.insert(field.position, (field, Value::One(value)));
                } else if let Value::List(items) =
                    &mut held.or_insert_with(|| (field, Value::List(Vec::new()))).1
                {
                    items.push(value);
                }
            }
        }
    }

    if !fields.is_complete() {
        return Err(MalformedMessage("the data is truncated or is not a protobuf message"));
    }

    // Convert the values to a tree, decoding nested messages.
    let mut entries = Vec::with_capacity(given.len());
    for (field, value) in given.into_values() {
        let tree = match value {
            Value::One(tree) => tree,
            Value::List(items) => Tree::List(items),
            Value::Map(entries) => Tree::Map(entries.into_iter().collect()),
            Value::Inner(inner, bytes) => decode(inner, &bytes)?,
        };
        entries.push((field.name.clone(), tree));
    }

    // Adapt the messages that documents write differently.
    if message.plain_list().is_some() {
        return Ok(entries.pop().map_or(Tree::List(Vec::new()), |(_, list)| list));
    }
    if message.name == "Header" && !entries.iter().any(|(key, _)| key != "name") {
        // Restore a header's empty value, which protobuf omits.
        entries.push((String::from("value"), Tree::text("")));
    }
    Ok(Tree::Map(entries))
}

/// Whether an encoded message, or a message nested in it, has a string field with a wanted name.
pub(crate) fn has_text(
    message: &MessageType,
    bytes: &[u8],
    is_wanted: &dyn Fn(&str) -> bool,
) -> bool {
    message.fields(bytes).any(|(field, content)| match (field.map(|it| (&it.kind, it)), content) {
        (Ok((FieldKind::Text, field)), _) => is_wanted(&field.name),
        (Ok((FieldKind::Message(inner), _)), WireValue::Bytes(bytes)) => {
            has_text(MESSAGES.at(*inner), bytes, is_wanted)
        }
        _ => false,
    })
}

/// Encodes a document as this message. Values that do not fit their fields are skipped, because
/// validation has already reported them.
pub(crate) fn encode(message: &MessageType, document: &Tree) -> Vec<u8> {
    let mut bytes = Vec::new();
    if let (Tree::List(items), Some(field)) = (document, message.plain_list()) {
        for item in items {
            put(field, item, true, &mut bytes);
        }
    }

    let Tree::Map(entries) = document else { return bytes };
    for field in message.declared() {
        let Some((_, tree)) = entries.iter().find(|(key, _)| *key == field.name) else { continue };
        match tree {
            Tree::Map(entries) if matches!(field.kind, FieldKind::Map(_)) => {
                put_map(field.number, entries, &mut bytes);
            }
            Tree::List(items) if field.repeated => {
                for item in items {
                    put(field, item, true, &mut bytes);
                }
            }
            tree if !field.repeated => put(field, tree, field.optional, &mut bytes),
            _ => {}
        }
    }

    bytes
}

/// Encodes a map of strings, sorted by key so that the bytes are canonical.
fn put_map(field_number: u32, entries: &[(String, Tree)], out: &mut Vec<u8>) {
    let mut sorted: Vec<&(String, Tree)> = entries.iter().collect();
    sorted.sort_by(|one, other| one.0.cmp(&other.0));

    for (key, value) in sorted {
        let mut entry = Vec::new();
        for (number, text) in [(1, key.as_str()), (2, text_of(value))] {
            if !text.is_empty() {
                put_bytes(number, text.as_bytes(), &mut entry);
            }
        }
        put_bytes(field_number, &entry, out);
    }
}

/// Encodes one value. An empty or zero value is written only with `keep_empty`.
fn put(field: &FieldDescriptor, value: &Tree, keep_empty: bool, out: &mut Vec<u8>) {
    let number = match (&field.kind, value) {
        (FieldKind::Text, Tree::Text(text)) => {
            if keep_empty || !text.is_empty() {
                put_bytes(field.number, text.as_bytes(), out);
            }
            return;
        }
        (FieldKind::Message(inner), Tree::Map(_) | Tree::List(_)) => {
            let inner = encode(MESSAGES.at(*inner), value);
            if keep_empty || !inner.is_empty() {
                put_bytes(field.number, &inner, out);
            }
            return;
        }
        (FieldKind::Number, Tree::Number(number)) => number.as_u64().unwrap_or_default(),
        (FieldKind::Flag, Tree::Flag(flag)) => u64::from(*flag),
        _ => return,
    };

    if keep_empty || number != 0 {
        encode_varint(u64::from(field.number) << 3, out);
        encode_varint(number, out);
    }
}

fn put_bytes(number: u32, content: &[u8], out: &mut Vec<u8>) {
    let length = content.len() as u64;
    out.reserve(content.len() + encoded_len_varint(length) + 2);
    encode_varint(u64::from(number) << 3 | 2, out);
    encode_varint(length, out);
    out.extend_from_slice(content);
}

fn single(kind: &FieldKind, content: WireValue<'_>) -> Result<Tree, MalformedMessage> {
    match (kind, content) {
        (FieldKind::Text, WireValue::Bytes(text)) => match std::str::from_utf8(text) {
            Ok(text) => Ok(Tree::text(text)),
            Err(_) => Err(MalformedMessage("a string is not valid UTF-8")),
        },
        // As in protobuf, a number is cut to its lower 32 bits, and any flag other than 0 is true.
        (FieldKind::Number, WireValue::Number(number)) => {
            Ok(Tree::Number(Number::from(number as u32)))
        }
        (FieldKind::Flag, WireValue::Number(flag)) => Ok(Tree::Flag(flag != 0)),
        (FieldKind::Message(inner), WireValue::Bytes(bytes)) => decode(MESSAGES.at(*inner), bytes),
        _ => Err(MalformedMessage("a field has an unexpected type")),
    }
}

fn is_default(value: &Tree) -> bool {
    match value {
        Tree::Text(text) => text.is_empty(),
        Tree::Number(number) => number.as_u64() == Some(0),
        Tree::Flag(flag) => !flag,
        _ => false,
    }
}

/// Returns the key and value of a decoded map entry. Either may be missing, because protobuf omits
/// empty strings.
fn map_entry(entry: Tree) -> (String, Tree) {
    let Tree::Map(mut fields) = entry else { return (String::new(), Tree::text("")) };
    let mut take = |name: &str| {
        let at = fields.iter().position(|(key, _)| key == name)?;
        Some(fields.swap_remove(at).1)
    };

    let key = match take("key") {
        Some(Tree::Text(key)) => key,
        _ => String::new(),
    };
    (key, take("value").unwrap_or_else(|| Tree::text("")))
}

fn text_of(tree: &Tree) -> &str {
    if let Tree::Text(text) = tree { text } else { "" }
}
