//! Explains the localities that a rule compares by latency: the share of each, and the numbers
//! behind it. A locality consists of the targets of one set and region that are about equally far
//! away.

use std::collections::BTreeMap;

use tradewind_balancer::explain::ExplainedLocality;
use tradewind_model::moment::Moment;
use tradewind_model::rule::sets::SetName;
use tradewind_model::text::plural::plural;
use tradewind_rules::documents::explanation::PlaceEntry;

use super::targets::explanation;
use crate::routes::active::ActiveRoute;
use crate::routes::route_targets::RouteTargets;
use crate::routes::sites::Routes;

/// The maximum number of rules that `of_all_rules` lists.
const MAX_RULES: usize = 100;

/// The localities of a rule, sorted by set and then by distance.
pub fn of_rule(route: &ActiveRoute, now: Moment) -> Vec<PlaceEntry> {
    let explained = explanation(&route.payload, now).places;
    let mut localities: Vec<_> =
        explained.iter().map(|locality| locality_entry(route, locality)).collect();
    localities.sort_by(|a, b| a.set.cmp(&b.set).then(a.net_ms.total_cmp(&b.net_ms)));
    localities
}

/// The localities of each rule that has recently chosen between several localities, by rule id.
pub fn of_all_rules(routes: &Routes, now: Moment) -> BTreeMap<String, Vec<PlaceEntry>> {
    let comparing = routes.routes().filter(|it| it.payload.stats.selector.compares_places(now));
    comparing.take(MAX_RULES).map(|route| (route.id.to_string(), of_rule(route, now))).collect()
}

/// Rounds a number to three decimals for JSON output.
pub fn round(number: f64) -> f64 {
    (number * 1e3).round() / 1e3
}

fn locality_entry(route: &ActiveRoute, locality: &ExplainedLocality) -> PlaceEntry {
    let upstreams = &route.payload.upstreams;
    let url = |index: &usize| upstreams[*index].known.endpoint.address.to_string();
    let first = locality.targets[0];
    let region = &route.target(first).region;

    let mut targets: Vec<String> = locality.targets.iter().map(url).collect();
    // The replicas of a DNS name all have the same URL.
    targets.dedup();

    let name = match &route.target(first).zone {
        Some(zone) if locality.is_own_zone => format!("{region} (zone {zone})"),
        _ if region.is_empty() => url(&first),
        _ => region.clone(),
    };

    PlaceEntry {
        name,
        set: upstreams[first].set.map(|_| SetName::of_target(route.target(first)).to_string()),
        targets,
        share: round(locality.share),
        cost_ms: round(locality.cost.total),
        svc_ms: round(locality.cost.svc),
        net_ms: round(locality.cost.est - locality.cost.svc),
        open_requests: locality.open_requests,
        svc_is_default: locality.is_time_assumed,
        net_is_default: locality.is_distance_assumed,
        text: text(locality),
    }
}

fn text(locality: &ExplainedLocality) -> String {
    let ExplainedLocality { cost, open_requests, .. } = *locality;
    let figure = |ms: f64, is_default: bool| {
        let decimals = usize::from(ms > 0.0 && ms < 10.0);
        format!("{ms:.decimals$}{}", if is_default { " (default)" } else { "" })
    };
    let service = figure(cost.svc, locality.is_time_assumed);
    let distance = figure(cost.est - cost.svc, locality.is_distance_assumed);

    let mut text = match cost.svc {
        0.0 => format!("has not responded yet and is {distance} ms away"),
        _ => format!("takes {service} + {distance} ms"),
    };

    if open_requests > 0 {
        text += &format!(" with {}", plural(open_requests as usize, "open request"));
    }
    if cost.stall > 1.0 {
        text += ", and is stalled";
    } else if cost.total - cost.err > 1.5 * cost.est {
        text += ", and additional requests would be queued";
    }
    if cost.err >= 1.0 {
        text += &format!(", plus {:.0} ms error penalty", cost.err);
    }

    text
}

#[cfg(test)]
mod tests {
    use tradewind_balancer::Cost;

    use super::*;

    #[test]
    fn latency_explanation_marks_default_values() {
        let said = |svc: f64, net: f64, open_requests, is_default| {
            let cost =
                Cost { total: 0.0, est: svc + net, svc, price: 1.0, stall: 1.0, q: 0.0, err: 0.0 };
            text(&ExplainedLocality {
                targets: vec![0],
                share: 1.0,
                cost,
                open_requests,
                is_time_assumed: is_default,
                is_distance_assumed: is_default,
                is_own_zone: false,
            })
        };
        assert_eq!(said(410.2, 0.5, 3, false), "takes 410 + 0.5 ms with 3 open requests");
        assert_eq!(said(205.0, 250.0, 0, true), "takes 205 (default) + 250 (default) ms");
        assert_eq!(said(0.0, 0.0, 0, true), "has not responded yet and is 0 (default) ms away");
    }
}
