//! Errors that a target answers with: who met them, and whether the same path
//! works elsewhere. `routing/balance/state/ejection.rs` says what follows.

use std::sync::atomic::Ordering::Relaxed;

use tradewind_routing::balance::{Witness, hash};

use crate::exchange::Exchange;
use crate::routes::active::{ActiveRoute, ActiveRule};

/// Who sees the response to this request.
pub(crate) fn of(exchange: &Exchange) -> Witness {
    Witness::new(hash::quick(exchange.client_text().as_bytes()).into(), path(exchange))
}

/// The targets that a request shall avoid this once, instead of going to `chosen`: its path has
/// failed there for long, and only another target can show whether the path or the target is broken.
pub(crate) fn compare_elsewhere(
    route: &ActiveRoute,
    exchange: &Exchange,
    chosen: usize,
) -> Option<Vec<usize>> {
    let ActiveRule { upstreams, stats, policy, .. } = &route.payload;
    if !stats.doubts.load(Relaxed) || upstreams.len() < 2 {
        return None;
    }
    let cells = route.payload.cells();
    let cell = cells.of(&upstreams[chosen].known.cell);
    let doubted = cell.doubted_path()?;
    if doubted != path(exchange) || !cell.claim_comparison(&policy.outlier) {
        return None;
    }
    let is_useless = |index: &usize| {
        let upstream = &upstreams[*index];
        let fails_too = cells.of(&upstream.known.cell).doubted_path() == Some(doubted);
        fails_too || upstream.weight == 0 || upstream.is_down()
    };
    let useless: Vec<usize> = (0..upstreams.len()).filter(is_useless).collect();
    // Where it has failed at all targets, one of them may have been repaired since.
    Some(if useless.len() < upstreams.len() { useless } else { vec![chosen] })
}

fn path(exchange: &Exchange) -> u32 {
    hash::quick(exchange.parts.uri.path().as_bytes())
}
