//! The released function that checks whether nodes understand a rule. It sees only the rule's
//! outline, the part that the control plane reads.

use tradewind_model::rule::outline::{Outline, RuleChange};

use crate::fleet::followers::Followers;
use crate::protection::older_nodes::{NodesTooOld, essential_feature, nodes_below};

/// Checks that all known nodes understand a changed rule, if the rule protects requests, has a
/// cache or is a site with limits.
///
/// # Errors
/// Returns the nodes that are too old for the rule.
pub fn check_formats(change: &RuleChange, followers: &Followers) -> Result<(), NodesTooOld> {
    let Some(after) = &change.after else { return Ok(()) };
    let Some(feature) = essential_feature(after) else { return Ok(()) };

    let versions: Vec<&Outline> = change.before.iter().chain([after]).collect();
    let nodes = nodes_below(after.format, &versions, followers);
    if nodes.is_empty() {
        return Ok(());
    }

    let rule = change.id.clone();
    Err(NodesTooOld { rule, noun: after.noun(), feature, nodes, older_site: None })
}
