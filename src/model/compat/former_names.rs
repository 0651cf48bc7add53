//! Names that public items had in earlier releases.

use crate::limits::UNVERIFIED_ADDRESSES;
use crate::record_kind::RecordKind;

/// The maximum number of unverified peer addresses that a node remembers.
#[deprecated(note = "use `UNVERIFIED_ADDRESSES`")]
pub const COURTESY: usize = UNVERIFIED_ADDRESSES;

/// Whether an id names a record that is not a rule.
#[deprecated(note = "use `RecordKind::of`")]
pub fn is_mark(id: &str) -> bool {
    RecordKind::of(id) != RecordKind::Rule
}

/// Whether an id names a record about certificates.
#[deprecated(note = "use `RecordKind::of`")]
pub fn is_certificate(id: &str) -> bool {
    RecordKind::of(id) == RecordKind::Certificate
}
