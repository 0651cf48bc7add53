//! `From` and `TryFrom` for the types that callers convert on their own, outside a larger message.

use tradewind_model::ledger::head::{Beacon, Branch, Head, Position, SignedHead};
use tradewind_model::ledger::key::KeyLink;
use tradewind_model::ledger::overrides::{AuthorCertificate, Override, OverrideMark};
use tradewind_model::ledger::record::Record;
use tradewind_model::ledger::writer::{WriterCertificate, WriterSignature};
use tradewind_model::protocol::follow::Hello;
use tradewind_model::reports::traffic::Requests as RequestCounts;

use crate::convert::Field;
use crate::error::WireError;
use crate::v1 as proto;

macro_rules! from_and_try_from {
    ($($name:ident)*) => {$(
        impl From<&$name> for proto::$name {
            fn from(model: &$name) -> proto::$name {
                model.to_wire()
            }
        }

        impl TryFrom<&proto::$name> for $name {
            type Error = WireError;

            fn try_from(message: &proto::$name) -> Result<$name, WireError> {
                $name::from_wire(message, stringify!($name))
            }
        }
    )*};
}

from_and_try_from! {
    Position Head SignedHead Beacon Branch KeyLink Record Override OverrideMark AuthorCertificate
    WriterCertificate WriterSignature Hello RequestCounts
}
