//! What the descriptors of `proto/` say of messages, and the fields of encoded ones.
//!
//! The one list of the fields that a rule can have: reading, showing, encoding, documentation and
//! tests go by it. `fields` is no decoder: malformed bytes end it early, and decoding reports them.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use prost::Message;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorSet};
use tradewind_proto::v1::DESCRIPTORS;

/// A kind of message.
pub struct MessageType {
    /// Without its package.
    pub(crate) name: String,
    /// By number.
    fields: BTreeMap<u64, Field>,
}

/// A field as its message declares it.
pub struct Field {
    pub(crate) number: u32,
    /// As it stands in JSON and YAML.
    pub name: String,
    /// Among those of its message, in the order of their declaration.
    pub(crate) position: usize,
    /// Whether it is a list or a map.
    pub(crate) repeated: bool,
    /// Declared as `optional`: it says something by being there, also where it is empty.
    pub(crate) optional: bool,
    pub(crate) kind: Kind,
}

/// What a field holds.
pub(crate) enum Kind {
    Text,
    Number,
    Flag,
    /// A message of the type with this index.
    Message(usize),
    /// A map from texts to texts: entries of the type with this index.
    Map(usize),
    /// Nothing that a rule has.
    Other,
}

/// One field of an encoded message.
pub enum Content<'b> {
    Number(u64),
    /// A text or a message.
    Bytes(&'b [u8]),
}

/// All messages of this program.
pub(crate) static MESSAGES: LazyLock<Messages> = LazyLock::new(Messages::read);

/// `Rule`: an id and the data.
pub(crate) fn rule() -> &'static MessageType {
    MESSAGES.named("Rule").expect("the build describes its own messages")
}

/// `RuleData`: everything about a rule except its id and its version.
pub fn rule_data() -> &'static MessageType {
    MESSAGES.named("RuleData").expect("the build describes its own messages")
}

/// Messages by index, and their indexes by full name.
pub(crate) struct Messages {
    types: Vec<MessageType>,
    indexes: BTreeMap<String, usize>,
}

impl Messages {
    fn read() -> Messages {
        // Our own bytes, made by the build; were they unreadable, every field would be unknown.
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
                let declared = Field::of(field, number, position, &indexes, &is_map);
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

    /// The message with this index.
    pub(crate) fn at(&self, index: usize) -> &MessageType {
        &self.types[index]
    }
}

impl MessageType {
    /// Every field that it declares, by number.
    pub(crate) fn declared(&self) -> impl Iterator<Item = &Field> {
        self.fields.values()
    }

    /// The field with this name.
    pub fn field(&self, name: &str) -> Option<&Field> {
        self.declared().find(|field| field.name == name)
    }

    /// Its only field, if documents have that field's list in place of the message. Protobuf needs
    /// such a message for a list of lists.
    pub(crate) fn plain_list(&self) -> Option<&Field> {
        if self.name == "RegionStep" { self.declared().next() } else { None }
    }

    /// Its fields in the order of their declaration.
    pub(crate) fn in_order(&self) -> Vec<&Field> {
        let mut fields: Vec<&Field> = self.declared().collect();
        fields.sort_unstable_by_key(|field| field.position);
        fields
    }

    /// The names of its fields in the order of their declaration.
    pub fn keys(&self) -> Vec<&str> {
        self.in_order().into_iter().map(|field| field.name.as_str()).collect()
    }

    /// The fields of an encoded message, in the order of its bytes; with its number where this
    /// release does not know a field.
    pub fn fields<'b>(&self, bytes: &'b [u8]) -> Fields<'_, 'b> {
        Fields { message: self, rest: bytes }
    }
}

/// Goes through the fields of an encoded message.
pub struct Fields<'m, 'b> {
    message: &'m MessageType,
    rest: &'b [u8],
}

impl Fields<'_, '_> {
    /// Whether all bytes were fields, once there are no more.
    pub(crate) fn is_complete(&self) -> bool {
        self.rest.is_empty()
    }
}

impl<'m, 'b> Iterator for Fields<'m, 'b> {
    type Item = (Result<&'m Field, u64>, Content<'b>);

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        let mut rest = self.rest;
        let key = varint(&mut rest)?;
        let content = content(key & 7, &mut rest)?;
        // No field has this number, and no encoder writes it.
        let number = Some(key >> 3).filter(|number| *number != 0)?;
        self.rest = rest;
        Some((self.message.fields.get(&number).ok_or(number), content))
    }
}

impl Field {
    /// The message that it holds, or of which it holds a list.
    pub fn message(&self) -> Option<&'static MessageType> {
        match self.kind {
            Kind::Message(inner) => Some(MESSAGES.at(inner)),
            _ => None,
        }
    }

    /// Whether documents have a list for it.
    pub(crate) fn is_list(&self) -> bool {
        self.repeated && !matches!(self.kind, Kind::Map(_))
    }

    fn of(
        field: &FieldDescriptorProto,
        number: u32,
        position: usize,
        indexes: &BTreeMap<String, usize>,
        is_map: &impl Fn(&str) -> bool,
    ) -> Field {
        let kind = match field.r#type() {
            Type::String => Kind::Text,
            Type::Uint32 => Kind::Number,
            Type::Bool => Kind::Flag,
            Type::Message => match indexes.get(field.type_name()) {
                Some(entry) if is_map(field.type_name()) => Kind::Map(*entry),
                Some(message) => Kind::Message(*message),
                None => Kind::Other,
            },
            _ => Kind::Other,
        };
        Field {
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

fn content<'b>(wire_type: u64, bytes: &mut &'b [u8]) -> Option<Content<'b>> {
    let length = match wire_type {
        0 => return varint(bytes).map(Content::Number),
        1 => 8,
        2 => usize::try_from(varint(bytes)?).ok()?,
        5 => 4,
        _ => return None,
    };
    let (content, rest) = bytes.split_at_checked(length)?;
    *bytes = rest;
    Some(Content::Bytes(content))
}

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    prost::encoding::decode_varint(bytes).ok()
}
