//! Sends a request to its target over a relay: a node of the target's region, which alone reaches it.
//!
//! A relay that fails is neither a failure of the target nor an attempt of the rule: the next relay of the
//! region is tried, as far as the request may be sent again. What the target does is reported by the relay and
//! counts as if it had been reached directly. `relayed` is the other side.
//!
//! An address may be a load balancer for several relays (`--relay-advertise`). So the last reachable address
//! of a region is tried again after a failure, because a new connection may lead to another node.

use std::sync::Arc;
use std::time::Duration;

use http::header::HeaderValue;
use tokio::time::Instant;
use tradewind_routing::balance::sticky::ReplicaTag;

use crate::exchange::Exchange;
use crate::exchange::worker::Worker;
use crate::forward::attempt::{FailedAttempt, TargetAttempt, TargetResponse};
use crate::forward::retry::Retries;
use crate::forward::target_path::TargetPath;
use crate::routes::relay_routes::settings_digest;
use crate::transport::body::RequestBody;
use crate::transport::failure::Failure;
use crate::transport::relay_headers;
use crate::transport::relay_headers::{PROPAGATION_TIME, RelayFailure, is_of_relay};
use crate::upstream::http2::connection::Exchange as Stream;
use crate::upstream::relays::Relay;

impl TargetAttempt<'_> {
    /// Sends the request to the target, or to a relay where only another region reaches the target.
    pub(crate) async fn run(
        &mut self,
        exchange: &Exchange,
        retries: &mut Retries<'_>,
        body: RequestBody,
        waited: &mut Duration,
    ) -> Result<TargetResponse, FailedAttempt> {
        if let Some(request) = &exchange.parent
            && !self.has_asked_parents
        {
            // Boxed, as most requests are no fetches of the cache.
            return Box::pin(self.run_with_parents(request, exchange, retries, waited)).await;
        }
        let (worker, route) = (self.worker, self.route);
        let target = &route.payload.upstreams[self.index].known.endpoint;
        if let Some(fallback) = &target.fallback {
            // Boxed, as most targets have none.
            return Box::pin(self.send_or_fall_back(fallback, exchange, retries, body, waited))
                .await;
        }
        match worker.relaying.elsewhere(&target.address) {
            None => self.send(exchange, retries, body, waited).await,
            // Boxed, as most targets are reached directly.
            Some(region) => {
                let sending = self.send_to_region(region, exchange, retries, body, waited);
                let result = Box::pin(sending).await;
                self.record_relay_outcome(region, result.as_ref().err().map(|it| it.failure));
                result
            }
        }
    }

    /// Records whether the attempt has ended at the relays, for the node's reports.
    fn record_relay_outcome(&self, region: &str, failure: Option<Failure>) {
        let outcome = &self.target().endpoint.learned.relay_outcome;
        let has_reachable_relay = || {
            let relays = self.worker.relaying.relays.load();
            relays.of_region(region).iter().any(|relay| relay.is_reachable())
        };
        match failure {
            Some(Failure::NoRelay) if has_reachable_relay() => {
                outcome.refused(self.worker.clock.now());
            }
            Some(Failure::NoRelay) => outcome.failed(),
            Some(_) if self.spares_target => outcome.failed(),
            _ => outcome.forwarded(),
        }
    }

    /// Sends the request over the relays of a region, one after the other, until one has passed it on.
    pub(super) async fn send_by_relay(
        &mut self,
        region: &str,
        exchange: &Exchange,
        retries: &mut Retries<'_>,
        mut body: RequestBody,
        waited: &mut Duration,
    ) -> Result<TargetResponse, FailedAttempt> {
        let worker = self.worker;
        let order = worker.relaying.relays.load().in_order(region, worker.turn);
        let mut untried = self.passing_first(region, order);
        let (mut refusing, mut pauses) = (Vec::new(), pauses(worker));
        let (mut reconnects, mut known) = (0, untried.clone());
        loop {
            // A detour may have been found while this request waited for a broken link.
            let found = new_detours(worker, region, &known);
            known.extend_from_slice(&found);
            untried.extend(found);
            // A relay may have become unreachable while this request waited for another one.
            let reachable = untried.iter().position(|relay| relay.is_reachable());
            if reachable.is_none()
                && !refusing.is_empty()
                && let Some(pause) = pauses.next()
            {
                // The rule may be new here, and on its way to the relays that refused the request.
                tokio::time::sleep(pause).await;
                untried.append(&mut refusing);
                continue;
            }
            // A detour that is not known to work would only delay the failover from a dead region.
            let direct = || untried.iter().position(|relay| !relay.is_detour());
            let Some(next) = reachable.or_else(direct) else { break };
            let relay = untried.remove(next);
            relay.note_request();
            self.path = TargetPath::Relay(relay.clone());
            exchange.recorder.relay(&relay);
            let watch = self.watch_path(&relay);
            let result = self
                .send_unless_lost(&relay, (&untried, &known), exchange, retries, body, waited)
                .await;
            watch.end(result.as_ref().is_err_and(|it| it.failure == Failure::ResponseTimeout));
            let failed = match result {
                Ok(mut response) => match RelayFailure::of(response.head.headers()) {
                    None => {
                        self.read_relay_fields(&mut response);
                        return Ok(response);
                    }
                    Some(reported) => {
                        let failed = self.reported_failure(reported, response, retries);
                        if reported != RelayFailure::Relay {
                            return Err(failed);
                        }
                        refusing.push(relay);
                        failed
                    }
                },
                Err(failed) if is_of_relay(failed.failure) => {
                    self.relay_failed(relay, failed.failure, &mut untried, &mut reconnects);
                    failed
                }
                // The transit relay has no room for one more tunnel, but those that are open work.
                Err(failed) if failed.failure == Failure::Overloaded && relay.is_detour() => {
                    if !untried.iter().any(|other| other.is_reachable()) {
                        return Err(failed);
                    }
                    failed
                }
                Err(failed) => return Err(failed),
            };
            // A relay that broke off may have passed the request on.
            let again = || retries.may_repeat().then(|| retries.body_again(self.progress))?;
            let is_over = Instant::now() >= exchange.begun() + exchange.head_timeout;
            match failed.body.or_else(again) {
                Some(again) if !is_over => body = again,
                unsent => {
                    self.spares_target = true;
                    return Err(FailedAttempt { body: unsent, ..failed });
                }
            }
        }
        // From here the target cannot be reached, so that others of the rule are better.
        Err(FailedAttempt::new(Failure::NoRelay, Some(body)))
    }

    /// Puts a relay whose connection has failed back among the `untried`, or makes all threads avoid it.
    fn relay_failed(
        &self,
        relay: Arc<Relay>,
        failure: Failure,
        untried: &mut Vec<Arc<Relay>>,
        reconnects: &mut u32,
    ) {
        let is_timeout = failure == Failure::ConnectTimeout;
        // A request that had little time left says nothing about the relay.
        if is_timeout && self.cut_short {
            return;
        }
        // Timeouts delay the request, so only the first is repeated, and not at a relay known to be down.
        let is_worth_it = !is_timeout || *reconnects == 0 && relay.is_reachable();
        // Another node behind the same address is better than a detour, unless that takes a timeout.
        let is_better =
            |other: &Arc<Relay>| other.is_reachable() && (is_timeout || !other.is_detour());
        let is_last = !untried.iter().any(is_better) && !relay.is_detour();
        if is_last && is_worth_it && *reconnects < MAX_RECONNECTS {
            *reconnects += 1;
            untried.insert(0, relay);
        } else {
            relay.note_failure();
        }
    }

    /// Sends the request to one relay. Gives up on a request that may be repeated as soon as the relay
    /// fails its probe while another way is reachable: a frozen relay closes no connection.
    async fn send_unless_lost(
        &mut self,
        relay: &Relay,
        (others, known): (&[Arc<Relay>], &[Arc<Relay>]),
        exchange: &Exchange,
        retries: &mut Retries<'_>,
        body: RequestBody,
        waited: &mut Duration,
    ) -> Result<TargetResponse, FailedAttempt> {
        self.is_repeatable = retries.may_repeat();
        let (worker, region) =
            (self.worker, relay.endpoint.address.via.as_deref().unwrap_or_default());
        let may_move =
            self.is_repeatable && (!others.is_empty() || worker.relaying.tunnels.is_some());
        let begun = Instant::now();
        let lost = async {
            let has_other = || {
                others.iter().any(|it| it.is_reachable())
                    || !new_detours(worker, region, known).is_empty()
            };
            while !relay.has_failed_probe() || !has_other() {
                tokio::time::sleep(PROBE_POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            result = self.send(exchange, retries, body, waited) => return result,
            () = lost, if may_move => {}
        }
        *waited += begun.elapsed();
        self.wait_for_node();
        Err(FailedAttempt::new(Failure::ConnectionEnded, None))
    }

    /// The failure that a relay has reported in place of a response.
    fn reported_failure(
        &self,
        reported: RelayFailure,
        mut response: TargetResponse,
        retries: &mut Retries<'_>,
    ) -> FailedAttempt {
        let (failure, unsent) = match reported {
            RelayFailure::Relay => (Failure::Refused, true),
            RelayFailure::Target { failure, unsent } => (failure, unsent),
        };
        let body = if unsent {
            let kept = response.lease.http2().and_then(Stream::take_body);
            kept.or_else(|| retries.body_again(self.progress))
        } else {
            retries.take_body(&mut response.lease);
            None
        };
        if response.lease.is_end_stream() {
            response.lease.give_back();
        }
        FailedAttempt { refused: unsent, ..FailedAttempt::new(failure, body) }
    }

    /// Keeps how much of the latency is between relay and target, and which replica has responded.
    fn read_relay_fields(&self, response: &mut TargetResponse) {
        let headers = response.head.headers_mut();
        if let Some(waited) = relay_headers::number(headers, &relay_headers::WAITED) {
            self.target().endpoint.learned.behind_relay.set(waited);
        }
        let tag = relay_headers::number(headers, &relay_headers::REPLICA).map(ReplicaTag);
        relay_headers::remove_all(headers);
        if let Some(tag) = tag {
            response.head.extensions_mut().insert(tag);
        }
    }

    /// The fields that tell a relay what to do, if the request goes to one.
    pub(crate) fn relay_fields(
        &self,
        exchange: &Exchange,
    ) -> Option<impl Iterator<Item = (http::HeaderName, HeaderValue)>> {
        let (TargetPath::Relay(_) | TargetPath::Parent(_)) = &self.path else { return None };
        let begun = exchange.begun().max(self.progress.moved());
        let millis = |end: Instant| end.saturating_duration_since(Instant::now()).as_millis();
        let mut deadline = millis(begun + exchange.head_timeout).to_string();
        if let Some(until) = exchange.deadline {
            deadline.push_str(&format!(" {}", millis(until)));
        }
        let settings = format!("{:x}", settings_digest(self.route, self.index));
        let repeatable = if self.is_repeatable { "1" } else { "0" };
        let tag = Some(exchange.replica_tag.0).filter(|tag| *tag > 0);
        let affinity = [
            tag.map(|tag| (relay_headers::REPLICA, tag.into())),
            exchange.hash_key.map(|key| (relay_headers::KEY, key.into())),
        ];
        let fields = [
            (relay_headers::TARGET, HeaderValue::from_bytes(self.target().text.as_bytes()).ok()?),
            (relay_headers::RULE, HeaderValue::from_bytes(self.route.id.as_str().as_bytes()).ok()?),
            (relay_headers::SETTINGS, HeaderValue::try_from(settings).ok()?),
            (relay_headers::DEADLINE, HeaderValue::try_from(deadline).ok()?),
            (relay_headers::REPEATABLE, HeaderValue::from_static(repeatable)),
        ];
        Some(fields.into_iter().chain(affinity.into_iter().flatten()))
    }
}

/// The detours to a region that work, and are not among the `known` ways.
fn new_detours(worker: &Worker, region: &str, known: &[Arc<Relay>]) -> Vec<Arc<Relay>> {
    let is_new = |it: &&Arc<Relay>| {
        it.is_detour() && it.is_reachable() && !known.iter().any(|other| Arc::ptr_eq(other, it))
    };
    worker.relaying.relays.load().of_region(region).iter().filter(is_new).cloned().collect()
}

/// The pauses before relays that have refused a request are asked again. There are more of them just
/// after the rules of this node have changed, because the change may be on its way to the relays.
fn pauses(worker: &Worker) -> impl Iterator<Item = Duration> {
    let is_recent = |_: &Duration| worker.routes.load().published.elapsed() < PROPAGATION_TIME;
    PAUSES.into_iter().chain(PAUSES_AFTER_CHANGE.into_iter().take_while(is_recent))
}

/// How often one attempt tries an address again over a new connection. The address may be a load
/// balancer, which can send the new connection to another relay.
const MAX_RECONNECTS: u32 = 3;
/// How often a request that waits for a response looks at the result of its relay's probes.
const PROBE_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Most changes reach all nodes within these times.
const PAUSES: [Duration; 2] = [Duration::from_millis(50), Duration::from_millis(250)];
const PAUSES_AFTER_CHANGE: [Duration; 6] = [Duration::from_millis(500); 6];
