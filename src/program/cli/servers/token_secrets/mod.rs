//! `orchestrator --token-secret`: keeps the tokens of nodes and of `sync` in Kubernetes Secrets.

pub(super) mod reconciler;
pub(super) mod setting;

mod plan;
#[cfg(test)]
mod tests;
