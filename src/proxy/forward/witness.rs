//! Errors that the application of a target answers with: who met them, and whether the same path
//! works elsewhere. `routing/ejection.rs` says what follows.

use std::sync::atomic::Ordering::Relaxed;

use http::{Response, StatusCode};
use tradewind_model::moment::Moment;
use tradewind_routing::cell::{TargetCell, Witness};
use tradewind_routing::hash;
use tradewind_routing::outcome::Outcome;

use crate::exchange::{Exchange, grpc};
use crate::forward::attempt::TargetAttempt;
use crate::forward::response;
use crate::routes::active::{ActiveRoute, ActiveRule};
use crate::transport::header_presence::HeaderPresence;

impl TargetAttempt<'_> {
    /// The attempt ended with this head, which was complete at this moment.
    pub(crate) fn respond(
        &mut self,
        exchange: &Exchange,
        head: &Response<HeaderPresence>,
        at: Moment,
    ) {
        if self.is_from_parents_cache() {
            return;
        }
        let outcome = response::outcome(exchange, head);
        let doubts = &self.route.payload.stats.doubts;
        if outcome == Outcome::Success {
            // A redirect to a login or a 401 does not show that the path works: this target may only
            // lack the visitor's session.
            let works = head.status().is_success();
            if works && doubts.load(Relaxed) && !self.confirm_errors(path(exchange)) {
                doubts.store(false, Relaxed);
            }
        } else if is_of_application(head) {
            let client = exchange.client_text();
            let witness = Witness::new(hash::identity(client.as_bytes()), path(exchange));
            self.witnessed(witness);
            doubts.store(true, Relaxed);
        }
        self.finish(outcome, at);
    }

    /// This path works here: where it fails, the target or the address is to blame. Returns whether
    /// errors of other paths are still in doubt.
    fn confirm_errors(&self, path: u32) -> bool {
        let mut left = false;
        let mut compare = |cell: &TargetCell| match cell.doubted_path() {
            Some(doubted) if doubted == path => cell.confirm_errors(),
            doubted => left |= doubted.is_some(),
        };
        for (index, upstream) in self.route.payload.upstreams.iter().enumerate() {
            if index != self.index {
                compare(&upstream.known.cell);
            }
            for address in upstream.known.endpoint.learned.addresses.several() {
                if index != self.index || !self.uses(&address) {
                    compare(&address.cell);
                }
            }
        }
        left
    }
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
    let cell = &upstreams[chosen].known.cell;
    let doubted = cell.doubted_path()?;
    if doubted != path(exchange) || !cell.claim_comparison(&policy.outlier) {
        return None;
    }
    let is_useless = |index: &usize| {
        let upstream = &upstreams[*index];
        let fails_too = upstream.known.cell.doubted_path() == Some(doubted);
        fails_too || upstream.weight == 0 || upstream.is_down()
    };
    let useless: Vec<usize> = (0..upstreams.len()).filter(is_useless).collect();
    // Where it has failed at all targets, one of them may have been repaired since.
    Some(if useless.len() < upstreams.len() { useless } else { vec![chosen] })
}

fn path(exchange: &Exchange) -> u32 {
    hash::identity(exchange.parts.uri.path().as_bytes()) as u32
}

/// Whether the application itself has failed, not its server or something behind it.
fn is_of_application(head: &Response<HeaderPresence>) -> bool {
    match head.status() {
        StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT => {
            false
        }
        status => status.is_server_error() || !grpc::is_unavailable(head.headers()),
    }
}
