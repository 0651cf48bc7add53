//! Polls the health reports of relays, for the health checks of targets in other regions.
//!
//! Runs on the prober's thread, so a node learns that a target has failed or recovered without any
//! client's request. Cost: one request per relay and interval over a kept connection, however many
//! checks there are. With 4,000 nodes and default checks, a relay answers 800 requests per second.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use http::header::HOST;
use http::{HeaderMap, Request};
use rand::RngExt;
use tokio::sync::Notify;
use tokio::task::{JoinSet, spawn_local};
use tokio::time::{sleep, timeout, timeout_at};
use tradewind_model::moment::Moment;
use tradewind_telemetry::clock::Clock;

use crate::routes::checks::TargetCheck;
use crate::routes::health_report::{HealthReport, MAX_REPORT_BYTES};
use crate::transport::bodies::body::{BodyProgress, RequestBody};
use crate::transport::fields::relay_headers;
use crate::upstream::endpoint::Endpoint;
use crate::upstream::http2;
use crate::upstream::pool::{ConnectionPool, Lease};
use crate::upstream::relays::{Relay, Relaying};

/// The shortest time between polls, which bounds the load on relays. Normally, reports are polled
/// twice per interval of the most frequent check.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The longest time between polls, which bounds how late a node learns that a target is down.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The time limit of a poll. It allows for a new connection to the other side of the world.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);

/// Starts one task for each region that has targets with health checks.
pub(super) struct ReportPoller {
    pool: Rc<ConnectionPool>,
    relaying: Relaying,
    clock: Clock,
    /// The polled regions by name. A region's task owns its entry, and ends with the last check.
    regions: BTreeMap<String, std::rc::Weak<PolledRegion>>,
}

struct PolledRegion {
    name: String,
    pool: Rc<ConnectionPool>,
    relaying: Relaying,
    clock: Clock,
    checks: RefCell<Vec<Weak<TargetCheck>>>,
    /// Notified of each new check, and when an election needs a report.
    hurried: Arc<Notify>,
}

impl ReportPoller {
    pub(super) fn new(pool: Rc<ConnectionPool>, relaying: Relaying, clock: Clock) -> ReportPoller {
        ReportPoller { pool, relaying, clock, regions: BTreeMap::new() }
    }

    /// Applies the reports of a region's relays to a check, for as long as a rule uses the check.
    pub(super) fn follow(&mut self, name: &str, check: &Arc<TargetCheck>) {
        if let Some(region) = self.regions.get(name).and_then(std::rc::Weak::upgrade) {
            region.checks.borrow_mut().push(Arc::downgrade(check));
            check.set_poll(region.hurried.clone());
            region.hurried.notify_one();
            return;
        }

        let region = Rc::new(PolledRegion {
            name: name.to_owned(),
            pool: self.pool.clone(),
            relaying: self.relaying.clone(),
            clock: self.clock,
            checks: RefCell::new(vec![Arc::downgrade(check)]),
            hurried: Arc::default(),
        });

        check.set_poll(region.hurried.clone());
        self.regions.retain(|_, region| region.strong_count() > 0);
        self.regions.insert(name.to_owned(), Rc::downgrade(&region));
        spawn_local(region.run());
    }
}

impl PolledRegion {
    async fn run(self: Rc<PolledRegion>) {
        loop {
            let begun = tokio::time::Instant::now();
            let reports = self.poll_relays().await;
            let Some(shortest) = self.apply(&reports, self.clock.at(begun.into())) else { return };

            let interval = (shortest / 2).min(MAX_POLL_INTERVAL);
            // Jitter keeps nodes that received a rule together from polling together.
            let next = begun + interval.mul_f64(rand::rng().random_range(0.8..1.0));
            sleep(MIN_POLL_INTERVAL).await;
            let _ = timeout_at(next, self.hurried.notified()).await;
        }
    }

    /// The reports of all relays that respond in time.
    async fn poll_relays(&self) -> Vec<(Arc<Relay>, HealthReport)> {
        // Poll all relays that are in use concurrently.
        let mut polls = JoinSet::new();
        for relay in self.relaying.relays.load().of_region(&self.name) {
            let endpoint = relay.endpoint.clone();
            let pool = self.pool.clone();
            let clock = self.clock;
            let is_used = relay.is_reachable() && (!relay.is_detour() || relay.is_taken());
            if is_used {
                let relay = relay.clone();
                polls.spawn_local(async move {
                    let report = poll_relay(&endpoint, &pool, clock).await;
                    if report.is_none() {
                        // Mark the relay as in use, so that its probes notice the failure soon and
                        // look for a detour.
                        relay.note_request();
                    }
                    Some((relay, report?))
                });
            }
        }

        polls.join_all().await.into_iter().flatten().collect()
    }

    /// Applies a round of reports. Returns the shortest interval of the checks, if any are left.
    fn apply(&self, reports: &[(Arc<Relay>, HealthReport)], begun: Moment) -> Option<Duration> {
        let now = self.clock.now();
        let mut checks = self.checks.borrow_mut();
        checks.retain(|check| check.strong_count() > 0);

        let intervals = checks.iter().filter_map(Weak::upgrade).map(|check| {
            let hosts = check.hosts();
            let fails = |report: &HealthReport| hosts.iter().any(|host| report.fails(host.id));
            let reported: Vec<_> =
                reports.iter().map(|(relay, report)| (&**relay, fails(report))).collect();
            let reports = reports.iter().map(|(_, report)| report);

            // Apply the details first, because a failure may close connections.
            let is_busy = |report: &HealthReport| hosts.iter().any(|host| report.is_busy(host.id));
            check.set_busy_at_relay(reports.clone().any(is_busy));
            if let Some(host) = hosts.first().filter(|_| check.health.options.has_election()) {
                check.record_reported_role(HealthReport::best_role(reports, host.id), begun, now);
            }

            check.apply_reports(&reported, now);
            check.health.interval
        });
        intervals.min()
    }
}

/// Requests the report of one relay; `None` if it does not send one in time.
async fn poll_relay(
    relay: &Endpoint,
    pool: &Rc<ConnectionPool>,
    clock: Clock,
) -> Option<HealthReport> {
    let now = Instant::now();
    let deadline = (now + POLL_TIMEOUT).into();
    let mut lease = match pool.kept(relay, false, true, now) {
        Some(lease) => lease,
        None => timeout(POLL_TIMEOUT, pool.open(relay, false)).await.ok()?.ok()?.0,
    };

    let report = timeout_at(deadline, request_report(relay, &mut lease, clock)).await;
    let report = report.ok().flatten();
    if report.is_none() {
        lease.spoil();
    }

    lease.give_back();
    report
}

async fn request_report(relay: &Endpoint, lease: &mut Lease, clock: Clock) -> Option<HealthReport> {
    let body = RequestBody::empty(&BodyProgress::new(clock, Instant::now().into()));
    let request = Request::get("/").header(HOST, "tradewind").header(relay_headers::HEALTH, "1");
    let mut request = request.body(body).ok()?;
    http2::rewrite(&mut request, &HeaderMap::new(), relay.address.scheme);
    lease.begin_http2(request);

    let head = poll_fn(|cx| lease.poll_head(cx)).await.ok()?;
    // The empty body of a refusal must not be read as a report in which no check fails.
    if !head.headers().contains_key(relay_headers::HEALTH) {
        return None;
    }

    let mut bytes = Vec::new();
    while let Some(frame) = poll_fn(|cx| lease.poll_frame(cx)).await {
        bytes.extend_from_slice(&frame.ok()?.into_data().unwrap_or_default());
        if bytes.len() > MAX_REPORT_BYTES {
            return None;
        }
    }
    HealthReport::decode(&bytes)
}
