//! Reports which clients each rate limit refuses, for the overview.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tradewind_model::ids::RuleId;
use tradewind_model::moment::Moment;

use crate::fleet::node_state::Severity;
use crate::fleet::problem::Finding;
use crate::fleet::problem_kind::ProblemKind;
use crate::traffic::fleet_traffic::FleetTraffic;

/// Returns notices for the clients with the most requests over a rate limit, summed over all nodes.
pub fn refused_clients(traffic: &FleetTraffic, now: Moment) -> Vec<Finding> {
    let mut found: BTreeMap<(&RuleId, &str, &str, bool), f64> = BTreeMap::new();
    for (_, node) in traffic.nodes(now) {
        for one in &node.refused {
            let seconds = node.window.as_secs_f64().max(1.0);
            #[allow(clippy::cast_precision_loss, reason = "counts far below 2^53")]
            let rate = one.requests as f64 / seconds;
            let key = (&one.rule, &*one.limit, &*one.client, one.is_dry_run);
            *found.entry(key).or_default() += rate;
        }
    }

    let mut found: Vec<_> = found.into_iter().collect();
    found.sort_by_key(|(_, rate)| Reverse(rate.round() as u64));
    found.truncate(MAX_SHOWN_CLIENTS);

    let problem = |((rule, limit, client, is_dry_run), rate): ((&RuleId, _, _, bool), f64)| {
        let does = if is_dry_run { "would refuse" } else { "refuses" };
        let text = format!("the limit {limit} of {rule} {does} {client}: {rate:.0} requests/s");
        Finding {
            rule: Some(rule.clone()),
            ..Finding::new(Severity::Notice, ProblemKind::RateLimited, text, String::new())
        }
    };
    found.into_iter().map(problem).collect()
}

/// The maximum number of clients that are reported.
const MAX_SHOWN_CLIENTS: usize = 3;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tradewind_model::ids::NodeId;
    use tradewind_model::reports::summary::TrafficSummary;
    use tradewind_model::reports::traffic::RefusedClient;

    use super::*;

    #[test]
    fn rate_limited_requests_are_summed_across_nodes() {
        let (mut traffic, now) = (FleetTraffic::default(), Moment::START + Duration::from_secs(9));
        let refused = |client: &str, requests| RefusedClient {
            rule: RuleId::parse("login").unwrap(),
            limit: "5/min".to_owned(),
            client: client.to_owned(),
            requests,
            is_dry_run: client == "b",
        };

        for node in ["n1", "n2"] {
            let summary = TrafficSummary {
                window: Duration::from_secs(2),
                refused: vec![refused("a", 10), refused("b", 4)],
                ..TrafficSummary::default()
            };
            traffic.add_summary(&NodeId::parse(node).unwrap(), "", &summary, now);
        }

        let texts: Vec<String> =
            refused_clients(&traffic, now).into_iter().map(|it| it.text()).collect();
        assert_eq!(
            texts,
            [
                "the limit 5/min of login refuses a: 10 requests/s",
                "the limit 5/min of login would refuse b: 4 requests/s"
            ]
        );
    }
}
