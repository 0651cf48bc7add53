//! What happens to problems once they are found: their history, silences, a metric and notifications.
//!
//! `journal`, `silences` and `notifications` decide, and get the time as milliseconds since 1970.
//! None of this is in the ledger, so it also works while the orchestrator accepts no writes.

pub mod state;
pub(crate) mod webhook;

mod entry;
mod journal;
pub mod message;
mod metric;
mod notifications;
mod silences;

#[cfg(test)]
mod tests;
