//! Released methods of shared types that the product no longer calls.

use tradewind_model::ledger::key::PublicKey;
use tradewind_model::ledger::overrides::Override;
use tradewind_model::moment::{Moment, WallTime};
use tradewind_model::protocol::sync_source::{Heartbeat, Markers, SyncReport};
use tradewind_model::rule::outline::{Outline, OutlineReader};

use super::problem::Problem;
use crate::commits::adoption::Adoption;
use crate::commits::sequencer::Commits;
use crate::problems::clocks::Clocks;
use crate::problems::groups::Group;
use crate::problems::peer_orchestrators::PeerOrchestrators;
use crate::problems::relay_regions::RelayRegions;
use crate::problems::sync_sources::{SyncSources, TooManySources};
use crate::traffic::cache_stats::CacheSums;
use crate::traffic::overview::Overview;

impl CacheSums {
    /// Returns a problem for each rule whose targets fail while clients receive stale responses,
    /// worst first.
    pub fn problems(&self) -> Vec<Problem> {
        Problem::list(self.findings())
    }
}

impl Clocks {
    /// Returns a problem if the local clock differs from most other clocks in the same direction.
    pub fn problem(&self, now: Moment) -> Option<Problem> {
        self.finding(now).map(Problem::of)
    }
}

impl PeerOrchestrators {
    /// Returns the problems that concern the other orchestrators.
    pub fn problems(&self, now: Moment) -> Vec<Problem> {
        Problem::list(self.findings(now))
    }
}

impl Commits {
    /// Decides the outcome of each override that a node handed in, and commits the adopted ones to
    /// the ledger. The data of rules is not interpreted, so protection has no effect on conflicts.
    ///
    /// An orchestrator that is fenced (refuses writes) returns no outcomes.
    pub fn adopt(&mut self, handed_in: &[Override], now: WallTime) -> Adoption {
        self.adopt_overrides(handed_in, &OpaqueRules, now)
    }
}

struct OpaqueRules;

impl OutlineReader for OpaqueRules {
    fn protects(&self, _: &[u8]) -> bool {
        false
    }

    fn outline(&self, _: &[u8]) -> Option<Outline> {
        None
    }
}

impl Group<'_> {
    /// Returns an error if running nodes use a token that was signed by one of the `retired`
    /// cluster keys.
    pub fn retired_token(&self, retired: &[PublicKey]) -> Option<Problem> {
        self.retired_token_finding(retired).map(Problem::of)
    }
}

impl RelayRegions<'_> {
    /// Corrects problems that blame a target when the likely cause is that its region has no
    /// connected relay. Nodes of earlier releases do not report this cause themselves.
    pub fn suspect_lost_relays(&self, overview: &Overview, problems: &mut [Problem]) {
        let mut findings: Vec<_> = problems.iter().map(Problem::to_finding).collect();
        self.correct_blame(overview, &mut findings);
        for (problem, found) in problems.iter_mut().zip(findings) {
            *problem = Problem { kind: problem.kind, ..Problem::of(found) };
        }
    }
}

impl SyncSources {
    /// Records the heartbeat of a sync source, unless `markers` show that another source owns its
    /// prefix.
    ///
    /// # Errors
    /// The source is new, and there is no room for it.
    pub fn heard(
        &mut self,
        heartbeat: &Heartbeat,
        markers: &Markers,
        now: Moment,
    ) -> Result<(), TooManySources> {
        let report = SyncReport {
            heartbeat: heartbeat.clone(),
            warnings: Vec::new(),
            balancer: Default::default(),
        };
        self.reported(&report, markers, now)
    }
}
