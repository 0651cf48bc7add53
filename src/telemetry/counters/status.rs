//! Counts the responses of one rule by their exact status. A rule sees few of the 900 possible
//! statuses, so the counters form an append-only list that needs no lock.

use core::fmt::NumBuffer;
use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use crate::metric_text;

#[derive(Debug, Default)]
pub(crate) struct StatusCounters(OnceLock<Box<Entry>>);

#[derive(Debug, Default)]
struct Entry {
    status: u16,
    count: AtomicU64,
    rest: StatusCounters,
}

impl StatusCounters {
    pub(crate) fn count(&self, status: u16) {
        let new = || Box::new(Entry { status, ..Entry::default() });
        let mut entry = self.0.get_or_init(new);
        while entry.status != status {
            entry = entry.rest.0.get_or_init(new);
        }
        entry.count.fetch_add(1, Relaxed);
    }

    pub(crate) fn read(&self) -> BTreeMap<u16, u64> {
        let entries = std::iter::successors(self.0.get(), |entry| entry.rest.0.get());
        entries.map(|entry| (entry.status, entry.count.load(Relaxed))).collect()
    }
}

pub(crate) fn write(name: &str, rule: &str, counts: &BTreeMap<u16, u64>, out: &mut String) {
    let mut digits = NumBuffer::new();
    for (status, count) in counts {
        let labels = [("rule", rule), ("code", status.format_into(&mut digits))];
        metric_text::sample(name, &labels, count, out);
    }
}
