//! Outgoing control connections, of nodes and of commands.

mod any_address;
pub mod connection;
pub mod connector;
pub mod observed;
