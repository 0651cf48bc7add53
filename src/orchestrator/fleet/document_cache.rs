//! What is kept from one document of the fleet to the next: its text, and the rules that it lists.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use serde_json::Value;
use tradewind_control::wire::fleet::outline::{self, Outline};
use tradewind_control::wire::fleet::selection::Selection;
use tradewind_engine::traffic::overview::Rules;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::lock::Locked;
use tradewind_model::moment::Moment;
use tradewind_platform::telemetry::clock::Clock;
use tradewind_rules::wire::document::decode_rule_data;

/// How long a document serves the dashboard at least.
const MIN_LIFETIME: Duration = Duration::from_millis(450);
/// A document is kept this many times as long as it took to make: the dashboard of a very large
/// fleet takes a twentieth of a core, and is renewed less often.
const LIFETIME_FACTOR: u32 = 20;
/// The same for the outline, which nobody looks at while the orchestrator runs.
const OUTLINE_LIFETIME_FACTOR: u32 = 500;

/// The last document, and what the next one is made with.
#[derive(Default)]
pub(crate) struct DocumentCache {
    /// Few have not expired, because each one lasts in proportion to the time that it took.
    last: Mutex<BTreeMap<Selection, Document>>,
    /// The listed rules: decoding them anew each second would cost more than the rest.
    rules: Mutex<Rules>,
    /// With the time at which it expires.
    outline: Mutex<Option<(Moment, Arc<Outline>)>>,
}

struct Document {
    text: Bytes,
    /// When its facts were read.
    made_at: Moment,
    /// Until when it serves the dashboard.
    expires_at: Moment,
}

/// Who reads a document, which decides how old it may be.
#[derive(Clone, Copy)]
pub(crate) enum Reader {
    /// Dashboards read again every second, and any number of them may be open.
    Dashboard,
    /// A command has to see what the command before it has changed.
    Command,
}

impl DocumentCache {
    /// The last document as JSON text, or a new one from `make` if the last one is too old for this
    /// reader. Commands that wait at the same time share one document.
    pub(crate) fn text(
        &self,
        clock: Clock,
        reader: Reader,
        selection: &Selection,
        make: impl FnOnce(Moment) -> Value,
    ) -> Bytes {
        let asked_at = clock.now();
        let mut last = self.last.locked();
        let now = clock.now();
        let usable = last.get(selection).filter(|last| match reader {
            Reader::Dashboard => now < last.expires_at,
            Reader::Command => asked_at < last.made_at,
        });
        if let Some(last) = usable {
            return last.text.clone();
        }
        let text = Bytes::from(make(now).to_string());
        let expires_at = now + MIN_LIFETIME.max(clock.now().since(now) * LIFETIME_FACTOR);
        last.retain(|_, document| now < document.expires_at);
        last.insert(selection.clone(), Document { text: text.clone(), made_at: now, expires_at });
        text
    }

    /// The last outline, or a new one from `make` if that has expired.
    pub(crate) fn outline(
        &self,
        clock: Clock,
        make: impl FnOnce(Moment) -> Outline,
    ) -> Arc<Outline> {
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

/// Decodes these rules. Those that have not changed are taken from `before`.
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
    fn a_command_gets_a_new_document_and_a_dashboard_shares_the_last_one() {
        let (cache, clock) = (DocumentCache::default(), Clock::new());
        let whole = Selection::default();
        let read = |reader, revision: u32| cache.text(clock, reader, &whole, |_| json!(revision));
        assert_eq!(read(Reader::Dashboard, 1), "1");
        // However slowly this test runs, the document does not expire.
        cache.last.lock().unwrap().get_mut(&whole).unwrap().expires_at =
            clock.now() + Duration::from_secs(3_600);
        assert_eq!(read(Reader::Dashboard, 2), "1");
        assert_eq!(read(Reader::Command, 2), "2");
        assert_eq!(read(Reader::Command, 3), "3");
    }
}
