//! Finds the `localhost` targets that this node may not connect to.
//!
//! A rule with a forbidden IP address is rejected. A name is checked only when it is resolved, so
//! without this report the first sign would be a failed request.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use tradewind_model::ids::RuleId;
use tradewind_model::reports::outcome_counts::MAX_LISTED;
use tradewind_model::rule::TargetAddress;
use tradewind_proxy::routes::sites::Routes;
use tradewind_proxy::upstream::resolve::AddressPolicy;

/// Returns the id of the rule and the URL of each such target. `region` is that of this node.
pub(super) fn find(routes: &Routes, policy: &AddressPolicy, region: &str) -> Vec<(RuleId, String)> {
    let is_forbidden = |target: &&TargetAddress| {
        let loopback: [IpAddr; 2] = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
        target.host == "localhost"
            && target.is_reached_from(region)
            && !loopback
                .into_iter()
                .any(|ip| policy.allows_loopback(SocketAddr::new(ip, target.port)))
    };

    let found = routes.routes().flat_map(|route| {
        let targets = route.rule.written_targets().iter().map(|target| &target.address);
        targets.filter(is_forbidden).map(|target| (route.id.clone(), target.to_string()))
    });
    found.take(MAX_LISTED).collect()
}
