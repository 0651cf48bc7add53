//! A snapshot of the engine, published after every input for readers that must not wait for it.

use std::sync::Arc;
use std::time::Duration;

use crate::engine::Engine;
use crate::engine::config::Status;
use crate::engine::purges::logs::PurgeLogs;
use crate::model::head::Beacon;
use crate::model::key::KeyLink;
use crate::model::moment::Moment;
use crate::model::peer::Neighbour;

/// The state of the engine after its last input.
pub(crate) struct View {
    pub(crate) at: Moment,
    pub(crate) status: Status,
    pub(crate) neighbours: Vec<Neighbour>,
    pub(crate) beacon: Option<Beacon>,
    pub(crate) links: Vec<KeyLink>,
    pub(crate) purges: PurgeLogs,
    /// URL of the orchestrator that the node follows.
    pub(crate) orchestrator: Option<Arc<str>>,
    /// Why the node follows no orchestrator; none while it does, or if none is configured.
    pub(crate) not_following: Option<Arc<str>>,
    /// Whether the node has no certificate yet, and gets its rules from a seed.
    pub(crate) is_provisional: bool,
    /// Whether an orchestrator has refused the certificate as revoked, and none has accepted it since.
    pub(crate) is_revoked: bool,
    /// Why the rules of the rules file are missing; none once they were loaded, or without a file.
    pub(crate) rules_missing: Option<Arc<str>>,
    /// From one traffic summary to the next, as the orchestrator wants them.
    pub(crate) summary_interval: Duration,
}

impl View {
    /// Takes a snapshot.
    pub(crate) fn of(engine: &Engine, now: Moment) -> View {
        let stored = engine.stored_state();
        View {
            at: now,
            status: engine.status(now),
            neighbours: engine.neighbours(),
            beacon: stored.beacon,
            links: stored.trust.links().to_vec(),
            purges: engine.purge_logs().clone(),
            orchestrator: None,
            not_following: None,
            is_provisional: engine.is_provisional(),
            is_revoked: false,
            rules_missing: None,
            summary_interval: Duration::ZERO,
        }
    }
}
