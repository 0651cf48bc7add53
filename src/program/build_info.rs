//! The build information that the root crate passes to its nodes and orchestrators.
//!
//! The commit id is read in the root crate, so that a new commit recompiles no other crate.

use std::path::PathBuf;

use tradewind_orchestrator::OrchestratorOptions;
use tradewind_telemetry::logs;

/// The version, followed by the commit if the build knew it: `1.2.3+3f76e102`.
pub(crate) const RELEASE: &str = env!("TRADEWIND_RELEASE");

/// Adds to an orchestrator's options what only the root crate can supply: the release, and the
/// function that explains how a request is routed.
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

/// Returns the warning that servers and benchmarks print in the unoptimised profiles `dev` and
/// `compose`. Returns `None` in other builds.
pub(crate) fn unoptimised_warning() -> Option<&'static str> {
    let warning = if env!("TRADEWIND_BASE_PROFILE") == "debug" {
        "this build is not optimised and is many times slower than a release build; for production \
         and benchmarks, run `cargo install --locked --profile dist --path .`"
    } else {
        "this build is optimised only on the request path; for production and benchmarks, build \
         the image with `docker build .`"
    };

    (env!("TRADEWIND_OPT_LEVEL") == "0").then_some(warning)
}

/// Sets up the log of a server, and warns in it if this build is not optimised.
pub(crate) fn begin_server_log() {
    logs::begin("info");
    if let Some(warning) = unoptimised_warning() {
        tracing::warn!("{warning}");
    }
}
