//! The response cache in the path of a request.

mod bodies;
mod explanations;
mod fetches;
mod hits;
mod keys;
mod scripted;
mod stale;
mod targets;
mod users;
