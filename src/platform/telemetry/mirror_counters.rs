//! The copies that `mirror` filters make, by the rule that gets them.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};

use tradewind_model::ids::RuleId;
use tradewind_model::lock::Locked;
use tradewind_model::words;

use super::metric_text;

/// With more rules, those without a running copy are forgotten.
const MAX_RULES: usize = 10_000;

words! {
    /// What has become of a copy.
    pub enum MirrorResult {
        /// It got a response below 400, one from 400 to 499, or a higher one.
        Good = "good",
        Refused = "refused",
        Failed = "failed",
        /// It got no response.
        Unanswered = "unanswered",
        /// It was not sent: too many copies were running, or their memory was used up.
        Busy = "busy",
        /// It was not sent: its body was too large, or did not arrive completely.
        Body = "body",
        /// It was not sent: the node has no such rule with targets for requests.
        NoRule = "no_rule",
    }
}

type Counts = [AtomicU64; MirrorResult::ALL.len()];

/// Each running copy holds one reference to `running`, and one to the counts of its rule.
#[derive(Debug, Default)]
pub struct MirrorCounters {
    by_rule: Mutex<BTreeMap<RuleId, Arc<Counts>>>,
    running: Arc<()>,
}

/// A copy, from the decision to make it to its result.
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

    pub(super) fn write(&self, out: &mut String) {
        let by_rule = self.by_rule.locked().clone();
        let mut samples = Vec::new();
        for (rule, counts) in by_rule {
            for result in MirrorResult::ALL {
                let labels = format!("rule=\"{rule}\",result=\"{}\"", result.as_str());
                samples.push((labels, counts[result as usize].load(Relaxed)));
            }
        }
        let help = "Copies of requests, by the rule that gets them.";
        metric_text::samples("tradewind_mirrored_requests_total", "counter", help, samples, out);
    }
}

impl RunningCopy {
    /// How many copies run for its rule, including this one.
    pub fn at_rule(&self) -> usize {
        Arc::strong_count(&self.counts) - 1
    }

    /// The same for all rules.
    pub fn at_node(&self) -> usize {
        Arc::strong_count(&self.running) - 1
    }

    pub fn end(self, result: MirrorResult) {
        self.counts[result as usize].fetch_add(1, Relaxed);
    }
}
