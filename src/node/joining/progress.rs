//! Why a node has no certificate yet, in words for its log and its health checks.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The results of the latest attempts to join. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Progress(Arc<Mutex<Attempts>>);

#[derive(Default)]
struct Attempts {
    at_orchestrators: String,
    at_seeds: String,
}

impl Progress {
    /// Notes why no orchestrator has certified the node.
    pub(super) fn at_orchestrators(&self, text: String) {
        self.lock().at_orchestrators = text;
    }

    /// Notes which seed the node follows, or why it follows none.
    pub(super) fn at_seeds(&self, text: String) {
        self.lock().at_seeds = text;
    }

    /// Both in one line.
    pub(super) fn text(&self) -> String {
        let attempts = self.lock();
        let mut text = "no orchestrator has certified this node yet".to_owned();
        if !attempts.at_orchestrators.is_empty() {
            text.push_str(&format!(" ({})", attempts.at_orchestrators));
        }
        if !attempts.at_seeds.is_empty() {
            text.push_str(&format!("; {}", attempts.at_seeds));
        }
        text
    }

    fn lock(&self) -> MutexGuard<'_, Attempts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
