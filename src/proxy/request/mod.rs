//! One request: `stages` lists what happens to it, in order, and the file of each stage.

pub(in crate::proxy) mod stages;

pub(crate) mod bounds;
pub(in crate::proxy) mod client;
pub(in crate::proxy) mod context;
pub(in crate::proxy) mod recorder;
pub(crate) mod shedding;
pub(in crate::proxy) mod trace;
pub(in crate::proxy) mod worker;

pub(in crate::proxy) mod admission;
pub(in crate::proxy) mod authority;
mod challenge;
pub(in crate::proxy) mod forwarded;
pub(in crate::proxy) mod grpc;
pub(in crate::proxy) mod upgrade;

pub(in crate::proxy) mod error_page;
pub(crate) mod explain;
pub(in crate::proxy) mod filters;
mod logins;
pub(in crate::proxy) mod outgoing_url;
mod rate_limits;
pub(in crate::proxy) mod redirect;
pub(in crate::proxy) mod reply;
pub(in crate::proxy) mod routing;
pub(in crate::proxy) mod url_template;

pub(in crate::proxy) mod attempt;
pub(in crate::proxy) mod by_relay;
mod distances;
pub(in crate::proxy) mod forward;
pub(in crate::proxy) mod outgoing_head;
mod relayed;
pub(in crate::proxy) mod retry;
pub(in crate::proxy) mod send;
mod take_in;
mod way;
pub(in crate::proxy) mod witness;

pub(in crate::proxy) mod alt_svc;
pub(in crate::proxy) mod compressed_body;
pub(in crate::proxy) mod keep_alive;
pub(in crate::proxy) mod response;
mod response_ahead;
pub(in crate::proxy) mod response_body;
mod returned_urls;
pub(in crate::proxy) mod tunnel;
