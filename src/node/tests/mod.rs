//! Tests of whole nodes in this process.

mod introductions;
mod several_orchestrators;
