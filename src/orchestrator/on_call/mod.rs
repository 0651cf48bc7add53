//! What happens to problems once they are found: their history, silences, a metric and notifications.
//!
//! `journal`, `silences` and `notifications` make the decisions, and receive the time in
//! milliseconds since 1970. Their state is not in the ledger, so they also work while the
//! orchestrator accepts no writes.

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
