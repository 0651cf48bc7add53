//! The store's tables of nodes: the hellos of known nodes, the nodes that have shut down normally,
//! and the forgotten relays.
//!
//! A store may lack the last two tables.

use std::collections::BTreeSet;

use redb::{
    ReadTransaction, ReadableTable, ReadableTableMetadata, TableDefinition, WriteTransaction,
};
use tradewind_control::messages::stream::follow_proto::{decode_hello, encode_hello};
use tradewind_model::ids::NodeId;
use tradewind_model::limits;
use tradewind_model::protocol::follow::Hello;
use tradewind_platform::storage::format::open_table;

use super::corrupt;
use super::error::StoreError;

/// A change to the stored data of a node.
#[derive(Clone)]
pub(crate) enum NodeChange {
    /// The node has connected, and its hello has new data.
    Hello(Box<Hello>),
    /// The node has shut down normally.
    ShutDown(NodeId),
    /// The node was removed from the fleet.
    Forgotten(NodeId),
}

#[derive(Default)]
pub(crate) struct StoredNodes {
    pub(crate) hellos: Vec<Hello>,
    /// The nodes that have shut down normally.
    pub(crate) shut_down: BTreeSet<NodeId>,
    /// The relays that were removed from the fleet, oldest first.
    pub(crate) forgotten_relays: Vec<NodeId>,
}

/// Writes changes in their order.
pub(crate) fn write_nodes(
    transaction: &WriteTransaction,
    changes: &[NodeChange],
) -> Result<(), redb::Error> {
    let mut nodes = transaction.open_table(NODES)?;
    let mut shut_down = transaction.open_table(SHUT_DOWN)?;
    let mut forgotten_relays = transaction.open_table(FORGOTTEN_RELAYS)?;

    for change in changes {
        match change {
            NodeChange::Hello(hello) => {
                nodes.insert(hello.node.as_str(), encode_hello(hello).as_slice())?;
                shut_down.remove(hello.node.as_str())?;
                if hello.is_relay() {
                    forgotten_relays.retain(|_, name| name != hello.node.as_str())?;
                }
            }
            NodeChange::ShutDown(node) => drop(shut_down.insert(node.as_str(), ())?),
            NodeChange::Forgotten(node) => {
                let hello = nodes.remove(node.as_str())?.map(|hello| decode_hello(hello.value()));
                if hello.is_some_and(|hello| hello.is_ok_and(|hello| hello.is_relay())) {
                    let last = forgotten_relays.last()?.map_or(0, |(number, _)| number.value());
                    forgotten_relays.insert(last + 1, node.as_str())?;
                }
                shut_down.remove(node.as_str())?;
            }
        }
    }

    // Keep each table within its limit.
    while nodes.len()? > limits::FOLLOWERS as u64 {
        nodes.pop_first()?;
    }
    while shut_down.len()? > limits::FOLLOWERS as u64 {
        shut_down.pop_first()?;
    }
    while forgotten_relays.len()? > limits::RELAYS as u64 {
        forgotten_relays.pop_first()?;
    }
    Ok(())
}

pub(crate) fn read_nodes(transaction: &ReadTransaction) -> Result<StoredNodes, StoreError> {
    let mut stored = StoredNodes::default();
    let table = transaction.open_table(NODES)?;
    for line in table.iter()? {
        let (_, hello) = line?;
        stored.hellos.push(decode_hello(hello.value()).map_err(corrupt("a node"))?);
    }

    if let Some(table) = open_table(transaction, FORGOTTEN_RELAYS)? {
        for line in table.iter()? {
            let (_, node) = line?;
            stored.forgotten_relays.extend(NodeId::parse(node.value()));
        }
    }

    let Some(table) = open_table(transaction, SHUT_DOWN)? else { return Ok(stored) };
    for line in table.iter()? {
        let (node, _) = line?;
        stored.shut_down.extend(NodeId::parse(node.value()));
    }
    Ok(stored)
}

const NODES: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("nodes");
const SHUT_DOWN: TableDefinition<'_, &str, ()> = TableDefinition::new("shut_down");
/// Maps a sequence number to the name of a forgotten relay.
const FORGOTTEN_RELAYS: TableDefinition<'_, u64, &str> = TableDefinition::new("forgotten_relays");
