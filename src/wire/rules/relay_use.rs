//! Reads from the bytes of a rule which regions it reaches over relays, without compiling anything.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message;

use super::balance_use::region_preferences;
use super::protection::newest;
use crate::engine::relay_warnings::RelayUse;
use crate::model::ids::RuleId;
use crate::model::rule::NodeSelector;
use crate::wire::proto;

/// What the newest version of a rule needs relays for; `None` if it needs none.
pub(crate) fn relay_use(rule: &RuleId, data: &Bytes) -> Option<RelayUse> {
    let data = proto::RuleData::decode(newest(data)).ok()?;
    let relayed = data.targets.into_iter().filter(|it| !it.via.is_empty() && it.weight != Some(0));
    let regions: BTreeSet<String> = relayed.map(|target| target.region).collect();
    let proto::NodeSelector { regions: own_regions, labels } = data.nodes.unwrap_or_default();
    let preferences = region_preferences(data.balance.unwrap_or_default());
    let nodes = NodeSelector { regions: own_regions, labels };
    (!regions.is_empty()).then(|| RelayUse { rule: rule.clone(), nodes, regions, preferences })
}
