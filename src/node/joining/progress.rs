//! Describes why a node has no certificate yet, for its log and its health checks.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};

use tradewind_model::lock::Locked;

/// The most distinct seed failures that are logged.
const MAX_LOGGED_REASONS: usize = 32;

/// The results of the latest attempts to join. Clones share them.
#[derive(Clone, Default)]
pub(super) struct JoinProgress(Arc<Mutex<JoinAttempts>>);

#[derive(Default)]
struct JoinAttempts {
    at_orchestrators: String,
    at_seeds: String,
    logged_reasons: BTreeSet<String>,
}

impl JoinProgress {
    /// Notes why no orchestrator has certified the node.
    pub(super) fn at_orchestrators(&self, text: String) {
        self.lock().at_orchestrators = text;
    }

    /// Notes which seed the node follows, or why it follows none.
    pub(super) fn at_seeds(&self, text: String) {
        self.lock().at_seeds = text;
    }

    /// Notes why no seed has admitted the node, and logs each new reason once.
    pub(super) fn not_admitted(&self, why: String) {
        if self.is_new_reason(&why) {
            tracing::warn!(%why, "no seed node has admitted this node yet; retrying");
        }
        self.at_seeds(why);
    }

    fn is_new_reason(&self, why: &str) -> bool {
        let logged = &mut self.lock().logged_reasons;
        logged.len() < MAX_LOGGED_REASONS && logged.insert(why.to_owned())
    }

    /// Describes the latest attempts at orchestrators and at seeds in one line.
    pub(super) fn text(&self) -> String {
        let attempts = self.lock();
        let mut text = "still waiting for a certificate from an orchestrator".to_owned();
        if !attempts.at_orchestrators.is_empty() {
            text.push_str(&format!(" ({})", attempts.at_orchestrators));
        }
        if !attempts.at_seeds.is_empty() {
            text.push_str(&format!("; {}", attempts.at_seeds));
        }
        text
    }

    fn lock(&self) -> MutexGuard<'_, JoinAttempts> {
        self.0.locked()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn join_failure_reasons_are_logged_once_up_to_limit() {
        let progress = JoinProgress::default();

        assert!(progress.is_new_reason("a"));
        assert!(!progress.is_new_reason("a"));
        assert!(progress.is_new_reason("b"));
        assert!(!progress.is_new_reason("a"));

        assert!((2..MAX_LOGGED_REASONS).all(|number| progress.is_new_reason(&number.to_string())));
        assert!(!progress.is_new_reason("c"));
    }
}
