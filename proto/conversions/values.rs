//! The usual conversions of values that many messages have.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use tradewind_model::ids::{ClusterId, Epoch, NodeId, PeerAddr, Revision, RuleId, Version};
use tradewind_model::ledger::fingerprint::Fingerprint;
use tradewind_model::ledger::key::{PublicKey, Signature};
use tradewind_model::limits;
use tradewind_model::moment::WallTime;

use crate::convert::Field;
use crate::error::WireError;
use crate::{field, fields};

/// Types that are written as a text, and read by their `parse`, which must know the text.
macro_rules! parsed {
    ($write:ident: $($model:ty),*) => {$(
        crate::fields! {
            $model as String:
                |it| it.$write().into(),
                |wire, name| <$model>::parse(wire).ok_or(crate::error::WireError::Invalid(name));
        }
    )*};
}

/// Types that hold an array of bytes.
macro_rules! byte_arrays {
    ($($model:ident),*) => {$(
        crate::fields! {
            $model as bytes::Bytes:
                |it| bytes::Bytes::copy_from_slice(&it.0),
                |wire, name| crate::field::exact(wire, name).map($model);
        }
    )*};
}

pub(super) use {byte_arrays, parsed};

parsed!(to_string: PeerAddr);
byte_arrays!(ClusterId, PublicKey, Signature, Fingerprint);

fields! {
    bool as bool: |it| *it, |wire, _| Ok(*wire);
    u32 as u32: |it| *it, |wire, _| Ok(*wire);
    u64 as u64: |it| *it, |wire, name| field::number(*wire, name);
    usize as u32: |it| u32::try_from(*it).unwrap_or(u32::MAX), |wire, _| Ok(*wire as usize);
    // A small number such as an HTTP status, or 0.
    u16 as u32: |it| (*it).into(), |wire, _| Ok(u16::try_from(*wire).unwrap_or(0));
    // 0 is before the first commit.
    Revision as u64: |it| it.0, |wire, name| field::number(*wire, name).map(Revision);
    Epoch as u64: |it| it.0, |wire, name| match wire {
        0 => Err(WireError::Invalid(name)),
        epoch => field::number(*epoch, name).map(Epoch),
    };
    Version as u64: |it| it.get(), |wire, _| field::version(*wire);
    WallTime as u64: |it| it.0, |wire, _| Ok(WallTime(*wire));
    String as String: |it| it.clone(), |wire, name| field::word(wire.clone(), name);
    RuleId as String: |it| it.to_string(), |wire, _| field::rule_id(wire);
    NodeId as String: |it| it.to_string(), |wire, _| field::node_id(wire);
    IpAddr as String:
        |it| it.to_string(),
        |wire, name| wire.parse().map_err(|_| WireError::Undecodable(name));
    SocketAddr as String:
        |it| it.to_string(),
        |wire, name| wire.parse().map_err(|_| WireError::Undecodable(name));
    // A hash, which a JSON number would not hold exactly.
    u64 as String:
        |it| format!("{it:016x}"),
        |wire, name| u64::from_str_radix(wire, 16).map_err(|_| WireError::Invalid(name));
    // The versions of a digest.
    Vec<(RuleId, Version)> as BTreeMap<String, u64>: |versions| {
        let versions = versions.iter().take(limits::DIGEST_VERSIONS);
        versions.map(|(id, version)| (id.to_string(), version.get())).collect()
    }, |wire, name| {
        field::at_most(wire.len(), limits::DIGEST_VERSIONS, name)?;
        wire.iter().map(|(id, number)| Ok((field::rule_id(id)?, field::version(*number)?))).collect()
    };

    where [M: Field<W>, W] Option<M> as Option<W>:
        |it| it.as_ref().map(M::to_wire),
        |wire, name| wire.as_ref().map(|wire| M::from_wire(wire, name)).transpose();
    where [M: Field<W>, W] Vec<M> as Vec<W>:
        |all| all.iter().map(M::to_wire).collect(),
        |wire, name| wire.iter().map(|one| M::from_wire(one, name)).collect();
    where [M: Field<W>, W] Arc<M> as W:
        |it| M::to_wire(it),
        |wire, name| M::from_wire(wire, name).map(Arc::new);
    where [const N: usize] [u8; N] as Bytes:
        |it| Bytes::copy_from_slice(it),
        |wire, name| field::exact(wire, name);
    // Counts. Those that only a later release knows are skipped.
    where [const N: usize] [u64; N] as Vec<u64>: |it| it.to_vec(), |wire, name| {
        let mut counts = [0; N];
        for (own, count) in counts.iter_mut().zip(wire) {
            *own = field::number(*count, name)?;
        }
        Ok(counts)
    };
}

pub(super) fn without_last_zeros(mut counts: Vec<u64>) -> Vec<u64> {
    while counts.pop_if(|count| *count == 0).is_some() {}
    counts
}
