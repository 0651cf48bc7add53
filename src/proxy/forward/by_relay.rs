//! One send over a relay: a node of the target's region. `phases::relayed` is the other side.
//!
//! The relay reports what its target has done, and that counts as if this node had seen it.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tradewind_routing::balance::sticky::ReplicaTag;
use tradewind_routing::path_health::Path;
use tradewind_routing::plan::{Cause, Connection, Delivery, Plan, SendFailure};

use crate::exchange::worker::Worker;
use crate::forward::attempt::TargetResponse;
use crate::forward::failed_send::cause_at_target;
use crate::forward::path_watch::PathWatch;
use crate::forward::sender::{SendResult, Sender};
use crate::forward::target_path::TargetPath;
use crate::transport::failure::Failure;
use crate::transport::relay_headers::{self, RelayFailure};
use crate::upstream::relays::Relay;

/// How often a request that waits for a response looks at the result of its relay's probes.
const PROBE_POLL_INTERVAL: Duration = Duration::from_millis(250);

impl Sender<'_> {
    pub(super) async fn send_to_relay(
        &mut self,
        path: Path,
        connection: Connection,
        plan: &Plan<'_>,
    ) -> SendResult {
        let Some(relay) = self.find_relay(self.attempt.index, path) else {
            return Err(self.failure(Cause::RelayRefused, Delivery::Unsent, Failure::NoRelay));
        };
        relay.note_request();
        self.exchange.recorder.relay(&relay);
        self.attempt.path = TargetPath::Relay(relay.clone());
        self.attempt.is_repeatable = self.is_repeatable(plan);

        let begun = Instant::now();
        let watch = PathWatch::begin(&self.attempt, Some(&relay));
        let result = match self.transmit_unless_lost(&relay, connection, plan).await {
            Ok(response) => match self.read_relay_response(response, plan) {
                Err(reported) if reported.cause == Cause::ConnectTimeout => {
                    Err(Box::pin(self.outwait_report(reported, begun, plan)).await)
                }
                result => result,
            },
            Err(failure) => Err(failure),
        };
        watch.end(&result);
        result
    }

    /// The relay or detour of a path, unless the table has lost it since the plan chose it.
    pub(super) fn find_relay(&self, target: usize, path: Path) -> Option<Arc<Relay>> {
        let region = self.upstream(target).known.endpoint.relay_region()?;
        let relays = self.exchange.worker.relaying.relays.load();
        relays.of_region(region).iter().find(|relay| relay.path == path).cloned()
    }

    /// A frozen relay closes no connection, so a request that may be repeated also watches its probes.
    async fn transmit_unless_lost(
        &mut self,
        relay: &Relay,
        connection: Connection,
        plan: &Plan<'_>,
    ) -> SendResult {
        let worker = self.attempt.worker;
        let is_repeatable = self.attempt.is_repeatable;
        let begun = Instant::now();
        tokio::select! {
            biased;
            result = self.transmit_beside_other_paths(connection, plan) => return result,
            () = until_replaceable(relay, worker, plan), if is_repeatable => {}
        }

        self.waited += begun.elapsed();
        self.attempt.wait_for_node();
        Err(self.failure(Cause::RelayBroken, Delivery::PossiblyDelivered, Failure::ConnectionEnded))
    }

    fn read_relay_response(&mut self, mut response: TargetResponse, plan: &Plan<'_>) -> SendResult {
        if let Some(reported) = RelayFailure::of(response.head.headers()) {
            return Err(self.reported_failure(reported, response, plan));
        }
        self.read_relay_fields(&mut response);
        Ok(response)
    }

    /// The failure that a relay has reported in place of a response.
    fn reported_failure(
        &mut self,
        reported: RelayFailure,
        mut response: TargetResponse,
        plan: &Plan<'_>,
    ) -> SendFailure {
        let has_check = self.attempt.upstream().check.is_some();
        let (cause, error) = match reported {
            RelayFailure::Relay => (Cause::RelayRefused, Failure::Refused),
            RelayFailure::Target { failure: Failure::NoTarget, .. } if has_check => {
                (Cause::CheckFails, Failure::NoTarget)
            }
            RelayFailure::Target { failure, .. } => (cause_at_target(failure), failure),
        };

        let lease = &mut response.lease;
        let delivery = if let RelayFailure::Target { unsent: false, .. } = reported {
            self.body.take_back_if_call(lease, plan.retries());
            Delivery::PossiblyDelivered
        } else {
            self.body.take_back(lease);
            Delivery::Unsent
        };
        if lease.is_end_stream() {
            lease.give_back();
        }
        self.failure(cause, delivery, error)
    }

    /// Keeps how much of the latency is between relay and target, and which replica has responded.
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

/// Returns once a relay fails its probe while the attempt has another relay or detour that is reachable.
async fn until_replaceable(relay: &Relay, worker: &Worker, plan: &Plan<'_>) {
    let region = relay.endpoint.address.via.as_deref().unwrap_or_default();
    loop {
        if relay.has_failed_probe() {
            let relays = worker.relaying.relays.load();
            if relays
                .of_region(region)
                .iter()
                .any(|it| it.is_reachable() && !plan.has_used(it.path))
            {
                return;
            }
        }
        sleep(PROBE_POLL_INTERVAL).await;
    }
}
