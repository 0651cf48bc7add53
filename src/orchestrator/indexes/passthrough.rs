//! The rules with `passthrough`, and the sites that close their hosts by protecting requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, OnceLock};

use bytes::Bytes;
use tradewind_engine::commits::write::Intent;
use tradewind_engine::fleet::node_state::Severity;
use tradewind_engine::fleet::problem::Finding;
use tradewind_engine::protection::host_index::HostIndex;
use tradewind_engine::protection::warnings::Warning;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::lock::Locked;
use tradewind_model::record_kind::RecordKind;
use tradewind_model::rule::outline::{Outline, OutlineReader};
use tradewind_rules::filters::connections::closing_filter;
use tradewind_rules::wire::document::decode_rule_data;
use tradewind_rules::wire::protection::{StoredRules, has_passthrough, is_site, newest};

use super::ledger_index::LedgerIndex;

const REMEDY: &str = "leave the host out of the site's match.hosts, or protect it by address only";
/// How many closed rules are reported.
const NAMED: usize = 20;

#[derive(Default)]
pub(crate) struct PassthroughIndex(Mutex<LedgerIndex<Arc<Entry>>>);

/// The newest version of a rule with `passthrough`, or of a site that protects.
struct Entry {
    outline: Outline,
    data: Bytes,
    /// Of a site. Finding it compiles expressions, so it waits until a passed host needs it.
    closing: OnceLock<Option<&'static str>>,
}

type Entries = BTreeMap<RuleId, Arc<Entry>>;

impl PassthroughIndex {
    /// An error for each rule whose connections a site closes.
    pub(crate) fn problems(&self, ledger: &Ledger) -> Vec<Finding> {
        let problem = |(rule, _, text): (&RuleId, _, String)| {
            Finding::new(Severity::Error, "passthrough_closed", text, REMEDY)
                .with_rule(rule.clone())
        };
        closed(&self.entries(ledger)).into_iter().take(NAMED).map(problem).collect()
    }

    /// The same for the rules and sites of a write.
    pub(crate) fn warnings(&self, ledger: &Ledger, intents: &[Intent]) -> Vec<Warning> {
        let entry = |intent: &Intent| Entry::of(&intent.id, intent.body.data()?);
        let written: Entries =
            intents.iter().filter_map(|it| Some((it.id.clone(), entry(it)?))).collect();
        if written.is_empty() {
            return Vec::new();
        }
        let mut entries = self.entries(ledger);
        intents.iter().for_each(|intent| _ = entries.remove(&intent.id));
        entries.extend(written.clone());
        let warning = |(rule, site, text): (&RuleId, &RuleId, String)| {
            let cause = [rule, site].into_iter().find(|id| written.contains_key(id))?;
            Some((cause.clone(), format!("{text}; {REMEDY}")))
        };
        closed(&entries).into_iter().filter_map(warning).collect()
    }

    /// The hosts that rules with `passthrough` name, as they are written.
    pub(crate) fn hosts(&self, ledger: &Ledger) -> BTreeSet<String> {
        let passing = self.entries(ledger).into_values().filter(|it| !it.outline.is_site);
        passing
            .flat_map(|it| Vec::from_iter(it.outline.hosts.iter().map(|host| host.text())))
            .collect()
    }

    fn entries(&self, ledger: &Ledger) -> Entries {
        let mut index = self.0.locked();
        index.follow(ledger, |record| Entry::of(&record.id, record.body.data()?));
        index.rules.clone()
    }
}

impl Entry {
    fn of(id: &RuleId, data: &Bytes) -> Option<Arc<Entry>> {
        let data = (id.kind() == RecordKind::Rule).then(|| newest(data))?;
        let counts = has_passthrough(&data) || is_site(&data) && StoredRules.protects(&data);
        let outline = counts.then(|| StoredRules.outline(&data))??;
        Some(Arc::new(Entry { outline, data, closing: OnceLock::new() }))
    }

    fn closing(&self) -> Option<&'static str> {
        *self.closing.get_or_init(|| closing_filter(&decode_rule_data(&self.data).ok()?))
    }
}

/// Each closed rule, the site that closes it, and a sentence about them.
fn closed(entries: &Entries) -> Vec<(&RuleId, &RuleId, String)> {
    let (sites, rules): (Vec<_>, Vec<_>) = entries.iter().partition(|(_, it)| it.outline.is_site);
    let mut by_host = HostIndex::default();
    for site in sites.into_iter().filter(|_| !rules.is_empty()) {
        by_host.insert_rule(&site.1.outline, site);
    }
    let mut found = Vec::new();
    for (rule, entry) in rules {
        // A site for one host below a wildcard closes only that host, which may well be served.
        let mut sites = entry.outline.patterns().flat_map(|pattern| by_host.including(pattern));
        found.extend(sites.find_map(|(site, entry)| {
            let text = format!(
                "nodes close the connections for {rule}, because the {} of site {site} needs a \
                 request, and with passthrough they see none",
                entry.closing()?
            );
            Some((rule, site, text))
        }));
    }
    found
}
