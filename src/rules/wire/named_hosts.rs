//! The hosts that a stored rule names, for checking token permissions and for the host index.
//!
//! This module neither validates nor compiles the rule, so it also works for rules that this
//! release rejects.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message;
use tradewind_model::rule::HostPattern;
use tradewind_model::rule::ports::DEFAULT_PORT;
use tradewind_proto::v1 as proto;

use super::rollout_proto;
use crate::schema::text;

/// The hosts of one version of a rule. Undecodable bytes are treated as a rule for every host.
#[derive(Debug, Default, PartialEq)]
pub struct NamedHosts {
    /// The rule's `hosts`. An empty list matches any host.
    pub patterns: Vec<HostPattern>,
    /// Each `hostRegex` of a rule without `hosts`. With `hosts`, the expressions can only narrow
    /// the match, and are left out.
    pub expressions: Vec<String>,
    /// Whether the rule has `maintenance` or `ready`, which take precedence over more specific
    /// rules.
    pub takes_precedence: bool,
    /// Whether the rule is a site, which serves no requests itself.
    pub is_site: bool,
    /// The rule's named `ports`, without `default`.
    pub ports: Vec<String>,
    /// Whether this is a TCP rule without hosts, which shares its ports with no other rule.
    pub takes_whole_ports: bool,
    /// Whether the rule has `tcp.terminateTls`.
    pub terminates_tls: bool,
    /// Whether the rule has `balance.sticky`.
    pub is_sticky: bool,
    /// The ids of the rules to which this rule mirrors requests.
    pub mirrors: Vec<String>,
}

impl NamedHosts {
    /// The hosts of each version of a rule, newest last. A rollout has up to two versions.
    pub fn of_versions(data: &Bytes) -> Vec<NamedHosts> {
        rollout_proto::versions(data).iter().map(NamedHosts::of).collect()
    }

    /// The hosts of the newest version in the data of a rule.
    pub fn of_newest(data: &Bytes) -> NamedHosts {
        rollout_proto::versions(data).last().map(NamedHosts::of).unwrap_or_default()
    }

    /// The patterns under which the host index lists the rule. `None` means every host.
    pub fn indexed_patterns(&self) -> BTreeSet<Option<&HostPattern>> {
        if self.patterns.is_empty() {
            return BTreeSet::from([None]);
        }
        self.patterns.iter().map(Some).collect()
    }

    fn of(version: &Bytes) -> NamedHosts {
        let Ok(data) = proto::RuleData::decode(&version[..]) else { return NamedHosts::default() };

        let proto::Match { hosts, any, mut ports } = data.r#match.unwrap_or_default();
        ports.retain(|name| name != DEFAULT_PORT);
        let takes_whole_ports = hosts.is_empty() && data.filters.iter().any(|it| it.tcp.is_some());

        let patterns = hosts.iter().filter_map(|host| text::host_pattern(host).ok()).collect();
        let mut expressions = Vec::new();
        if hosts.is_empty() {
            let all = any.into_iter().map(|alternative| alternative.host_regex);
            expressions.extend(all.filter(|expression| !expression.is_empty()));
        }

        let takes_precedence = data.maintenance.is_some() || data.ready.is_some();
        NamedHosts {
            patterns,
            expressions,
            takes_precedence,
            is_site: data.site.is_some(),
            ports,
            takes_whole_ports,
            terminates_tls: data.filters.iter().flat_map(|it| &it.tcp).any(|tcp| tcp.terminate_tls),
            is_sticky: data.balance.is_some_and(|balance| balance.sticky.is_some()),
            mirrors: data.filters.into_iter().filter_map(|it| Some(it.mirror?.rule)).collect(),
        }
    }
}
