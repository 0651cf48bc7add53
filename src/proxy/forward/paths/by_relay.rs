//! Sends a request through a relay, which is a node in the target's region. The relay's side is in
//! `phases::relayed`.
//!
//! The relay reports the target's behaviour, which this node treats like its own observation.

use std::sync::Arc;

use tokio::time::Instant;
use tradewind_routing::balance::sticky::ReplicaTag;
use tradewind_routing::path_health::ForwardingPath;
use tradewind_routing::plan::{ConnectionReuse, FailureCause, Plan, RequestDelivery, SendFailure};

use crate::forward::attempt::TargetResponse;
use crate::forward::failed_send::cause_at_target;
use crate::forward::paths::path_watch::PathWatch;
use crate::forward::sender::{SendResult, Sender};
use crate::forward::target_path::TargetPath;
use crate::transport::failure::RequestFailure;
use crate::transport::fields::relay_headers::{self, RelayFailure};
use crate::upstream::relays::Relay;

impl Sender<'_> {
    pub(in crate::forward) async fn send_to_relay(
        &mut self,
        path: ForwardingPath,
        connection: ConnectionReuse,
        plan: &Plan<'_>,
    ) -> SendResult {
        let Some(relay) = self.find_relay(self.attempt.index, path) else {
            return Err(self.failure(
                FailureCause::RelayRefused,
                RequestDelivery::Unsent,
                RequestFailure::NoRelay,
            ));
        };

        // Record that the attempt goes through this relay.
        relay.note_request();
        self.exchange.recorder.relay(&relay);
        self.attempt.path = TargetPath::Relay(relay.clone());
        self.attempt.is_repeatable = self.is_repeatable(plan);

        // Send the request. Treat a connect timeout that the relay reports like a local one.
        let begun = Instant::now();
        let watch = PathWatch::begin(&self.attempt, Some(&relay));
        let (result, finding) = self.transmit_beside_other_paths(connection, plan).await;
        let result = match result.map(|response| self.read_relay_response(response, plan)) {
            Ok(Err(reported)) if reported.cause == FailureCause::ConnectTimeout => {
                Err(Box::pin(self.outwait_report(reported, finding, begun, plan)).await)
            }
            // The relay has the same timeouts, and may report one just before it expires here.
            Ok(Err(failure)) | Err(failure) if failure.cause == FailureCause::ResponseTimeout => {
                Err(Box::pin(self.blame_broken_path(failure, finding)).await)
            }
            Ok(result) => result,
            Err(failure) => Err(failure),
        };

        watch.end(&result);
        result
    }

    /// Returns the relay or detour for `path`, unless it has left the relay table in the meantime.
    pub(in crate::forward) fn find_relay(
        &self,
        target: usize,
        path: ForwardingPath,
    ) -> Option<Arc<Relay>> {
        let region = self.upstream(target).known.endpoint.relay_region()?;
        let relays = self.exchange.worker.relaying.relays.load();
        relays.of_region(region).iter().find(|relay| relay.path == path).cloned()
    }

    fn read_relay_response(&mut self, mut response: TargetResponse, plan: &Plan<'_>) -> SendResult {
        if let Some(reported) = RelayFailure::of(response.head.headers()) {
            return Err(self.reported_failure(reported, response, plan));
        }

        self.read_relay_fields(&mut response);
        Ok(response)
    }

    /// Converts a failure that a relay has reported into a `SendFailure`, and recovers the request
    /// body if possible.
    fn reported_failure(
        &mut self,
        reported: RelayFailure,
        mut response: TargetResponse,
        plan: &Plan<'_>,
    ) -> SendFailure {
        let has_check = self.attempt.upstream().check.is_some();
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
            self.body.take_back_if_call(lease, plan.retries());
            RequestDelivery::PossiblyDelivered
        } else {
            self.body.take_back(lease, true);
            RequestDelivery::Unsent
        };

        if lease.is_end_stream() {
            lease.give_back();
        }
        self.failure(cause, delivery, error)
    }

    /// Removes the relay's headers, after recording the latency between relay and target and the
    /// tag of the replica that responded.
    fn read_relay_fields(&self, response: &mut TargetResponse) {
        let headers = response.head.headers_mut();
        if let Some(waited) = relay_headers::number(headers, &relay_headers::WAITED) {
            self.attempt.target().endpoint.learned.behind_relay.set(waited);
        }

        let tag = relay_headers::number(headers, &relay_headers::REPLICA).map(ReplicaTag);
        relay_headers::remove_all(headers);
        if let Some(tag) = tag {
            response.head.extensions_mut().insert(tag);
        }
    }
}
