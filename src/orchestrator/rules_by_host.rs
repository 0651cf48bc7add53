//! Indexes the rules of a ledger by host, so that a write reads only the rules that share a host
//! with it.
//!
//! The index is a part of the driver's state and of each view. Like the ledger, it is copied in
//! constant time. The driver changes only a copy, so a write that is refused or not stored leaves
//! no trace.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdSet;
use tradewind_control::messages::rules::safety::facts::{Role, SafetyFacts};
use tradewind_control::messages::rules::safety::write_check::{ExistingRules, Hosts, Sort};
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::record::Record;
use tradewind_model::moment::WallTime;
use tradewind_model::rule::HostPattern;
use tradewind_replication::protection::host_index::{including_keys, key};
use tradewind_rules::documents::header_use::HeaderUse;
use tradewind_rules::documents::named_hosts::NamedHosts;
use tradewind_rules::documents::version::RuleVersions;

/// A ledger with its index. A rule in a rollout is listed with the hosts of both versions.
#[derive(Clone)]
pub(crate) struct RulesByHost {
    ledger: Ledger,
    entries: OrdSet<Entry>,
}

/// The kind of rules to look up. Rare kinds are indexed separately, so that finding them does not
/// scan the thousands of rules that one host may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RuleCategory {
    /// All rules and sites, except pools.
    All,
    Sites,
    Sticky,
    TerminatingTls,
    /// The rules that name their hosts only with `hostRegex`.
    Expressions,
    /// The rules whose filters send requests to another rule. Their key is the id of that rule.
    Using,
    /// The rules that the checks across rules look for.
    With(Role),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    listing: RuleCategory,
    /// The key of a host pattern, as `host_index` builds it. For `Using`, it is a rule id.
    key: Arc<str>,
    /// The listed rule. It is `None` only in the lower bound of a search.
    id: Option<RuleId>,
}

impl RulesByHost {
    pub(crate) fn of(ledger: &Ledger) -> RulesByHost {
        let entries = ledger.records().flat_map(|record| entries_of(record)).collect();
        RulesByHost { ledger: ledger.clone(), entries }
    }

    /// Updates the index to a newer ledger.
    pub(crate) fn follow(&mut self, ledger: &Ledger) {
        let Some(changed) = ledger.changes_for_index(Some(self.ledger.position())) else {
            *self = RulesByHost::of(ledger);
            return;
        };

        for record in changed {
            let before =
                self.ledger.record(&record.id).map(|it| entries_of(it)).unwrap_or_default();
            let after = entries_of(&record);
            for entry in before.difference(&after) {
                self.entries.remove(entry);
            }
            self.entries.extend(after.difference(&before).cloned());
        }
        self.ledger = ledger.clone();
    }

    pub(crate) fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// The id and the data of a live rule.
    pub(crate) fn rule(&self, id: &RuleId) -> Option<(&RuleId, &Bytes)> {
        let record = self.ledger.record(id).filter(|record| record.is_live_rule())?;
        Some((&record.id, record.body.data()?))
    }

    /// The rules with exactly this host pattern. `None` selects the rules without hosts.
    pub(crate) fn with_pattern(
        &self,
        listing: RuleCategory,
        pattern: Option<&HostPattern>,
    ) -> impl Iterator<Item = &RuleId> {
        self.with_key(listing, key(pattern).into())
    }

    /// The rules that have a host in common with a pattern. Some may be repeated.
    pub(crate) fn overlapping(
        &self,
        listing: RuleCategory,
        pattern: Option<&HostPattern>,
    ) -> impl Iterator<Item = &RuleId> {
        let named = self.naming(listing, pattern).map(|(_, id)| id);
        self.with_pattern(listing, None).chain(named)
    }

    /// The rules that name a host in common with a pattern, leaving out rules that match every
    /// host. Each rule comes with the key of its overlapping pattern, and equal keys are adjacent.
    pub(crate) fn naming(
        &self,
        listing: RuleCategory,
        pattern: Option<&HostPattern>,
    ) -> impl Iterator<Item = (&str, &RuleId)> {
        let own: Arc<str> = key(pattern).into();
        let wider = including_keys(&own).into_iter().filter(|it| !it.is_empty() && **it != *own);
        let wider: Vec<Arc<str>> = wider.map(Arc::from).collect();
        let wider = wider.into_iter().flat_map(move |wanted| {
            self.starting_at(listing, wanted.clone()).take_while(move |(key, _)| **key == *wanted)
        });

        let is_wildcard = !matches!(pattern, Some(HostPattern::Exact(_)));
        let within = self
            .starting_at(listing, own.clone())
            .take_while(move |(key, _)| **key == *own || is_wildcard && key.starts_with(&*own));
        wider.chain(within.filter(|(key, _)| !key.is_empty()))
    }

    /// The rules whose filters send requests to the rule `id`.
    pub(crate) fn using(&self, id: &RuleId) -> impl Iterator<Item = &RuleId> {
        self.with_key(RuleCategory::Using, id.as_str().into())
    }

    fn with_key(&self, listing: RuleCategory, wanted: Arc<str>) -> impl Iterator<Item = &RuleId> {
        let later = self.starting_at(listing, wanted.clone());
        later.take_while(move |(key, _)| **key == *wanted).map(|(_, id)| id)
    }

    fn starting_at(
        &self,
        listing: RuleCategory,
        key: Arc<str>,
    ) -> impl Iterator<Item = (&str, &RuleId)> {
        let later = self.entries.range(Entry { listing, key, id: None }..);
        let listed = later.take_while(move |entry| entry.listing == listing);
        listed.filter_map(|entry| Some((&*entry.key, entry.id.as_ref()?)))
    }
}

impl ExistingRules for RulesByHost {
    fn existing(&self, id: &RuleId) -> Option<(WallTime, Bytes)> {
        let record = self.ledger.record(id).filter(|record| record.is_live_rule())?;
        Some((record.created, record.body.data()?.clone()))
    }

    fn sharing_hosts(&self, sort: Sort, hosts: &Hosts<'_>) -> BTreeSet<RuleId> {
        let category = match sort {
            Sort::All => RuleCategory::All,
            Sort::Sites => RuleCategory::Sites,
            Sort::With(role) => RuleCategory::With(role),
        };
        let named = hosts.iter().flat_map(|host| self.naming(category, *host).map(|(_, id)| id));
        self.with_pattern(category, None).chain(named).cloned().collect()
    }
}

fn entries_of(record: &Record) -> BTreeSet<Entry> {
    let mut entries = BTreeSet::new();
    let data = record.body.data().filter(|_| record.is_live_rule());
    let Some(versions) = data.map(RuleVersions::of) else { return entries };
    if versions.iter().all(|version| version.is_pool) {
        return entries;
    }

    let entry =
        |listing, key: &str| Entry { listing, key: key.into(), id: Some(record.id.clone()) };

    for version in versions.iter() {
        // Most rules have no role, and their facts are expensive to read.
        let reads_headers =
            || version.message().is_some_and(|it| !HeaderUse::of(it).read.is_empty());
        let has_role = version.protects || reads_headers();
        let facts = has_role.then(|| SafetyFacts::of_version(&record.id, None, version)).flatten();
        let with = |role| (RuleCategory::With(role), facts.as_ref().is_some_and(|it| it.has(role)));

        let version = NamedHosts::of(version);
        let keys: Vec<String> = version.indexed_patterns().into_iter().map(key).collect();
        for (listing, is_listed) in [
            (RuleCategory::All, true),
            (RuleCategory::Sites, version.is_site),
            (RuleCategory::Sticky, version.is_sticky),
            (RuleCategory::TerminatingTls, version.terminates_tls),
            (RuleCategory::Expressions, !version.expressions.is_empty()),
            with(Role::SetsHeaders),
            with(Role::ReadsHeaders),
            with(Role::ProtectsPaths),
        ] {
            if is_listed {
                entries.extend(keys.iter().map(|key| entry(listing, key)));
            }
        }
        entries.extend(version.used.iter().map(|(_, id)| entry(RuleCategory::Using, id)));
    }
    entries
}
