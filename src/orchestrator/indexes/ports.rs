//! Checks rules that name ports: their nodes must have the ports, and the rules must not conflict
//! there.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use imbl::OrdMap;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::record::Record;
use tradewind_model::rule::ports::RulePorts;
use tradewind_monitor::fleet::followers::Followers;
use tradewind_monitor::fleet::node_state::Severity;
use tradewind_monitor::fleet::problem::Finding;
use tradewind_monitor::fleet::problem_kind::ProblemKind;
use tradewind_monitor::protection_warnings::Warning;
use tradewind_replication::commits::write::Intent;
use tradewind_rules::documents::port_claims::{PortClaim, PortConflict};
use tradewind_rules::documents::rollout_proto::newest;
use tradewind_rules::documents::version::{RuleVersion, RuleVersions};

use super::formats::{changed, held_data};

const UNKNOWN_REMEDY: &str =
    "start nodes with --port NAME=ADDRESS, or use a port name listed by `tradewind status`";

/// The claims of all versions of each rule that names a port.
#[derive(Clone, Default)]
pub(crate) struct PortIndex(pub(super) OrdMap<RuleId, Vec<PortClaim>>);

/// Why the ports of a write are refused. Nothing was written.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum PortError {
    #[error(
        "rule {0} uses port {1}, but none of the rule's nodes listens on that port; \
         {UNKNOWN_REMEDY}, or pass --force to write it anyway"
    )]
    Unknown(RuleId, String),
    #[error("{0}; {remedy}", remedy = PortConflict::REMEDY)]
    Conflict(PortConflict),
}

impl PortIndex {
    pub(super) fn entry(id: &RuleId, rule: &RuleVersions) -> Option<Vec<PortClaim>> {
        Some(PortClaim::of_versions(id, rule)).filter(|claims| !claims.is_empty())
    }

    /// Checks that no TCP rule shares a port with another rule once `intents` are applied to
    /// `before`, which may contain writes that are not published yet.
    ///
    /// `index` returns the index of `published`, and is called only if the write names a port.
    pub(crate) fn check_conflicts(
        index: impl FnOnce() -> PortIndex,
        published: &Ledger,
        before: &Ledger,
        intents: &[Intent],
    ) -> Result<(), PortError> {
        let held = || {
            let mut claims = index().claims();
            let later = before.changed_after(published.position().revision);
            let ids: BTreeSet<&RuleId> = later.iter().map(|record| &record.id).collect();
            claims.retain(|claim| !ids.contains(&claim.id));
            claims.extend(later.iter().filter_map(|record| claims_of(record)).flatten());
            claims
        };

        let written = intents.iter().map(|intent| (&intent.id, intent.body.data())).collect();
        PortConflict::of_write(&written, held).map_or(Ok(()), |it| Err(PortError::Conflict(it)))
    }

    /// Reports ports that no node has, and conflicts between rules that were written without an
    /// orchestrator.
    pub(crate) fn problems(&self, ledger: &Ledger, followers: &Followers) -> Vec<Finding> {
        let mut claims = self.claims();
        let unknown = unknown_ports(&claims, followers).into_iter().map(|(rule, port)| {
            let text = format!(
                "rule {rule} uses port {port}, but none of the rule's nodes listens on that port"
            );
            Finding::new(Severity::Warning, ProblemKind::PortUnknown, text, UNKNOWN_REMEDY)
                .with_rule(rule)
        });

        // A rollout may pass a port from one rule to another, so only the newest versions are compared.
        claims.retain(|claim| {
            held_data(ledger, &claim.id).is_some_and(|data| newest(data) == claim.data)
        });
        let conflicts = PortConflict::among(claims.iter()).into_iter().map(|it| {
            Finding::new(
                Severity::Error,
                ProblemKind::PortConflict,
                it.to_string(),
                PortConflict::REMEDY,
            )
            .with_rule(it.other)
        });

        conflicts.chain(unknown).collect()
    }

    fn claims(&self) -> Vec<PortClaim> {
        self.0.values().flatten().cloned().collect()
    }
}

/// Checks that some node has each port that a write adds to a rule. A misspelt name would take a rule out
/// of service, or lift the protection of a site.
pub(crate) fn check_names(
    ledger: &Ledger,
    intents: &[Intent],
    followers: &Followers,
) -> Result<(), PortError> {
    let added = changed(ledger, intents).filter_map(|(id, data)| {
        let mut claim = PortClaim::of(id, &RuleVersion::newest(data))?;
        let held =
            held_data(ledger, id).map(|held| PortClaim::of_versions(id, &RuleVersions::of(held)));
        claim.ports.retain(|port| !held.iter().flatten().any(|it| it.ports.contains(port)));
        Some(claim)
    });

    match unknown_ports(&added.collect::<Vec<_>>(), followers).pop() {
        // Refuse only if all nodes have reported their ports. After a restart, the node with this
        // port may not have done so yet.
        Some((rule, port)) if followers.iter().all(|node| node.ports().is_some()) => {
            Err(PortError::Unknown(rule, port))
        }
        _ => Ok(()),
    }
}

/// Returns a warning for each rule that was served only at named ports, and that the write exposes
/// at the ordinary ports.
pub(crate) fn published_rules(ledger: &Ledger, intents: &[Intent]) -> Vec<Warning> {
    changed(ledger, intents).filter_map(|(id, data)| exposure_warning(ledger, id, data)).collect()
}

fn exposure_warning(ledger: &Ledger, id: &RuleId, data: &Bytes) -> Option<Warning> {
    let before = RuleVersion::newest(held_data(ledger, id)?).ports();
    if before.has(None) {
        return None;
    }

    let after = RuleVersion::newest(data).ports();
    if after == RulePorts::Every || !after.has(None) || RuleVersion::oldest(data).is_site {
        return None;
    }

    let names = Vec::from_iter(before.names()).join(", ");
    let text = format!(
        "this change exposes the rule on the default ports; it was previously served only on \
             {names}"
    );
    Some((id.clone(), text))
}

fn claims_of(record: &Record) -> Option<Vec<PortClaim>> {
    let data = record.body.data().filter(|_| record.is_live_rule())?;
    PortIndex::entry(&record.id, &RuleVersions::of(data))
}

/// Returns each port that none of a rule's nodes has, with the first rule that names it. A rule is
/// skipped if none of its nodes has reported its ports.
fn unknown_ports(claims: &[PortClaim], followers: &Followers) -> Vec<(RuleId, String)> {
    // Check each combination of port and selector only once. Many rules share one, and each check
    // may visit thousands of nodes.
    let mut distinct = BTreeMap::new();
    for claim in claims {
        for port in &claim.ports {
            distinct.entry((port, &claim.nodes.regions, &claim.nodes.labels)).or_insert(claim);
        }
    }

    let unknown = distinct.into_iter().filter(|((port, ..), claim)| {
        let selected =
            followers.iter().filter(|it| claim.nodes.selects(&it.hello.region, &it.hello.labels));
        let mut reported = selected.filter_map(|node| node.ports()).peekable();
        reported.peek().is_some() && !reported.flatten().any(|own| own.has_name(port))
    });
    unknown.map(|((port, ..), claim)| (claim.id.clone(), port.clone())).collect()
}
