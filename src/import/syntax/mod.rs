//! The notations in which other proxies are configured.

pub(crate) mod expression;
pub(crate) mod fields;
pub(crate) mod labels;
