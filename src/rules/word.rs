//! An enum in a document or message, which another release may have written.
//!
//! Invariant: reading never fails on a string, and writes the same string again.

use std::borrow::Cow;
use std::fmt;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tradewind_model::words::Words;
use tradewind_proto::fields;

/// A variant of `T`, or a string that this release does not know. JSON, schemas and protobuf have
/// it as a plain string.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Word<T> {
    Known(T),
    /// Never the string of a variant. It is empty if the field is missing.
    Unknown(String),
}

impl<T: Words> Word<T> {
    pub fn parse(text: &str) -> Word<T> {
        T::parse(text).map_or_else(|| Word::Unknown(text.to_owned()), Word::Known)
    }

    pub fn known(&self) -> Option<T> {
        match self {
            Word::Known(value) => Some(*value),
            Word::Unknown(_) => None,
        }
    }

    /// Whether the field is missing or empty.
    pub fn is_empty(&self) -> bool {
        self.as_str().is_empty()
    }

    pub fn as_str(&self) -> &str {
        match self {
            Word::Known(value) => value.as_str(),
            Word::Unknown(text) => text,
        }
    }
}

impl<T> Default for Word<T> {
    fn default() -> Word<T> {
        Word::Unknown(String::new())
    }
}

impl<T: Words> From<T> for Word<T> {
    fn from(value: T) -> Word<T> {
        Word::Known(value)
    }
}

impl<T: Words> PartialEq<T> for Word<T> {
    fn eq(&self, other: &T) -> bool {
        self.known() == Some(*other)
    }
}

impl<T: Words> fmt::Display for Word<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl<T: Words> Serialize for Word<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de, T: Words> Deserialize<'de> for Word<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Word<T>, D::Error> {
        String::deserialize(deserializer).map(|text| Word::parse(&text))
    }
}

impl<T> JsonSchema for Word<T> {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        String::schema_name()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        String::json_schema(generator)
    }
}

fields! {
    where [T: Words] Word<T> as String:
        |word| word.as_str().to_owned(),
        |text, _| Ok(Word::parse(text));
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tradewind_model::protocol::follow::FeedState;
    use tradewind_proto::convert::Field;

    use super::*;

    #[test]
    fn known_and_unknown_words_survive_json_and_protobuf() {
        for (text, known) in [("lost", Some(FeedState::Lost)), ("asleep", None), ("", None)] {
            let word: Word<FeedState> = serde_json::from_value(json!(text)).unwrap();
            assert_eq!(word.known(), known);
            assert_eq!(json!(word), text);

            let wire: String = word.to_wire();
            assert_eq!(wire, text);
            assert_eq!(Word::<FeedState>::from_wire(&wire, "feed").unwrap(), word);
        }
    }
}
