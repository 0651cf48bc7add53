//! Reads the hosts and nodes of rules from their bytes, without validating them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message;
use tradewind_engine::protection::scope::{Scope, ServedHosts};
use tradewind_model::ids::RuleId;
use tradewind_model::rule::NodeSelector;
use tradewind_proto::v1 as proto;
use tradewind_rules::schema::text;
use tradewind_rules::wire::protection::{newest, ports_of};
use tradewind_rules::wire::rollout_proto::{shown, versions};

/// Returns the hosts and nodes that a site applies to, or `None` for any other rule.
pub fn site_scope(data: &[u8]) -> Option<Scope> {
    decode(data).filter(|rule| rule.site.is_some()).map(scope)
}

/// Returns the hosts and nodes of a rule that sites can protect. Returns `None` for a site, and for
/// a maintenance, `ready`, drain or pool rule.
pub fn rule_scope(data: &[u8]) -> Option<Scope> {
    let rule = decode(data).filter(|rule| rule.site.is_none() && rule.maintenance.is_none());
    rule.filter(|rule| rule.ready.is_none() && rule.drain.is_none() && rule.pool.is_none())
        .map(scope)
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
    let changed: BTreeSet<_> = replaced.iter().map(|data| ports_of(data)).collect();
    remaining.retain(|data| changed.iter().any(|ports| ports.overlaps(&ports_of(data))));

    let scopes = |rules: Vec<Bytes>| rules.into_iter().filter_map(|data| rule_scope(&data));
    ServedHosts::new(scopes(replaced), scopes(remaining))
}

fn decode(data: &[u8]) -> Option<proto::RuleData> {
    proto::RuleData::decode(&*shown(data)).ok()
}

fn scope(rule: proto::RuleData) -> Scope {
    let hosts = rule.r#match.unwrap_or_default().hosts;
    let nodes = rule.nodes.unwrap_or_default();
    let nodes = NodeSelector { regions: nodes.regions, labels: nodes.labels.into_iter().collect() };

    if rule.filters.iter().flat_map(|filter| &filter.tcp).any(|tcp| !tcp.terminate_tls) {
        return Scope::of_plain_tcp(nodes);
    }
    Scope { hosts: hosts.iter().filter_map(|host| text::host_pattern(host).ok()).collect(), nodes }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ready_rules_and_drains_do_not_count_as_rules_that_a_site_affects() {
        let counts = |rule: proto::RuleData| rule_scope(&rule.encode_to_vec()).is_some();
        let plain = || proto::RuleData { r#match: Some(Default::default()), ..Default::default() };
        assert!(counts(plain()));
        assert!(!counts(proto::RuleData { ready: Some(proto::Ready::default()), ..plain() }));
        assert!(!counts(proto::RuleData { drain: Some(proto::Drain::default()), ..plain() }));
    }
}
