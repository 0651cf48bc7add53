//! Rules as documents: YAML, JSON and protobuf to typed rules with canonical bytes, and back.

pub(crate) mod balance_use;
pub(crate) mod by_id;
pub(crate) mod combined_settings;
pub(crate) mod counted;
pub(crate) mod document;
mod format;
pub(crate) mod included_files;
pub(crate) mod json_schema;
pub(crate) mod lines;
pub(crate) mod named_hosts;
pub(crate) mod other_proxies;
pub(crate) mod pools;
pub(crate) mod protection;
pub(crate) mod readable_part;
pub(crate) mod readiness;
pub(crate) mod relay_use;
pub(crate) mod rollout_proto;
pub(crate) mod schema;
pub(crate) mod scope;
pub(crate) mod secrets;
pub(crate) mod text;
pub(crate) mod unknown_fields;
mod variables;
pub(crate) mod warnings;
pub(crate) mod yaml;
