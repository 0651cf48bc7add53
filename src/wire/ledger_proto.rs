//! What ledgers are made of as protobuf messages, and single messages as bytes for the stores.
//!
//! Not a file format: framing, checksums and order on disk belong to the stores.

use prost::Message;

use super::error::WireError;
use super::message::{Field, message};
use super::{field, proto};
use crate::model::head::{Beacon, Branch, Head, Position, SignedHead};
use crate::model::key::KeyLink;
use crate::model::overrides::{AuthorCertificate, Override, OverrideMark};
use crate::model::record::Record;
use crate::model::writer::{WriterCertificate, WriterSignature};

message!(Position { epoch, revision });
message!(Head { cluster, epoch, revision, floor, top, fingerprint }, floor <= revision);
message!(SignedHead { head, key, signature });
message!(Beacon { head, tick, key, signature });
message!(
    Branch {
        cluster: cluster,
        parent: parent_epoch,
        revision: revision,
        fingerprint: fingerprint,
        epoch: epoch,
        key: key,
        signature: signature
    },
    epoch > parent
);
message!(KeyLink {
    cluster: cluster,
    serial: serial,
    old: old_key,
    new: new_key,
    first_epoch: first_epoch,
    signature: signature
});
message!(Record {
    id: id,
    version: version,
    revision: revision,
    created: created_ms,
    changed: changed_ms,
    body: data
});
message!(Override {
    cluster: cluster,
    id: id,
    version: version,
    base: base,
    body: data,
    node: node,
    written: written_ms,
    key: key,
    signature: signature,
    certificate: certificate,
    writer: writer,
    requires: requires
});
message!(WriterSignature { certificate, signature });
message!(WriterCertificate {
    cluster: cluster,
    name: name,
    writes: writes,
    hosts: hosts,
    issued: issued_ms,
    expires: expires_ms,
    key: key,
    issuer: issuer,
    signature: signature
});
message!(AuthorCertificate { cluster, node, key, issuer, signature });
message!(OverrideMark { id, version, node });

// The size of a frame bounds the list.
impl Field<Vec<proto::OverrideMark>> for Vec<OverrideMark> {
    fn to_wire(&self) -> Vec<proto::OverrideMark> {
        self.iter().map(proto::OverrideMark::from).collect()
    }

    fn from_wire(wire: &Vec<proto::OverrideMark>, _: &'static str) -> Result<Self, WireError> {
        wire.iter().map(OverrideMark::try_from).collect()
    }
}

macro_rules! byte_forms {
    ($($encode:ident, $decode:ident: $model:ident as $message:ident, $name:literal;)*) => {$(
        #[doc = concat!("The bytes of a ", $name, ".")]
        pub(crate) fn $encode(value: &$model) -> Vec<u8> {
            proto::$message::from(value).encode_to_vec()
        }

        #[doc = concat!("A ", $name, " from its bytes.")]
        pub(crate) fn $decode(bytes: &[u8]) -> Result<$model, WireError> {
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
