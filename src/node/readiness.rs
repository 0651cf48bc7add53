//! Connects the `ready` rules to the state of the node, and to the clock.

use std::time::Duration;

use tokio::sync::watch;
use tradewind_control::port::background;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_model::readiness::NotReadyCause;
use tradewind_platform::ticks;
use tradewind_proxy::routes::readiness::ReadinessWatch;

use super::peer_server::{PeerState, not_ready_cause};

/// How often the health checks of the rules that `ready` rules name are read.
const UPDATE_INTERVAL: Duration = Duration::from_millis(250);

/// Keeps the answers of the `ready` rules up to date until the node has `ended`.
pub(super) fn start(
    server: &ErasedArc<PeerState>,
    ended: &watch::Receiver<bool>,
    is_hand_over: bool,
) {
    let (routes, clock) = (server.published.clone(), server.clock);
    let live_server = ErasedArc::downgrade(server);
    let replaced = ended.clone();
    if !is_hand_over {
        routes.load().readiness.set_starting();
    }
    routes.load().readiness.set_node_check(move || {
        // After a hand-over this process drains, but another one serves the same ports. A checker
        // that still reaches this one must not take the node out of DNS, unless the drain is kept.
        if *replaced.borrow() {
            return live_server()?.view.load().keeps_drain.then_some(NotReadyCause::Draining);
        }
        not_ready_cause(&*live_server()?)
    });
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
