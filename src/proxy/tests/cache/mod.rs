//! The response cache in the path of a request.

mod bodies;
mod cookies;
mod explanations;
mod fetches;
mod hits;
mod keys;
mod purge_method;
mod scripted;
mod stale;
mod targets;
mod users;
