//! Keeps the responses of `ready` rules in step with the node's state and its health checks.

use std::time::Duration;

use tokio::sync::watch;
use tradewind_control::port::background;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_model::readiness::NotReadyCause;
use tradewind_platform::ticks;
use tradewind_proxy::routes::readiness::ReadinessWatch;

use super::peer_server::{PeerState, not_ready_cause};

/// How often the health checks that `ready` rules depend on are evaluated.
const UPDATE_INTERVAL: Duration = Duration::from_millis(250);

/// Keeps the results of the `ready` rules up to date until the node has `ended`.
pub(super) fn start(
    server: &ErasedArc<PeerState>,
    ended: &watch::Receiver<bool>,
    is_hot_restart: bool,
) {
    let routes = server.published.clone();
    let clock = server.clock;
    let live_server = ErasedArc::downgrade(server);
    let replaced = ended.clone();

    // Give the `ready` rules a way to check the state of the node itself.
    if !is_hot_restart {
        routes.load().readiness.set_starting();
    }
    routes.load().readiness.set_node_check(move || {
        // After a hot restart, report ready unless the node was drained with `--keep`. This process
        // drains, but its successor serves the same ports, so a health check must not take the node
        // out of DNS.
        if *replaced.borrow() {
            return live_server()?.view.load().keeps_drain.then_some(NotReadyCause::Draining);
        }
        not_ready_cause(&*live_server()?)
    });

    // Regularly evaluate the health checks that the rules depend on.
    let mut ended = ended.clone();
    background::spawn(async move {
        let mut watch = ReadinessWatch::default();
        loop {
            let has_rules = routes.load().readiness_rules().next().is_some();
            tokio::select! {
                () = ticks::sleep(if has_rules { UPDATE_INTERVAL } else { 2 * UPDATE_INTERVAL }) => {}
                _ = ended.wait_for(|ended| *ended) => return,
            }

            let routes = routes.load();
            watch.update(&routes.readiness, &routes, clock.now());
        }
    });
}
