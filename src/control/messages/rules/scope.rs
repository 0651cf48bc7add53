//! Reads the hosts and nodes of rules from their bytes, without validating them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tradewind_model::ids::RuleId;
use tradewind_replication::protection::scope::{Scope, ServedHosts};
use tradewind_rules::documents::rollout_proto::{newest, versions};
use tradewind_rules::documents::version::RuleVersion;
use tradewind_rules::syntax::text;

/// Returns the hosts and nodes that a site applies to, or `None` for any other rule.
pub fn site_scope(version: &RuleVersion) -> Option<Scope> {
    if version.is_site { scope(version) } else { None }
}

/// Returns the hosts and nodes of a rule that sites can protect. Returns `None` for a site, and for
/// a maintenance, `ready`, drain, pool or internal rule.
pub fn rule_scope(version: &RuleVersion) -> Option<Scope> {
    let is_other = version.is_site || version.is_maintenance || version.is_ready || version.is_pool;
    let message = version.message()?;
    if is_other || message.drain.is_some() || message.internal.is_some() {
        None
    } else {
        scope(version)
    }
}

/// Determines which hosts have rules before and after a write. `None` in `written` deletes a rule.
///
/// `held` need not list all existing rules. It must contain the current data of the written rules,
/// and for each host of interest one rule that remains.
pub fn served_hosts(
    held: impl Iterator<Item = (RuleId, Bytes)>,
    written: &BTreeMap<&RuleId, Option<&Bytes>>,
) -> ServedHosts {
    let mut replaced = Vec::new();
    let mut remaining = Vec::new();
    for (id, data) in held {
        let rules = if written.contains_key(&id) { &mut replaced } else { &mut remaining };
        rules.extend(versions(&data));
    }
    remaining.extend(written.values().flatten().map(|data| newest(data)));

    // Ignore rules on other ports, which cannot receive the requests of the replaced rules.
    let read = |all: Vec<Bytes>| all.into_iter().map(|data| RuleVersion::newest(&data));
    let changed: BTreeSet<_> = read(replaced.clone()).map(|version| version.ports()).collect();
    let remaining =
        read(remaining).filter(|it| changed.iter().any(|own| own.overlaps(&it.ports())));

    ServedHosts::new(
        read(replaced).filter_map(|version| rule_scope(&version)),
        remaining.filter_map(|version| rule_scope(&version)),
    )
}

fn scope(version: &RuleVersion) -> Option<Scope> {
    let message = version.message()?;
    if message.filters.iter().flat_map(|filter| &filter.tcp).any(|tcp| !tcp.terminate_tls) {
        return Some(Scope::of_plain_tcp(version.nodes()));
    }

    let hosts = message.r#match.iter().flat_map(|matching| &matching.hosts);
    let hosts = hosts.filter_map(|host| text::host_pattern(host).ok()).collect();
    Some(Scope { hosts, nodes: version.nodes() })
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use tradewind_proto::v1 as proto;

    use super::*;

    #[test]
    fn sites_do_not_affect_ready_drain_or_internal_rules() {
        let counts = |rule: proto::RuleData| {
            rule_scope(&RuleVersion::newest(&rule.encode_to_vec().into())).is_some()
        };
        let plain = || proto::RuleData { r#match: Some(Default::default()), ..Default::default() };
        assert!(counts(plain()));
        assert!(!counts(proto::RuleData { ready: Some(proto::Ready::default()), ..plain() }));
        assert!(!counts(proto::RuleData { drain: Some(proto::Drain::default()), ..plain() }));
        assert!(!counts(proto::RuleData { internal: Some(proto::Internal::default()), ..plain() }));
    }
}
