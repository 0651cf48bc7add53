//! Finds the targets to which hash balancing sends far more than their share. This happens when
//! many users share one key.

use std::collections::BTreeMap;

use tradewind_model::rule::{Balance, Target, TargetAddress};

use super::overview::{Overview, Rules};

/// A target is hot if it gets this many times the requests of the other targets, relative to its
/// weight.
const HOT_FACTOR: f64 = 3.0;
/// The minimum number of requests of a hot target. Fewer requests may be uneven by chance.
const MIN_REQUESTS: f64 = 50.0;

/// Returns advice for each hot target, which names its rule and the setting that spreads the load.
pub(crate) fn advice<'r>(
    overview: &Overview,
    rules: &'r Rules,
) -> BTreeMap<&'r TargetAddress, String> {
    let mut advice = BTreeMap::new();
    for (id, (_, rule)) in rules {
        if !matches!(rule.balance, Balance::Hash(_)) || rule.has_bounded_load {
            continue;
        }

        let requests = |target: &Target| {
            overview.shares.get(&(id.clone(), target.address.clone())).map_or(0.0, |it| *it as f64)
        };
        if let Some((target, share)) = hot_target(rule.targets(), requests) {
            let text = format!(
                "hash-based balancing in {id} sends {:.0} % of requests to this target; set \
                 `balance.boundedLoad: true` to spread the load, unless sessions need strict \
                 affinity",
                100.0 * share
            );
            advice.insert(&target.address, text);
        }
    }
    advice
}

/// Returns the busiest target if it is hot, and its share of the requests among targets of the same
/// priority.
fn hot_target(targets: &[Target], requests: impl Fn(&Target) -> f64) -> Option<(&Target, f64)> {
    let in_use = targets.iter().filter(|it| it.weight > 0 && !it.leaving);
    let load = |target: &Target| requests(target) / f64::from(target.weight);
    let busiest = in_use.clone().max_by(|a, b| load(a).total_cmp(&load(b)))?;

    let mut other_requests = 0.0;
    let mut other_weight = 0.0;
    for other in
        in_use.filter(|it| it.priority == busiest.priority && it.address != busiest.address)
    {
        other_requests += requests(other);
        other_weight += f64::from(other.weight);
    }

    let own = requests(busiest);
    let is_hot = own >= MIN_REQUESTS && load(busiest) * other_weight > HOT_FACTOR * other_requests;
    is_hot.then_some((busiest, own / (own + other_requests)))
}

#[cfg(test)]
mod tests {
    use tradewind_model::samples::forwarding;

    use super::*;

    #[test]
    fn target_is_hot_when_load_far_exceeds_its_weight() {
        for (counts, first_weight, second_priority, expected) in [
            ([900.0, 100.0], 1, 0, Some(0.9)),
            ([600.0, 400.0], 1, 0, None),
            ([9.0, 1.0], 1, 0, None),
            ([900.0, 100.0], 9, 0, None),
            ([900.0, 0.0], 1, 1, None),
        ] {
            let mut targets = forwarding(&[1, 2]).targets().to_vec();
            targets[0].weight = first_weight;
            targets[1].weight = 1;
            targets[1].priority = second_priority;
            let requests = |it: &Target| counts[usize::from(it.address != targets[0].address)];
            assert_eq!(hot_target(&targets, requests).map(|it| it.1), expected, "{counts:?}");
        }
    }
}
