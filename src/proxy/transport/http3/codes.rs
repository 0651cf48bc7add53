//! The error codes of HTTP/3 and QPACK (RFC 9114, section 8.1; RFC 9204, section 6).

use quinn::VarInt;

pub(crate) const NO_ERROR: VarInt = VarInt::from_u32(0x100);
pub(crate) const INTERNAL_ERROR: VarInt = VarInt::from_u32(0x102);
pub(crate) const STREAM_CREATION_ERROR: VarInt = VarInt::from_u32(0x103);
pub(crate) const CLOSED_CRITICAL_STREAM: VarInt = VarInt::from_u32(0x104);
pub(crate) const FRAME_UNEXPECTED: VarInt = VarInt::from_u32(0x105);
pub(crate) const FRAME_ERROR: VarInt = VarInt::from_u32(0x106);
pub(crate) const EXCESSIVE_LOAD: VarInt = VarInt::from_u32(0x107);
pub(crate) const MISSING_SETTINGS: VarInt = VarInt::from_u32(0x10a);
pub(crate) const REQUEST_REJECTED: VarInt = VarInt::from_u32(0x10b);
pub(crate) const REQUEST_CANCELLED: VarInt = VarInt::from_u32(0x10c);
pub(crate) const REQUEST_INCOMPLETE: VarInt = VarInt::from_u32(0x10d);
pub(crate) const MESSAGE_ERROR: VarInt = VarInt::from_u32(0x10e);
pub(crate) const CONNECT_ERROR: VarInt = VarInt::from_u32(0x10f);
pub(crate) const DECOMPRESSION_FAILED: VarInt = VarInt::from_u32(0x200);
