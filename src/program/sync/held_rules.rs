//! What the orchestrator held of a prefix after the last write, so that a change of pools needs no
//! list of all rules.
//!
//! Anything else that differs is compared with a new list, and so is everything at intervals.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::console::client::{Applied, Stored, Write};

/// Below the interval at which `sync` compares its rules, because somebody may have edited them.
const LIFETIME: Duration = Duration::from_secs(25);

pub(super) struct HeldRules {
    pub(super) rules: Vec<Stored>,
    listed_at: Instant,
}

impl HeldRules {
    pub(super) fn listed(rules: Vec<Stored>) -> HeldRules {
        HeldRules { rules, listed_at: Instant::now() }
    }

    pub(super) fn is_recent(&self) -> bool {
        self.listed_at.elapsed() < LIFETIME
    }

    /// The rules after a commit; none if it has added or deleted one.
    pub(super) fn after(mut self, writes: &[Write], applied: &Applied) -> Option<HeldRules> {
        let versions: BTreeMap<&str, u64> =
            applied.rules.iter().map(|rule| (rule.id.as_str(), rule.version)).collect();
        for write in writes {
            let id = write.id.as_str();
            let rule = self.rules.iter_mut().find(|rule| rule.id == id)?;
            rule.data = Some(write.data.clone()?);
            rule.version = *versions.get(id)?;
        }
        Some(self)
    }
}
