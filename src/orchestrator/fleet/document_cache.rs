//! What is kept from one document of the fleet to the next: its text, and the rules that it lists.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use serde_json::Value;

use crate::engine::fleet_traffic::FleetTraffic;
use crate::engine::overview::Rules;
use crate::model::ids::RuleId;
use crate::model::ledger::Ledger;
use crate::model::moment::Moment;
use crate::telemetry::clock::Clock;
use crate::wire::fleet_document::RULES;
use crate::wire::rules::document::decode_rule_data;

/// How long a document serves all readers at least.
const MIN_LIFETIME: Duration = Duration::from_millis(450);
/// A document is kept this many times as long as it took to make: the dashboard of a very large
/// fleet takes a twentieth of a core, and is renewed less often.
const LIFETIME_FACTOR: u32 = 20;

/// The last document, and what the next one is made with.
#[derive(Default)]
pub(crate) struct DocumentCache {
    /// The text, with the time until which it serves all readers.
    last: Mutex<Option<(Moment, Bytes)>>,
    /// The listed rules: decoding them anew each second would cost more than the rest.
    rules: Mutex<Rules>,
}

impl DocumentCache {
    /// The last document as JSON text, or a new one from `make` if the last one is too old.
    pub(crate) fn text(&self, clock: Clock, make: impl FnOnce(Moment) -> Value) -> Bytes {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let now = clock.now();
        match &*last {
            Some((until, text)) if now < *until => text.clone(),
            _ => {
                let text = Bytes::from(make(now).to_string());
                let took = clock.now().since(now);
                *last = Some((now + MIN_LIFETIME.max(took * LIFETIME_FACTOR), text.clone()));
                text
            }
        }
    }

    pub(super) fn rules(&self) -> MutexGuard<'_, Rules> {
        self.rules.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The rules with traffic, and some others. Those that have not changed are taken from `before`.
pub(super) fn choose_rules(
    ledger: &Ledger,
    traffic: &FleetTraffic,
    before: &Rules,
    now: Moment,
) -> Rules {
    let mut chosen: BTreeSet<&RuleId> = traffic.rules(now);
    let live = ledger.records().filter(|record| record.is_live_rule());
    chosen.extend(live.take(RULES).map(|record| &record.id));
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
