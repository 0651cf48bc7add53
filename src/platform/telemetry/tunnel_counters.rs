//! The open connections that are passed through, by rule and target.
//!
//! They are apart from the counters of rules, because a connection outlives its target and its rule.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};

use tradewind_model::ids::RuleId;
use tradewind_model::lock::Locked;
use tradewind_model::reports::tunnels::Tunnels;

use super::metric_text;

/// Each open connection holds one reference to the bytes of its rule and target.
#[derive(Debug, Default)]
pub struct TunnelCounters(Mutex<BTreeMap<(RuleId, String), Arc<TunnelBytes>>>);

/// Bytes since the last summary.
#[derive(Debug, Default)]
pub struct TunnelBytes {
    pub received: AtomicU64,
    pub sent: AtomicU64,
}

impl TunnelCounters {
    /// Counts a connection until the result is dropped.
    pub fn open(&self, rule: &RuleId, url: &str) -> Arc<TunnelBytes> {
        self.0.locked().entry((rule.clone(), url.to_owned())).or_default().clone()
    }

    /// The figures since the last call. Forgets the targets without connections.
    pub fn take(&self) -> Vec<Tunnels> {
        let mut all = Vec::new();
        self.0.locked().retain(|(rule, url), bytes| {
            let open = open_connections(bytes);
            let [received, sent] = [&bytes.received, &bytes.sent].map(|it| it.swap(0, Relaxed));
            all.push(Tunnels { rule: rule.clone(), url: url.clone(), open, received, sent });
            open > 0
        });
        all.sort_by_key(|tunnels| Reverse(tunnels.open));
        all
    }

    pub(super) fn write(&self, out: &mut String) {
        let all = self.0.locked();
        let samples = all.iter().map(|((rule, url), bytes)| {
            (format!("rule=\"{rule}\",target=\"{url}\""), open_connections(bytes))
        });
        let help = "Open connections that are passed through.";
        metric_text::samples("tradewind_passed_connections", "gauge", help, samples, out);
    }
}

fn open_connections(bytes: &Arc<TunnelBytes>) -> u64 {
    Arc::strong_count(bytes) as u64 - 1
}
