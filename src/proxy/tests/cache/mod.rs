//! The response cache in the path of a request.

mod api_keys;
mod bodies;
mod cookies;
mod downstream;
mod explanations;
mod fetches;
mod hits;
mod keys;
mod parent_stalls;
mod privacy;
mod purge_method;
mod scripted;
mod slices;
mod stale;
mod stalls;
mod targets;
mod users;
