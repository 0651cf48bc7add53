//! A node's first message on its stream, and what an orchestrator sends besides its ledger.

use std::collections::BTreeMap;

use tradewind_model::limits;
use tradewind_model::protocol::follow::{
    Hello, RelayList, RelayNode, Settled, SettledOutcome, Welcome,
};
use tradewind_model::reports::budget::SummaryBudget;

use super::values::parsed;
use crate::codecs::{AsIs, AtMost, EmptyIsNone, Millis, Reason, Required, SkipInvalid};
use crate::{field, fields, message, v1 as proto};

message!(Hello {
    node,
    region,
    labels,
    traffic_addresses = AtMost(limits::TRAFFIC_ADDRESSES),
    peer_address = EmptyIsNone,
    head,
    key,
    program_version,
    beacon_tick,
    beside_orchestrator,
    writes = AtMost(limits::TRAFFIC_ADDRESSES),
    trusted_key = EmptyIsNone,
    certified_by = EmptyIsNone,
    rule_format,
    peer_auth,
    caches,
    relay_address,
},
// An orchestrator may send a `DrainOrder` only if this flag is set, so it always is.
written = |_, message| message.takes_drain_order = true);
message!(Welcome {
    cluster,
    key,
    certificate,
    fenced,
    beacon_interval: beacon_interval_ms = Millis,
    // An address in a newer format must not make the orchestrator's welcome invalid.
    peers = SkipInvalid,
    reconnect_spread: reconnect_spread_ms = Millis,
    summary_interval: summary_interval_ms = Millis,
    orchestrators = AsIs,
},
// A node may send its `Goodbye` only if this flag is set, so it always is.
written = |_, message| message.takes_goodbye = true,
read = |_, message| field::valid(message.beacon_interval_ms > 0, "beacon_interval_ms"));
message!(SummaryBudget { interval: interval_ms = Millis, rules });
message!(Settled as proto::SettledOverride { mark = Required, outcome, why = Reason });
message!(RelayList as proto::Relays {
    relays = AtMost(limits::RELAYS),
    draining = AtMost(limits::RELAYS),
    removed = AtMost(limits::RELAYS),
});
message!(RelayNode as proto::Relay { region, node, address });

parsed!(as_str: SettledOutcome);

fields! {
    // Labels.
    BTreeMap<String, String> as BTreeMap<String, String>: |it| it.clone(), |wire, name| {
        field::at_most(wire.len(), limits::LABELS, name)?;
        for (key, value) in wire {
            field::at_most(key.len().max(value.len()), limits::WORD_BYTES, name)?;
        }
        Ok(wire.clone())
    };
}
