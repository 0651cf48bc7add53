//! Names that public items had in earlier releases. Nothing in this crate uses them.

/// Addresses, and the peers that named them, that are remembered.
#[deprecated(note = "use `UNVERIFIED_ADDRESSES`")]
pub const COURTESY: usize = super::limits::UNVERIFIED_ADDRESSES;
