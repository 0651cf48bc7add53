//! The sites of the ledger and the rules that they affect, for the fleet document.
//!
//! Each version of a rule is read once. The summary is built on demand, at most once for each
//! position of the ledger. Rules are not indexed while the ledger has no sites.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use tradewind_control::messages::fleet::protection::SiteSummary;
use tradewind_control::messages::rules::scope::rule_scope;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::head::Position;
use tradewind_model::ledger::record::Record;
use tradewind_model::lock::Locked;
use tradewind_model::moment::WallTime;
use tradewind_model::rule::Rule;
use tradewind_model::rule::ports::RulePorts;
use tradewind_replication::protection::scope::Scope;
use tradewind_rules::documents::document::decode_rule_data;
use tradewind_rules::documents::version::RuleVersion;

use super::ledger_index::LedgerIndex;

#[derive(Default)]
pub(crate) struct SitesIndex(Mutex<State>);

#[derive(Default)]
struct State {
    sites: LedgerIndex<(WallTime, Rule)>,
    scopes: LedgerIndex<(Scope, RulePorts)>,
    summarized: Option<Position>,
    summary: Arc<SiteSummary>,
}

impl SitesIndex {
    /// Returns the summary of `ledger`, or of a newer ledger if one is already indexed.
    pub(crate) fn of(&self, ledger: &Ledger) -> Arc<SiteSummary> {
        let state = &mut *self.0.locked();
        if state.summarized < Some(ledger.position()) {
            let site = |record: &Record| {
                let site_data = data(record).filter(|data| RuleVersion::oldest(data).is_site)?;
                Some((record.created, decode_rule_data(site_data).ok()?))
            };
            state.sites.follow(ledger, site);

            if state.sites.rules.is_empty() {
                state.scopes = LedgerIndex::default();
            } else {
                state.scopes.follow(ledger, |record| {
                    let version = RuleVersion::oldest(data(record)?);
                    Some((rule_scope(&version)?, version.ports()))
                });
            }

            let sites = state.sites.rules.iter().map(|(id, (created, site))| (*created, id, site));
            let summary = SiteSummary::new(sites, state.scopes.rules.values());
            state.summary = Arc::new(summary);
            state.summarized = Some(ledger.position());
        }

        state.summary.clone()
    }
}

fn data(record: &Record) -> Option<&Bytes> {
    if !record.is_live_rule() {
        return None;
    }
    record.body.data()
}
