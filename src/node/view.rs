//! A snapshot of the engine, published after every input for readers that must not wait for it.

use std::sync::Arc;
use std::time::Duration;

use tradewind_model::ledger::head::Beacon;
use tradewind_model::ledger::key::KeyLink;
use tradewind_model::moment::{Moment, WallTime, millis};
use tradewind_model::protocol::peer::Neighbour;
use tradewind_model::reports::budget::SummaryBudget;
use tradewind_replication::Engine;
use tradewind_replication::config::Status;
use tradewind_replication::purges::logs::PurgeLogs;

/// The state of the engine after its last input.
pub(crate) struct NodeView {
    pub(crate) at: Moment,
    pub(crate) status: Status,
    pub(crate) neighbours: Vec<Neighbour>,
    pub(crate) beacon: Option<Beacon>,
    pub(crate) links: Vec<KeyLink>,
    pub(crate) purges: PurgeLogs,
    /// URL of the orchestrator that the node follows.
    pub(crate) orchestrator: Option<Arc<str>>,
    /// Why the node follows no orchestrator. `None` if it follows one, or if none is configured.
    pub(crate) not_following: Option<Arc<str>>,
    /// Whether the node has no certificate yet, and gets its rules from a seed.
    pub(crate) is_provisional: bool,
    /// Set if an orchestrator has refused the certificate as revoked, and none has accepted it since.
    pub(crate) revocation: Option<Revocation>,
    /// When the last long orchestrator outage began. It is set only during the day after the
    /// outage, in which certificates that expired meanwhile are still accepted.
    pub(crate) outage_began: Option<WallTime>,
    /// Whether the node stays drained after a restart.
    pub(crate) keeps_drain: bool,
    /// Why the rules file has not been loaded yet. `None` once it is loaded, or if there is no
    /// file.
    pub(crate) rules_missing: Option<Arc<str>>,
    /// The interval and size of traffic summaries that the orchestrator has requested.
    pub(crate) summary_budget: SummaryBudget,
}

/// How a node behaves after its certificate was revoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Revocation {
    /// The node keeps serving with its last rules.
    Serving,
    /// The node keeps serving, but reports that it is not ready.
    Drained,
}

impl NodeView {
    pub(crate) fn of(engine: &Engine, now: Moment) -> NodeView {
        let stored = engine.stored_state();
        NodeView {
            at: now,
            status: engine.status(now),
            neighbours: engine.neighbours(),
            beacon: stored.beacon,
            links: stored.trust.links().to_vec(),
            purges: engine.purge_logs().clone(),
            orchestrator: None,
            not_following: None,
            is_provisional: engine.is_provisional(),
            revocation: None,
            outage_began: None,
            keeps_drain: false,
            rules_missing: None,
            summary_budget: SummaryBudget::of_interval(Duration::ZERO),
        }
    }

    /// When an orchestrator is last known to have been alive; zero if none is known.
    ///
    /// This is the orchestrator's wall time in the newest beacon. The beacon's arrival would not
    /// do, because one from the disk or from a peer may be days old. The arrival time only caps the
    /// result, in case the orchestrator's clock is ahead.
    pub(crate) fn orchestrator_last_alive(&self, now: Moment, wall: WallTime) -> WallTime {
        WallTime(self.beacon_times(now, wall).map_or(0, |(tick, arrival)| tick.min(arrival)))
    }

    /// How far this node's clock was ahead of the time in the newest beacon when that beacon
    /// arrived.
    pub(crate) fn ahead_of_beacon_ms(&self, now: Moment, wall: WallTime) -> Option<i64> {
        self.beacon_times(now, wall).map(|(tick, arrival)| arrival.wrapping_sub(tick).cast_signed())
    }

    /// The orchestrator's wall time in the newest beacon, and this node's wall time when it
    /// arrived.
    fn beacon_times(&self, now: Moment, wall: WallTime) -> Option<(u64, u64)> {
        let age = self.status.staleness? + now.since(self.at);
        Some((self.beacon?.tick, wall.0.saturating_sub(millis(age))))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use tradewind_model::ids::PeerAddr;
    use tradewind_model::samples;
    use tradewind_replication::config::{EngineConfig, Pace, StoredState, Topology};

    use super::*;

    const DAY_MS: u64 = 86_400_000;

    /// A node that has just started, with a beacon of this day on its disk.
    pub(crate) fn restarted(day: Option<u64>) -> NodeView {
        let key = samples::key(1);
        let config = EngineConfig {
            node: samples::node(),
            region: String::new(),
            labels: Default::default(),
            peer_address: PeerAddr(([127, 0, 0, 1], 7500).into()),
            traffic_addresses: Vec::new(),
            program_version: String::new(),
            key: samples::key(2),
            trusted: vec![key.public()],
            orchestrators: Vec::new(),
            seeds: Vec::new(),
            topology: Topology::Discover { near: 5, far: 2 },
            pace: Pace::default(),
        };
        let beacon = day.map(|day| Beacon::sign(samples::head(), day * DAY_MS, &key));
        let stored = StoredState { beacon, ..StoredState::default() };
        NodeView::of(&Engine::new(config, stored, 7, Moment::START), Moment::START)
    }

    #[test]
    fn restart_does_not_refresh_orchestrator_last_seen_time() {
        let alive =
            |day| restarted(day).orchestrator_last_alive(Moment::START, WallTime(108 * DAY_MS));
        assert_eq!(alive(Some(100)), WallTime(100 * DAY_MS));
        assert_eq!(alive(Some(108)), WallTime(108 * DAY_MS), "a recent beacon is one");
        assert_eq!(alive(None), WallTime(0));
    }

    #[test]
    fn beacon_from_future_is_dated_by_arrival_time() {
        let now = Moment::START + Duration::from_millis(8 * DAY_MS);
        let alive = restarted(Some(500)).orchestrator_last_alive(now, WallTime(108 * DAY_MS));
        assert_eq!(alive, WallTime(100 * DAY_MS));
    }
}
