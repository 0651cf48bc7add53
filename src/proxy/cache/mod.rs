//! The response cache. Its decisions that need no IO are in `policy`.
//!
//! Begin with `phase`, which the pipeline calls.
//!
//! - `phase` computes the `key` and answers fresh hits.
//! - `serve` handles all other requests. It joins one of the running `fetches`, or begins a
//!   `fetch`.
//! - `receiver` writes the body of a fetch into a `shared_body`, and stores it.
//! - `deliver` builds each client's response.
//! - `parent` replaces `phase` for requests from child nodes.
//! - `sliced_body` joins the slices of a large response.

pub(super) mod phase;

pub(super) mod bypass;
mod compression;
mod cookies;
mod invalidation;
pub(super) mod key;
pub(super) mod parent;
pub(super) mod serve;
mod served;
mod signature;
mod slice_source;
mod sliced_body;

mod fetch;
mod receiver;
mod upstream;

pub(super) mod bodies;
mod deliver;
mod parent_query;
mod range;
pub(super) mod request;
mod slice;
mod slicing;
mod state;
pub(super) mod status;

mod fetches;
mod shared_body;

pub mod policy;
pub mod store;

pub(crate) use state::Cache;
