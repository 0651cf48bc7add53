//! Extracts `ready` rules, the rules that they require, and drains from encoded rules, without
//! compiling them.

use std::collections::BTreeMap;

use bytes::Bytes;
use tradewind_model::ids::RuleId;
use tradewind_model::readiness::{Drain, drain_rule_id, is_drain_rule_id};
use tradewind_monitor::problems::readiness::{ReadyRule, RequiredRule};
use tradewind_proto::v1 as proto;
use tradewind_rules::documents::rollout_proto::newest;
use tradewind_rules::documents::version::{RuleVersion, RuleVersions};

/// The error for a write after which a `ready` rule would depend on a rule without health checks.
/// Nothing was written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "rule {ready} lists rule {required} in ready.rules, but {required} has no health.active, so \
     idle nodes cannot determine target health; add health.active to {required}, or remove the \
     rule from ready.rules"
)]
pub struct NoHealthCheck {
    ready: RuleId,
    required: RuleId,
}

/// Reads a version of a rule, if it is a `ready` rule.
pub fn ready_rule(id: &RuleId, version: &RuleVersion) -> Option<ReadyRule> {
    let ready = if version.is_ready { version.message()?.ready.as_ref()? } else { return None };
    let rules = ready.rules.iter().filter_map(|id| RuleId::parse(id)).collect();
    Some(ReadyRule { id: id.clone(), nodes: version.nodes(), rules })
}

/// Reads a rule that a `ready` rule requires. During a rollout, both versions need health checks.
pub fn required_rule(data: &Bytes) -> RequiredRule {
    let versions = RuleVersions::of(data);
    let is_checked = |version: &RuleVersion| {
        version.message().and_then(|it| it.health.as_ref()).is_some_and(|it| it.active.is_some())
    };
    let has_health_check = versions.iter().all(is_checked);
    RequiredRule { nodes: versions.newest().nodes(), has_health_check }
}

/// The drain that a version of a rule activates, if any.
pub fn drain(id: &RuleId, version: &RuleVersion) -> Option<Drain> {
    if !is_drain_rule_id(id.as_str()) {
        return None;
    }
    let proto::Drain { region, message } = version.message()?.drain.clone()?;
    (drain_rule_id(&region).as_ref() == Some(id)).then_some(Drain { region, message })
}

/// Checks that a write makes no `ready` rule depend on a rule without health checks.
///
/// `written` has the new data of each rule, or `None` if it is deleted. `held_ready` are the `ready`
/// rules before the write, and `held` finds the data of any rule before it.
pub fn check_health_checks(
    written: &BTreeMap<&RuleId, Option<&Bytes>>,
    held_ready: &[ReadyRule],
    held: impl Fn(&RuleId) -> Option<Bytes>,
) -> Result<(), NoHealthCheck> {
    let is_changed = |id: &RuleId| written.get(id).is_some_and(|data| *data != held(id).as_ref());
    let new_ready =
        written.iter().filter_map(|(id, data)| ready_rule(id, &RuleVersion::newest((*data)?)));
    let kept_ready = held_ready.iter().filter(|ready| !written.contains_key(&ready.id)).cloned();

    for ready in new_ready.chain(kept_ready) {
        // Check a pair only if the write changes one of its two rules, so that an existing fault
        // does not block unrelated writes.
        for id in ready.rules.iter().filter(|id| is_changed(&ready.id) || is_changed(id)) {
            let data = written.get(id).map_or_else(|| held(id), |data| data.map(newest));
            if data.is_some_and(|data| !required_rule(&data).has_health_check) {
                return Err(NoHealthCheck { ready: ready.id.clone(), required: id.clone() });
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tradewind_rules::documents::document::rules_from_yaml_or_json;

    use super::*;

    const READY: &str = "{ id: ready, data: { match: { any: [{ path: { exact: /r } }] }, \
                         ready: { rules: [shop] } } }";
    const CHECKED: &str = "{ id: shop, data: { targets: [{ url: 'http://10.0.0.1' }], \
                           health: { active: { tcp: true } } } }";
    const UNCHECKED: &str = "{ id: shop, data: { targets: [{ url: 'http://10.0.0.1' }] } }";
    const OTHER: &str = "{ id: blog, data: { respond: {} } }";

    fn is_refused(held: &[&str], written: &[&str]) -> bool {
        let read = |texts: &[&str]| -> BTreeMap<RuleId, Bytes> {
            let rules = texts.iter().flat_map(|text| rules_from_yaml_or_json(text).unwrap());
            rules.map(|rule| (rule.id, rule.data)).collect()
        };
        let (held, written) = (read(held), read(written));
        let ready: Vec<_> = held
            .iter()
            .filter_map(|(id, data)| ready_rule(id, &RuleVersion::newest(data)))
            .collect();
        let written = written.iter().map(|(id, data)| (id, Some(data))).collect();
        check_health_checks(&written, &ready, |id| held.get(id).cloned()).is_err()
    }

    #[test]
    fn rejects_write_leaving_readiness_dependency_without_health_check() {
        for (held, written, expected) in [
            (&[][..], &[READY, CHECKED][..], false),
            (&[], &[READY, UNCHECKED], true),
            (&[], &[READY], false),
            (&[UNCHECKED], &[READY], true),
            (&[UNCHECKED], &[READY, CHECKED], false),
            (&[READY, CHECKED], &[UNCHECKED], true),
            (&[READY], &[UNCHECKED], true),
            (&[CHECKED], &[UNCHECKED], false),
            (&[READY, UNCHECKED], &[OTHER], false),
            (&[READY, UNCHECKED], &[READY, UNCHECKED, OTHER], false),
        ] {
            assert_eq!(is_refused(held, written), expected, "{held:?} then {written:?}");
        }
    }
}
