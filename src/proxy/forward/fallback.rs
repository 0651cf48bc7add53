//! `via: fallback`: sends a request directly while that works, and otherwise through a relay.
//!
//! Both paths belong to one attempt, so the target fails only if both do. Empty connections find out when
//! the direct path works again, so no request waits for that.

use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::exchange::Exchange;
use crate::forward::attempt::{FailedAttempt, TargetAttempt};
use crate::forward::detached::AttemptResult;
use crate::forward::path_watch::{PathWatch, is_unreached};
use crate::forward::retry::Retries;
use crate::forward::target_path::TargetPath;
use crate::routes::active::{TargetState, Upstream};
use crate::transport::body::RequestBody;
use crate::transport::failure::Failure;
use crate::upstream::endpoint::Fallback;
use crate::upstream::pool::Pool;

const PROBE_INTERVAL: Duration = Duration::from_secs(3);
/// Enough for one lost packet.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

impl TargetAttempt<'_> {
    pub(super) async fn send_or_fall_back(
        &mut self,
        fallback: &Fallback,
        exchange: &Exchange,
        retries: &mut Retries<'_>,
        mut body: RequestBody,
        waited: &mut Duration,
    ) -> AttemptResult {
        let region = &*fallback.region;
        let mut direct_failure = None;
        let has_relay = || {
            self.worker.relaying.relays.load().of_region(region).iter().any(|it| it.is_reachable())
        };
        if !self.upstream().takes_fallback() || !has_relay() {
            match self.send_directly(exchange, retries, body, waited).await {
                Err(FailedAttempt { failure, body: Some(unsent), .. })
                    if is_unreached(failure)
                        && retries.faster_replica.is_none()
                        && self.has_promising_relay(region) =>
                {
                    if !self.has_time_for_another_path(failure, exchange, *waited) {
                        self.spares_target = true;
                        return Err(FailedAttempt::new(failure, Some(unsent)));
                    }
                    (direct_failure, body) = (Some(failure), unsent);
                }
                result => return result,
            }
        }
        let result = self.send_to_region(region, exchange, retries, body, waited).await;
        let Err(FailedAttempt { failure: Failure::NoRelay, body: Some(unsent), .. }) = result
        else {
            return result;
        };
        self.path = TargetPath::Direct;
        match direct_failure {
            Some(failure) => Err(FailedAttempt::new(failure, Some(unsent))),
            None => self.send_directly(exchange, retries, unsent, waited).await,
        }
    }

    async fn send_directly(
        &mut self,
        exchange: &Exchange,
        retries: &mut Retries<'_>,
        body: RequestBody,
        waited: &mut Duration,
    ) -> AttemptResult {
        let TargetAttempt { worker, route, index, .. } = *self;
        let upstreams = &route.payload.upstreams;
        let watch = PathWatch::begin(|| take_fallback(&upstreams[index], &worker.pool));
        let result = self.send(exchange, retries, body, waited).await;
        let failure = result.as_ref().err().map(|failed| failed.failure);
        watch.end(failure.is_some_and(|it| is_unreached(it) || it == Failure::ResponseTimeout));
        if failure == Some(Failure::ConnectTimeout) && retries.faster_replica.is_none() {
            // The attempt has tried other replicas too.
            upstreams[upstreams.replicas_of(index)]
                .iter()
                .for_each(|it| take_fallback(it, &worker.pool));
        }
        result
    }
}

/// Sends the requests for a target through relays, until it accepts a connection of this node.
fn take_fallback(target: &Upstream, pool: &Rc<Pool>) {
    if target.known.endpoint.fallback.as_ref().is_some_and(|it| !it.is_taken.swap(true, Relaxed)) {
        tokio::task::spawn_local(probe_direct_path(Arc::downgrade(&target.known), pool.clone()));
    }
}

async fn probe_direct_path(target: Weak<TargetState>, pool: Rc<Pool>) {
    let mut has_failed = false;
    while let Some(target) = target.upgrade() {
        let (url, ip) = (&*target.text, target.endpoint.ip().map(tracing::field::display));
        if let Ok(Ok(_)) = timeout(PROBE_TIMEOUT, pool.reach(&target.endpoint)).await {
            target.endpoint.fallback.iter().for_each(|it| it.is_taken.store(false, Relaxed));
            if has_failed {
                tracing::info!(url, ip, "this node reaches a target directly again");
            }
            return;
        }
        if !std::mem::replace(&mut has_failed, true) {
            tracing::warn!(
                url,
                ip,
                "this node cannot connect to a target, and tries the relays of its region"
            );
        }
        drop(target);
        sleep(PROBE_INTERVAL).await;
    }
}
