//! Why bytes are not what they should be.
//!
//! Names the field, never the value: received data does not go into logs.

/// Why bytes were not taken. Nothing was touched, unless the taker says so.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// These are not the bytes of such a message.
    #[error("failed to decode {0}")]
    Undecodable(&'static str),
    /// This field must be there.
    #[error("`{0}` is missing")]
    Missing(&'static str),
    /// This field has the wrong length, grammar or range.
    #[error("`{0}` is not valid")]
    Invalid(&'static str),
    /// This field, list or message is beyond its limit.
    #[error("`{0}` is too large")]
    TooLarge(&'static str),
    /// A part of a delta does not follow the one before; what was assembled is dropped.
    #[error("a part of a delta is out of order")]
    OutOfOrder,
    /// The bytes end in the middle of a frame or of a delta.
    #[error("unexpected end of body")]
    Truncated,
}

/// The result of reading a message.
pub type Result<T> = std::result::Result<T, WireError>;

impl WireError {
    /// A stable word for metrics and reports.
    pub fn reason(&self) -> &'static str {
        match self {
            WireError::Undecodable(_) => "undecodable",
            WireError::Missing(_) => "missing",
            WireError::Invalid(_) => "invalid",
            WireError::TooLarge(_) => "too_large",
            WireError::OutOfOrder => "out_of_order",
            WireError::Truncated => "truncated",
        }
    }

    /// The field, list or message that it is about; empty where it is about the whole.
    pub fn field(&self) -> &'static str {
        match self {
            WireError::Undecodable(field)
            | WireError::Missing(field)
            | WireError::Invalid(field)
            | WireError::TooLarge(field) => field,
            WireError::OutOfOrder | WireError::Truncated => "",
        }
    }
}
