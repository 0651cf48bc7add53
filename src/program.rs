//! What only the whole program knows, and passes to its nodes and orchestrators.
//!
//! The commit is read here, so that a new commit compiles no other crate again.

use std::path::PathBuf;

use tradewind_model::release::commit_of;
use tradewind_orchestrator::OrchestratorOptions;

/// The version, followed by the commit if the build knew it: `0.2.0+3f76e102`.
pub const RELEASE: &str = env!("TRADEWIND_RELEASE");

/// The commit from which this program was built, if the build knew it.
pub fn commit() -> Option<&'static str> {
    commit_of(RELEASE)
}

/// Completes the options of an orchestrator with this program's release and its `explain`.
pub(crate) fn complete(options: OrchestratorOptions) -> OrchestratorOptions {
    OrchestratorOptions {
        release: RELEASE,
        explain: Some(tradewind_node::explain_ledger),
        ..options
    }
}

/// The options of an orchestrator on free loopback ports, without a token.
pub(crate) fn local_orchestrator(data: impl Into<PathBuf>) -> OrchestratorOptions {
    complete(OrchestratorOptions::local(data))
}
