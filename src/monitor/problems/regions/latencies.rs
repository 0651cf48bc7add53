//! Decides whether a region is slower than the others. A dependency that all regions share, such as
//! a database, makes them equally slow.

use std::collections::BTreeSet;

use tradewind_model::ids::RuleId;
use tradewind_model::moment::Moment;

use super::RegionFacts;
use crate::traffic::medians::{Median, is_slow};
use crate::traffic::rule_target::RuleTargetKey;
use crate::traffic::window::WINDOW;

impl RegionFacts<'_> {
    /// Whether `region` is slower than the others for most of the `rules` that allow a comparison.
    /// `began` is the start of the slowness, if it is known.
    pub(super) fn is_slower_than_others(
        &self,
        region: &str,
        rules: &BTreeSet<RuleId>,
        began: Option<Moment>,
    ) -> bool {
        let targets = rules.iter().flat_map(|id| self.target_medians(id));
        let streaks = targets.filter(|(of, _)| *of == region).filter_map(|(_, it)| it.slow_since());
        let Some(began) = streaks.chain(began).min() else { return false };

        // A rule may be slower at the region's targets, or for the region's nodes.
        let verdicts = Vec::from_iter(rules.iter().filter_map(|id| {
            let at_targets = is_slower(region, &self.target_medians(id), began);
            let at_nodes = is_slower(region, &self.node_medians(id), began);
            at_targets.max(at_nodes)
        }));
        2 * verdicts.iter().filter(|is_slower| **is_slower).count() > verdicts.len()
    }

    /// Whether a rule has targets only in `region`. A target without a region is assumed to be
    /// there if all nodes are.
    pub(super) fn has_targets_only_in(&self, region: &str, id: &RuleId) -> bool {
        let Some((_, rule)) = self.rules.get(id) else { return false };
        let has_all_nodes = || self.traffic.nodes.iter().all(|(_, row)| row.last.region == region);

        let mut used = rule.targets().iter().filter(|it| it.weight > 0);
        used.all(|it| it.region == region || it.region.is_empty() && has_all_nodes())
    }

    /// The region and the latency of each target of a rule, as measured by the closest nodes.
    fn target_medians(&self, id: &RuleId) -> Vec<(&str, &Median)> {
        let Some((version, rule)) = self.rules.get(id) else { return Vec::new() };

        let targets = rule.targets().iter().enumerate().filter(|(_, it)| !it.region.is_empty());
        Vec::from_iter(targets.filter_map(|(index, target)| {
            let number = rule.number_of(index);
            let key = RuleTargetKey { rule: id.clone(), version: Some(*version), number };
            let medians = self.traffic.rule_target(&key)?.medians.iter().map(|(_, it)| it);
            let closest = medians.min_by(|one, other| one.usual_ms.total_cmp(&other.usual_ms))?;
            Some((target.region.as_str(), closest))
        }))
    }

    /// The latency of a rule for the nodes of each region.
    fn node_medians(&self, id: &RuleId) -> Vec<(&str, &Median)> {
        let medians = self.traffic.watch(id).into_iter().flat_map(|it| it.medians.iter());
        medians.map(|(region, median)| (self.traffic.regions.name(*region), median)).collect()
    }
}

/// Whether `region` has been much slower than all others since `began`. `None` if either side has
/// not been measured since then.
fn is_slower(region: &str, medians: &[(&str, &Median)], began: Moment) -> Option<bool> {
    let here = medians.iter().filter(|(of, _)| *of == region);
    let here_ms = here.filter_map(|(_, it)| it.worst_ms_since(began)).reduce(f64::max)?;

    // Require a median after the first window, which includes responses from before the slowness.
    let others =
        medians.iter().filter(|(of, it)| *of != region && it.is_measured_since(began + WINDOW));
    let others_ms = others.filter_map(|(_, it)| it.worst_ms_since(began)).reduce(f64::max)?;

    Some(is_slow(here_ms, others_ms))
}
