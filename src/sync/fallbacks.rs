//! Chooses fallbacks for rules that the token of `sync` does not allow, or whose port is refused.
//!
//! Skipping such a rule is not enough, because its previous version or a more general rule would
//! serve its requests. Invariant: no write opens requests that the source protects, and none
//! deletes a pool or an auth service that a remaining rule uses.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use bytes::Bytes;
use serde_json::{Value, json};
use tradewind_client::api::{ClientWrite, FetchedRule};
use tradewind_identity::hosts::{covers, overlap};
use tradewind_import::deny_all;
use tradewind_import::translation::port_of;
use tradewind_model::ids::RuleId;
use tradewind_model::network::without_brackets;
use tradewind_model::rule::pool::PoolName;
use tradewind_model::rule::ports::RulePorts;
use tradewind_model::rule::{Action, Filter, HostPattern, Rule};
use tradewind_rules::documents::document::{
    ParsedRule, decode_rule_data, rule_data_from_json, rule_data_to_json,
};
use tradewind_rules::documents::version::RuleVersion;
use tradewind_rules::filters::ForwardAuth;
use tradewind_rules::syntax::section::Normal;

/// The writes and hosts that the orchestrator has denied, each with its reason.
#[derive(Default)]
pub(super) struct Denied {
    pub(super) writes: BTreeMap<(RuleId, Option<Bytes>), String>,
    pub(super) hosts: BTreeMap<HostPattern, String>,
}

/// Why a rule could not be written as translated, and which fallback is used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RuleRefusal {
    why: String,
    fallback: RuleFallback,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RuleFallback {
    Narrowed,
    Closed,
    Absent,
    Unchanged,
}

/// The writes of one commit, and the rules that could not be written as they were translated.
pub(super) struct CommitPlan {
    pub(super) writes: Vec<ClientWrite>,
    pub(super) refused: BTreeMap<RuleId, RuleRefusal>,
}

/// A planned write, with the stored version of its rule and any refusal.
struct PlannedWrite<'a> {
    write: ClientWrite,
    previous: Option<&'a Bytes>,
    refusal: Option<RuleRefusal>,
}

/// The hosts that lack a rule because it was refused, each with the id of that rule.
#[derive(Default)]
struct Gaps {
    /// Hosts that the token does not allow.
    denied: Vec<(RuleId, HostPattern)>,
    /// Hosts that lack a site or a protecting route, although their other routes can be written. An
    /// empty list of patterns means all hosts.
    unguarded: Vec<(RuleId, RulePorts, Vec<HostPattern>)>,
}

impl RuleRefusal {
    #[cfg(test)]
    pub(super) fn skipped(why: &str) -> RuleRefusal {
        RuleRefusal { why: why.to_owned(), fallback: RuleFallback::Absent }
    }

    pub(super) fn is_excluded(&self) -> bool {
        self.fallback == RuleFallback::Absent
    }

    /// Whether the rule was written as translated, but only for some of its hosts.
    pub(super) fn is_partial(&self) -> bool {
        self.fallback == RuleFallback::Narrowed
    }
}

impl fmt::Display for RuleRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let effect = match self.fallback {
            RuleFallback::Narrowed => "the rule applies only to its remaining hosts",
            RuleFallback::Closed => "the rule responds with 403",
            RuleFallback::Absent => "the rule is skipped",
            RuleFallback::Unchanged => "the previous version is kept",
        };
        write!(f, "{effect}; {}", self.why)
    }
}

impl Denied {
    /// Plans the allowed writes that come closest to `wanted`. `is_due` selects the rules that may
    /// be changed now.
    pub(super) fn plan(
        &self,
        wanted: Vec<ClientWrite>,
        held: &[FetchedRule],
        is_due: impl Fn(Option<&Bytes>) -> bool,
    ) -> CommitPlan {
        // Pair each write with the stored version of its rule.
        let held: BTreeMap<&str, &Bytes> =
            held.iter().filter_map(|rule| Some((rule.id.as_str(), rule.data.as_ref()?))).collect();
        let change = |write: ClientWrite| {
            let previous = held.get(write.id.as_str()).copied();
            PlannedWrite { write, previous, refusal: None }
        };
        let mut changes: Vec<PlannedWrite<'_>> = wanted.into_iter().map(change).collect();

        // Replace the denied writes by fallbacks, and then the writes that are unsafe without them.
        if !self.writes.is_empty() {
            let mut gaps = Gaps::default();
            for change in &mut changes {
                self.replace(change, &mut gaps);
            }
            for change in &mut changes {
                gaps.guard(change);
            }
        }

        // Leave the rules that are not due as they are, along with what they still use.
        for change in &mut changes {
            if !is_due(change.write.data.as_ref().or(change.previous)) {
                change.keep(String::new());
            }
        }
        keep_used(&mut changes);

        // Collect the writes that change something, unless their fallback was denied too.
        let mut plan = CommitPlan { writes: Vec::new(), refused: BTreeMap::new() };
        for mut change in changes {
            if change.is_needed()
                && let Some(why) = self.why(&change.write.id, change.write.data.as_ref())
            {
                change.keep(why);
            }

            if let Some(refusal) = change.refusal.clone() {
                plan.refused.insert(change.write.id.clone(), refusal);
            }
            if change.is_needed() {
                plan.writes.push(change.write);
            }
        }

        plan
    }

    fn why(&self, id: &RuleId, data: Option<&Bytes>) -> Option<String> {
        self.writes.get(&(id.clone(), data.cloned())).cloned()
    }

    /// Replaces a denied write by a fallback, and records the affected hosts in `gaps`.
    fn replace(&self, change: &mut PlannedWrite<'_>, gaps: &mut Gaps) {
        // A denied deletion or pool has no fallback, so its previous version stays.
        let id = change.write.id.clone();
        let why = self.why(&id, change.write.data.as_ref());
        let Some((data, rule)) = change.write.data.clone().zip(change.new_rule()) else {
            if let Some(why) = why {
                change.keep(why);
            }
            return;
        };

        // Find the denied hosts, and record that they lack this rule.
        let (denied, allowed): (Vec<_>, Vec<_>) =
            rule.hosts.iter().cloned().partition(|host| self.hosts.contains_key(host));
        let of_host = |host: &HostPattern| format!("host {}: {}", host.normal(), self.hosts[host]);
        let Some(why) = denied.first().map(of_host).or(why) else { return };

        gaps.denied.extend(denied.iter().map(|host| (id.clone(), host.clone())));
        let is_site = matches!(rule.action, Action::Site);
        if is_site && (rule.hosts.is_empty() || rule.protects() && !denied.is_empty()) {
            gaps.unguarded.push((id.clone(), RulePorts::of(&rule), denied));
        }

        // If no host is allowed, keep an equally protected previous version, or delete the rule.
        let can_stay =
            change.previous_rule().is_some_and(|previous| protects_alike(&previous, &rule));
        if allowed.is_empty() {
            return if can_stay {
                change.keep(why)
            } else {
                change.set(None, RuleFallback::Absent, why)
            };
        }

        // The best fallback is the same rule for the allowed hosts only.
        let is_allowed = |data: &Bytes| self.why(&id, Some(data)).is_none();
        let narrowed = with_hosts(&id, &data, &allowed).unwrap_or(data);
        if allowed.len() < rule.hosts.len() && is_allowed(&narrowed) {
            return change.set(Some(narrowed), RuleFallback::Narrowed, why);
        }

        // Otherwise a route is closed, unless its previous version protects it equally well.
        let closed =
            closed(&id, &narrowed).filter(|data| !is_site && !can_stay && is_allowed(data));
        if closed.is_some() {
            return change.set(closed, RuleFallback::Closed, why);
        }

        // As a last resort, change nothing, and record the hosts that may now lack protection.
        if is_site || rule.protects() && !can_stay {
            gaps.unguarded.push((id, RulePorts::of(&rule), allowed));
        }
        change.keep(why);
    }
}

impl Gaps {
    /// Replaces a write by a fallback if it would be unsafe without one of the refused rules.
    fn guard(&self, change: &mut PlannedWrite<'_>) {
        if !change.is_needed() {
            return;
        }

        let previous = change.previous_rule();
        let new = change.new_rule();
        let needs = |id: &RuleId| format!("it depends on rule {id}, which was rejected");

        // Keep a stored site or protecting route. The refused rule may be its replacement, so
        // removing it could leave requests unprotected.
        if let Some(previous) = &previous
            && (previous.protects() || matches!(previous.action, Action::Site))
            && !new.as_ref().is_some_and(|new| matches_alike(previous, new))
            && let Some(id) = self.denied_within(previous).or_else(|| self.unguarded_for(previous))
        {
            return change.keep(needs(id));
        }

        // A route must not be served without the protection of the refused rule.
        let Some(new) = new.filter(|new| !matches!(new.action, Action::Site)) else { return };
        let Some(id) = self.unguarded_for(&new) else { return };
        let can_stay = previous.is_some_and(|previous| protects_alike(&previous, &new));
        let closed = change.write.data.as_ref().and_then(|data| closed(&change.write.id, data));
        match closed {
            Some(closed) if !can_stay => change.set(Some(closed), RuleFallback::Closed, needs(id)),
            _ => change.keep(needs(id)),
        }
    }

    fn denied_within(&self, rule: &Rule) -> Option<&RuleId> {
        let is_within = |host: &HostPattern| rule.hosts.iter().any(|own| covers(own, host));
        self.denied.iter().find(|(_, host)| is_within(host)).map(|(id, _)| id)
    }

    fn unguarded_for(&self, rule: &Rule) -> Option<&RuleId> {
        let is_shared = |host: &HostPattern| rule.hosts.iter().any(|own| overlap(own, host));
        let mut all =
            self.unguarded.iter().filter(|(_, ports, _)| ports.overlaps(&RulePorts::of(rule)));
        all.find(|(.., hosts)| hosts.is_empty() || hosts.iter().any(is_shared)).map(|(id, ..)| id)
    }
}

impl PlannedWrite<'_> {
    fn is_needed(&self) -> bool {
        self.write.data.as_ref() != self.previous || self.write.version.is_some()
    }

    fn set(&mut self, data: Option<Bytes>, fallback: RuleFallback, why: String) {
        self.write.data = data;
        self.write.version = None;
        self.refusal = Some(RuleRefusal { why, fallback });
    }

    fn keep(&mut self, why: String) {
        let fallback =
            if self.previous.is_some() { RuleFallback::Unchanged } else { RuleFallback::Absent };
        self.set(self.previous.cloned(), fallback, why);
    }

    fn previous_rule(&self) -> Option<Rule> {
        route_or_site(self.previous?)
    }

    fn new_rule(&self) -> Option<Rule> {
        route_or_site(self.write.data.as_ref()?)
    }

    /// Returns the stored route if it remains active although its source has changed.
    fn outdated_route(&self) -> Option<Rule> {
        if self.refusal.as_ref()?.fallback != RuleFallback::Unchanged {
            return None;
        }
        self.previous_rule()
    }
}

/// Cancels the deletion of auth services and pools that outdated routes still use.
fn keep_used(changes: &mut [PlannedWrite<'_>]) {
    let routes: Vec<Rule> = changes.iter().filter_map(PlannedWrite::outdated_route).collect();
    let filters = routes.iter().flat_map(|route| &route.filters);
    let services: BTreeSet<&RuleId> = filters
        .filter_map(|filter| Some(&filter.parts().0.settings::<ForwardAuth>()?.rule))
        .collect();
    for change in changes.iter_mut().filter(|change| change.write.data.is_none()) {
        if services.contains(&change.write.id) {
            change.keep("a rejected rule still uses this auth service".to_owned());
        }
    }

    // The routes are collected again, because the auth services that were just kept use pools too.
    let routes: Vec<Rule> = changes.iter().filter_map(PlannedWrite::outdated_route).collect();
    let used: BTreeSet<&str> =
        routes.iter().flat_map(Rule::pool_names).map(PoolName::as_str).collect();
    for change in changes.iter_mut().filter(|change| change.write.data.is_none()) {
        let Some(pool) = change.previous.filter(|data| RuleVersion::oldest(data).is_pool) else {
            continue;
        };
        if RuleVersion::oldest(pool).named_pools().iter().any(|name| used.contains(name.as_str())) {
            let rest = without_addresses(&change.write.id, pool);
            change.write.data = Some(rest.map_or_else(|| pool.clone(), |rule| rule.data));
        }
    }
}

/// Removes the targets with IP addresses from the pool of a deleted service, because other pods or
/// containers may reuse these addresses. Targets with DNS names stay.
pub(super) fn without_addresses(id: &RuleId, pool: &Bytes) -> Option<ParsedRule> {
    let has_name = |target: &Value| {
        let url = target["url"].as_str().and_then(|url| url.parse::<http::Uri>().ok());
        let host = url.as_ref().and_then(http::Uri::host);
        host.is_some_and(|host| without_brackets(host).parse::<IpAddr>().is_err())
    };

    edited(id, pool, |data| {
        if let Some(Value::Array(targets)) = data.get_mut("targets") {
            targets.retain(has_name);
        }
    })
}

fn with_hosts(id: &RuleId, data: &Bytes, hosts: &[HostPattern]) -> Option<Bytes> {
    let hosts: Vec<String> = hosts.iter().map(|host| host.normal().into_owned()).collect();
    edited(id, data, |data| data["match"]["hosts"] = json!(hosts)).map(|rule| rule.data)
}

/// Returns the closed form of a rule or site, which matches the same requests and refuses them.
pub(super) fn closed(id: &RuleId, data: &Bytes) -> Option<Bytes> {
    let version = RuleVersion::oldest(data);
    let takes_connections = version.has_passthrough || version.has_tcp;
    let close = |data: &mut Value| {
        if takes_connections {
            data["match"]["any"] = json!([{ "scheme": "https" }]);
        }
        if let Some(fields) = data.as_object_mut() {
            fields.retain(|key, _| ["match", "home", "site"].contains(&key.as_str()));
        }
        data["filters"] = json!([{ "access": deny_all() }]);
        if data.get("site").is_none() {
            data["respond"] = json!({ "status": 403 });
        }
    };

    edited(id, data, close).map(|rule| rule.data)
}

pub(super) fn edited(
    id: &RuleId,
    data: &Bytes,
    edit: impl FnOnce(&mut Value),
) -> Option<ParsedRule> {
    let mut data = rule_data_to_json(data).ok()?;
    edit(&mut data);
    rule_data_from_json(id.as_str(), &data).ok()
}

pub(super) fn route_or_site(data: &Bytes) -> Option<Rule> {
    if RuleVersion::oldest(data).is_pool { None } else { decode_rule_data(data).ok() }
}

fn matches_alike(one: &Rule, other: &Rule) -> bool {
    one.hosts == other.hosts
        && one.alternatives == other.alternatives
        && port_of(one) == port_of(other)
}

/// Whether two rules match the same requests and have the same protecting filters.
fn protects_alike(one: &Rule, other: &Rule) -> bool {
    let protects = |filter: &&Filter| filter.parts().0.protects();
    matches_alike(one, other)
        && one.filters.iter().filter(protects).eq(other.filters.iter().filter(protects))
}

#[cfg(test)]
#[path = "tests/fallbacks.rs"]
mod tests;
