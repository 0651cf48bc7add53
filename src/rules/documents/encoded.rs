//! Looks into the protobuf bytes of a rule without decoding or allocating.

use bytes::Bytes;
use tradewind_model::rule::outline::ProtectionKind;

use crate::filters;
use crate::syntax::descriptor::{FieldDescriptor, MessageType, WireValue, rule_data};

/// An encoded message with its type.
#[derive(Clone, Copy)]
pub(super) struct Encoded<'b> {
    message: &'static MessageType,
    pub(super) bytes: &'b [u8],
}

impl<'b> Encoded<'b> {
    pub(super) fn rule(bytes: &'b [u8]) -> Encoded<'b> {
        Encoded { message: rule_data(), bytes }
    }

    /// Iterates over the names of the known fields, each with its value if that is a message.
    pub(super) fn entries(self) -> impl Iterator<Item = (&'static str, Option<Encoded<'b>>)> {
        self.message.fields(self.bytes).filter_map(|(field, content)| {
            let field = field.ok()?;
            let value = match (field.message(), content) {
                (Some(message), WireValue::Bytes(bytes)) => Some(Encoded { message, bytes }),
                _ => None,
            };
            Some((field.name.as_str(), value))
        })
    }

    /// Iterates over the fields that hold nested messages.
    pub(super) fn messages(self) -> impl Iterator<Item = (&'static FieldDescriptor, Encoded<'b>)> {
        self.message.fields(self.bytes).filter_map(|(field, content)| {
            let field = field.ok()?;
            let WireValue::Bytes(bytes) = content else { return None };
            Some((field, Encoded { message: field.message()?, bytes }))
        })
    }

    /// The messages in the field with this name.
    pub(super) fn all(self, name: &'static str) -> impl Iterator<Item = Encoded<'b>> {
        self.messages().filter(move |(field, _)| field.name == name).map(|(_, inner)| inner)
    }

    /// Whether the field is present. A flag that is false is not encoded.
    pub(super) fn has(self, name: &str) -> bool {
        self.message.fields(self.bytes).any(|(field, _)| field.is_ok_and(|it| it.name == name))
    }

    /// The value of the text field with this name.
    pub(super) fn text(self, name: &str) -> Option<&'b str> {
        self.message.fields(self.bytes).find_map(|(field, content)| match content {
            WireValue::Bytes(text) if field.ok()?.name == name => str::from_utf8(text).ok(),
            _ => None,
        })
    }

    /// The kind and the settings of this filter, if it refuses requests.
    pub(super) fn protection(self) -> Option<(ProtectionKind, Encoded<'b>)> {
        self.messages().find_map(|(field, settings)| {
            Some((filters::named(&field.name)?.protection(settings.has("dryRun"))?, settings))
        })
    }

    pub(super) fn copy(self) -> Bytes {
        Bytes::copy_from_slice(self.bytes)
    }
}
