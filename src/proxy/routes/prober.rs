//! Runs the active health checks, tracks the DNS names of targets, and measures the round trip to
//! targets without traffic. The prober has its own thread, so that no request waits for this work.
//!
//! Connections that measure the round trip carry no request. Checks of targets in other regions are
//! handed to `report_poller`.

use std::os::fd::RawFd;
use std::rc::Rc;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use rand::RngExt;
use tokio::sync::watch;
use tokio::task::{JoinSet, LocalSet};
use tokio::time::{sleep, timeout};
use tradewind_model::lock::Locked;
use tradewind_model::moment::Moment;
use tradewind_platform::ticks;
use tradewind_telemetry::clock::Clock;

use crate::routes::checks::TargetCheck;
use crate::routes::checks::rounds::ProbeRound;
use crate::routes::probe::probe;
use crate::routes::relay_routes::RelayRoutes;
use crate::routes::report_poller::ReportPoller;
use crate::routes::table::RoutesState;
use crate::upstream::dial::{Distance, TargetDialer};
use crate::upstream::idle_budget::IdleBudget;
use crate::upstream::pool::ConnectionPool;
use crate::upstream::relays::Relaying;
use crate::upstream::resolve::{AddressPolicy, Resolver};
use crate::upstream::tls::TargetTls;

/// The prober's configuration.
pub struct Prober {
    pub routes: Arc<Mutex<RoutesState>>,
    pub policy: Arc<AddressPolicy>,
    pub distance: Option<Distance>,
    pub target_tls: Arc<TargetTls>,
    pub clock: Clock,
    pub relaying: Relaying,
}

impl Prober {
    /// Starts the prober's thread. It ends when `last_served` closes, which happens after the last
    /// request.
    pub fn start(self, last_served: watch::Receiver<()>) -> std::io::Result<()> {
        let thread = std::thread::Builder::new().name("prober".to_string());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        thread.spawn(move || {
            let local = LocalSet::new();
            local.block_on(&runtime, self.run(last_served));
        })?;
        Ok(())
    }

    async fn run(self, mut last_served: watch::Receiver<()>) {
        // Start the background tasks, and create the connection pool for probes.
        let resolver = Resolver::new(self.policy.clone());
        tokio::task::spawn_local(follow_names(self.routes.clone(), resolver));

        let dialer = TargetDialer {
            resolver: Resolver::new(self.policy),
            distance: self.distance,
            tls: self.target_tls,
            // The prober may use the descriptors that are reserved for the control side.
            descriptors: RawFd::MAX,
            room: Arc::default(),
            relaying: self.relaying.clone(),
        };
        let pool = ConnectionPool::new(dialer, IdleBudget::unlimited());
        tokio::task::spawn_local(pool.clone().run_upkeep());
        tokio::task::spawn_local(measure_unvisited(self.routes.clone(), pool.clone(), self.clock));

        let routes = || self.routes.locked();
        let added = routes().checks_added();
        let relay_routes = routes().relay_routes();
        if let Some(relay_routes) = relay_routes.clone() {
            tokio::task::spawn_local(sweep_relay_routes(relay_routes));
        }

        // Start each new check: probe its target, follow the reports of its relays, or both.
        let mut poller = ReportPoller::new(pool.clone(), self.relaying.clone(), self.clock);
        loop {
            let new = routes().new_checks();
            let gap = START_GAP.min(MAX_START_DELAY / (new.len() as u32).max(1));
            for (number, check) in (0..).zip(new.iter().filter_map(Weak::upgrade)) {
                if let Some(region) = self.relaying.remote_region(&check.endpoint.address) {
                    poller.follow(region, &check);
                } else {
                    if let Some(fallback) = &check.endpoint.fallback {
                        poller.follow(&fallback.region, &check);
                    }

                    let check = Arc::downgrade(&check);
                    let pool = pool.clone();
                    let probing =
                        run_check(check, gap * number, pool, self.clock, relay_routes.clone());
                    tokio::task::spawn_local(probing);
                }
            }

            tokio::select! {
                () = added.notified() => {}
                _ = last_served.changed() => return,
            }
        }
    }
}

/// Waits briefly for the targets' DNS names that are resolved in advance. Then waits up to `limit`
/// for the first result of each check.
pub async fn first_results(routes: &Mutex<RoutesState>, limit: Duration) {
    let names = routes.locked().watched_names();
    let resolved = async {
        for name in names {
            name.settled().await;
        }
    };
    // A timeout is harmless: late DNS answers take effect while the node is already serving.
    let _ = timeout(FIRST_NAMES_TIMEOUT, resolved).await;

    routes.locked().follow_names(Instant::now());
    let pending = routes.locked().pending_checks();
    pending.wait_for_results(limit).await;
}

/// Resolves the watched names, and applies the changes of all names to the routes.
async fn follow_names(routes: Arc<Mutex<RoutesState>>, resolver: Resolver) {
    let changes = routes.locked().name_changes();
    loop {
        routes.locked().follow_names(Instant::now());
        let watched = routes.locked().watched_names();
        resolver.refresh(&watched);
        let pause = if watched.is_empty() { IDLE_PAUSE } else { SWEEP_INTERVAL };
        drop(watched);

        let earliest = sleep(NAMES_PAUSE);
        tokio::select! {
            () = ticks::sleep(pause) => {}
            () = changes.notify.notified() => earliest.await,
        }
    }
}

/// Drops the replaced versions of rules, and the failing checks, that a relay no longer needs.
async fn sweep_relay_routes(relay_routes: Arc<RelayRoutes>) {
    loop {
        ticks::sleep(SWEEP_INTERVAL).await;
        relay_routes.expire(Instant::now());
        relay_routes.failing.prune();
    }
}

/// Measures targets without recent traffic, periodically and after each import from peers.
async fn measure_unvisited(
    routes: Arc<Mutex<RoutesState>>,
    pool: Rc<ConnectionPool>,
    clock: Clock,
) {
    let imports = routes.locked().imports();
    loop {
        let _ = timeout(MEASURE_INTERVAL, imports.notified()).await;
        visit(&routes, &pool, clock.now()).await;
    }
}

/// Measures the round trip to targets without recent traffic.
///
/// Otherwise a target that has become nearer would never be used again, because the network part of
/// its latency estimate does not decay. The measurement only opens a connection, so it puts no
/// request at risk.
pub(crate) async fn visit(routes: &Mutex<RoutesState>, pool: &Rc<ConnectionPool>, now: Moment) {
    let unvisited = routes.locked().unvisited(MEASURED_MAX, now);
    let mut visiting = JoinSet::new();
    for known in unvisited {
        let pool = pool.clone();
        known.cell.begin_visit();
        visiting.spawn_local(async move {
            // Without a connection the estimate stays as it is.
            if let Ok(Ok(rtt)) = timeout(CONNECT_TIMEOUT, pool.reach(&known.endpoint)).await {
                known.cell.observe_connect(rtt, now);
            }
        });
    }
    visiting.join_all().await;
}

/// Sends the probes of a check for as long as an active rule uses it.
async fn run_check(
    check: Weak<TargetCheck>,
    delay: Duration,
    pool: Rc<ConnectionPool>,
    clock: Clock,
    relay_routes: Option<Arc<RelayRoutes>>,
) {
    let report = |check: &Arc<TargetCheck>| {
        if let Some(relay_routes) = &relay_routes {
            relay_routes.failing.note(check);
        }
    };

    // Report the initial state, because an edited check may have inherited a failure.
    if let Some(check) = check.upgrade() {
        report(&check);
    }
    sleep(delay).await;

    for number in 1.. {
        let Some(check) = check.upgrade() else { return };
        let round = ProbeRound { check, number, clock };

        // Run one round. Hosts that fail alone are probed concurrently, so that their timeouts do
        // not add up.
        let mut separate = JoinSet::new();
        for host in round.separate_hosts() {
            let round = round.clone();
            let pool = pool.clone();
            separate.spawn_local(async move {
                round.run_separate(&host, async |host| probe(host, &pool, clock).await).await;
            });
        }
        round.run_shared(async |host| probe(host, &pool, clock).await).await;
        separate.join_all().await;
        report(&round.check);

        // Wait for the next round. Jitter spreads the probes of checks that began together.
        let next = round.check.health.interval.mul_f64(rand::rng().random_range(0.9..1.1));
        let hurry = round.check.hurried.clone();
        drop(round);

        let hurried = async {
            hurry.notified().await;
            sleep(HURRIED_INTERVAL).await;
        };
        let _ = timeout(next, hurried).await;
    }
}

/// The time between the first probes of checks that begin together.
const START_GAP: Duration = Duration::from_millis(1);
/// The longest delay of a first probe, however many checks begin together.
const MAX_START_DELAY: Duration = Duration::from_secs(1);
/// The pause before the next probe after `TargetCheck::hurry`.
const HURRIED_INTERVAL: Duration = Duration::from_millis(250);
/// How long a starting node waits for the DNS names of its targets to resolve.
const FIRST_NAMES_TIMEOUT: Duration = Duration::from_secs(1);
/// The time window in which changes of DNS names are batched.
const NAMES_PAUSE: Duration = Duration::from_millis(20);
/// The longest pause of `follow_names` while no name is watched.
const IDLE_PAUSE: Duration = Duration::from_secs(30);
/// Time between two sweeps of a relay's routes, and of the watched names.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// Time between measurements of targets without traffic.
const MEASURE_INTERVAL: Duration = Duration::from_secs(30);
/// The maximum number of targets that are measured in one round.
const MEASURED_MAX: usize = 256;
/// How long connecting may take for a measurement.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
