//! Rules from configurations of other proxies: Traefik's files and labels, and objects of
//! Kubernetes.
//!
//! Translates what others have read, and does no IO. Invariant: every setting becomes a part of a
//! valid rule or a note that says what to do; none is dropped silently.

pub(crate) mod choices;
pub(crate) mod documents;
pub(crate) mod translation;

pub(crate) mod compose;
pub(crate) mod containers;
pub(crate) mod kubernetes;
pub(crate) mod traefik;

mod auth_services;
mod draft;
mod expression;
mod fields;
mod filters;
mod labels;
pub(crate) mod missing;
mod order;
mod shared_sites;
mod weights;

#[cfg(test)]
mod tests;
