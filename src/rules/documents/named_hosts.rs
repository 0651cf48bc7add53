//! The hosts that a stored rule names, for checking token permissions and for the host index.
//!
//! This module neither validates nor compiles the rule, so it also works for rules that this
//! release rejects.

use std::collections::BTreeSet;

use bytes::Bytes;
use tradewind_model::rule::HostPattern;
use tradewind_model::rule::ports::DEFAULT_PORT;
use tradewind_proto::v1 as proto;

use super::version::{RuleVersion, RuleVersions};
use crate::syntax::text;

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
    /// The ids of the rules to which this rule's filters send requests, each with the filter's name.
    pub used: BTreeSet<(&'static str, String)>,
    /// The rule's `internal.from`, if it is internal.
    pub internal_from: Option<Vec<String>>,
}

impl NamedHosts {
    /// The hosts of each version of a rule, newest last. A rollout has up to two versions.
    pub fn of_versions(data: &Bytes) -> Vec<NamedHosts> {
        RuleVersions::of(data).iter().map(NamedHosts::of).collect()
    }

    /// The hosts of the newest version in the data of a rule.
    pub fn of_newest(data: &Bytes) -> NamedHosts {
        RuleVersions::of(data).iter().last().map(NamedHosts::of).unwrap_or_default()
    }

    /// The patterns under which the host index lists the rule. `None` means every host.
    pub fn indexed_patterns(&self) -> BTreeSet<Option<&HostPattern>> {
        if self.patterns.is_empty() {
            return BTreeSet::from([None]);
        }
        self.patterns.iter().map(Some).collect()
    }

    /// The hosts of one version.
    pub fn of(version: &RuleVersion) -> NamedHosts {
        let Some(message) = version.message() else { return NamedHosts::default() };

        let matching = version.matching().into_iter();
        let hosts = version.matching().map_or(&[][..], |it| &it.hosts);
        let alternatives = matching.clone().filter(|_| hosts.is_empty()).flat_map(|it| &it.any);
        let expressions = alternatives.map(|it| &it.host_regex).filter(|it| !it.is_empty());
        let ports = matching.flat_map(|it| &it.ports).filter(|name| *name != DEFAULT_PORT);
        let filters = || version.filters().iter();

        NamedHosts {
            patterns: hosts.iter().filter_map(|host| text::host_pattern(host).ok()).collect(),
            expressions: expressions.cloned().collect(),
            takes_precedence: version.is_maintenance || version.is_ready,
            is_site: version.is_site,
            ports: ports.cloned().collect(),
            takes_whole_ports: hosts.is_empty() && version.has_tcp,
            terminates_tls: filters().flat_map(|it| &it.tcp).any(|tcp| tcp.terminate_tls),
            is_sticky: version.is_sticky,
            used: filters().flat_map(used_rules).map(|(name, id)| (name, id.clone())).collect(),
            internal_from: message.internal.as_ref().map(|internal| internal.from.clone()),
        }
    }
}

fn used_rules(filter: &proto::Filter) -> impl Iterator<Item = (&'static str, &String)> {
    let cells = filter.dispatch.iter().flat_map(|it| it.rules.values());
    let destinations = filter.replay.iter().flat_map(|it| it.rules.values());

    let mirror = filter.mirror.iter().map(|it| ("mirror", &it.rule));
    let service = filter.forward_auth.iter().map(|it| ("forwardAuth", &it.rule));
    let named = cells.map(|id| ("dispatch", id)).chain(destinations.map(|id| ("replay", id)));
    mirror.chain(service).chain(named)
}
