//! What ledgers are made of as protobuf messages, and single messages as bytes for the stores.
//!
//! Not a file format: framing, checksums and order on disk belong to the stores.

use prost::Message;
use tradewind_model::ledger::head::{Beacon, Branch, SignedHead};
use tradewind_model::ledger::key::KeyLink;
use tradewind_model::ledger::overrides::{AuthorCertificate, Override};
use tradewind_model::ledger::record::Record;
use tradewind_proto::error::WireError;
use tradewind_proto::v1 as proto;

macro_rules! byte_forms {
    ($($encode:ident, $decode:ident: $model:ident as $message:ident, $name:literal;)*) => {$(
        #[doc = concat!("The bytes of a ", $name, ".")]
        pub fn $encode(value: &$model) -> Vec<u8> {
            proto::$message::from(value).encode_to_vec()
        }

        #[doc = concat!("A ", $name, " from its bytes.")]
        pub fn $decode(bytes: &[u8]) -> Result<$model, WireError> {
            let message =
                proto::$message::decode(bytes).map_err(|_| WireError::Undecodable($name))?;
            $model::try_from(&message)
        }
    )*};
}

byte_forms! {
    encode_record, decode_record: Record as Record, "record";
    encode_signed_head, decode_signed_head: SignedHead as SignedHead, "signed head";
    encode_beacon, decode_beacon: Beacon as Beacon, "beacon";
    encode_branch, decode_branch: Branch as Branch, "branch point";
    encode_key_link, decode_key_link: KeyLink as KeyLink, "key link";
    encode_override, decode_override: Override as Override, "override";
    encode_certificate, decode_certificate: AuthorCertificate as AuthorCertificate, "certificate";
}

#[cfg(test)]
mod tests;
