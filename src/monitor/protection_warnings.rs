//! Warnings about a write that leaves a host with less protection than its author may expect.

use tradewind_model::ids::RuleId;
use tradewind_model::rule::outline::{Outline, ProtectionKind, RuleChange, host_text};
use tradewind_replication::protection::loss::{FilterComparison, Loss, lost_protection};
use tradewind_replication::protection::scope::ServedHosts;

use crate::fleet::followers::Followers;
use crate::fleet::problem::named;

/// A warning about one rule of a write.
pub type Warning = (RuleId, String);

/// Returns a warning for each change that removes protection from hosts.
///
/// `others` are the rules and sites before the write, and may leave out unprotected ones. Hosts
/// that are left without any rule cause no warning. `served` is called only if some host appears to
/// lose protection.
pub fn removed_protection<'a>(
    changes: &'a [RuleChange],
    others: impl Iterator<Item = (&'a RuleId, &'a Outline)>,
    served: impl FnOnce() -> ServedHosts,
) -> Vec<Warning> {
    let warning = |losses: &[Loss<'_>]| {
        let hosts: Vec<String> = losses.iter().map(|loss| host_text(loss.host)).collect();
        let hosts = named(&hosts.iter().map(String::as_str).collect::<Vec<_>>(), "hosts");
        let kinds = ProtectionKind::list(losses.iter().flat_map(|loss| &loss.kinds).copied());
        (losses[0].rule.clone(), format!("this change removes {kinds} from requests for {hosts}"))
    };

    let mut losses = lost_protection(changes, others, FilterComparison::Kinds);
    if !losses.is_empty() {
        let served = served();
        losses.retain(|loss| !served.is_vacated(loss.host));
    }
    losses.chunk_by(|one, next| one.rule == next.rule).map(warning).collect()
}

/// Returns a warning if a protecting rule or site selects no known node. An empty fleet causes no
/// warning.
pub fn applies_nowhere(rule: &Outline, followers: &Followers) -> Option<String> {
    let mut nodes = followers.iter().map(|follower| &follower.hello);
    let is_unused = rule.protects()
        && !followers.is_empty()
        && !nodes.any(|node| rule.nodes.selects(&node.region, &node.labels));
    is_unused.then(|| {
        format!(
            "its {} has no effect because no known node matches the region and labels in `nodes`",
            rule.kinds()
        )
    })
}

#[cfg(test)]
#[path = "tests/protection_warnings.rs"]
mod tests;
