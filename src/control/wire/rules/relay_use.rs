//! Extracts from an encoded rule which regions it reaches through relays, without compiling it.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message;
use tradewind_engine::problems::relay_warnings::RelayUse;
use tradewind_model::ids::RuleId;
use tradewind_model::rule::NodeSelector;
use tradewind_proto::v1 as proto;
use tradewind_rules::wire::balance_use::region_preferences;
use tradewind_rules::wire::protection::newest;

/// Returns the regions that a rule's newest version reaches through relays, and the nodes that do
/// so. Returns `None` if the rule uses no relay.
pub fn relay_use(rule: &RuleId, data: &Bytes) -> Option<RelayUse> {
    let data = proto::RuleData::decode(newest(data)).ok()?;
    let relayed = data.targets.into_iter().filter(|it| it.via == "region" && it.weight != Some(0));
    let regions: BTreeSet<String> = relayed.map(|target| target.region).collect();

    let proto::NodeSelector { regions: own_regions, labels } = data.nodes.unwrap_or_default();
    let preferences = region_preferences(data.balance.unwrap_or_default());
    let nodes = NodeSelector { regions: own_regions, labels };
    (!regions.is_empty()).then(|| RelayUse { rule: rule.clone(), nodes, regions, preferences })
}
