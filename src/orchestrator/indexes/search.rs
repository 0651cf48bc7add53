//! Finds the rules that a selection of the fleet document includes.
//!
//! The index is built by the first search, and then reads only the rules that have changed.

use std::sync::Mutex;

use tradewind_control::messages::fleet::rules::search_text;
use tradewind_control::messages::fleet::selection::FleetSelection;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::lock::Locked;
use tradewind_rules::documents::document::decode_rule_data;

use super::ledger_index::LedgerIndex;

/// The searchable text of each rule.
#[derive(Default)]
pub(crate) struct SearchIndex(Mutex<LedgerIndex<String>>);

impl SearchIndex {
    pub(crate) fn find(&self, ledger: &Ledger, selection: &FleetSelection) -> Vec<RuleId> {
        let mut index = self.0.locked();
        if !selection.search.is_empty() {
            index.follow(ledger, |record| {
                let rule = decode_rule_data(record.body.data()?).ok()?;
                Some(search_text(&record.id, &rule))
            });
        }

        let text = |id| index.rules.get(id).map_or("", String::as_str);
        let live = ledger.records().filter(|record| record.is_live_rule()).map(|record| &record.id);
        live.filter(|id| selection.includes(id.as_str(), || text(*id))).cloned().collect()
    }
}
