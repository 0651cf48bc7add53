//! The JSON of the peer port: digests, replies, neighbours, relays and latency info.
//!
//! Rule documents are handled elsewhere. Binary fields are base64 (RFC 4648, padded). Unknown keys
//! are ignored, so that a fleet can mix releases, while known keys are parsed strictly. Apart from
//! `status`, the JSON types are private, and higher layers see only model types.

mod details;
mod digest;
mod latency_info;
mod neighbour_list;
mod parts;
mod relay_list;
pub mod status;

pub use details::RejectedJson;
pub use digest::{digest_from_json, digest_to_json, reply_from_json, reply_to_json};
pub use latency_info::{latency_info_from_json, latency_info_to_json};
pub use neighbour_list::{ListedNeighbour, neighbour_list_from_json, neighbour_list_to_json};
pub use relay_list::{
    parent_list_from_json, relay_list_from_json, relay_list_to_json, relays_with_detours_to_json,
};

#[cfg(test)]
mod schemas;
#[cfg(test)]
mod tests;
