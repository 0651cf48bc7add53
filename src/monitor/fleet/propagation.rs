//! Tracks when each recent commit reached each node, measured on the orchestrator's clock.
//!
//! A report costs O(1), because it is only stored. The times for a commit are computed on demand.
//! Invariants: the queues of commits and reports are bounded, and a time that is no longer known is
//! left out, never estimated.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tradewind_model::ids::NodeId;
use tradewind_model::ledger::head::{Position, SignedHead};
use tradewind_model::limits;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::follow::Path;

/// The recent commits, and each node's progress through them.
#[derive(Clone, Debug, Default)]
pub struct Propagation {
    // Invariant: positions and times increase. The time is `None` for a head that was published
    // before this orchestrator started.
    commits: VecDeque<(SignedHead, Option<Moment>)>,
    tracks: BTreeMap<NodeId, Track>,
}

/// The positions that one node has reported, with their times.
#[derive(Clone, Debug, Default)]
struct Track {
    // Invariant: positions strictly rise.
    steps: VecDeque<TrackStep>,
    // This is set once older steps have been dropped.
    cut: bool,
}

#[derive(Clone, Copy, Debug)]
struct TrackStep {
    active: Position,
    at: Moment,
    path: Path,
}

/// Which nodes one commit has reached, and how fast.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CommitReach {
    /// Whether the commit is recent enough to know the times.
    pub timed: bool,
    /// The nodes that have activated the commit or a later one.
    pub reached: Vec<NodeId>,
    /// The median time that the commit took to reach a node.
    pub p50: Duration,
    /// The 99th percentile of the time that the commit took to reach a node.
    pub p99: Duration,
    /// The time that the commit took to reach the last node.
    pub last: Duration,
    /// The node that was reached last.
    pub last_node: Option<NodeId>,
    /// The number of nodes that received the commit on their stream.
    pub by_stream: u32,
    /// The number of nodes that received the commit from a peer or read it from disk.
    pub by_peer: u32,
}

impl Propagation {
    /// Records a published head. `at` is `None` if the head was published before this orchestrator
    /// started.
    pub fn committed(&mut self, head: SignedHead, at: Option<Moment>) {
        if self.commits.back().is_some_and(|(last, _)| last.position() >= head.position()) {
            return;
        }

        self.commits.push_back((head, at));
        if self.commits.len() > limits::TIMED_COMMITS {
            self.commits.pop_front();
        }
    }

    /// Records a node's active position. If the position is new, returns the time since it was
    /// published.
    pub(crate) fn reported(
        &mut self,
        node: &NodeId,
        active: Position,
        path: Path,
        now: Moment,
    ) -> Option<Duration> {
        // Bound the memory by dividing the limit on reports among the nodes.
        let share = limits::TIMED_REPORTS / self.tracks.len().max(1);
        let max_steps = share.clamp(64, limits::TIMED_COMMITS);
        if self.tracks.len() >= limits::FOLLOWERS && !self.tracks.contains_key(node) {
            return None;
        }

        // Record the position if it is new, and drop the oldest steps.
        let track = self.tracks.entry(node.clone()).or_default();
        if track.steps.back().is_some_and(|last| last.active >= active) {
            return None;
        }

        let first = track.steps.is_empty();
        track.steps.push_back(TrackStep { active, at: now, path });
        while track.steps.len() > max_steps {
            track.steps.pop_front();
            track.cut = true;
        }

        // Return no delay for a node's first report, which does not show when the position reached
        // the node.
        if first {
            return None;
        }

        let at = self.commits.binary_search_by_key(&active, |(head, _)| head.position()).ok()?;
        self.commits[at].1.map(|published| now.since(published))
    }

    /// Forgets a node.
    pub(crate) fn forget(&mut self, node: &NodeId) {
        self.tracks.remove(node);
    }

    /// Returns the last active position that a node has reported.
    pub fn active(&self, node: &NodeId) -> Option<Position> {
        self.tracks.get(node)?.steps.back().map(|step| step.active)
    }

    /// Computes which of `nodes` the commit at `position` has reached, and how fast.
    pub fn spread<'a>(
        &self,
        position: Position,
        nodes: impl Iterator<Item = &'a NodeId>,
    ) -> CommitReach {
        // Find when the commit was published. Commits that were published together share the time
        // of the last one.
        let at = self.commits.partition_point(|(head, _)| head.position() < position);
        let is_recent = self.commits.front().is_some_and(|(head, _)| head.position() <= position);
        let published =
            if is_recent { self.commits.get(at).and_then(|(_, moment)| *moment) } else { None };

        // Collect the nodes that have the commit, and how long it took to reach each.
        let mut spread = CommitReach { timed: published.is_some(), ..CommitReach::default() };
        let mut times: Vec<(Duration, &NodeId)> = Vec::new();
        for node in nodes {
            let Some((step, known)) = self.tracks.get(node).and_then(|t| t.first_at(position))
            else {
                continue;
            };

            spread.reached.push(node.clone());
            if step.path == Path::Stream {
                spread.by_stream += 1;
            } else {
                spread.by_peer += 1;
            }

            if let Some(published) = published.filter(|moment| known && *moment <= step.at) {
                times.push((step.at.since(published), node));
            }
        }

        // Compute the percentiles.
        times.sort_unstable();
        let rank = |percent: usize| {
            let index = (times.len() * percent).div_ceil(100).saturating_sub(1);
            times.get(index).map_or(Duration::ZERO, |(time, _)| *time)
        };
        spread.p50 = rank(50);
        spread.p99 = rank(99);
        spread.last = rank(100);
        spread.last_node = times.last().map(|(_, node)| (*node).clone());
        spread
    }
}

impl Track {
    /// Returns the first step at or beyond `position`, and whether its time is reliable. The time
    /// is unreliable if a dropped step may have reached the position earlier.
    fn first_at(&self, position: Position) -> Option<(TrackStep, bool)> {
        let at = self.steps.partition_point(|step| step.active < position);
        self.steps.get(at).map(|step| (*step, at > 0 || !self.cut))
    }
}

#[cfg(test)]
mod tests {
    use tradewind_model::ids::{Epoch, Revision};
    use tradewind_model::ledger::fingerprint::Fingerprint;
    use tradewind_model::ledger::head::Head;
    use tradewind_model::ledger::key::PrivateKey;

    use super::*;

    fn at(revision: u64) -> Position {
        Position { epoch: Epoch(1), revision: Revision(revision) }
    }

    fn head(revision: u64) -> SignedHead {
        let key = PrivateKey::from_seed([1; 32]);
        let cluster = key.public().cluster();
        let (revision, floor) = (Revision(revision), Revision(0));
        let fingerprint = Fingerprint([0; 32]);
        Head { cluster, epoch: Epoch(1), revision, floor, top: 0, fingerprint }.sign(&key)
    }

    fn node(number: usize) -> NodeId {
        NodeId::parse(&format!("n{number}")).unwrap()
    }

    fn ms(millis: u64) -> Moment {
        Moment::START + Duration::from_millis(millis)
    }

    #[test]
    fn computes_exact_propagation_percentiles_for_commit() {
        let mut propagation = Propagation::default();
        let nodes: Vec<NodeId> = (0..100).map(node).collect();
        propagation.committed(head(1), Some(ms(1_000)));
        for (index, node) in nodes.iter().enumerate() {
            let path = if index < 90 { Path::Stream } else { Path::Peer };
            propagation.reported(node, at(1), path, ms(1_001 + index as u64));
        }
        let spread = propagation.spread(at(1), nodes.iter());
        assert_eq!(spread.reached.len(), 100);
        assert_eq!((spread.by_stream, spread.by_peer), (90, 10));
        assert_eq!(spread.p50, Duration::from_millis(50));
        assert_eq!(spread.p99, Duration::from_millis(99));
        assert_eq!(spread.last, Duration::from_millis(100));
        assert_eq!(spread.last_node, Some(node(99)));
    }

    #[test]
    fn node_report_also_confirms_skipped_revisions() {
        let mut propagation = Propagation::default();
        for revision in 1..=3 {
            propagation.committed(head(revision), Some(ms(revision * 10)));
        }
        propagation.reported(&node(1), at(3), Path::Stream, ms(40));
        for (revision, time) in [(1, 30), (2, 20), (3, 10)] {
            let spread = propagation.spread(at(revision), [node(1)].iter());
            assert_eq!(spread.last, Duration::from_millis(time));
        }
        assert_eq!(propagation.spread(at(4), [node(1)].iter()).reached.len(), 0);
    }

    #[test]
    fn old_commits_have_no_propagation_times() {
        let mut propagation = Propagation::default();
        for revision in 1..=3_000 {
            propagation.committed(head(revision), Some(ms(revision)));
            propagation.reported(&node(1), at(revision), Path::Stream, ms(revision));
        }
        let old = propagation.spread(at(5), [node(1)].iter());
        assert!(!old.timed && old.reached.len() == 1 && old.last_node.is_none());
        assert!(propagation.spread(at(2_999), [node(1)].iter()).timed);
    }
}
