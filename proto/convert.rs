//! Conversions between model types and messages, field by field, from a list of the fields.
//!
//! Each type of a field says once how it is written and what is checked. Shape only: whether a
//! signature holds, and whose counts, is the model's business.

use bytes::Bytes;
use tradewind_model::ids::{ClusterId, Epoch, NodeId, Revision, RuleId, Version};
use tradewind_model::ledger::fingerprint::Fingerprint;
use tradewind_model::ledger::key::{PublicKey, Signature};
use tradewind_model::ledger::record::Body;
use tradewind_model::limits;
use tradewind_model::moment::WallTime;

use super::error::WireError;
use super::field;

/// The value of a field that messages have as `W`.
pub trait Field<W>: Sized {
    fn to_wire(&self) -> W;

    /// An error names the field.
    fn from_wire(wire: &W, name: &'static str) -> Result<Self, WireError>;
}

/// An optional field; where the model type is none, it has to be there.
impl<M: Field<W>, W> Field<Option<W>> for Option<M> {
    fn to_wire(&self) -> Option<W> {
        self.as_ref().map(Field::to_wire)
    }

    fn from_wire(wire: &Option<W>, name: &'static str) -> Result<Option<M>, WireError> {
        wire.as_ref().map(|wire| M::from_wire(wire, name)).transpose()
    }
}

/// `message!(Model { field, … })` converts between a model type and the protobuf message of the
/// same name, `message!(Model as Message { field, … })` and another type. Where names differ, each
/// field is `field: name`. A relation that has to hold may follow; its first field is to blame.
#[macro_export]
macro_rules! message {
    ($model:ident { $($fields:tt)* } $($relation:tt)*) => {
        message!($model as proto::$model { $($fields)* } $($relation)*);

        impl Field<Option<proto::$model>> for $model {
            fn to_wire(&self) -> Option<proto::$model> {
                Some(self.into())
            }

            fn from_wire(
                wire: &Option<proto::$model>,
                name: &'static str,
            ) -> Result<$model, WireError> {
                field::required(wire.as_ref(), name)?.try_into()
            }
        }
    };
    ($model:ident as $message:path { $($field:ident),* $(,)? } $($relation:tt)*) => {
        message!($model as $message { $($field: $field),* } $($relation)*);
    };
    ($model:ident as $message:path { $($field:ident: $name:ident),* $(,)? }
        $(, $one:ident $relation:tt $other:ident)?) => {
        impl From<&$model> for $message {
            fn from(model: &$model) -> $message {
                $message { $($name: model.$field.to_wire()),* }
            }
        }

        impl TryFrom<&$message> for $model {
            type Error = WireError;

            fn try_from(message: &$message) -> Result<$model, WireError> {
                let model =
                    $model { $($field: Field::from_wire(&message.$name, stringify!($name))?),* };
                $(
                    let holds = model.$one $relation model.$other;
                    if !holds {
                        return Err(WireError::Invalid(stringify!($one)));
                    }
                )?
                Ok(model)
            }
        }

        impl Field<$message> for $model {
            fn to_wire(&self) -> $message {
                self.into()
            }

            fn from_wire(wire: &$message, _: &'static str) -> Result<$model, WireError> {
                wire.try_into()
            }
        }
    };
}

/// Types of fields: how each is written, and how it is read.
#[macro_export]
macro_rules! fields {
    ($($model:ty as $wire:ty: |$own:ident| $write:expr, |$value:ident, $name:ident| $read:expr;)*) => {$(
        impl Field<$wire> for $model {
            fn to_wire(&self) -> $wire {
                let $own = self;
                $write
            }

            fn from_wire($value: &$wire, $name: &'static str) -> Result<$model, WireError> {
                $read
            }
        }
    )*};
}

fields! {
    ClusterId as Bytes: |it| bytes(&it.0), |wire, name| field::exact(wire, name).map(ClusterId);
    PublicKey as Bytes: |it| bytes(&it.0), |wire, name| field::exact(wire, name).map(PublicKey);
    Signature as Bytes: |it| bytes(&it.0), |wire, name| field::exact(wire, name).map(Signature);
    Fingerprint as Bytes: |it| bytes(&it.0), |wire, name| field::exact(wire, name).map(Fingerprint);
    u64 as u64: |it| *it, |wire, name| field::number(*wire, name);
    u64 as Option<u64>: |it| Some(*it), |wire, name| field::number(field::required(*wire, name)?, name);
    // 0 is before the first commit.
    Revision as u64: |it| it.0, |wire, name| field::number(*wire, name).map(Revision);
    Epoch as u64: |it| it.0, |wire, name| match wire {
        0 => Err(WireError::Invalid(name)),
        epoch => field::number(*epoch, name).map(Epoch),
    };
    Version as u64: |it| it.get(), |wire, _name| field::version(*wire);
    WallTime as u64: |it| it.0, |wire, _name| Ok(WallTime(*wire));
    String as String: |it| it.clone(), |wire, name| field::word(wire.clone(), name);
    RuleId as String: |it| it.to_string(), |wire, _name| field::rule_id(wire);
    NodeId as String: |it| it.to_string(), |wire, _name| field::node_id(wire);
    Body as Option<Bytes>: |it| it.data().cloned(), |wire, name| match wire {
        None => Ok(Body::Retired),
        Some(data) if data.len() > limits::RULE_BYTES => Err(WireError::TooLarge(name)),
        // Copied: a slice would keep the frame it came in alive for as long as the rule lives.
        Some(data) => Ok(Body::Live(bytes(data))),
    };
}

fn bytes(some: &[u8]) -> Bytes {
    Bytes::copy_from_slice(some)
}
