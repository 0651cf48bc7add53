//! A node's first message on its stream.

use std::collections::BTreeMap;

use bytes::Bytes;
use tradewind_model::ids::PeerAddr;
use tradewind_model::ledger::key::PublicKey;
use tradewind_model::limits;
use tradewind_model::protocol::follow::Hello;

use crate::convert::Field;
use crate::error::WireError;
use crate::{field, fields, message, v1 as proto};

message!(Hello {
    node,
    region,
    labels,
    traffic_addresses,
    peer_address,
    head,
    key,
    program_version,
    link_serial,
    takes_drain_order,
    beacon_tick,
    beside_orchestrator,
    writes,
    trusted_key,
    certified_by,
    rule_format,
    peer_auth,
    caches,
    relay_address
});

fields! {
    bool as bool: |it| *it, |wire, _name| Ok(*wire);
    u32 as u32: |it| *it, |wire, _name| Ok(*wire);
    // Labels.
    BTreeMap<String, String> as BTreeMap<String, String>: |it| it.clone(), |wire, name| {
        field::at_most(wire.len(), limits::LABELS, name)?;
        for (key, value) in wire {
            field::at_most(key.len().max(value.len()), limits::WORD_BYTES, name)?;
        }
        Ok(wire.clone())
    };
    // Addresses for clients, and beginnings of ids.
    Vec<String> as Vec<String>: |it| it.clone(), |wire, name| {
        field::at_most(wire.len(), limits::TRAFFIC_ADDRESSES, name)?;
        wire.iter().map(|address| field::word(address.clone(), name)).collect()
    };
    Option<PublicKey> as Bytes: |it| it.map_or_else(Bytes::new, |key| Bytes::copy_from_slice(&key.0)),
        |wire, name| match wire.is_empty() {
            true => Ok(None),
            false => field::exact(wire, name).map(|key| Some(PublicKey(key))),
        };
    Option<PeerAddr> as String: |it| it.map_or_else(String::new, |address| address.to_string()),
        |wire, name| match wire.as_str() {
            "" => Ok(None),
            url => PeerAddr::parse(url).map(Some).ok_or(WireError::Invalid(name)),
        };
}
