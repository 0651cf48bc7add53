//! One version of a stored rule, and the facts about it that the control plane needs.
//!
//! During a rollout, the data of a rule holds two versions, so a reader has to choose:
//! `RuleVersion::oldest`, `RuleVersion::newest` or `RuleVersions`. Nothing here validates the rule
//! or compiles its expressions, so it also works for rules that this release rejects.
//!
//! One pass over the bytes sets the flags. The message is decoded at most once, when a fact needs
//! it, which the flags rule out for most rules. Other modules of `documents` add such facts as methods.

use std::cell::OnceCell;

use bytes::Bytes;
use prost::Message;
use tradewind_model::rule::NodeSelector;
use tradewind_model::rule::pool::NO_ENDPOINTS_HOST;
use tradewind_model::rule::ports::RulePorts;
use tradewind_proto::v1 as proto;

use super::encoded::Encoded;
use super::rollout_proto::{self, StagedData};

/// One version of a rule. An index keeps facts or `bytes` instead, because a decoded message is
/// large.
#[derive(Debug, Default)]
pub struct RuleVersion {
    pub is_site: bool,
    pub is_maintenance: bool,
    pub is_ready: bool,
    /// Whether the rule adds targets to a pool.
    pub is_pool: bool,
    /// Whether an entry of `targets` names a pool.
    pub uses_pools: bool,
    /// Whether a target is the placeholder for a service without endpoints.
    pub has_placeholder: bool,
    /// Whether a target has `via`.
    pub has_via: bool,
    pub has_home: bool,
    pub has_ports: bool,
    pub is_sticky: bool,
    pub has_cache: bool,
    pub has_passthrough: bool,
    pub has_tcp: bool,
    /// Whether a health check selects a role.
    pub selects_role: bool,
    /// Whether a filter refuses requests.
    pub protects: bool,
    bytes: Bytes,
    message: OnceCell<Option<Box<proto::RuleData>>>,
}

/// All versions in the data of a rule.
#[derive(Debug)]
pub struct RuleVersions {
    /// The only version, or the old one during a rollout. `None` if a rollout creates the rule.
    pub settled: Option<RuleVersion>,
    /// The version that is being rolled out.
    pub next: Option<RuleVersion>,
    /// The new version of a rollout that has fields of a later release, so that only nodes of that
    /// release apply it.
    foreign: Option<RuleVersion>,
}

impl RuleVersion {
    /// Reads the old version during a rollout, unless the rollout creates the rule.
    pub fn oldest(data: &Bytes) -> RuleVersion {
        RuleVersion::read(rollout_proto::oldest(data))
    }

    /// Reads the version that is being rolled out, or else the only one.
    pub fn newest(data: &Bytes) -> RuleVersion {
        RuleVersion::read(rollout_proto::oldest(&rollout_proto::newest(data)))
    }

    /// The encoded version, without any rollout.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The decoded message, or `None` if the bytes are not a rule.
    pub fn message(&self) -> Option<&proto::RuleData> {
        let decode = || proto::RuleData::decode(&self.bytes[..]).ok().map(Box::new);
        self.message.get_or_init(decode).as_deref()
    }

    /// The rule's `match`, if it has one.
    pub fn matching(&self) -> Option<&proto::Match> {
        self.message()?.r#match.as_ref()
    }

    /// The rule's filters. An undecodable rule has none.
    pub fn filters(&self) -> &[proto::Filter] {
        self.message().map_or(&[], |message| &message.filters)
    }

    /// The nodes at which the rule applies.
    pub fn nodes(&self) -> NodeSelector {
        let nodes = self.message().and_then(|message| message.nodes.clone()).unwrap_or_default();
        NodeSelector { regions: nodes.regions, labels: nodes.labels }
    }

    /// The ports at which the rule applies. This works even if its other fields are undecodable.
    pub fn ports(&self) -> RulePorts {
        let matching = self.encoded().all("match").find(|_| self.has_ports);
        let matching = matching.and_then(|it| proto::Match::decode(it.bytes).ok());
        RulePorts::new(matching.unwrap_or_default().ports, self.is_site || self.is_maintenance)
    }

    /// Whether this is only a marker, in which `sync` records its own state. A marker is stored as a
    /// site for a host that no client requests.
    pub fn is_marker(&self) -> bool {
        let host = self.matching().and_then(|matching| matching.hosts.first());
        self.is_site && host.is_some_and(|host| host.ends_with(".owner.invalid"))
    }

    /// Whether the rule has the kinds of settings that can be unsafe on their own.
    pub fn may_be_unsafe(&self) -> bool {
        self.protects || self.selects_role
    }

    /// The hosts of a maintenance rule, with `*` for all hosts. Returns `None` for other rules.
    pub fn maintenance_hosts(&self) -> Option<Vec<String>> {
        let message = if self.is_maintenance { self.message()? } else { return None };
        let hosts = message.r#match.as_ref().map(|it| it.hosts.clone()).unwrap_or_default();
        Some(if hosts.is_empty() { vec!["*".to_owned()] } else { hosts })
    }

    pub(super) fn encoded(&self) -> Encoded<'_> {
        Encoded::rule(&self.bytes)
    }

    fn read(bytes: Bytes) -> RuleVersion {
        let mut version = RuleVersion::default();
        for (name, value) in Encoded::rule(&bytes).entries() {
            match (name, value) {
                ("site", _) => version.is_site = true,
                ("maintenance", _) => version.is_maintenance = true,
                ("ready", _) => version.is_ready = true,
                ("pool", _) => version.is_pool = true,
                ("home", _) => version.has_home = true,
                ("match", Some(matching)) => version.has_ports |= matching.has("ports"),
                ("balance", Some(balance)) => version.is_sticky |= balance.has("sticky"),
                ("health", Some(health)) => {
                    let mut checks = health.entries().filter_map(|(_, check)| check);
                    version.selects_role |= checks.any(|check| check.has("selectsRole"));
                }
                ("targets", Some(target)) => {
                    version.uses_pools |= target.has("pool");
                    version.has_via |= target.has("via");
                    version.has_placeholder |=
                        target.text("url").is_some_and(|url| url.contains(NO_ENDPOINTS_HOST));
                }
                ("filters", Some(filter)) => {
                    version.has_cache |= filter.has("cache");
                    version.has_passthrough |= filter.has("passthrough");
                    version.has_tcp |= filter.has("tcp");
                    version.protects |= filter.protection().is_some();
                }
                _ => {}
            }
        }
        RuleVersion { bytes, ..version }
    }
}

impl RuleVersions {
    /// Reads the versions in the data of a rule.
    pub fn of(data: &Bytes) -> RuleVersions {
        let (settled, next, foreign) = match rollout_proto::decode(data) {
            Ok(None) => (Some(data.clone()), None, None),
            Ok(Some(StagedData { old, rollout })) => (old, Some(rollout.next), None),
            Err(_) => {
                let foreign = rollout_proto::versions(data).into_iter().nth(1);
                (Some(rollout_proto::oldest(data)), None, foreign)
            }
        };

        let [settled, next, foreign] = [settled, next, foreign].map(|it| it.map(RuleVersion::read));
        RuleVersions { settled, next, foreign }
    }

    /// The version that `RuleVersion::oldest` reads.
    pub fn oldest(&self) -> &RuleVersion {
        self.settled.as_ref().or(self.next.as_ref()).expect("a rule has a version")
    }

    /// The version that `RuleVersion::newest` reads.
    pub fn newest(&self) -> &RuleVersion {
        self.next.as_ref().unwrap_or_else(|| self.oldest())
    }

    /// Every version that some node may use, newest last.
    pub fn iter(&self) -> impl Iterator<Item = &RuleVersion> {
        self.settled.iter().chain(&self.next).chain(&self.foreign)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;
    use tradewind_model::moment::WallTime;
    use tradewind_model::rule::Action;
    use tradewind_model::rule::passthrough::Passthrough;
    use tradewind_model::rule::rollout::{Rollout, Stage};

    use super::*;
    use crate::documents::document::{rule_data_from_json, rules_from_yaml_or_json};
    use crate::tests::any_rule::any_rule;

    fn data(text: &str) -> Bytes {
        rules_from_yaml_or_json(&format!("{{ id: a, data: {text} }}")).unwrap().remove(0).data
    }

    fn rollout(old: Option<&Bytes>, next: &Bytes) -> Bytes {
        let rollout = Rollout {
            id: "r1".to_owned(),
            next: next.clone(),
            stages: Stage::usual(),
            begun: 1,
            scope: Default::default(),
            paused: false,
            stage_time: Duration::from_mins(1),
            unclear: Default::default(),
            began: WallTime(7),
            author: String::new(),
            message: String::new(),
        };
        rollout_proto::encode(&StagedData { old: old.cloned(), rollout })
    }

    #[test]
    fn rollout_exposes_old_and_new_rule_versions() {
        let old = data("{ respond: {} }");
        let next = data("{ site: {} }");

        for (stored, expected) in [
            (old.clone(), vec![&old]),
            (rollout(Some(&old), &next), vec![&old, &next]),
            (rollout(None, &next), vec![&next]),
        ] {
            let versions = RuleVersions::of(&stored);
            assert_eq!(Vec::from_iter(versions.iter().map(RuleVersion::bytes)), expected);
            for oldest in [versions.oldest(), &RuleVersion::oldest(&stored)] {
                assert_eq!(oldest.bytes(), expected[0]);
            }
            for newest in [versions.newest(), &RuleVersion::newest(&stored)] {
                assert_eq!(newest.bytes(), *expected.last().unwrap());
            }
        }
    }

    proptest! {
        #[test]
        fn summary_flags_agree_with_parsed_rule(document in any_rule()) {
            let parsed = rule_data_from_json("a", &document).unwrap();
            let rule = parsed.rule;

            let version = RuleVersion::newest(&parsed.data);

            prop_assert_eq!(version.is_site, rule.action == Action::Site);
            prop_assert_eq!(version.is_maintenance, matches!(rule.action, Action::Maintenance(_)));
            prop_assert_eq!(version.is_ready, matches!(rule.action, Action::Ready(_)));
            prop_assert_eq!(version.is_pool, matches!(rule.action, Action::Pool(_)));
            prop_assert_eq!(version.uses_pools, rule.pools.is_some());
            prop_assert_eq!(version.has_home, rule.home.is_some());
            prop_assert_eq!(version.is_sticky, rule.sticky().is_some());
            prop_assert_eq!(version.protects, rule.protects());
            prop_assert_eq!(version.ports(), RulePorts::of(&rule));
            let takes_connections = version.has_passthrough || version.has_tcp;
            prop_assert_eq!(takes_connections, Passthrough::of(&rule).is_some());
            let mut targets = rule.written_targets().iter();
            let has_via = targets.any(|it| it.has_fallback || it.address.via.is_some());
            prop_assert_eq!(version.has_via, has_via);
            prop_assert_eq!(version.nodes(), rule.nodes);
        }
    }
}
