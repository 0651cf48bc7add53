//! Single fields on the way in: lengths, grammars and ranges.
//!
//! Knows no messages. Invariant: what passes here satisfies the model's own constructors.

use tradewind_model::ids::{NodeId, RuleId, Version};
use tradewind_model::limits;

use super::error::WireError;

/// Exactly `N` bytes.
pub fn exact<const N: usize>(bytes: &[u8], field: &'static str) -> Result<[u8; N], WireError> {
    bytes.try_into().map_err(|_| WireError::Invalid(field))
}

/// A number that JSON holds exactly, so that both forms of a message carry the same.
pub fn number(number: u64, field: &'static str) -> Result<u64, WireError> {
    if number <= Version::MAX.get() { Ok(number) } else { Err(WireError::Invalid(field)) }
}

/// A version.
pub fn version(number: u64) -> Result<Version, WireError> {
    Version::new(number).ok_or(WireError::Invalid("version"))
}

/// A rule id.
pub fn rule_id(text: &str) -> Result<RuleId, WireError> {
    RuleId::parse(text).ok_or(WireError::Invalid("id"))
}

/// A node's name.
pub fn node_id(text: &str) -> Result<NodeId, WireError> {
    NodeId::parse(text).ok_or(WireError::Invalid("node"))
}

/// A short text from another process.
pub fn word(text: String, field: &'static str) -> Result<String, WireError> {
    if text.len() > limits::WORD_BYTES { Err(WireError::TooLarge(field)) } else { Ok(text) }
}

/// At most `most` entries.
pub fn at_most(count: usize, most: usize, field: &'static str) -> Result<(), WireError> {
    if count > most { Err(WireError::TooLarge(field)) } else { Ok(()) }
}

/// A reason to display, cut at a character boundary where it is too long.
pub fn reason(text: String) -> String {
    beginning(&text, limits::REASON_BYTES).to_owned()
}

/// The characters that fit into so many bytes.
pub fn beginning(text: &str, bytes: usize) -> &str {
    (0..=bytes.min(text.len())).rev().find_map(|end| text.get(..end)).unwrap_or_default()
}

/// What must be there.
pub fn required<T>(field: Option<T>, name: &'static str) -> Result<T, WireError> {
    field.ok_or(WireError::Missing(name))
}

/// A condition that the field has to meet.
pub fn valid(holds: bool, field: &'static str) -> Result<(), WireError> {
    if holds { Ok(()) } else { Err(WireError::Invalid(field)) }
}
