//! Protobuf reflection: the message types of `proto/`, and an iterator over encoded fields.
//!
//! The descriptors are the only list of the fields that a rule can have. Parsing, display,
//! encoding, documentation and tests all follow them.
//!
//! `MessageType::fields` does not validate: it stops at malformed bytes, which decoding then
//! reports.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use prost::Message;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorSet};
use tradewind_proto::v1::DESCRIPTORS;

/// The descriptor of a protobuf message.
pub struct MessageType {
    /// The message's name without its package.
    pub(crate) name: String,
    /// The fields by their protobuf number.
    fields: BTreeMap<u64, FieldDescriptor>,
}

/// A field as its message declares it.
pub struct FieldDescriptor {
    pub number: u32,
    /// The field's key in JSON and YAML.
    pub name: String,
    /// The field's index in the declaration order of its message.
    pub(crate) position: usize,
    /// Whether the field is a list or a map.
    pub(crate) repeated: bool,
    /// Whether the field is declared `optional`, so that an empty value differs from a missing one.
    pub(crate) optional: bool,
    pub(crate) kind: FieldKind,
}

/// The type of a field's value.
pub(crate) enum FieldKind {
    Text,
    Number,
    Flag,
    /// A message, with the index of its type in `MESSAGES`.
    Message(usize),
    /// A map from strings to strings, with the index of its entry type in `MESSAGES`.
    Map(usize),
    /// A type that rules do not use.
    Other,
}

/// The value of one field in an encoded message.
pub enum WireValue<'b> {
    Number(u64),
    /// A text or a message.
    Bytes(&'b [u8]),
}

/// The descriptors of all messages in `proto/`.
pub(crate) static MESSAGES: LazyLock<Messages> = LazyLock::new(Messages::read);

/// The descriptor of `Rule`, which has an id and the data.
pub(crate) fn rule() -> &'static MessageType {
    MESSAGES.named("Rule").expect("the build describes its own messages")
}

/// The descriptor of `RuleData`, which has everything about a rule except its id and version.
pub fn rule_data() -> &'static MessageType {
    MESSAGES.named("RuleData").expect("the build describes its own messages")
}

/// Message descriptors, which can be looked up by index or by full name.
pub(crate) struct Messages {
    types: Vec<MessageType>,
    indexes: BTreeMap<String, usize>,
}

impl Messages {
    fn read() -> Messages {
        // Decoding should not fail, because the build generates these bytes. If it did, every field
        // would be unknown.
        let files = FileDescriptorSet::decode(DESCRIPTORS).unwrap_or_default().file;
        let mut found = Vec::new();
        for file in &files {
            for message in &file.message_type {
                collect(&format!(".{}", file.package()), message, &mut found);
            }
        }

        let indexes: BTreeMap<String, usize> =
            found.iter().enumerate().map(|(index, (name, _))| (name.clone(), index)).collect();
        let is_map = |name: &str| {
            let message = indexes.get(name).map(|index| found[*index].1);
            message.and_then(|message| message.options.as_ref()).is_some_and(|it| it.map_entry())
        };

        let types = found.iter().map(|(_, message)| {
            let fields = message.field.iter().enumerate().filter_map(|(position, field)| {
                let number = u32::try_from(field.number()).ok()?;
                let declared = FieldDescriptor::of(field, number, position, &indexes, &is_map);
                Some((u64::from(number), declared))
            });
            MessageType { name: message.name().to_owned(), fields: fields.collect() }
        });

        Messages { types: types.collect(), indexes }
    }

    /// The message with this name in `tradewind.v1`.
    pub(crate) fn named(&self, name: &str) -> Option<&MessageType> {
        self.indexes.get(&format!(".tradewind.v1.{name}")).map(|index| &self.types[*index])
    }

    pub(crate) fn at(&self, index: usize) -> &MessageType {
        &self.types[index]
    }
}

impl MessageType {
    /// The message's fields, ordered by number.
    pub(crate) fn declared(&self) -> impl Iterator<Item = &FieldDescriptor> {
        self.fields.values()
    }

    pub fn field(&self, name: &str) -> Option<&FieldDescriptor> {
        self.declared().find(|field| field.name == name)
    }

    /// Returns the only field of a message that just wraps a list. Protobuf needs such a wrapper
    /// for a list of lists, whereas documents have the plain list.
    pub(crate) fn plain_list(&self) -> Option<&FieldDescriptor> {
        if self.name == "RegionStep" { self.declared().next() } else { None }
    }

    /// The message's fields in declaration order.
    pub(crate) fn in_order(&self) -> Vec<&FieldDescriptor> {
        let mut fields: Vec<&FieldDescriptor> = self.declared().collect();
        fields.sort_unstable_by_key(|field| field.position);
        fields
    }

    /// The names of the message's fields in declaration order.
    pub fn keys(&self) -> Vec<&str> {
        self.in_order().into_iter().map(|field| field.name.as_str()).collect()
    }

    /// Iterates over the fields of an encoded message in wire order. A field that this release does
    /// not know is yielded as `Err` with its number.
    pub fn fields<'b>(&self, bytes: &'b [u8]) -> EncodedFields<'_, 'b> {
        EncodedFields { message: self, rest: bytes }
    }
}

pub struct EncodedFields<'m, 'b> {
    message: &'m MessageType,
    rest: &'b [u8],
}

impl EncodedFields<'_, '_> {
    /// Whether all bytes were consumed. After the iteration, `false` means that the message is
    /// malformed.
    pub(crate) fn is_complete(&self) -> bool {
        self.rest.is_empty()
    }
}

impl<'m, 'b> Iterator for EncodedFields<'m, 'b> {
    type Item = (Result<&'m FieldDescriptor, u64>, WireValue<'b>);

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }

        let mut rest = self.rest;
        let key = varint(&mut rest)?;
        let content = content(key & 7, &mut rest)?;
        // Field number 0 is invalid, and no encoder writes it.
        let number = Some(key >> 3).filter(|number| *number != 0)?;

        self.rest = rest;
        Some((self.message.fields.get(&number).ok_or(number), content))
    }
}

impl FieldDescriptor {
    /// The message type of the field, or of its items if it is a list.
    pub fn message(&self) -> Option<&'static MessageType> {
        match self.kind {
            FieldKind::Message(inner) => Some(MESSAGES.at(inner)),
            _ => None,
        }
    }

    /// Whether the field is a list in documents. Maps are repeated too, but are not lists.
    pub(crate) fn is_list(&self) -> bool {
        self.repeated && !matches!(self.kind, FieldKind::Map(_))
    }

    fn of(
        field: &FieldDescriptorProto,
        number: u32,
        position: usize,
        indexes: &BTreeMap<String, usize>,
        is_map: &impl Fn(&str) -> bool,
    ) -> FieldDescriptor {
        let kind = match field.r#type() {
            Type::String => FieldKind::Text,
            Type::Uint32 => FieldKind::Number,
            Type::Bool => FieldKind::Flag,
            Type::Message => match indexes.get(field.type_name()) {
                Some(entry) if is_map(field.type_name()) => FieldKind::Map(*entry),
                Some(message) => FieldKind::Message(*message),
                None => FieldKind::Other,
            },
            _ => FieldKind::Other,
        };

        FieldDescriptor {
            number,
            name: field.json_name.as_deref().unwrap_or(field.name()).to_owned(),
            position,
            repeated: field.label() == Label::Repeated,
            optional: field.proto3_optional(),
            kind,
        }
    }
}

fn collect<'d>(
    scope: &str,
    message: &'d DescriptorProto,
    found: &mut Vec<(String, &'d DescriptorProto)>,
) {
    let name = format!("{scope}.{}", message.name());
    for nested in &message.nested_type {
        collect(&name, nested, found);
    }
    found.push((name, message));
}

fn content<'b>(wire_type: u64, bytes: &mut &'b [u8]) -> Option<WireValue<'b>> {
    let length = match wire_type {
        0 => return varint(bytes).map(WireValue::Number),
        1 => 8,
        2 => usize::try_from(varint(bytes)?).ok()?,
        5 => 4,
        _ => return None,
    };

    let (content, rest) = bytes.split_at_checked(length)?;
    *bytes = rest;
    Some(WireValue::Bytes(content))
}

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    prost::encoding::decode_varint(bytes).ok()
}
