//! The structure of a YAML document, with the place of each part in the text.
//!
//! It takes several times the memory of a `Tree`, so a text is only read this way when a place is
//! needed.

use std::fmt;

use serde::de::{Deserializer, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, de};
use serde_saphyr::Spanned;

/// A document or a part of one, without the values of its scalars.
pub(crate) enum SpannedTree {
    Leaf,
    /// An integer that does not fit into 64 bits.
    LongInteger,
    List(Vec<Spanned<SpannedTree>>),
    Map(Vec<(Spanned<String>, Spanned<SpannedTree>)>),
}

impl<'de> Deserialize<'de> for SpannedTree {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<SpannedTree, D::Error> {
        deserializer.deserialize_any(PartVisitor)
    }
}

struct PartVisitor;

impl<'de> Visitor<'de> for PartVisitor {
    type Value = SpannedTree;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E: de::Error>(self) -> Result<SpannedTree, E> {
        Ok(SpannedTree::Leaf)
    }

    fn visit_bool<E: de::Error>(self, _: bool) -> Result<SpannedTree, E> {
        Ok(SpannedTree::Leaf)
    }

    fn visit_i64<E: de::Error>(self, _: i64) -> Result<SpannedTree, E> {
        Ok(SpannedTree::Leaf)
    }

    fn visit_u64<E: de::Error>(self, _: u64) -> Result<SpannedTree, E> {
        Ok(SpannedTree::Leaf)
    }

    fn visit_i128<E: de::Error>(self, _: i128) -> Result<SpannedTree, E> {
        Ok(SpannedTree::LongInteger)
    }

    fn visit_u128<E: de::Error>(self, _: u128) -> Result<SpannedTree, E> {
        Ok(SpannedTree::LongInteger)
    }

    fn visit_f64<E: de::Error>(self, _: f64) -> Result<SpannedTree, E> {
        Ok(SpannedTree::Leaf)
    }

    fn visit_str<E: de::Error>(self, _: &str) -> Result<SpannedTree, E> {
        Ok(SpannedTree::Leaf)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<SpannedTree, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element()? {
            list.push(item);
        }
        Ok(SpannedTree::List(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<SpannedTree, A::Error> {
        let mut map = Vec::new();
        while let Some(entry) = entries.next_entry()? {
            map.push(entry);
        }
        Ok(SpannedTree::Map(map))
    }
}
