//! One request with its response, and what belongs to it: the client, the URL, bodies, the record.

pub(super) mod body;
pub mod bounds;
pub(super) mod client;
pub(crate) mod client_chain;
pub(super) mod error_page;
pub(super) mod expiry;
pub(super) mod forwarded;
pub(super) mod grpc;
pub(super) mod instance;
pub(crate) mod lag;
pub(crate) mod observation;
pub(crate) mod outcome;
pub(super) mod parent;
pub(super) mod queue_place;
pub(super) mod recorder;
pub(super) mod replaying;
pub(super) mod reply;
mod request;
mod shares;
pub mod shedding;
pub(crate) mod spliced;
pub(super) mod template_headers;
pub(super) mod trace;
pub(super) mod upgrade;
pub(super) mod url;
pub(super) mod worker;

pub(crate) use request::{Exchange, Mirrored, OutgoingUrl};
