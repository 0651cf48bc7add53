//! Items that exist only because a released version of the crate `tradewind` exports them.
//!
//! Only the root crate's module `released` imports this, and the product builds without it. Released
//! methods are here too, because an inherent method must be in the crate of its type.

pub mod former_names;
pub mod from_node;
mod methods;
pub mod rule;
pub mod rule_parts;
