//! The parts of a ledger as protobuf messages.

use bytes::Bytes;
use tradewind_model::ids::NodeId;
use tradewind_model::ledger::commit_note::EditOrigin;
use tradewind_model::ledger::head::{Beacon, Branch, Head, Position, SignedHead};
use tradewind_model::ledger::key::{KeyLink, PublicKey};
use tradewind_model::ledger::overrides::{AuthorCertificate, Override, OverrideMark};
use tradewind_model::ledger::record::{Body, Record};
use tradewind_model::ledger::writer::{WriterCertificate, WriterSignature};
use tradewind_model::limits;
use tradewind_model::rule::rollout::{Rollout, Scope, Stage};

use super::values::parsed;
use crate::codecs::{AsIs, AtMost, Millis, Required};
use crate::error::WireError;
use crate::{field, fields, message, v1 as proto};

message!(Position { epoch, revision });
message!(
    Head { cluster, epoch, revision, floor, top, fingerprint },
    read = |head, _| field::valid(head.floor <= head.revision, "floor")
);
message!(SignedHead { head = Required, key, signature });
message!(Beacon { head = Required, tick, key, signature });
message!(
    Branch { cluster, parent: parent_epoch, revision, fingerprint, epoch, key, signature },
    read = |branch, _| field::valid(branch.epoch > branch.parent, "epoch")
);
message!(KeyLink { cluster, serial, old: old_key, new: new_key, first_epoch, signature });
message!(Record { id, version, revision, created: created_ms, changed: changed_ms, body: data });
message!(Override {
    cluster,
    id,
    version,
    base,
    body: data,
    node,
    written: written_ms,
    key,
    signature,
    certificate,
    writer,
    requires
});
message!(WriterSignature { certificate = Required, signature });
message!(WriterCertificate {
    cluster,
    name,
    writes = AtMost(limits::TRAFFIC_ADDRESSES),
    hosts = AtMost(limits::TRAFFIC_ADDRESSES),
    issued: issued_ms,
    expires: expires_ms,
    key,
    issuer,
    signature,
});
message!(AuthorCertificate { cluster, node, key, issuer, signature });
message!(OverrideMark { id, version, node });
message!(EditOrigin as proto::LogOrigin { base = AsIs, written: written_ms });
message!((NodeId, PublicKey) as proto::LogAuthor { 0: node, 1: key });
message!(Rollout {
    id,
    next = AsIs,
    stages = AtMost(limits::SELECTORS),
    begun,
    scope: Scope { nodes = AtMost(limits::SELECTORS), share = AsIs, regions = AsIs },
    paused,
    stage_time: stage_time_ms = Millis,
    // It is stored beside the message.
    unclear: _,
    began: began_ms,
    author = AsIs,
    message = AsIs,
});

parsed!(to_string: Stage);

fields! {
    Body as Option<Bytes>: |it| it.data().cloned(), |wire, name| match wire {
        None => Ok(Body::Retired),
        Some(data) if data.len() > limits::RULE_BYTES => Err(WireError::TooLarge(name)),
        // Copied: a slice would keep the frame it came in alive for as long as the rule lives.
        Some(data) => Ok(Body::Live(Bytes::copy_from_slice(data))),
    };
}
