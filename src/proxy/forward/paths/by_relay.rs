//! Sends a request through a relay, which is a node in the target's region. The relay's side is in
//! `phases::relayed`.
//!
//! The relay reports the target's behaviour, which this node treats like its own observation.

use std::sync::Arc;

use tokio::time::Instant;
use tradewind_balancer::path_health::ForwardingPath;
use tradewind_balancer::plan::{FailureCause, Plan, RequestDelivery};
use tradewind_balancer::sticky::ReplicaTag;

use crate::exchange::Exchange;
use crate::forward::attempt::{TargetAttempt, TargetResponse};
use crate::forward::context::SendContext;
use crate::forward::failed_send::{FailedSend, cause_at_target};
use crate::forward::retry::RetryBody;
use crate::forward::target_path::TargetPath;
use crate::transport::failure::RequestFailure;
use crate::transport::fields::relay_headers::{self, RelayFailure};
use crate::upstream::relays::Relay;

/// One send through a relay.
pub(in crate::forward) struct RelaySend {
    relay: Arc<Relay>,
    begun: Instant,
}

impl RelaySend {
    /// Records that the attempt goes through `relay`. `is_repeatable` is whether the request has a
    /// retry left, which the relay may use.
    pub(in crate::forward) fn begin(
        relay: Arc<Relay>,
        is_repeatable: bool,
        exchange: &Exchange,
        attempt: &mut TargetAttempt<'_>,
    ) -> RelaySend {
        relay.note_request();
        exchange.recorder.relay(&relay);
        attempt.path = TargetPath::Relay(relay.clone());
        attempt.is_repeatable = is_repeatable;
        RelaySend { relay, begun: Instant::now() }
    }

    pub(in crate::forward) fn relay(&self) -> &Relay {
        &self.relay
    }

    pub(in crate::forward) fn begun(&self) -> Instant {
        self.begun
    }
}

/// Returns the relay or detour for `path`, unless it has left the relay table in the meantime.
pub(in crate::forward) fn find(
    context: SendContext<'_>,
    target: usize,
    path: ForwardingPath,
) -> Option<Arc<Relay>> {
    let region = context.upstream(target).known.endpoint.relay_region()?;
    let relays = context.exchange.worker.relaying.relays.load();
    relays.of_region(region).iter().find(|relay| relay.path == path).cloned()
}

/// Returns the target's response without the relay's headers, or the failure that the relay reports.
pub(in crate::forward) fn read_response(
    mut response: TargetResponse,
    attempt: &TargetAttempt<'_>,
    body: &mut RetryBody,
    plan: &Plan<'_>,
) -> Result<TargetResponse, FailedSend> {
    if let Some(reported) = RelayFailure::of(response.head.headers()) {
        return Err(reported_failure(reported, response, attempt, body, plan));
    }

    read_relay_fields(&mut response, attempt);
    Ok(response)
}

/// Converts a failure that a relay has reported into a `FailedSend`, and recovers the request
/// body if possible.
fn reported_failure(
    reported: RelayFailure,
    mut response: TargetResponse,
    attempt: &TargetAttempt<'_>,
    body: &mut RetryBody,
    plan: &Plan<'_>,
) -> FailedSend {
    let has_check = attempt.upstream().check.is_some();
    let (cause, error) = match reported {
        // Replace the connection. The request has expired only at the relay, so the nodes'
        // clocks have drifted apart, and a new connection synchronises them again.
        RelayFailure::Expired => {
            response.lease.spoil();
            (FailureCause::RefusedStream, RequestFailure::Refused)
        }
        RelayFailure::Relay => (FailureCause::RelayRefused, RequestFailure::Refused),
        RelayFailure::Target { failure: RequestFailure::NoTarget, .. } if has_check => {
            (FailureCause::CheckFails, RequestFailure::NoTarget)
        }
        RelayFailure::Target { failure, .. } => (cause_at_target(failure), failure),
    };

    // Recover the request body for a retry.
    let lease = &mut response.lease;
    let delivery = if let RelayFailure::Target { unsent: false, .. } = reported {
        body.take_back_if_call(lease, plan.retries());
        RequestDelivery::PossiblyDelivered
    } else {
        body.take_back(lease, true);
        RequestDelivery::Unsent
    };

    if lease.is_end_stream() {
        lease.give_back();
    }
    FailedSend::new(cause, delivery, error)
}

/// Removes the relay's headers, after recording the latency between relay and target and the
/// tag of the replica that responded.
fn read_relay_fields(response: &mut TargetResponse, attempt: &TargetAttempt<'_>) {
    let headers = response.head.headers_mut();
    if let Some(waited) = relay_headers::number(headers, &relay_headers::WAITED) {
        attempt.target().endpoint.learned.behind_relay.set(waited);
    }

    let tag = relay_headers::number(headers, &relay_headers::REPLICA).map(ReplicaTag);
    relay_headers::remove_all(headers);
    if let Some(tag) = tag {
        response.head.extensions_mut().insert(tag);
    }
}
