//! Decides whether the program that asks for a hot restart is new enough to take over.
//!
//! It must have a supported rule format, and understand the rules that protect this node's hosts.
//! A program that does not understand a protecting rule responds with 503 for that rule's hosts.

use tradewind_model::ids::RuleId;
use tradewind_model::release::LOWEST_RULE_FORMAT;
use tradewind_model::rule::RULE_FORMAT;
use tradewind_rules::documents::rollout_proto::versions;
use tradewind_rules::documents::version::RuleVersion;

use crate::activation::RuleState;
use crate::blocking::run_blocking;
use crate::peer_server::PeerState;

/// The reason for refusing a program whose rule format is unknown or below `LOWEST_RULE_FORMAT`.
pub(super) const UNSUPPORTED: &str =
    "the new binary is too old to take over in a hot restart; use a newer release";

/// Returns the reason if a program with this rule format must not take over.
pub(super) fn refusal(server: &PeerState, format: u32) -> Option<String> {
    if format < LOWEST_RULE_FORMAT {
        return Some(UNSUPPORTED.to_owned());
    }
    if format >= RULE_FORMAT {
        return None;
    }

    let (needed, rule) = run_blocking(|| newest_protection(server))?;
    (format < needed).then(|| {
        format!(
            "the new binary is an older release that cannot enforce the access restrictions in \
             rule {rule}; use a newer release, or change the rule first"
        )
    })
}

/// Returns the newest rule format that any protecting rule for this node needs, with that rule's
/// id.
fn newest_protection(server: &PeerState) -> Option<(u32, RuleId)> {
    let view = server.view.load_full();
    let set = &view.status.rule_set;
    let needed = |id: RuleId| {
        let mut protecting = versions(&set.serving(&id)?.data);
        protecting.retain(|data| RuleVersion::oldest(data).protects);
        let outlines = protecting.iter().filter_map(|data| RuleVersion::oldest(data).outline());
        Some((outlines.map(|outline| outline.format).max()?, id))
    };

    let rules = set.ids().into_iter().filter_map(needed);
    rules.filter(|(_, id)| !matches!(server.activator.rule_state(id), RuleState::NotHere)).max()
}
