//! Warnings about failover levels and health checks that do less than they seem to.

use tradewind_model::rule::NAME_OF_HOST;
use tradewind_proto::v1 as proto;

use super::warning;
use crate::syntax::problems::Problem;

/// Adds the warnings about `health` and `balance`.
pub(super) fn check(data: &proto::RuleData, warnings: &mut Vec<Problem>) {
    let active = data.health.as_ref().and_then(|health| health.active.as_ref());
    let mut hosts = data.r#match.iter().flat_map(|it| &it.hosts);
    let mut rewrites = data.filters.iter().filter_map(|filter| filter.rewrite.as_ref());
    if active.is_some_and(|it| it.host.is_empty() && it.tcp.is_none())
        && data.targets.iter().any(|target| target.server_name == NAME_OF_HOST)
        && hosts.all(|host| host.starts_with('*'))
        && rewrites.all(|rewrite| rewrite.host.is_none())
    {
        let detail = "the health check has no host to send as the server name, so it may fail \
                      for every target";
        warnings.push(warning("health/active", detail, Some("add `host` to the health check")));
    }

    let Some(balance) = &data.balance else { return };
    let has_other_policy = !matches!(balance.policy.as_str(), "" | "latency");
    if has_other_policy && let Some(at) = data.targets.iter().position(|it| !it.zone.is_empty()) {
        let detail = "has no effect, because only the latency policy prefers the node's zone";
        let hint = "remove balance.policy to keep requests in their zone";
        warnings.push(warning(&format!("targets/{at}/zone"), detail, Some(hint)));
    }

    let has_levels = balance.regions.iter().any(|entry| entry.r#use.len() > 1)
        || data.targets.iter().any(|it| it.priority.unwrap_or(0) > 0 || !it.pool.is_empty());
    if !balance.spill_below.is_empty() && !has_levels {
        let hint =
            "set a priority on a target, or add a second group of regions to balance.regions";
        warnings.push(warning(
            "balance/spillBelow",
            "has no effect with only one priority level",
            Some(hint),
        ));
    }
}
