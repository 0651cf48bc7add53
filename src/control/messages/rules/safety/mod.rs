//! Finds rules that are valid one by one, but unsafe together.
//!
//! A write that introduces such a `hazard` is refused (`write_check`). Stored rules keep running,
//! and `validate` and `check` report them. Each kind of hazard has a module, which reads the
//! `facts` of rules. `upgrade` lists the rules that nodes of rule format 20 treat differently.

pub mod facts;
pub mod hazard;
pub mod upgrade;
pub mod write_check;

mod forged_headers;
mod hidden_settings;
mod opened_paths;

#[cfg(test)]
mod tests;
