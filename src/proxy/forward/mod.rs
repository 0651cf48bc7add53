//! Sends a request to the targets of its rule: selection, attempts, retries and the response.

pub(super) mod attempt;
pub(super) mod attempts;
mod by_parent;
pub(super) mod by_relay;
mod detached;
mod distances;
mod fallback;
pub(super) mod for_node;
mod grpc_retry;
pub(super) mod hedge;
mod hello;
mod late_replica;
mod next_attempt;
pub(super) mod outgoing_head;
pub(super) mod parent_choice;
pub(super) mod parent_distances;
mod path_watch;
mod relay_health;
pub(super) mod response;
pub(super) mod retry;
mod returned_urls;
pub(super) mod selection;
pub(super) mod send;
mod take_in;
pub(super) mod target_path;
mod waiting;
pub(super) mod witness;
