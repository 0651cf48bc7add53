//! Caches the text of the fleet document, and the decoded rules that it lists.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use serde_json::Value;
use tradewind_control::messages::fleet::outline;
use tradewind_control::messages::fleet::outline::FleetOutline;
use tradewind_control::messages::fleet::selection::FleetSelection;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::lock::Locked;
use tradewind_model::moment::Moment;
use tradewind_monitor::traffic::overview::Rules;
use tradewind_rules::documents::document::decode_rule_data;
use tradewind_telemetry::clock::Clock;

/// The minimum time for which dashboards are served the same document.
const MIN_LIFETIME: Duration = Duration::from_millis(450);
/// A document is cached for this multiple of the time that it took to build. Building then takes at
/// most a twentieth of a core, at the price of slower refreshes in a very large fleet.
const LIFETIME_FACTOR: u32 = 20;
/// The fleet outline is cached for this multiple of the time that it took to build. The outline is
/// the summary that nodes show only when they have lost the orchestrator, so it may be older than a
/// document.
const OUTLINE_LIFETIME_FACTOR: u32 = 500;

#[derive(Default)]
pub(crate) struct DocumentCache {
    /// The latest document for each selection. The map stays small: a document lives for a multiple
    /// of its build time, so only a limited number of others can be built before it expires.
    last: Mutex<BTreeMap<FleetSelection, CachedDocument>>,
    /// The decoded rules that the document lists. Decoding them each second would cost more than
    /// the rest of the document.
    rules: Mutex<Rules>,
    /// The latest outline, with its expiry time.
    outline: Mutex<Option<(Moment, Arc<FleetOutline>)>>,
}

struct CachedDocument {
    text: Bytes,
    /// When the document's data was read.
    made_at: Moment,
    /// Until when dashboards are served this document.
    expires_at: Moment,
}

/// The kind of client that reads a document, which decides how old the document may be.
#[derive(Clone, Copy)]
pub(crate) enum DocumentReader {
    /// A dashboard, which accepts a cached document. Any number of them may be open, and each reads
    /// again every second.
    Dashboard,
    /// A CLI command, which needs a fresh document in order to see what the previous command
    /// changed.
    Command,
}

impl DocumentCache {
    /// The last document as JSON text, or a new one from `make` if the last one is too old for this
    /// reader. Commands that wait at the same time share one document.
    pub(crate) fn text(
        &self,
        clock: Clock,
        reader: DocumentReader,
        selection: &FleetSelection,
        make: impl FnOnce(Moment) -> Value,
    ) -> Bytes {
        let asked_at = clock.now();
        let mut last = self.last.locked();
        let now = clock.now();

        let usable = last.get(selection).filter(|last| match reader {
            DocumentReader::Dashboard => now < last.expires_at,
            DocumentReader::Command => asked_at < last.made_at,
        });
        if let Some(last) = usable {
            return last.text.clone();
        }

        let text = Bytes::from(make(now).to_string());
        let expires_at = now + MIN_LIFETIME.max(clock.now().since(now) * LIFETIME_FACTOR);
        last.retain(|_, document| now < document.expires_at);
        last.insert(
            selection.clone(),
            CachedDocument { text: text.clone(), made_at: now, expires_at },
        );
        text
    }

    /// Returns the cached outline, or a new one from `make` if the cached one has expired.
    pub(crate) fn outline(
        &self,
        clock: Clock,
        make: impl FnOnce(Moment) -> FleetOutline,
    ) -> Arc<FleetOutline> {
        let mut last = self.outline.locked();
        let now = clock.now();
        last.take_if(|(expires_at, _)| *expires_at <= now);

        let (_, outline) = last.get_or_insert_with(|| {
            let outline = Arc::new(make(now));
            (now + outline::INTERVAL.min(clock.now().since(now) * OUTLINE_LIFETIME_FACTOR), outline)
        });
        outline.clone()
    }

    pub(super) fn rules(&self) -> MutexGuard<'_, Rules> {
        self.rules.locked()
    }
}

/// Decodes the chosen rules. Unchanged rules are reused from `before`.
pub(super) fn decode_rules<'a>(
    ledger: &Ledger,
    chosen: impl IntoIterator<Item = &'a RuleId>,
    before: &Rules,
) -> Rules {
    let current = |id: &RuleId| {
        let record = ledger.record(id)?;
        let held = before.get(id).filter(|(version, _)| *version == record.version);
        let rule = match held {
            Some((_, rule)) => rule.clone(),
            None => Arc::new(decode_rule_data(record.body.data()?).ok()?),
        };
        Some((id.clone(), (record.version, rule)))
    };
    chosen.into_iter().filter_map(current).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn cli_bypasses_status_cache_used_by_dashboard() {
        let (cache, clock) = (DocumentCache::default(), Clock::new());
        let whole = FleetSelection::default();
        let read = |reader, revision: u32| cache.text(clock, reader, &whole, |_| json!(revision));
        assert_eq!(read(DocumentReader::Dashboard, 1), "1");
        // However slowly this test runs, the document does not expire.
        cache.last.lock().unwrap().get_mut(&whole).unwrap().expires_at =
            clock.now() + Duration::from_hours(1);
        assert_eq!(read(DocumentReader::Dashboard, 2), "1");
        assert_eq!(read(DocumentReader::Command, 2), "2");
        assert_eq!(read(DocumentReader::Command, 3), "3");
    }
}
