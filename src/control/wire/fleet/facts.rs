//! What an orchestrator or a node knows when it writes the fleet document.

use tradewind_engine::fleet::problem::Finding;
use tradewind_engine::traffic::fleet_traffic::FleetTraffic;
use tradewind_engine::traffic::overview::{Overview, Rules};
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::head::Position;
use tradewind_model::moment::{Moment, WallTime, millis};
use tradewind_model::words;

use super::document::Source;
use super::document::changes::Change;
use super::document::nodes::NodeEntry;
use super::selection::Selection;

/// What a document is made from.
pub struct FleetFacts<'a> {
    pub source: Source,
    /// It is applied to `nodes` here, and has been applied to `rules` before.
    pub selection: &'a Selection,
    pub cluster: String,
    pub position: Position,
    pub now: Moment,
    /// The wall clock at `now`.
    pub wall: WallTime,
    pub traffic: &'a FleetTraffic,
    pub overview: &'a Overview,
    /// The rules to list; also those that the overview was made with.
    pub rules: &'a Rules,
    pub rules_total: usize,
    /// Rules that never match, each with the one that takes its requests.
    pub never_matching: &'a [(RuleId, RuleId)],
    pub problems: &'a [Finding],
    /// Without `condition` and what follows from their traffic and their links.
    pub nodes: Vec<NodeEntry>,
    pub changes: Vec<Change>,
}

words! {
    /// From where a node gets new rules.
    pub enum Feed {
        /// From an orchestrator.
        Stream = "stream",
        /// From other nodes, because its stream lags or has failed.
        Neighbour = "neighbour",
        /// From nowhere.
        None = "none",
    }
}

impl FleetFacts<'_> {
    /// Milliseconds since 1970.
    pub(super) fn wall_at(&self, moment: Moment) -> u64 {
        self.wall.0.saturating_sub(millis(self.now.since(moment)))
    }
}
