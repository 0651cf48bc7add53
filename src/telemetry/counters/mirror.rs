//! Counts the request copies that `mirror` filters make, by the rule that receives them.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};

use tradewind_model::ids::RuleId;
use tradewind_model::lock::Locked;
use tradewind_model::words;

use crate::metric_text;

/// The most rules with mirror counters. Above it, the counters of rules without a running copy are
/// dropped.
const MAX_RULES: usize = 10_000;

words! {
    /// The result of a mirrored request.
    pub enum MirrorResult {
        /// The copy received a status below 400.
        Good = "good",
        /// The copy received a status from 400 to 499.
        Refused = "refused",
        /// The copy received a status of 500 or above.
        Failed = "failed",
        /// The copy received no response.
        Unanswered = "unanswered",
        /// The copy was not sent, because too many copies were running or their memory was used up.
        Busy = "busy",
        /// The copy was not sent, because the body was too large or did not arrive completely.
        Body = "body",
        /// The copy was not sent, because the receiving rule is missing on this node or has no
        /// targets for requests.
        NoRule = "no_rule",
    }
}

type Counts = [AtomicU64; MirrorResult::ALL.len()];

/// The counters of mirrored requests.
///
/// Running copies are tracked by reference counts: each copy holds one reference to `running`, and
/// one to the counts of its rule.
#[derive(Debug, Default)]
pub struct MirrorCounters {
    by_rule: Mutex<BTreeMap<RuleId, Arc<Counts>>>,
    running: Arc<()>,
}

/// Tracks a mirrored request, from the decision to copy it until its result.
pub struct RunningCopy {
    counts: Arc<Counts>,
    running: Arc<()>,
}

impl MirrorCounters {
    pub fn begin(&self, rule: &RuleId) -> RunningCopy {
        let mut by_rule = self.by_rule.locked();
        if by_rule.len() > MAX_RULES {
            by_rule.retain(|_, counts| Arc::strong_count(counts) > 1);
        }

        let counts = by_rule.entry(rule.clone()).or_default().clone();
        RunningCopy { counts, running: self.running.clone() }
    }

    pub(crate) fn write(&self, out: &mut String) {
        let by_rule = self.by_rule.locked().clone();
        let mut samples = Vec::new();
        for (rule, counts) in &by_rule {
            for result in MirrorResult::ALL {
                let labels = [("rule", rule.as_str()), ("result", result.as_str())];
                samples.push((labels, counts[result as usize].load(Relaxed)));
            }
        }

        let help = "Mirrored requests, by destination rule.";
        metric_text::samples("tradewind_mirrored_requests_total", "counter", help, samples, out);
    }
}

impl RunningCopy {
    /// The number of running copies for this copy's rule, including this copy.
    pub fn at_rule(&self) -> usize {
        Arc::strong_count(&self.counts) - 1
    }

    /// The number of running copies on this node, including this copy.
    pub fn at_node(&self) -> usize {
        Arc::strong_count(&self.running) - 1
    }

    pub fn end(self, result: MirrorResult) {
        self.counts[result as usize].fetch_add(1, Relaxed);
    }
}
