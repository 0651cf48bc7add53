//! Whether the requests of a new version are worse than they would be with the old one.
//!
//! Each node is compared with its own baseline from before the rollout, and the counts are summed,
//! so the distribution of traffic does not matter. The nodes with the old version are the control
//! group: a share that has risen there too has another cause. A share is worse once the counts are
//! strong evidence that it exceeds its tolerance (see `measures` and `evidence`).

use tradewind_model::reports::outcome_counts::ObservedTraffic;
use tradewind_model::reports::traffic::share;

use super::evidence::{Fraction, against};
use super::measures::{ENDINGS, LATENCIES, Measure, REFUSALS};
use super::stats::{Groups, NodeStats, OtherNodes, SingleNode};
use crate::detector::NEARLY_ALL;

/// The assessment of a new version, ordered from best to worst.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// There is not evidence against the new version.
    Fine,
    /// The new version may be worse for this reason, but more requests are needed to decide.
    Unclear(String),
    /// The new version is worse for this reason.
    Worse(String),
}

/// The stats of one rule's nodes, split by the version that they use.
pub(crate) struct VersionComparison<'a> {
    new: Vec<&'a NodeStats>,
    old: Vec<&'a NodeStats>,
    /// The old version's stats for the whole fleet. They are the baseline for nodes with too few
    /// requests of their own.
    fleet: ObservedTraffic,
}

/// The requests of some nodes, and what their baselines predict.
#[derive(Default)]
struct MeasureCounts {
    own: Fraction,
    /// The number of bad requests that the old version would have had.
    expected: f64,
    /// The variance of `expected`, divided by `p * (1 - p)` for the share `p` of bad requests.
    uncertainty: f64,
    /// An extra tolerance for nodes that have no baseline of their own, because their clients may
    /// differ.
    slack: f64,
}

impl<'a> VersionComparison<'a> {
    pub(crate) fn of(nodes: &'a [NodeStats]) -> VersionComparison<'a> {
        let (new, old): (Vec<_>, Vec<_>) = nodes.iter().partition(|node| node.uses_new);
        let mut fleet = sum(nodes.iter().map(|node| &node.before));
        if fleet.stats.requests.answered < RELIABLE_BASELINE_REQUESTS {
            for node in &old {
                fleet.add(&node.now);
            }
        }
        VersionComparison { new, old, fleet }
    }

    /// Assesses the new version by the outcomes of its requests. The more `rules` are assessed
    /// together, the stronger the evidence must be for each.
    ///
    /// The worst node is left out if the new version works at the other nodes of its region. While
    /// they have too few requests, that node can only make the verdict unclear, unless the stage's
    /// time is over (`late`). If one node has most of the requests, the other nodes are also
    /// assessed without it.
    pub(crate) fn endings(
        &self,
        Groups { worst, busiest, .. }: &Groups,
        rules: usize,
        late: bool,
    ) -> Verdict {
        let compare = |new: &[&NodeStats], at: &str, chances| {
            let verdicts = ENDINGS.iter().map(|measure| self.verdict(measure, new, at, chances));
            verdicts.max().unwrap_or(Verdict::Fine)
        };
        let is_node =
            |node: &NodeStats, single: &SingleNode| node.node.as_ref() == Some(&single.node);

        // Assess the worst node alone, and leave it out if it may be an outlier.
        let mut included = self.new.clone();
        let mut verdict = Verdict::Fine;
        if let Some(worst) = worst.as_deref() {
            let (itself, others): (Vec<_>, Vec<_>) =
                included.iter().partition(|node| is_node(node, worst));
            // The node was picked as the worst of all, so the evidence against it must be stronger.
            match (worst.others, compare(&itself, worst.node.as_str(), rules * included.len())) {
                (OtherNodes::Disagree, _) => included = others,
                (OtherNodes::Silent, Verdict::Worse(why) | Verdict::Unclear(why)) if !late => {
                    included = others;
                    verdict = Verdict::Unclear(why);
                }
                (_, alone) => verdict = alone,
            }
        }

        // Assess the nodes together, and then again without the busiest.
        verdict = verdict.max(compare(&included, &nodes(included.len()), rules));
        if let Some(busiest) = busiest.as_deref() {
            included.retain(|node| !is_node(node, busiest));
            verdict = verdict.max(compare(&included, &nodes(included.len()), rules));
        }
        verdict
    }

    /// Returns a description if the new version's requests are slower.
    ///
    /// Each node is compared only with its own baseline, because other nodes may be nearer to the
    /// targets.
    pub(crate) fn slower(&self) -> Option<String> {
        let has_baseline =
            |node: &&NodeStats| node.before.stats.latencies.count() >= MIN_TIMED_REQUESTS;
        let [new, old] = [&self.new, &self.old]
            .map(|all| all.iter().copied().filter(has_baseline).collect::<Vec<_>>());

        let (measure, quantile) = LATENCIES.iter().find(|(measure, _)| {
            let [new, old] = [&new, &old].map(|nodes| {
                MeasureCounts::of(measure, nodes.iter().map(|node| (&node.now, &node.before)))
            });
            // Require enough requests, because a version's first ones are slowed by cold
            // connections and caches.
            new.own.1 >= MIN_TIMED_REQUESTS && new.evidence(measure, &old) >= CLEAR_EVIDENCE
        })?;

        let now = sum(new.iter().map(|node| &node.now)).stats.latencies;
        let before = sum(new.iter().map(|node| &node.before)).stats.latencies;
        let [took, usual] =
            [now, before].map(|it| millis(it.quantile(*quantile).unwrap_or_default()));

        let what = measure.what;
        let at = nodes(new.len());
        Some(format!(
            "{what} latency of {} requests was {took} at {at}, compared with {usual} for {} \
             requests before the rollout",
            now.count(),
            before.count()
        ))
    }

    /// Returns a description if the nodes with the new version have begun to refuse nearly all
    /// requests.
    pub(super) fn locks_out(&self) -> Option<String> {
        let (refused, all) = self.counts(&REFUSALS, &self.new).own;
        match self.verdict(&REFUSALS, &self.new, &nodes(self.new.len()), 1) {
            Verdict::Worse(why) if share(refused, all) >= NEARLY_ALL => Some(why),
            _ => None,
        }
    }

    fn verdict(&self, measure: &Measure, new: &[&NodeStats], at: &str, chances: usize) -> Verdict {
        // Weigh the counts against the baseline or, without one, against a fixed tolerance.
        let (_, baseline_requests) = (measure.count)(&self.fleet, &self.fleet);
        let ((bad, total), evidence, usual) = if baseline_requests >= MIN_BASELINE_REQUESTS {
            let counts = self.counts(measure, new);
            let evidence = counts.evidence(measure, &self.counts(measure, &self.old));
            let (part, whole) = counts.usual();
            let usual = format!("{} of {whole} before the rollout", percent(share(part, whole)));
            (counts.own, evidence, usual)
        } else {
            let observed = (measure.count)(&sum(new.iter().map(|node| &node.now)), &self.fleet);
            let evidence =
                measure.alone.map_or(0.0, |tolerated| against(observed, (0, 0), |_| tolerated));
            (observed, evidence, "no baseline is available for comparison".to_owned())
        };

        if evidence < SUSPICIOUS_EVIDENCE {
            return Verdict::Fine;
        }

        // Describe the suspicion, and decide whether the evidence is conclusive.
        let part = percent(share(bad, total));
        let what = measure.what;
        let text = format!("{part} of {total} {what} at {at}; {usual}");
        let is_enough =
            evidence >= CLEAR_EVIDENCE + (chances as f64).ln() && bad >= MIN_BAD_RESPONSES;
        if is_enough { Verdict::Worse(text) } else { Verdict::Unclear(text) }
    }

    /// Sums a measure over `nodes`. A node with a small baseline is compared with the fleet's
    /// baseline instead, unless its few requests already differ from the fleet's.
    fn counts(&self, measure: &Measure, nodes: &[&NodeStats]) -> MeasureCounts {
        let usual = |before: &ObservedTraffic| (measure.count)(before, before);
        let of_fleet = usual(&self.fleet);

        // Pair each node with its own baseline, or add it to the nodes that borrow the fleet's.
        let mut borrowing = ObservedTraffic::default();
        let mut pairs = Vec::new();
        for node in nodes {
            let (part, whole) = usual(&node.before);
            let difference = (share(part, whole) - share(of_fleet.0, of_fleet.1)).abs();
            // Skip a node that has lost most of its clients and had such bad requests before. Only
            // long polls and scanners remain there, which inflates the share.
            if node.is_deserted && share(part, whole) > measure.more {
                continue;
            }

            if whole < MIN_BASELINE_REQUESTS
                || whole < RELIABLE_BASELINE_REQUESTS && difference <= measure.more
            {
                borrowing.add(&node.now);
            } else {
                pairs.push((&node.now, &node.before));
            }
        }

        // Sum the pairs, with extra tolerance for the requests that use the fleet's baseline.
        let counts =
            MeasureCounts::of(measure, pairs.into_iter().chain([(&borrowing, &self.fleet)]));
        let borrowed = share(usual(&borrowing).1, counts.own.1);
        MeasureCounts {
            slack: if of_fleet.1 < RELIABLE_BASELINE_REQUESTS {
                0.0
            } else {
                borrowed * measure.more
            },
            ..counts
        }
    }
}

impl MeasureCounts {
    /// Sums a measure over pairs of current stats and their baseline.
    fn of<'o>(
        measure: &Measure,
        pairs: impl Iterator<Item = (&'o ObservedTraffic, &'o ObservedTraffic)>,
    ) -> MeasureCounts {
        let mut counts = MeasureCounts::default();
        for (now, before) in pairs {
            let [(part, whole), held] = [now, before].map(|of| (measure.count)(of, before));
            counts.own = (counts.own.0 + part.min(whole), counts.own.1 + whole);
            counts.expected += whole as f64 * share(held.0, held.1).min(1.0);
            counts.uncertainty += (whole as f64).powi(2) / held.1.max(1) as f64;
        }
        counts
    }

    /// Returns a single baseline with the same prediction and uncertainty as the nodes' baselines
    /// together.
    fn usual(&self) -> Fraction {
        let size = (self.own.1 as f64).powi(2) / self.uncertainty;
        ((self.expected_share() * size).round() as u64, size.round() as u64)
    }

    fn expected_share(&self) -> f64 {
        self.expected / self.own.1.max(1) as f64
    }

    /// Returns the strength of the evidence against the new version, allowing for a rise in the
    /// `control` group.
    fn evidence(&self, measure: &Measure, control: &MeasureCounts) -> f64 {
        let evidence =
            |held| against(self.own, held, |share| measure.tolerated(share) + self.slack);
        let found = evidence(self.usual());

        let rise = share(control.own.0, control.own.1) - control.expected_share();
        if rise <= measure.more {
            return found;
        }

        let part = (self.expected_share() + rise).min(1.0) * control.own.1 as f64;
        match evidence((part.round() as u64, control.own.1)) {
            0.0 => 0.0,
            // The control group has too few requests for a decision yet.
            ..SUSPICIOUS_EVIDENCE => found.min(SUSPICIOUS_EVIDENCE),
            _ => found,
        }
    }
}

fn sum<'o>(all: impl Iterator<Item = &'o ObservedTraffic>) -> ObservedTraffic {
    let mut sum = ObservedTraffic::default();
    for observed in all {
        sum.add(observed);
    }
    sum
}

fn percent(share: f64) -> String {
    format!("{:.1} %", share * 100.0)
}

fn millis(ms: f64) -> String {
    if ms < 10.0 { format!("{ms:.1} ms") } else { format!("{ms:.0} ms") }
}

fn nodes(count: usize) -> String {
    if count == 1 { "1 node".to_owned() } else { format!("{count} nodes") }
}

/// The evidence at which a version is worse: ln 250. The counts must be 250 times less likely for a
/// version within its tolerance. `src/monitor/tests/rollout.rs` shows how often this reverts a good
/// version.
const CLEAR_EVIDENCE: f64 = 5.52;
/// The evidence at which it is worth waiting for more requests: ln 10.
const SUSPICIOUS_EVIDENCE: f64 = 2.3;
/// The minimum number of bad responses for a version to be worse. Fewer may have a single,
/// unrelated cause.
const MIN_BAD_RESPONSES: u64 = 5;
/// The minimum number of the old version's responses for a usable baseline.
const MIN_BASELINE_REQUESTS: u64 = 5;
/// The minimum number of requests for comparing latencies.
const MIN_TIMED_REQUESTS: u64 = 50;
/// The number of requests at which a node's own baseline is preferred to the stats of other nodes.
const RELIABLE_BASELINE_REQUESTS: u64 = 200;
