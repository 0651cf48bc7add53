//! Encodes the parts of a ledger as single protobuf messages, for the stores.
//!
//! This is not a file format. The stores handle framing, checksums and the order on disk.

use tradewind_model::ledger::head::{Beacon, Branch, SignedHead};
use tradewind_model::ledger::key::KeyLink;
use tradewind_model::ledger::overrides::{AuthorCertificate, Override};
use tradewind_model::ledger::record::Record;
use tradewind_proto::convert::{decode, encode};
use tradewind_proto::error::WireError;
use tradewind_proto::v1 as proto;

macro_rules! byte_forms {
    ($($encode:ident, $decode:ident: $model:ident, $name:literal;)*) => {$(
        #[doc = concat!("The bytes of a ", $name, ".")]
        pub fn $encode(value: &$model) -> Vec<u8> {
            encode::<proto::$model>(value)
        }

        #[doc = concat!("A ", $name, " from its bytes.")]
        pub fn $decode(bytes: &[u8]) -> Result<$model, WireError> {
            decode::<proto::$model, _>(bytes, $name)
        }
    )*};
}

byte_forms! {
    encode_record, decode_record: Record, "record";
    encode_signed_head, decode_signed_head: SignedHead, "signed head";
    encode_beacon, decode_beacon: Beacon, "beacon";
    encode_branch, decode_branch: Branch, "branch point";
    encode_key_link, decode_key_link: KeyLink, "key link";
    encode_override, decode_override: Override, "override";
    encode_certificate, decode_certificate: AuthorCertificate, "certificate";
}

#[cfg(test)]
mod tests;
