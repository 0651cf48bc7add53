//! Counts the open passthrough connections, by rule and target.
//!
//! These counters are separate from a rule's counters, because a connection can outlive its target
//! and its rule.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};

use tradewind_model::ids::RuleId;
use tradewind_model::lock::Locked;
use tradewind_model::reports::tunnels::Tunnels;

use crate::metric_text;

/// The byte counts of passthrough connections, by rule and target. Each open connection holds one
/// reference to its entry, so the reference count gives the number of connections.
#[derive(Debug, Default)]
pub struct TunnelCounters(Mutex<BTreeMap<(RuleId, String), Arc<TunnelBytes>>>);

/// The bytes that the connections of one rule and target have carried since the last summary.
#[derive(Debug, Default)]
pub struct TunnelBytes {
    pub received: AtomicU64,
    pub sent: AtomicU64,
}

impl TunnelCounters {
    /// Counts a connection as open until the returned handle is dropped.
    pub fn open(&self, rule: &RuleId, url: &str) -> Arc<TunnelBytes> {
        self.0.locked().entry((rule.clone(), url.to_owned())).or_default().clone()
    }

    /// Returns the counts since the last call, and forgets the targets without open connections.
    pub fn take(&self) -> Vec<Tunnels> {
        let mut all = Vec::new();
        self.0.locked().retain(|(rule, url), bytes| {
            let open = open_connections(bytes);
            let received = bytes.received.swap(0, Relaxed);
            let sent = bytes.sent.swap(0, Relaxed);
            all.push(Tunnels { rule: rule.clone(), url: url.clone(), open, received, sent });
            open > 0
        });

        all.sort_by_key(|tunnels| Reverse(tunnels.open));
        all
    }

    pub(crate) fn write(&self, out: &mut String) {
        let all = self.0.locked();
        let samples = all.iter().map(|((rule, url), bytes)| {
            ([("rule", rule.as_str()), ("target", &**url)], open_connections(bytes))
        });
        let help = "Open passthrough connections.";
        metric_text::samples("tradewind_passed_connections", "gauge", help, samples, out);
    }
}

fn open_connections(bytes: &Arc<TunnelBytes>) -> u64 {
    Arc::strong_count(bytes) as u64 - 1
}
