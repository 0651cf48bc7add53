//! An index of protecting rules and sites, which yields warnings about writes and problems of the
//! fleet.
//!
//! This module collects the input for the decisions in `replication/protection`. It keeps both versions
//! of a rule that is in a rollout.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;
use tradewind_control::messages::rules::scope;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::record::Record;
use tradewind_model::moment::WallTime;
use tradewind_model::record_kind::RecordKind;
use tradewind_model::rule::HostPattern;
use tradewind_model::rule::outline::{Outline, RuleChange, host_text};
use tradewind_model::rule::ports::RulePorts;
use tradewind_monitor::fleet::followers::Followers;
use tradewind_monitor::fleet::node_state::Severity;
use tradewind_monitor::fleet::problem::{Finding, NextStep, named};
use tradewind_monitor::fleet::problem_kind::ProblemKind;
use tradewind_monitor::problems::client_authorities::{Authorities, authority_problems};
use tradewind_monitor::protection_warnings::{Warning, applies_nowhere, removed_protection};
use tradewind_platform::tls::x509::X509;
use tradewind_replication::commits::write::Intent;
use tradewind_replication::protection::auth_services::{
    REMEDY, auth_service_warning, protected_auth_service,
};
use tradewind_replication::protection::host_index::HostIndex;
use tradewind_replication::protection::loss::{FilterComparison, Loss, lost_protection};
use tradewind_replication::protection::scope::ServedHosts;
use tradewind_rules::documents::rollout_proto;
use tradewind_rules::documents::rollout_proto::StagedData;
use tradewind_rules::documents::version::{RuleVersion, RuleVersions};

use super::formats::held_data;
use crate::rules_by_host::{RuleCategory, RulesByHost};

/// The protecting rules and the sites of one ledger.
#[derive(Clone, Default)]
pub(crate) struct ProtectionIndex(pub(super) OrdMap<RuleId, Arc<Entry>>);

/// A rule that, in at least one of its versions, has protection or is a site.
pub(super) struct Entry {
    /// The active version. During a rollout, this is the old version.
    settled: Option<IndexedVersion>,
    /// The version that is being rolled out.
    next: Option<IndexedVersion>,
    /// Whether `next` has protection that `settled` lacks.
    is_tightened: bool,
    /// Whether the rule's newest version has `forwardAuth.remember` without `rememberBy`.
    remembers_by_url: bool,
    /// The CAs of each `clientCertificate` filter in the rule's newest version.
    authorities: Vec<Authorities>,
    /// The change that made one of the rule's protecting filters optional, and when it happened.
    opened: Option<Box<(RuleChange, WallTime)>>,
}

/// One version of a protecting rule, or of any site, in the ledger.
struct IndexedVersion {
    id: RuleId,
    outline: Outline,
}

/// The changes of a write that involve protection or sites.
pub(crate) struct ProtectionChanges {
    changes: Vec<RuleChange>,
}

impl ProtectionIndex {
    /// Reads the next version of a rule. A filter that becomes optional is noticed only by
    /// comparing consecutive versions.
    pub(super) fn next_entry(&self, record: &Record, rule: &RuleVersions) -> Option<Arc<Entry>> {
        Entry::of(record, rule, self.0.get(&record.id).map(Arc::as_ref)).map(Arc::new)
    }

    /// Returns the protection warnings for a write. Most writes do not involve protection, and then
    /// no other rules are read.
    pub(crate) fn warnings(
        &self,
        rules: &RulesByHost,
        intents: &[Intent],
        changes: &ProtectionChanges,
        has_rollouts: bool,
    ) -> Vec<Warning> {
        let ledger = rules.ledger();
        let loosened = changes.changes.iter().filter_map(RuleChange::loosened);
        let hosts: BTreeSet<_> = loosened.flat_map(Outline::patterns).collect();
        let sites = settled_sites(rules, &hosts);
        let sites = sites.iter().map(|(id, site)| (*id, site));
        let mut warnings =
            removed_protection(&changes.changes, sites, || served_hosts(rules, &hosts, intents));

        if has_rollouts {
            warnings.extend(self.ahead_of_rollouts(ledger, intents));
        }
        warnings.extend(changes.protected_auth_services(ledger, intents));
        warnings
    }

    /// Reports approvals that are remembered by URL, and protection that applies at no node.
    pub(crate) fn problems(&self, followers: &Followers) -> Vec<Finding> {
        let mut problems = Vec::from_iter(self.approvals_by_url());
        problems.extend(self.unused_protection(followers));
        problems
    }

    /// Reports the protecting rules that apply at no node.
    fn unused_protection(&self, followers: &Followers) -> Vec<Finding> {
        // Remember the selectors that match a node. Many rules share a selector, and each check may
        // visit thousands of nodes.
        let mut used = BTreeSet::new();
        let mut problems = Vec::new();

        for IndexedVersion { id, outline } in self.0.values().filter_map(|entry| entry.newest()) {
            let selector = (&outline.nodes.regions, &outline.nodes.labels);
            if !outline.protects() || used.contains(&selector) {
                continue;
            }
            let Some(why) = applies_nowhere(outline, followers) else {
                used.insert(selector);
                continue;
            };

            let text = format!("{} {id}: {why}", outline.noun());
            let next = NextStep::run("tradewind status").within("compare its `nodes` with `", "`");
            let problem =
                Finding::new(Severity::Warning, ProblemKind::ProtectionUnused, text, next);
            problems.push(problem.with_rule(id.clone()));
        }
        problems
    }

    /// Reports protecting filters that have recently become optional, because their rules still
    /// look protected.
    pub(crate) fn optional_protection(&self, now: WallTime) -> Vec<Finding> {
        let opened = self.0.values().filter_map(|entry| entry.opened.as_deref());
        let recent = opened.filter(|(_, since)| now.0 < since.0 + OPENED_WARNING_MS);
        let changes: Vec<RuleChange> = recent.map(|(change, _)| change.clone()).collect();

        let others = self.0.values().filter_map(|it| it.newest()).map(|it| (&it.id, &it.outline));
        let mut losses = lost_protection(&changes, others, FilterComparison::Kinds);
        losses.dedup_by_key(|loss| loss.rule);

        let problem = |Loss { rule, host, .. }| {
            let text = format!(
                "a recent change to {rule} allows unrestricted access to {}",
                host_text(host)
            );
            let next = NextStep::advise(
                "if this is not intended, find the change with",
                format!("tradewind rule history {rule}"),
            );
            Finding::new(Severity::Warning, ProblemKind::ProtectionOptional, text, next)
                .with_rule(rule.clone())
        };
        losses.into_iter().map(problem).collect()
    }

    /// Reports expiring CAs of `clientCertificate` filters.
    pub(crate) fn expiring_authorities(&self, now: WallTime) -> Vec<Finding> {
        let rules = self.0.values().filter_map(|it| Some((&it.newest()?.id, &it.authorities)));
        authority_problems(rules.flat_map(|(id, all)| all.iter().map(move |it| (id, it))), now)
    }

    /// Returns a notice about rules whose `forwardAuth.remember` reuses an approval only for the
    /// same URL.
    fn approvals_by_url(&self) -> Option<Finding> {
        let rules = self.0.values().filter(|entry| entry.remembers_by_url);
        let ids: Vec<&str> = rules.filter_map(|entry| Some(entry.newest()?.id.as_str())).collect();
        if ids.is_empty() {
            return None;
        }

        let text = format!(
            "forwardAuth.remember of {} reuses an approval only for the same URL, so the auth \
             service is called for every resource on a page",
            named(&ids, "rules")
        );
        let next = "if users have the same permissions on all paths, set rememberBy".to_owned();
        Some(Finding::new(Severity::Notice, ProblemKind::ApprovalsByUrl, text, next))
    }

    /// Sites that protect the sign-in page of their own auth service.
    pub(crate) fn protected_auth_services(&self, ledger: &Ledger) -> Vec<Finding> {
        let outline_of = |id: &RuleId| RuleVersion::newest(held_data(ledger, id)?).outline();
        let problem = |IndexedVersion { id, outline }: &IndexedVersion| {
            let text = format!("site {id}: {}", protected_auth_service(outline, outline_of)?);
            let problem = Finding::new(
                Severity::Warning,
                ProblemKind::AuthServiceProtected,
                text,
                REMEDY.to_owned(),
            );
            Some(problem.with_rule(id.clone()))
        };

        self.0.values().filter_map(|entry| entry.newest()).filter_map(problem).collect()
    }

    /// Returns warnings about rules that a write activates at all nodes while the protection of
    /// their hosts is still being rolled out.
    fn ahead_of_rollouts(&self, ledger: &Ledger, intents: &[Intent]) -> Vec<Warning> {
        // Find the rollouts that add protection, and that this write does not end.
        let tightened = self.0.values().filter(|entry| entry.is_tightened);
        let mut staged: BTreeMap<&RuleId, &IndexedVersion> = tightened
            .filter_map(|entry| entry.next.as_ref())
            .map(|next| (&next.id, next))
            .collect();
        staged.retain(|id, _| {
            let written = intents.iter().find(|intent| intent.id == **id);
            written.is_none_or(|intent| intent.body.data().and_then(staged_data).is_some())
        });
        if staged.is_empty() {
            return Vec::new();
        }

        let mut by_host = HostIndex::default();
        for next in staged.values() {
            by_host.insert_rule(&next.outline, *next);
        }

        // Warn of each rule for their hosts that is changed without a rollout.
        let warning = |intent: &Intent| {
            let data = intent.body.data().filter(|data| staged_data(data).is_none())?;
            let is_changed = held_data(ledger, &intent.id) != Some(data);
            let rule =
                RuleVersion::newest(data).outline().filter(|rule| is_changed && !rule.is_site)?;
            let IndexedVersion { id, outline } = *by_host.overlapping_rule(&rule).first()?;

            let text = format!(
                "this change is active on all nodes, but the {} of {} {id} is still being rolled \
                 out",
                outline.kinds(),
                outline.noun()
            );
            Some((intent.id.clone(), text))
        };
        intents.iter().filter_map(warning).collect()
    }
}

impl ProtectionChanges {
    /// Collects the changes that `intents` make to protecting rules and sites. For a rule in a
    /// rollout, the new version is compared.
    pub(crate) fn of(ledger: &Ledger, intents: &[Intent]) -> ProtectionChanges {
        let changes = intents.iter().filter_map(|intent| protection_change(ledger, intent));
        ProtectionChanges { changes: changes.collect() }
    }

    /// Warnings about written sites that protect the sign-in page of their own auth service.
    fn protected_auth_services(&self, ledger: &Ledger, intents: &[Intent]) -> Vec<Warning> {
        let outline_of = |id: &RuleId| {
            let written = intents.iter().find(|intent| intent.id == *id);
            let data = written.map_or_else(|| held_data(ledger, id), |intent| intent.body.data());
            RuleVersion::newest(data?).outline()
        };
        let warning = |change: &RuleChange| {
            Some((change.id.clone(), auth_service_warning(change.after.as_ref()?, outline_of)?))
        };
        self.changes.iter().filter_map(warning).collect()
    }

    /// Warnings about written protection that applies at no node.
    pub(crate) fn unused(&self, followers: &Followers) -> Vec<Warning> {
        let warning = |change: &RuleChange| {
            Some((change.id.clone(), applies_nowhere(change.after.as_ref()?, followers)?))
        };
        self.changes.iter().filter_map(warning).collect()
    }
}

impl Entry {
    fn newest(&self) -> Option<&IndexedVersion> {
        self.next.as_ref().or(self.settled.as_ref())
    }

    /// Returns the change that made one of the rule's protecting filters optional, and its time.
    /// That is either the change to `next` or an earlier one.
    fn opened_by(&self, record: &Record, next: &Outline) -> Option<Box<(RuleChange, WallTime)>> {
        let open_filters =
            |it: &Outline| it.protections.iter().filter(|one| one.admits_strangers).count();
        let last = &self.newest()?.outline;
        let (before, since) = if open_filters(next) > open_filters(last) {
            (Some(last.clone()), record.changed)
        } else {
            self.opened.as_deref().map(|(change, since)| (change.before.clone(), *since))?
        };

        let change = RuleChange { id: record.id.clone(), before, after: Some(next.clone()) };
        Some(Box::new((change, since)))
    }

    fn of(record: &Record, rule: &RuleVersions, last: Option<&Entry>) -> Option<Entry> {
        if !rule.settled.iter().chain(&rule.next).any(is_indexed) {
            return None;
        }

        let before = rule.settled.as_ref().and_then(RuleVersion::outline);
        let after = rule.next.as_ref().and_then(RuleVersion::outline);
        let change = RuleChange { id: record.id.clone(), before, after };
        let indexed = |outline| IndexedVersion { id: record.id.clone(), outline };

        Some(Entry {
            opened: last.and_then(|last| {
                last.opened_by(record, change.after.as_ref().or(change.before.as_ref())?)
            }),
            is_tightened: change.tightened().is_some(),
            remembers_by_url: rule.newest().remembers_by_url(),
            authorities: rule
                .newest()
                .client_authorities()
                .iter()
                .map(|it| expiry_by_subject(it))
                .collect(),
            settled: change.before.map(indexed),
            next: change.after.map(indexed),
        })
    }
}

/// Returns the change that an intent makes, if the rule protects or is a site before or after it.
fn protection_change(ledger: &Ledger, intent: &Intent) -> Option<RuleChange> {
    let before = held_data(ledger, &intent.id);
    let after = intent.body.data();
    if intent.id.kind() != RecordKind::Rule || before == after {
        return None;
    }

    let before = before.map(RuleVersion::newest);
    let after = after.map(RuleVersion::newest);
    if !before.iter().chain(&after).any(is_indexed) {
        return None;
    }

    Some(RuleChange {
        id: intent.id.clone(),
        before: before.and_then(|version| version.outline()),
        after: after.and_then(|version| version.outline()),
    })
}

/// Returns the sites of `hosts`. For a site in a rollout, the old version is returned.
fn settled_sites<'r>(
    rules: &'r RulesByHost,
    hosts: &BTreeSet<Option<&HostPattern>>,
) -> Vec<(&'r RuleId, Outline)> {
    let ids: BTreeSet<&RuleId> =
        hosts.iter().flat_map(|host| rules.overlapping(RuleCategory::Sites, *host)).collect();
    let settled = |id| {
        let (id, data) = rules.rule(id)?;
        Some((id, RuleVersions::of(data).settled?.outline()?))
    };
    ids.into_iter().filter_map(settled).collect()
}

/// Which of these hosts have rules before and after a write.
fn served_hosts(
    rules: &RulesByHost,
    hosts: &BTreeSet<Option<&HostPattern>>,
    intents: &[Intent],
) -> ServedHosts {
    let written = intents.iter().filter(|intent| intent.id.kind() == RecordKind::Rule);
    let written: BTreeMap<_, _> = written.map(|intent| (&intent.id, intent.body.data())).collect();
    let mut held: BTreeMap<_, _> = written.keys().filter_map(|id| rules.rule(id)).collect();

    let mut ports: BTreeSet<RulePorts> = BTreeSet::new();
    for data in held.values() {
        ports.extend(RuleVersions::of(data).iter().map(RuleVersion::ports));
    }
    let takes_requests = |version: &RuleVersion| {
        scope::rule_scope(version).is_some() && ports.iter().any(|it| it.overlaps(&version.ports()))
    };

    for host in hosts {
        let others =
            rules.overlapping(RuleCategory::All, *host).filter(|id| !written.contains_key(id));
        let mut others = others.filter_map(|id| rules.rule(id));
        held.extend(others.find(|(_, data)| RuleVersions::of(data).iter().any(takes_requests)));
    }

    scope::served_hosts(held.into_iter().map(|(id, data)| (id.clone(), data.clone())), &written)
}

fn expiry_by_subject(certificates: &[Vec<u8>]) -> Authorities {
    let mut ends = Authorities::new();
    for (at, der) in certificates.iter().enumerate() {
        let (subject, end) = match X509::parse(der) {
            Ok(it) => (it.subject(), Some(WallTime(it.validity().1.saturating_mul(1_000)))),
            Err(_) => (format!("number {}", at + 1), None),
        };
        ends.entry(subject).and_modify(|known| *known = end.max(*known)).or_insert(end);
    }
    ends
}

fn is_indexed(version: &RuleVersion) -> bool {
    version.protects || version.is_site
}

fn staged_data(data: &Bytes) -> Option<StagedData> {
    rollout_proto::decode(data).ok().flatten()
}

/// How long `tradewind check` warns of a protecting filter that has become optional: one hour.
const OPENED_WARNING_MS: u64 = 3_600_000;
