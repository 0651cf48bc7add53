//! Measures which region's parents are nearest to a target whose own region has none.
//!
//! The node asks one parent in each region over the relay protocol, because a parent's peer port
//! may be unreachable from other regions. No client request waits for a measurement. The cost is
//! one small request per minute, region and target, while the target has cache misses.

use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::header::HOST;
use http::{HeaderMap, Request};
use tokio::task::{JoinSet, spawn_local};
use tokio::time::timeout;
use tradewind_balancer::parents::Legs;
use tradewind_model::ids::RuleId;

use crate::exchange::worker::Worker;
use crate::forward::paths::parent_choice::path_over;
use crate::routes::active::{ActiveRoute, KnownTarget};
use crate::transport::bodies::body::{BodyProgress, RequestBody};
use crate::transport::fields::{parent_headers, relay_headers};
use crate::upstream::endpoint::Endpoint;
use crate::upstream::http2;
use crate::upstream::parents::Parent;

/// Measures the direct path to a target and the paths through `regions`, in the background.
pub(in crate::forward) fn measure(
    worker: &Rc<Worker>,
    route: &ActiveRoute,
    index: usize,
    regions: Vec<Arc<str>>,
) {
    let target = route.payload.upstreams[index].known.clone();
    let parents = worker.relaying.parents.load();
    let now = worker.clock.now();

    // Ask one parent in each region.
    let mut measurements = JoinSet::new();
    for region in regions {
        // Choose by the target's identity, so that all nodes ask the same parent.
        let asked = parents.for_key(&region, target.identity, |parent| {
            path_over(parent, route, index).is_avoided(now)
        });

        let worker = worker.clone();
        let rule = route.id.clone();
        let target = target.clone();
        measurements.spawn_local(async move {
            let Some(parent) = asked.first() else { return (region, None) };
            let legs = timeout(MEASURE_TIMEOUT, legs_over(&worker, parent, &rule, &target)).await;
            (region, legs.ok().flatten())
        });
    }

    // Measure the direct path, and record all results together.
    let worker = worker.clone();
    spawn_local(async move {
        let direct = round_trip(&worker, &target.endpoint).await;
        let results = measurements.join_all().await;
        let mut distances = target.endpoint.learned.round_trips().over_regions();
        distances.record(direct, results, worker.clock.now());
    });
}

/// The round trip from this node to an endpoint; `None` if it is unreachable.
pub(crate) async fn round_trip(worker: &Worker, endpoint: &Endpoint) -> Option<Duration> {
    // The shorter of two samples is used, because a busy thread notices a connection late.
    let shortest = async {
        let first = worker.pool.reach(endpoint).await.ok()?;
        Some(first.min(worker.pool.reach(endpoint).await.unwrap_or(first)))
    };
    let measure = async { timeout(CONNECT_TIMEOUT, shortest).await.ok().flatten() };
    endpoint.learned.round_trips().own(worker.clock.now(), measure).await
}

/// Asks `parent` for its round trip to the target, and measures the round trip to `parent`.
async fn legs_over(
    worker: &Worker,
    parent: &Parent,
    rule: &RuleId,
    target: &KnownTarget,
) -> Option<Legs> {
    // Build the request for the distance.
    let endpoint = &parent.relay.endpoint;
    let request = Request::get("/")
        .header(HOST, "tradewind")
        .header(relay_headers::RULE, rule.as_str())
        .header(relay_headers::TARGET, target.text.as_bytes())
        .header(parent_headers::DISTANCE, "1");
    let body = RequestBody::empty(&BodyProgress::new(worker.clock, Instant::now().into()));
    let mut request = request.body(body).ok()?;
    http2::rewrite(&mut request, &HeaderMap::new(), endpoint.address.scheme);

    // Send it over a pooled or a new connection.
    let mut lease = match worker.pool.kept(endpoint, false, true, Instant::now()) {
        Some(lease) => lease,
        None => {
            let opened = worker.pool.open(endpoint, false).await;
            opened.inspect_err(|_| parent.relay.note_failure()).ok()?.0
        }
    };

    lease.begin_http2(request);
    let head = poll_fn(|cx| lease.poll_head(cx)).await.ok()?;
    lease.give_back();

    let micros = head.headers().get(parent_headers::DISTANCE)?.to_str().ok()?.parse().ok()?;
    let to_target = Duration::from_micros(micros).min(CONNECT_TIMEOUT);
    Some(Legs { to_parent: round_trip(worker, endpoint).await?, to_target })
}

/// The time limit for measuring a round trip. It allows two connections to the other side of the
/// world.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The time limit for connecting to a parent and measuring both legs of its path.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(4);
