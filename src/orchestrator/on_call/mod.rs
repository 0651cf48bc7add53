//! What happens to problems once they are found: their history, silences, a metric and notifications.
//!
//! `journal`, `silences` and `notifications` decide, and get the time as milliseconds since 1970.
//! None of this is in the ledger, so it also works while the orchestrator accepts no writes.

pub(crate) mod state;
pub(crate) mod webhook;

mod journal;
mod message;
mod metric;
mod notifications;
mod silences;

#[cfg(test)]
mod tests;
