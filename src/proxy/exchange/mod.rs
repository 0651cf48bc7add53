//! One request with its response, and what belongs to it: the client, the URL, bodies, the record.

pub(super) mod body;
pub(crate) mod bounds;
pub(super) mod client;
pub(super) mod context;
pub(super) mod error_page;
pub(super) mod filters;
pub(super) mod forwarded;
pub(super) mod grpc;
pub(super) mod outgoing_url;
pub(super) mod recorder;
pub(super) mod reply;
pub(crate) mod shedding;
pub(super) mod trace;
pub(super) mod upgrade;
pub(super) mod url;
pub(super) mod worker;
