//! Sends a request to the targets of its rule: selection, attempts, retries and the response.
//!
//! Begin with `plan_loop`, where the request's `balancer::plan::Plan` makes the decisions and a
//! `Sender` carries them out. `attempts` enters that loop for a client's request, and `for_node`
//! for another node's.
//!
//! Each mechanism, such as overflow or hedging, is a type with private state. It reads the request
//! through a `SendContext` and the plan's `Environment`, and its signature lists what else it may
//! change. `plan_loop` has a table of the mechanisms that can act at each step.

pub(super) mod affected_clients;
pub(super) mod attempt;
pub(super) mod attempts;
mod connect;
mod context;
mod distances;
mod failed_send;
pub(super) mod for_node;
mod grpc_retry;
pub(super) mod hedge;
mod hello;
pub(crate) mod messages;
pub(crate) mod paths;
mod plan_loop;
mod queue;
mod replay_response;
mod request_buffering;
mod request_writer;
mod retry;
pub(super) mod selection;
mod sender;
pub(super) mod target_path;
mod target_wait;
mod wait_times;
mod waiting;
