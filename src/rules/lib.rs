//! The rule language: its documents, their validation, and the filters that rules can use.
//!
//! Begin with [`documents::document`], which reads YAML and JSON into validated rules with the help of
//! [`filters`] and [`syntax`]. The crate serves no traffic.
//!
//! This crate is internal and may change in any release.

pub mod documents;
pub mod filters;
pub mod identity_items;
pub mod syntax;
pub mod word;

#[cfg(test)]
mod tests;
