//! Explains what the pipeline would do with a request, without serving or counting it.
//!
//! Each decision is made by the function that the pipeline itself calls; this folder only puts the
//! results into words. Nodes and orchestrators both explain with it.
//!
//! - `explanation` is the result, and `walk` follows the order of `pipeline.rs`.
//! - `request` is the request to explain, and `routed` adds its rule and its sites.
//! - `protection` explains access rules, rate limits and authentication.
//! - `forwarding` explains the phases after authentication.
//! - `cache` explains the cache key and the stored entries.
//! - `response` explains the filters that change the response.
//! - `targets` and `localities` explain target selection.

mod cache;
pub mod changes;
mod delegation;
pub mod described_request;
pub mod explanation;
mod forwarding;
mod identity;
pub mod json;
pub mod localities;
mod parents;
mod protection;
pub mod request;
mod response;
mod routed;
pub mod targets;
mod tenant;
mod walk;

pub use routed::ExplainingNode;
pub use walk::explain;
