//! Translates the configurations of other proxies into rules: Traefik's files and labels, and
//! Kubernetes objects.
//!
//! Begin with [`translation`], which collects the routes of all sources and turns them into rules and
//! notes. [`docker`] and [`kubernetes`] translate one kind of source each.
//!
//! The crate translates what its callers have read, and does no IO. Invariant: every setting is
//! translated, known to be harmless, or named in a note. If an untranslated setting may protect a
//! route, the route is *closed*: its rule still matches the requests, but refuses them.
//!
//! This crate is internal and may change in any release.

pub mod choices;
pub mod documents;
pub mod host;
pub mod input_state;
pub mod placement;
pub mod translation;

pub mod docker;
pub mod kubernetes;
pub(crate) mod traefik;

mod alternative;
mod auth_services;
mod budget;
mod client_check;
mod closed;
mod compose;
mod condition;
mod draft;
mod filters;
mod host_patterns;
mod ids;
mod mirrors;
pub mod missing;
mod omitted;
mod order;
mod passthrough;
mod pools;
mod recipe;
mod shared_sites;
mod sticky;
mod summary;
mod syntax;
mod template;
mod unset;
mod weights;

pub use self::filters::deny_all;
pub use self::ids::without_port;

#[cfg(test)]
mod tests;
