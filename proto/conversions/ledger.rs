//! The parts of a ledger as protobuf messages.

use tradewind_model::ledger::head::{Beacon, Branch, Head, Position, SignedHead};
use tradewind_model::ledger::key::KeyLink;
use tradewind_model::ledger::overrides::{AuthorCertificate, Override, OverrideMark};
use tradewind_model::ledger::record::Record;
use tradewind_model::ledger::writer::{WriterCertificate, WriterSignature};

use crate::convert::Field;
use crate::error::WireError;
use crate::{field, message, v1 as proto};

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
