//! What is known about the fleet, as the document of `GET /v1/fleet` and as gRPC `messages`.
//!
//! `document` has the types that writers and readers share. `writer` builds a document from
//! `facts`, and most other files fill in one part of the document. A `selection` requests a single
//! list, and `region_drain` decides from the document whether a region may be drained.

pub mod document;
pub mod facts;
pub mod messages;
pub mod outline;
pub mod region_drain;
pub mod selection;
mod tenants;
pub mod writer;

mod balance;
mod cache;
mod fault_locations;
mod history;
pub mod inventory;
mod nodes;
mod pools;
pub mod protection;
pub mod readiness;
pub(crate) mod refusals;
mod roles;
pub mod rules;
mod stats;
mod targets;
