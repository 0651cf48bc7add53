//! Sends a request to the targets of its rule: selection, attempts, retries and the response.
//!
//! Begin with `plan_loop`, where the request's `routing::plan::Plan` makes the decisions and a
//! `Sender` carries them out. `attempts` enters that loop for a client's request, and `for_node`
//! for another node's.

pub(super) mod attempt;
pub(super) mod attempts;
mod by_parent;
mod by_relay;
mod connect;
mod detached;
mod distances;
mod environment;
mod failed_send;
pub(super) mod for_node;
mod grpc_retry;
pub(super) mod hedge;
mod hello;
pub(super) mod outgoing_head;
pub(super) mod parent_choice;
pub(super) mod parent_distances;
mod path_watch;
mod plan_loop;
pub(super) mod response;
mod retry;
mod returned_urls;
pub(super) mod selection;
mod send;
mod sender;
mod take_in;
pub(super) mod target_path;
mod target_wait;
mod waiting;
pub(super) mod witness;
