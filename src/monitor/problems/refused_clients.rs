//! Reports which clients each rate limit refuses, and which tenants each queue refuses.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::moment::Moment;
use tradewind_model::reports::traffic::RefusedClient;
use tradewind_model::text::plural::plural;
use tradewind_model::text::suggested_command::SuggestedCommand;

use crate::fleet::node_state::Severity;
use crate::fleet::problem::{Finding, NextStep, named};
use crate::fleet::problem_kind::ProblemKind;
use crate::traffic::fleet_traffic::FleetTraffic;
use crate::traffic::tenants::QueueRefusals;

/// Returns a warning for each queue that refuses tenants, and notices for rate limits.
pub fn refused_clients(traffic: &FleetTraffic, now: Moment) -> Vec<Finding> {
    let node_count = traffic.nodes(now).count();
    let queues = traffic.tenants.refused(now).into_iter();
    let warnings = queues.map(|(rule, tenants)| refused_tenants(rule, &tenants, node_count));
    warnings.chain(limited_clients(traffic, now)).collect()
}

fn refused_tenants(
    rule: &RuleId,
    tenants: &BTreeMap<&str, QueueRefusals>,
    node_count: usize,
) -> Finding {
    let mut names = Vec::from_iter(tenants.keys().copied());
    names.sort_by_key(|name| Reverse(tenants[name].requests));
    let requests = tenants.values().map(|it| it.requests).fold(0, u64::saturating_add);
    let noun = if names.len() == 1 { "tenant " } else { "" };
    let mut text = format!(
        "the queue of {rule} has refused {} of {noun}{} in the last minute",
        plural(requests, "request"),
        named(&names, "tenants")
    );

    let nodes = BTreeSet::from_iter(tenants.values().flat_map(|it| &it.nodes));
    if nodes.len() < node_count {
        let nodes = named(&Vec::from_iter(nodes.into_iter().map(NodeId::as_str)), "nodes");
        text.push_str(&format!("; only at {nodes}, which cannot use the capacity of other nodes"));
    }

    let advice = "limit the tenant with rateLimit.inFlight, or add capacity";
    let next = NextStep::advise(advice, SuggestedCommand::new("top").flag("--tenants").to_string());
    Finding::new(Severity::Warning, ProblemKind::TenantRefused, text, next).with_rule(rule.clone())
}

/// Returns notices for the clients with the most requests over a rate limit, summed over all nodes.
fn limited_clients(traffic: &FleetTraffic, now: Moment) -> Vec<Finding> {
    let mut found: BTreeMap<(&RuleId, &str, &str, bool), f64> = BTreeMap::new();
    for (_, node) in traffic.nodes(now) {
        for one in node.refused.iter().filter(|it| it.limit != RefusedClient::QUEUE) {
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

    use tradewind_model::reports::summary::TrafficSummary;

    use super::*;

    #[test]
    fn tenant_that_a_queue_refuses_is_a_warning_for_a_minute() {
        let mut traffic = FleetTraffic::default();
        let refused = RefusedClient {
            rule: RuleId::parse("cell").unwrap(),
            limit: RefusedClient::QUEUE.to_owned(),
            client: "acme".to_owned(),
            requests: 7,
            is_dry_run: false,
        };
        for (node, refused) in [("fra1", vec![refused]), ("iad1", Vec::new())] {
            let summary = TrafficSummary { refused, ..TrafficSummary::default() };
            traffic.add_summary(&NodeId::parse(node).unwrap(), "", &summary, Moment::START);
        }

        let after =
            |seconds| refused_clients(&traffic, Moment::START + Duration::from_secs(seconds));

        let [warning] = &after(0)[..] else { panic!("expected one problem") };
        assert_eq!(warning.severity, Severity::Warning);
        assert!(warning.text().contains("7 requests of tenant acme"), "{}", warning.text());
        assert!(warning.text().contains("only at fra1"), "{}", warning.text());
        assert_eq!([after(59).len(), after(60).len()], [1, 0]);
    }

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
