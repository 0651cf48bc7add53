//! Maintains a Service for each Gateway, which targets spare ports of the nodes.
//!
//! The Services are in the namespace of the nodes and select their pods. So they work while `sync` is down,
//! and the owner of a Gateway cannot point its Service to the port of another.

mod assignment;
mod change;
mod leases;
mod manifest;
mod owners;
pub(super) mod plan;
mod settings;
mod source_ranges;
pub(super) mod writer;

pub use self::settings::{GatewayServices, PortRange, Template};
