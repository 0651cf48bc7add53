//! The tables of nodes in the store: who said hello, who has ended normally since, and which relays
//! were forgotten.
//!
//! Only the first table exists in all releases: a store without the others is complete.

use std::collections::BTreeSet;

use redb::{
    ReadTransaction, ReadableTable, ReadableTableMetadata, TableDefinition, WriteTransaction,
};
use tradewind_control::wire::stream::follow_proto::{decode_hello, encode_hello};
use tradewind_model::ids::NodeId;
use tradewind_model::limits;
use tradewind_model::protocol::follow::Hello;
use tradewind_platform::storage::format::open_table;

use super::damaged;
use super::error::StoreError;

/// What is to be remembered of a node.
#[derive(Clone)]
pub(crate) enum NodeChange {
    /// It said hello, and something of it is new.
    Hello(Box<Hello>),
    /// It ended normally.
    ShutDown(NodeId),
    /// An operator removed it.
    Forgotten(NodeId),
}

/// The nodes of a store.
#[derive(Default)]
pub(crate) struct StoredNodes {
    pub(crate) hellos: Vec<Hello>,
    /// Those that had ended normally.
    pub(crate) shut_down: BTreeSet<NodeId>,
    /// The latest last.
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

/// Reads all nodes.
pub(crate) fn read_nodes(transaction: &ReadTransaction) -> Result<StoredNodes, StoreError> {
    let mut stored = StoredNodes::default();
    let table = transaction.open_table(NODES)?;
    for line in table.iter()? {
        let (_, hello) = line?;
        stored.hellos.push(decode_hello(hello.value()).map_err(damaged("a node"))?);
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
/// Names by a rising number.
const FORGOTTEN_RELAYS: TableDefinition<'_, u64, &str> = TableDefinition::new("forgotten_relays");
