//! A received summary, and its parts for each target, so that each row is looked up only once.

use std::collections::BTreeMap;

use tradewind_model::ids::NodeId;
use tradewind_model::moment::Moment;
use tradewind_model::reports::fault_locations::ReplicaSet;
use tradewind_model::reports::outcome_counts::{OtherAttempts, TargetError};
use tradewind_model::reports::summary::TrafficSummary;

/// The maximum number of distinct regions. Further regions share the last index.
const MAX_REGIONS: usize = 4_096;

/// Identifies a region of nodes by its index in `RegionNames`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RegionIndex(u16);

#[derive(Clone, Debug, Default)]
pub(crate) struct RegionNames(Vec<String>);

#[derive(Clone, Copy)]
pub(crate) struct ReceivedSummary<'a> {
    pub(crate) node: &'a NodeId,
    pub(crate) region: RegionIndex,
    pub(crate) region_name: &'a str,
    pub(crate) summary: &'a TrafficSummary,
    pub(crate) now: Moment,
    pub(crate) second: u64,
}

/// The parts of a summary that concern one target, independent of rules.
#[derive(Default)]
pub(super) struct TargetReport<'a> {
    pub(super) attempts: Option<&'a OtherAttempts>,
    pub(super) error: Option<TargetError>,
    pub(super) replicas: Option<&'a ReplicaSet>,
    /// Why the target's health check fails.
    pub(super) failing_check: Option<&'a str>,
    /// Whether the check failed in the node's previous summary.
    pub(super) had_failing_check: bool,
    pub(super) is_planned_downtime: bool,
}

impl RegionNames {
    pub(super) fn number(&mut self, name: &str) -> RegionIndex {
        let index = self.0.iter().position(|known| known == name).unwrap_or_else(|| {
            if self.0.len() < MAX_REGIONS {
                self.0.push(name.to_owned());
            }
            self.0.len() - 1
        });
        RegionIndex(index as u16)
    }

    pub(crate) fn name(&self, region: RegionIndex) -> &str {
        &self.0[usize::from(region.0)]
    }
}

impl<'a> ReceivedSummary<'a> {
    /// Splits the summary by target URL. `failed_before` lists the failing checks of the node's
    /// previous summary.
    pub(super) fn by_target(
        &self,
        failed_before: &'a [(String, String)],
    ) -> BTreeMap<&'a str, TargetReport<'a>> {
        let mut targets: BTreeMap<&str, TargetReport<'a>> = BTreeMap::new();
        let Some(all) = &self.summary.details else { return targets };

        for other in &all.other_attempts {
            targets.entry(&other.url).or_default().attempts = Some(other);
        }
        for (url, error) in &all.target_errors {
            targets.entry(url).or_default().error = Some(*error);
        }
        for set in &all.replicas {
            targets.entry(&set.url).or_default().replicas = Some(set);
        }

        for (url, reason) in &all.failing_checks {
            targets.entry(url).or_default().failing_check = Some(reason);
        }
        for (url, _) in failed_before {
            targets.entry(url).or_default().had_failing_check = true;
        }
        for url in &all.planned_downtimes {
            targets.entry(url).or_default().is_planned_downtime = true;
        }

        targets
    }
}
