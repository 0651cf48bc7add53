//! Warnings about valid writes whose effect is easy to overlook: a website loses HTTPS, more client
//! certificates get in, an internal rule becomes public, or a filter cannot use the rule that it
//! names.
//!
//! Only the write that introduces such an effect gets the warning.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tradewind_model::ids::RuleId;
use tradewind_model::record_kind::RecordKind;
use tradewind_model::rule::HostPattern;
use tradewind_monitor::protection_warnings::Warning;
use tradewind_replication::commits::write::Intent;
use tradewind_rules::documents::named_hosts::NamedHosts;
use tradewind_rules::documents::rollout_proto::newest;
use tradewind_rules::documents::version::RuleVersion;

use super::admitted_certificates;
use crate::rules_by_host::{RuleCategory, RulesByHost};

/// The newest version of each rule.
type Rules<'a> = BTreeMap<&'a RuleId, Bytes>;

/// Returns the warnings about a write. Only the rules that are related to the write are read.
pub(crate) fn warnings(rules: &RulesByHost, intents: &[Intent]) -> Vec<Warning> {
    let mut writes = BTreeMap::new();
    let mut related = BTreeSet::new();
    let mut hosts = BTreeSet::new();

    // Collect the changed rules, and the ids of the rules that are related to them.
    for intent in intents.iter().filter(|intent| intent.id.kind() == RecordKind::Rule) {
        let data = intent.body.data();
        let held = rules.rule(&intent.id).map(|(_, held)| held);
        if data == held {
            continue;
        }
        writes.insert(&intent.id, data);
        related.insert(intent.id.clone());

        // If the rule checked client certificates, add the sites of its hosts. One of them may take
        // over that check.
        if let Some(held) = held.filter(|it| RuleVersion::newest(it).certificate_limits().is_some())
        {
            related.extend(rules.with_pattern(RuleCategory::Sites, None).cloned());
            for host in NamedHosts::of_newest(held).patterns {
                related.extend(
                    rules.naming(RuleCategory::Sites, Some(&host)).map(|(_, id)| id.clone()),
                );
            }
        }

        // Add the rules that it uses. Add those that use it only if the write could break that,
        // because thousands of rules may share one auth service.
        let written = data.map(NamedHosts::of_newest);
        let was_used_by = held.and_then(|held| NamedHosts::of_newest(held).internal_from);
        if written.as_ref().is_none_or(|written| written.internal_from != was_used_by) {
            related.extend(rules.using(&intent.id).cloned());
        }
        let Some(written) = written else { continue };
        related.extend(written.used.iter().filter_map(|(_, id)| RuleId::parse(id)));

        let rivals =
            if written.terminates_tls { RuleCategory::All } else { RuleCategory::TerminatingTls };
        hosts.extend(written.patterns.into_iter().map(|host| (rivals, host)));
    }

    // Add the rules that may compete with a written rule for HTTPS at the same host.
    for (rivals, host) in &hosts {
        related.extend(rules.with_pattern(*rivals, Some(host)).cloned());
    }

    side_effect_warnings(&related.iter().filter_map(|id| rules.rule(id)).collect(), &writes)
}

/// Returns the warnings about applying `writes` to the rules `held`. A write without data deletes
/// its rule.
pub fn side_effect_warnings(
    held: &BTreeMap<&RuleId, &Bytes>,
    writes: &BTreeMap<&RuleId, Option<&Bytes>>,
) -> Vec<Warning> {
    // Build the sets of rules before and after the write.
    let before: Rules<'_> = held.iter().map(|(id, data)| (*id, newest(data))).collect();
    let mut after = before.clone();
    for (id, data) in writes {
        match data {
            Some(data) => after.insert(id, newest(data)),
            None => after.remove(id),
        };
    }
    let is_changed = |id: &RuleId| before.get(id) != after.get(id);

    let mut warnings = admitted_certificates::warnings(&before, &after);

    warnings.extend(removed_delegations(&before, &after));

    // Find the conflicts that the write introduces.
    let mut conflicts = conflicts_among(&after);
    if !conflicts.is_empty() {
        conflicts = &conflicts - &conflicts_among(&before);
    }

    // Warn of each conflict. Warn only once if a rule takes a host's HTTPS traffic from several
    // rules.
    let mut warned = BTreeSet::new();
    for conflict in conflicts {
        let Some(cause) = conflict.rules().into_iter().find(|id| is_changed(id)) else { continue };
        if let RuleConflict::TakesHttps { tcp, host, .. } = &conflict {
            let is_first = warned.insert((tcp.clone(), host.clone()));
            if !is_first {
                continue;
            }
        }
        warnings.push((cause.clone(), conflict.text()));
    }
    warnings
}

/// Warns about each rule that loses its `dispatch` or `replay` filter, or `internal`.
fn removed_delegations(before: &Rules<'_>, after: &Rules<'_>) -> Vec<Warning> {
    let features_of = |data: &Bytes| {
        let version = RuleVersion::newest(data);
        let filters = version.filters().iter();
        [
            filters.clone().any(|it| it.dispatch.is_some()),
            filters.clone().any(|it| it.replay.is_some()),
            version.message().is_some_and(|rule| rule.internal.is_some()),
        ]
    };
    let effects = [
        "no longer dispatches requests, so its own targets get those of every cell",
        "no longer replays requests, so clients get the responses that ask for a replay",
        "is no longer internal, so clients reach it without the filters of the rules that used it",
    ];

    let mut warnings = Vec::new();
    for (id, old) in before {
        let Some(new) = after.get(id).filter(|new| *new != old) else { continue };
        for ((had, has), effect) in features_of(old).into_iter().zip(features_of(new)).zip(effects)
        {
            if had && !has {
                warnings.push(((*id).clone(), format!("rule {id} {effect}")));
            }
        }
    }
    warnings
}

/// Two rules that do not work together as their authors expect.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum RuleConflict {
    /// The rule `tcp` terminates TLS for exactly the same host as the rule `website`, and so takes
    /// its HTTPS traffic. A name below the website's wildcard is not a conflict, because that is
    /// the usual way to share a port.
    TakesHttps { tcp: RuleId, host: HostPattern, website: RuleId },
    /// A mirror names a missing rule or its own rule, and so copies nothing.
    IdleMirror { from: RuleId, to: RuleId },
    /// A filter names a rule that nodes do not let it use, for the reason `why`.
    Unusable { from: RuleId, filter: &'static str, to: RuleId, why: &'static str },
}

impl RuleConflict {
    fn rules(&self) -> [&RuleId; 2] {
        match self {
            RuleConflict::TakesHttps { tcp, website, .. } => [tcp, website],
            RuleConflict::IdleMirror { from, to } | RuleConflict::Unusable { from, to, .. } => {
                [from, to]
            }
        }
    }

    fn text(&self) -> String {
        match self {
            RuleConflict::TakesHttps { tcp, host, website } => format!(
                "rule {tcp} sets terminateTls, so it takes over HTTPS traffic for {} from rule \
                 {website}; use a different host or a named port, or limit rule {website} to \
                 `scheme: http`",
                host.text()
            ),
            RuleConflict::IdleMirror { from, to } if from == to => format!(
                "the mirror of rule {from} has no effect because a rule cannot mirror to itself; \
                 mirror to a different rule"
            ),
            RuleConflict::IdleMirror { from, to } => format!(
                "the mirror of rule {from} has no effect because rule {to} does not exist; create \
                 the rule or correct the mirror"
            ),
            RuleConflict::Unusable { from, filter, to, why } => {
                format!("the {filter} of rule {from} cannot use rule {to}, because {why}")
            }
        }
    }
}

fn conflicts_among(rules: &Rules<'_>) -> BTreeSet<RuleConflict> {
    let named: BTreeMap<&RuleId, NamedHosts> =
        rules.iter().map(|(id, data)| (*id, NamedHosts::of_newest(data))).collect();

    // Index the rules that terminate TLS by host.
    let mut terminating: BTreeMap<&HostPattern, Vec<&RuleId>> = BTreeMap::new();
    for (id, rule) in named.iter().filter(|(_, rule)| rule.terminates_tls) {
        for host in &rule.patterns {
            terminating.entry(host).or_default().push(id);
        }
    }

    let mut conflicts = BTreeSet::new();
    for (&id, rule) in &named {
        for (filter, to) in &rule.used {
            let Some(to) = RuleId::parse(to) else { continue };
            conflicts.extend(conflict_of_use(id, filter, to.clone(), named.get(&to)));
        }

        // Find rules that take HTTPS from this one.
        for host in &rule.patterns {
            for &tcp in terminating.get(host).into_iter().flatten() {
                if RuleVersion::newest(&rules[id]).serves_https()
                    && share_clients(&rules[tcp], &rules[id])
                {
                    conflicts.insert(RuleConflict::TakesHttps {
                        tcp: tcp.clone(),
                        host: host.clone(),
                        website: id.clone(),
                    });
                }
            }
        }
    }
    conflicts
}

/// Checks that a filter of the rule `from` can send requests to the rule `to`, whose data is `used`.
fn conflict_of_use(
    from: &RuleId,
    filter: &'static str,
    to: RuleId,
    used: Option<&NamedHosts>,
) -> Option<RuleConflict> {
    let from = from.clone();
    let why = match (filter, used.map(|used| &used.internal_from)) {
        ("mirror", None) => return Some(RuleConflict::IdleMirror { from, to }),
        ("mirror", _) if from == to => return Some(RuleConflict::IdleMirror { from, to }),
        ("dispatch" | "replay", None) => "it does not exist; requests for it get a 503",
        ("dispatch" | "replay", Some(None)) => {
            "it is not internal; replace its `match` with `internal`"
        }
        (_, Some(Some(users))) if !users.iter().any(|user| user == from.as_str()) => {
            "its internal.from does not list that rule"
        }
        _ => return None,
    };
    Some(RuleConflict::Unusable { from, filter, to, why })
}

/// Whether two rules have a node and a port in common.
fn share_clients(one: &Bytes, other: &Bytes) -> bool {
    let (Some(one), Some(other)) =
        (RuleVersion::newest(one).outline(), RuleVersion::newest(other).outline())
    else {
        return false;
    };
    one.nodes.overlaps(&other.nodes) && one.ports().overlaps(&other.ports())
}
