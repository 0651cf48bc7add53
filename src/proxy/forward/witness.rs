//! Identifies the client and URL path for which a target returns errors, and tries such requests at
//! other targets. `routing/balance/state/witnesses.rs` then decides whether the target is at fault.

use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

use tradewind_routing::balance::{Witness, hash};

use crate::exchange::Exchange;
use crate::routes::active::ActiveRule;

/// Identifies the client and path of a request. The client is identified by its hash key, or else
/// by its address.
pub(crate) fn of(exchange: &Exchange) -> Witness {
    let address = || hash::quick(exchange.client_text().as_bytes()).into();
    let path = hash::quick(exchange.parts.uri.path().as_bytes());
    Witness::new(exchange.hash_key.unwrap_or_else(address), path)
}

/// Diverts a request away from `chosen` as a trial, and returns the targets to avoid.
///
/// This happens when similar requests have long been failing at `chosen`. Only another target in
/// `among` can show whether the request or the target is at fault.
pub(crate) fn avoided_for_trial(
    rule: &ActiveRule,
    exchange: &Exchange,
    chosen: usize,
    among: Range<usize>,
) -> Option<Vec<usize>> {
    let ActiveRule { upstreams, stats, policy, .. } = rule;
    if !stats.doubts.load(Relaxed) || among.len() < 2 || policy.outlier.max_ejected <= 0.0 {
        return None;
    }

    let cells = rule.cells();
    let cell = |index: usize| cells.of(&upstreams[index].known.cell);
    let request = of(exchange);
    if !cell(chosen).claim_trial_elsewhere(request, &policy.outlier) {
        return None;
    }
    exchange.recorder.is_comparison.set(true);

    // Avoid only the targets that are unusable or have failed such requests. A standby is then
    // tried only if no primary is left.
    let is_useless = |index: &usize| {
        let upstream = &upstreams[*index];
        cell(*index).would_fail(request) || upstream.weight == 0 || upstream.is_down()
    };
    let useless: Vec<usize> = among.clone().filter(is_useless).collect();

    // If no target is left, avoid only `chosen`, because the others may have been repaired since.
    Some(if useless.len() < among.len() { useless } else { vec![chosen] })
}
