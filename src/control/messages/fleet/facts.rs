//! What an orchestrator or a node knows when it writes the fleet document.

use tradewind_model::ids::RuleId;
use tradewind_model::ledger::head::Position;
use tradewind_model::moment::{Moment, WallTime, millis};
use tradewind_monitor::fleet::problem::Finding;
use tradewind_monitor::traffic::fleet_traffic::FleetTraffic;
use tradewind_monitor::traffic::overview::{Overview, Rules};

use super::document::Source;
use super::document::changes::Change;
use super::document::nodes::NodeEntry;
use super::selection::FleetSelection;

/// The inputs of a fleet document.
pub struct FleetFacts<'a> {
    pub source: Source,
    /// What the client has asked for. `rules` is already filtered by it, whereas `nodes` is
    /// filtered when the document is written.
    pub selection: &'a FleetSelection,
    pub cluster: String,
    pub position: Position,
    pub now: Moment,
    /// The wall clock at `now`.
    pub wall: WallTime,
    pub traffic: &'a FleetTraffic,
    pub overview: &'a Overview,
    /// The rules to list. `overview` was computed from the same rules.
    pub rules: &'a Rules,
    pub rules_total: usize,
    /// Rules that never match, each with the one that takes its requests.
    pub never_matching: &'a [(RuleId, RuleId)],
    pub problems: &'a [Finding],
    /// The nodes, still without `condition` and the fields that derive from their traffic and
    /// links.
    pub nodes: Vec<NodeEntry>,
    pub changes: Vec<Change>,
}

impl FleetFacts<'_> {
    /// Converts a moment to milliseconds since 1970.
    pub(super) fn wall_at(&self, moment: Moment) -> u64 {
        self.wall.0.saturating_sub(millis(self.now.since(moment)))
    }
}
