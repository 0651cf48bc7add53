//! Checks a write's effect on protection, readiness and ports when no orchestrator is reachable.

use std::collections::BTreeSet;

use bytes::Bytes;
use tradewind_control::messages::rules::readiness::{
    NoHealthCheck, check_health_checks, ready_rule,
};
use tradewind_control::messages::rules::safety::facts::Role;
use tradewind_control::messages::rules::safety::write_check::{
    ExistingRules, Hosts, Sort, UnsafeWrite, check_write,
};
use tradewind_control::messages::rules::scope::served_hosts;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::rule_set::RuleSet;
use tradewind_model::moment::WallTime;
use tradewind_model::release::LOWEST_RULE_FORMAT;
use tradewind_model::rule::outline::{Outline, RuleChange};
use tradewind_monitor::protection_warnings::{Warning, removed_protection};
use tradewind_proxy::routes::sites::Routes;
use tradewind_replication::effects::{OverrideWrite, WriteRefused};
use tradewind_replication::protection::auth_services::auth_service_warning;
use tradewind_replication::protection::order::order_overrides;
use tradewind_rules::documents::port_claims::{PortClaim, PortConflict};
use tradewind_rules::documents::protection::StoredRules;
use tradewind_rules::documents::rollout_proto::newest;
use tradewind_rules::documents::version::RuleVersion;

use crate::blocking::run_blocking;

/// Records in each write which other overrides it depends on for protection. Returns the warnings
/// for the writer.
pub(super) fn prepare_overrides(
    writes: &mut [OverrideWrite],
    set: &RuleSet,
) -> Result<Vec<Warning>, WriteRefused> {
    let is_quick = writes.len() + set.overrides.len() <= QUICK_RULES;
    let mut order = || order_overrides(writes, set, &StoredRules);
    if is_quick { order() } else { run_blocking(order) }?;

    let is_relevant = |write: &&OverrideWrite| {
        let before = data(set, &write.id);
        let after = write.body.data();
        before.as_ref() != after
            && before.iter().chain(after).any(|version| RuleVersion::oldest(version).protects)
    };
    let relevant: Vec<&OverrideWrite> = writes.iter().filter(is_relevant).collect();
    if relevant.is_empty() {
        return Ok(Vec::new());
    }

    // Use `run_blocking`, because computing the warnings may scan all rules.
    Ok(run_blocking(|| warnings(&relevant, writes, set)))
}

/// Checks that the writes make none of this node's `ready` rules depend on a rule without health checks.
pub(super) fn check_ready_rules(
    writes: &[OverrideWrite],
    set: &RuleSet,
    routes: &Routes,
) -> Result<(), NoHealthCheck> {
    let held = routes.readiness_rules();
    let held: Vec<_> = held
        .filter_map(|it| ready_rule(&it.id, &RuleVersion::newest(&data(set, &it.id)?)))
        .collect();
    let written = writes.iter().map(|write| (&write.id, write.body.data())).collect();
    check_health_checks(&written, &held, |id| data(set, id))
}

/// Checks that the writes are safe together with this node's other rules.
pub(super) fn check_safety(
    writes: &[OverrideWrite],
    set: &RuleSet,
    routes: &Routes,
) -> Result<Vec<Warning>, UnsafeWrite> {
    let written = writes.iter().map(|write| (&write.id, write.body.data())).collect();
    run_blocking(|| check_write(&written, &RulesAtNode { set, routes }))
}

/// A node's rules. They have no index by host, but most writes need only the protecting rules.
struct RulesAtNode<'n> {
    set: &'n RuleSet,
    routes: &'n Routes,
}

impl ExistingRules for RulesAtNode<'_> {
    fn existing(&self, id: &RuleId) -> Option<(WallTime, Bytes)> {
        let rule = self.set.effective(id)?;
        Some((rule.created, rule.body.data()?.clone()))
    }

    fn sharing_hosts(&self, sort: Sort, _: &Hosts<'_>) -> BTreeSet<RuleId> {
        match sort {
            Sort::With(Role::SetsHeaders | Role::ProtectsPaths) => {
                self.routes.protecting_rules().cloned().collect()
            }
            _ => self.set.ids().into_iter().collect(),
        }
    }
}

/// Returns the conflict that the writes would cause at a port with a TCP rule, if any.
pub(super) fn port_conflict(writes: &[OverrideWrite], set: &RuleSet) -> Option<PortConflict> {
    let written = writes.iter().map(|write| (&write.id, write.body.data())).collect();
    let claim = |id: RuleId| PortClaim::of(&id, &RuleVersion::oldest(&data(set, &id)?));
    PortConflict::of_write(&written, || {
        run_blocking(|| set.ids().into_iter().filter_map(claim).collect())
    })
}

/// Returns the warnings about protection for a request. `all` holds all of its writes, and `writes`
/// only the writes that change a protecting rule.
fn warnings(writes: &[&OverrideWrite], all: &[OverrideWrite], set: &RuleSet) -> Vec<Warning> {
    let change = |write: &&OverrideWrite| RuleChange {
        id: write.id.clone(),
        before: data(set, &write.id).and_then(|data| RuleVersion::oldest(&data).outline()),
        after: write.body.data().and_then(|data| RuleVersion::oldest(data).outline()),
    };
    let changes: Vec<RuleChange> = writes.iter().map(change).collect();

    // Warn about hosts that lose protection.
    let mut sites: Vec<(RuleId, Outline)> = Vec::new();
    if changes.iter().any(|change| change.loosened().is_some()) {
        sites.extend(set.ids().into_iter().filter_map(|id| {
            let site = data(set, &id).filter(|data| RuleVersion::oldest(data).is_site)?;
            Some((id, RuleVersion::oldest(&site).outline()?))
        }));
    }
    let served = || {
        let held = set
            .ids()
            .into_iter()
            .filter_map(|id| Some((id.clone(), set.effective(&id)?.body.data()?.clone())));
        served_hosts(held, &all.iter().map(|write| (&write.id, write.body.data())).collect())
    };
    let sites = sites.iter().map(|(id, site)| (id, site));
    let mut warnings = removed_protection(&changes, sites, served);

    // Warn about problems with the auth services that the rules use.
    let outline_of = |id: &RuleId| match all.iter().find(|write| write.id == *id) {
        Some(write) => RuleVersion::oldest(write.body.data()?).outline(),
        None => RuleVersion::oldest(&data(set, id)?).outline(),
    };
    warnings.extend(changes.iter().filter_map(|change| {
        Some((change.id.clone(), auth_service_warning(change.after.as_ref()?, outline_of)?))
    }));

    // Warn once for the whole write if some nodes may not understand a protecting rule.
    let is_unchecked = |rule: &Outline| rule.protects() && rule.format > LOWEST_RULE_FORMAT;
    let protecting = changes.iter().find(|one| one.after.as_ref().is_some_and(is_unchecked));
    warnings.extend(protecting.map(|change| (change.id.clone(), UNCHECKED.to_owned())));
    warnings
}

fn data(set: &RuleSet, id: &RuleId) -> Option<Bytes> {
    set.effective(id)?.body.data().map(newest)
}

const UNCHECKED: &str = "no orchestrator has verified that all nodes support the fields of this \
                         rule; a node that does not may return 503 for the requests that the rule \
                         protects";
/// Up to this number of writes and overrides, ordering them takes under a millisecond and needs no
/// `run_blocking`.
const QUICK_RULES: usize = 200;
