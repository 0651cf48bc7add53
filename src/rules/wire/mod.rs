//! Converts rules from YAML, JSON and protobuf to typed rules with canonical bytes, and back.

pub mod balance_use;
pub mod by_id;
pub mod combined_settings;
pub mod counted;
pub mod document;
mod encoded;
pub mod explanation;
pub mod fields;
pub mod format;
pub(crate) mod included_files;
pub mod json_schema;
pub mod lines;
pub mod named_hosts;
pub mod other_proxies;
pub mod pools;
pub mod port_claims;
pub mod protection;
pub mod readable_part;
pub mod rollout_proto;
pub mod schema;
pub mod secrets;
pub mod text;
pub mod unknown_fields;
mod variables;
pub mod version;
pub mod warnings;
pub mod yaml;
