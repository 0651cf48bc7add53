//! The ways in which a field can differ from the usual conversion of its type: units, limits and leniency.

use std::time::Duration;

use prost::Message;

use crate::convert::{Codec, Field};
use crate::error::Result;
use crate::{codecs, field};

/// The tag and the length of an entry of a list.
pub const ENTRY_BYTES: usize = 3;

/// Neither side checks it.
pub struct AsIs;
/// A duration in seconds.
pub struct Seconds;
/// A duration in milliseconds.
pub struct Millis;
/// A duration in microseconds.
pub struct Micros;
/// A text for people, which both sides cut if it is too long.
pub struct Reason;
/// Readers refuse a message without it.
pub struct Required;
/// Readers use the default if it is absent.
pub struct OrDefault;
/// An optional value with this codec.
pub struct Optional<C>(pub C);
/// An optional value that the message has as an empty text or as 0.
pub struct EmptyIsNone;
/// Readers leave out an optional value or an entry of a list that is invalid, or of a later release.
pub struct SkipInvalid;
/// Readers refuse more entries, or more bytes of a text.
pub struct AtMost(pub usize);
/// Writers send only so many entries, or bytes of a text.
pub struct SendFirst(pub usize);
/// Readers take only so many entries.
pub struct ReadFirst(pub usize);
/// Both `SendFirst` and `AtMost`.
pub struct Limit(pub usize);
/// Writers send the entries that fit into so many bytes.
pub struct Fitting(pub usize);
/// Written with the first codec, and read with the second.
pub struct WriteRead<A, B>(pub A, pub B);

codecs! {
    [T: Clone] AsIs, T as T: |it| it.clone(), |wire, _| Ok(wire.clone());
    Seconds, Duration as u32:
        |it| it.as_secs().try_into().unwrap_or(u32::MAX),
        |wire, _| Ok(Duration::from_secs((*wire).into()));
    Millis, Duration as u32:
        |it| it.as_millis().try_into().unwrap_or(u32::MAX),
        |wire, _| Ok(Duration::from_millis((*wire).into()));
    Millis, Duration as u64:
        |it| it.as_millis().try_into().unwrap_or(u64::MAX),
        |wire, _| Ok(Duration::from_millis(*wire));
    Micros, Duration as u32:
        |it| it.as_micros().try_into().unwrap_or(u32::MAX),
        |wire, _| Ok(Duration::from_micros((*wire).into()));
    Micros, Duration as u64:
        |it| it.as_micros().try_into().unwrap_or(u64::MAX),
        |wire, _| Ok(Duration::from_micros(*wire));
    Reason, String as String:
        |it| field::reason(it.clone()),
        |wire, _| Ok(field::reason(wire.clone()));
    AtMost(bytes), String as String:
        |it| it.clone(),
        |wire, name| field::at_most(wire.len(), *bytes, name).map(|()| wire.clone());
    SendFirst(bytes), String as String:
        |it| field::beginning(it, *bytes).to_owned(),
        |wire, _| Ok(wire.clone());

    [M: Field<W>, W] Required, M as Option<W>:
        |it| Some(it.to_wire()),
        |wire, name| M::from_wire(field::required(wire.as_ref(), name)?, name);
    [M: Field<W> + Default, W] OrDefault, M as Option<W>:
        |it| Some(it.to_wire()),
        |wire, name| Option::from_wire(wire, name).map(Option::unwrap_or_default);
    [M, W, C: Codec<M, W>] Optional<C>(codec), Option<M> as Option<W>:
        |it| it.as_ref().map(|it| codec.write(it)),
        |wire, name| wire.as_ref().map(|wire| codec.read(wire, name)).transpose();
    [M: Field<W>, W: Default + PartialEq] EmptyIsNone, Option<M> as W:
        |it| it.as_ref().map(M::to_wire).unwrap_or_default(),
        |wire, name| (*wire != W::default()).then(|| M::from_wire(wire, name)).transpose();
    [M: Field<W>, W] SkipInvalid, Option<M> as Option<W>:
        |it| it.to_wire(),
        |wire, name| Ok(Field::from_wire(wire, name).unwrap_or(None));
    [M: Field<String>] SkipInvalid, Option<M> as String:
        |it| EmptyIsNone.write(it),
        |wire, name| Ok(M::from_wire(wire, name).ok());

    [M: Field<W>, W] SkipInvalid, Vec<M> as Vec<W>:
        |all| all.to_wire(),
        |wire, name| Ok(wire.iter().flat_map(|one| M::from_wire(one, name)).collect());
    [M: Field<W>, W] AtMost(count), Vec<M> as Vec<W>:
        |all| all.to_wire(),
        |wire, name| field::at_most(wire.len(), *count, name).and_then(|()| Vec::from_wire(wire, name));
    [M: Field<W>, W] SendFirst(count), Vec<M> as Vec<W>:
        |all| all.iter().take(*count).map(M::to_wire).collect(),
        |wire, name| Vec::from_wire(wire, name);
    [M: Field<W>, W] ReadFirst(count), Vec<M> as Vec<W>:
        |all| all.to_wire(),
        |wire, name| wire.iter().take(*count).map(|one| M::from_wire(one, name)).collect();
    [M: Field<W>, W] Limit(count), Vec<M> as Vec<W>:
        |all| SendFirst(*count).write(all),
        |wire, name| AtMost(*count).read(wire, name);
    [M: Field<W>, W: Message] Fitting(bytes), Vec<M> as Vec<W>:
        |all| fitting(all.iter().map(M::to_wire), *bytes),
        |wire, name| Vec::from_wire(wire, name);
}

impl<M, W, A: Codec<M, W>, B: Codec<M, W>> Codec<M, W> for WriteRead<A, B> {
    fn write(&self, value: &M) -> W {
        self.0.write(value)
    }

    fn read(&self, wire: &W, name: &'static str) -> Result<M> {
        self.1.read(wire, name)
    }
}

/// The leading entries that fit into `room` bytes, and at least the first one.
pub fn fitting<M: Message>(entries: impl Iterator<Item = M>, room: usize) -> Vec<M> {
    let (mut fitting, mut used) = (Vec::new(), 0);
    for entry in entries {
        used += entry.encoded_len() + ENTRY_BYTES;
        if used > room && !fitting.is_empty() {
            break;
        }
        fitting.push(entry);
    }
    fitting
}
