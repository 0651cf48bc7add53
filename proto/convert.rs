//! Conversions between model types and messages, in both directions, from one list of the fields.
//!
//! Each type says once how it is usually written and what is checked. A field that differs names one of
//! the [`codecs`](mod@crate::codecs). Only the shape is checked: the model verifies signatures.

use bytes::Buf;
use prost::Message;

use super::error::WireError;

/// A value that messages have as `W`.
pub trait Field<W>: Sized {
    fn to_wire(&self) -> W;

    /// An error has the name of the field.
    fn from_wire(wire: &W, name: &'static str) -> Result<Self, WireError>;

    /// Writes it into a message, whose other fields stay as they are.
    fn write_into(&self, wire: &mut W) {
        *wire = self.to_wire();
    }
}

/// How a field with a value `M` is written as `W` and read, where that differs from [`Field`].
pub trait Codec<M, W> {
    fn write(&self, value: &M) -> W;

    fn read(&self, wire: &W, name: &'static str) -> Result<M, WireError>;
}

/// The bytes of a value as the message `W`.
pub fn encode<W: Message>(value: &impl Field<W>) -> Vec<u8> {
    value.to_wire().encode_to_vec()
}

/// A value from the bytes of the message `W`, which errors call `name`.
pub fn decode<W: Message + Default, M: Field<W>>(
    bytes: impl Buf,
    name: &'static str,
) -> Result<M, WireError> {
    M::from_wire(&W::decode(bytes).map_err(|_| WireError::Undecodable(name))?, name)
}

/// Implements [`Field`] for a struct or a tuple: `message!(Model as Message { fields })`. Without `as`, the
/// message is `proto::Model`. The list must have every field of the model, in one of these forms:
///
/// | form | meaning |
/// |---|---|
/// | `rule` | The message has a field of this name. |
/// | `ends: expires_ms` | Its field has another name. |
/// | `age: age_ms = Millis` | The field has this [`Codec`]. |
/// | `size: CacheSize { fields }` | The message itself has the fields of this inner struct. |
/// | `ended: _` | It is not written, and is read as its default. |
///
/// Other fields of the message keep their defaults. For fields that depend on each other, the list may be
/// followed by `written = |model, message| …`, which completes the message, and by
/// `read = |model, message| …`, which completes or checks the model.
#[macro_export]
macro_rules! message {
    ($model:ident { $($fields:tt)* } $($hooks:tt)*) => {
        message!($model as proto::$model { $($fields)* } $($hooks)*);
    };
    ($model:tt as $message:path { $($fields:tt)* }
        $(, written = $written:expr)? $(, read = $read:expr)?) => {
        impl $crate::convert::Field<$message> for $model {
            fn to_wire(&self) -> $message {
                let mut message = <$message>::default();
                self.write_into(&mut message);
                message
            }

            fn write_into(&self, message: &mut $message) {
                $crate::write_fields!(message, self, { $($fields)* });
                $(
                    let complete: fn(&Self, &mut $message) = $written;
                    complete(self, message);
                )?
            }

            fn from_wire(message: &$message, _: &'static str) -> $crate::error::Result<Self> {
                let model = $crate::read_fields!(message, $model { $($fields)* });
                $(
                    let complete: fn(&mut Self, &$message) -> $crate::error::Result<()> = $read;
                    let mut model = model;
                    complete(&mut model, message)?;
                )?
                Ok(model)
            }
        }
    };
}

/// The statements of [`message!`] that write a list of fields, or one field. If a field has two
/// names, the first is its name in the message.
#[doc(hidden)]
#[macro_export]
macro_rules! write_fields {
    ($to:ident, $of:expr, {
        $($field:tt $(: $name:tt $({ $($inner:tt)* })?)? $(= $codec:expr)?),* $(,)?
    }) => {
        $($crate::write_fields!($to, $of.$field, $($name $({ $($inner)* })?,)? $field $(= $codec)?);)*
    };
    ($to:ident, $of:expr, _, $field:tt) => {};
    ($to:ident, $of:expr, $model:ident { $($inner:tt)* }, $field:tt) => {
        $crate::write_fields!($to, $of, { $($inner)* })
    };
    ($to:ident, $of:expr, $name:ident $(, $field:tt)?) => {
        $to.$name = $crate::convert::Field::to_wire(&$of)
    };
    ($to:ident, $of:expr, $name:ident $(, $field:tt)? = $codec:expr) => {
        $to.$name = $crate::convert::Codec::write(&$codec, &$of)
    };
}

/// The expression of [`message!`] that reads a struct, a tuple, or one field.
#[doc(hidden)]
#[macro_export]
macro_rules! read_fields {
    ($from:ident, $model:ident {
        $($field:tt $(: $name:tt $({ $($inner:tt)* })?)? $(= $codec:expr)?),* $(,)?
    } $(, $outer:tt)?) => {
        $model {
            $($field: $crate::read_fields!($from, $($name $({ $($inner)* })?,)? $field $(= $codec)?)),*
        }
    };
    ($from:ident, ($($types:tt)*) {
        $($index:tt: $name:tt $({ $($inner:tt)* })? $(= $codec:expr)?),* $(,)?
    }) => {
        ($($crate::read_fields!($from, $name $({ $($inner)* })? $(= $codec)?)),*)
    };
    ($from:ident, _ $(, $field:tt)?) => {
        Default::default()
    };
    ($from:ident, $name:ident $(, $field:tt)?) => {
        $crate::convert::Field::from_wire(&$from.$name, stringify!($name))?
    };
    ($from:ident, $name:ident $(, $field:tt)? = $codec:expr) => {
        $crate::convert::Codec::read(&$codec, &$from.$name, stringify!($name))?
    };
}

/// Implements [`Field`] for types of values: `where [generics] Model as Wire: write, read;`.
#[macro_export]
macro_rules! fields {
    ($($(where [$($generics:tt)*])?
        $model:ty as $wire:ty: |$own:ident| $write:expr, |$value:ident, $name:pat_param| $read:expr;
    )*) => {$(
        impl<$($($generics)*)?> $crate::convert::Field<$wire> for $model {
            fn to_wire(&self) -> $wire {
                let $own = self;
                $write
            }

            fn from_wire($value: &$wire, $name: &'static str) -> $crate::error::Result<$model> {
                $read
            }
        }
    )*};
}

/// Implements [`Codec`] in the same way: `[generics] Codec, Model as Wire: write, read;`. With
/// `Codec(parameter)`, both directions can use the codec's parameter.
#[macro_export]
macro_rules! codecs {
    ($($([$($generics:tt)*])? $codec:ident $(<$inner:ident>)? $(($parameter:ident))?,
        $model:ty as $wire:ty: |$own:ident| $write:expr, |$value:ident, $name:pat_param| $read:expr;
    )*) => {$(
        #[allow(unused_variables, reason = "a parameter may apply to one direction only")]
        impl<$($($generics)*)?> $crate::convert::Codec<$model, $wire> for $codec $(<$inner>)? {
            fn write(&self, $own: &$model) -> $wire {
                $(let $codec($parameter) = self;)?
                $write
            }

            fn read(&self, $value: &$wire, $name: &'static str) -> $crate::error::Result<$model> {
                $(let $codec($parameter) = self;)?
                $read
            }
        }
    )*};
}
