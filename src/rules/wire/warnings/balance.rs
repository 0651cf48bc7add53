//! Warnings about levels and sticky cookies that do less than they seem to.

use tradewind_proto::v1 as proto;

use super::warning;
use crate::schema::problems::Problem;
use crate::wire::schema::target_url::target_address;

/// Adds the warnings about `balance`.
pub(super) fn check(data: &proto::RuleData, warnings: &mut Vec<Problem>) {
    let Some(balance) = &data.balance else { return };
    let is_name = |target: &proto::Target| {
        target.weight != Some(0)
            && target_address(&target.url).is_ok_and(|it| it.literal().is_none())
    };
    if balance.sticky.is_some()
        && let Some(index) = data.targets.iter().position(is_name)
    {
        let detail = "the sticky cookie names this URL, and does not keep a visitor on one server if \
                      the name has several addresses";
        let hint = "list each server as a target of its own";
        warnings.push(warning(&format!("targets/{index}/url"), detail, Some(hint)));
    }
    let has_levels = balance.regions.iter().any(|entry| entry.r#use.len() > 1)
        || data.targets.iter().any(|it| it.priority.unwrap_or(0) > 0 || !it.pool.is_empty());
    if !balance.spill_below.is_empty() && !has_levels {
        let hint = "give a target a priority, or balance.regions a second step";
        warnings.push(warning("balance/spillBelow", "there is no next level to use", Some(hint)));
    }
}
