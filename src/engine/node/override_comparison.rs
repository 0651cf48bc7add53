//! Finds the overrides that announcements have failed to deliver.
//!
//! Each digest has a summary of the sender's overrides. Summaries also differ while an edit is
//! still spreading, so only a lasting difference is examined. The two nodes then divide their
//! overrides into buckets, exchange a hash for each bucket, and list only the overrides in the
//! buckets that differ. Earlier releases exchange complete lists.

use rand::seq::IteratorRandom;
use tradewind_model::ids::PeerAddr;
use tradewind_model::ledger::override_buckets::OverrideBuckets;
use tradewind_model::ledger::overrides::OverrideMark;
use tradewind_model::limits;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::digest::DigestReply;

use super::super::times::LASTING_DIFFERENCE;
use super::Engine;

/// The state of the override comparison with one peer. A difference at the first contact is treated
/// as lasting.
#[derive(Default)]
pub(super) struct Comparison {
    /// Whether the summaries were seen to be equal since they last differed.
    pub(super) agrees: bool,
    /// When the summaries began to differ, or when the difference was last examined.
    differs_since: Moment,
    /// The peer's buckets, from the message that is being handled.
    pub(super) theirs: Option<OverrideBuckets>,
    /// The marks and buckets to send in the next digest.
    pub(super) next: Question,
}

/// The part of a digest or reply that serves to compare overrides.
#[derive(Default)]
pub(super) struct Question {
    pub(super) marks: Vec<OverrideMark>,
    pub(super) buckets: Option<OverrideBuckets>,
}

impl Engine {
    /// Returns the marks and buckets for the reply to a peer's digest.
    pub(super) fn answer_comparison(&mut self, peer: PeerAddr, said: &DigestReply) -> Question {
        let link = self.peers.link(peer);
        if let Some(theirs) = link.comparison.theirs.take() {
            let own = OverrideBuckets::of(&self.replica.set.overrides, theirs.0.len());
            return Question { marks: self.marks(&theirs), buckets: Some(own) };
        }

        // A digest that only announces new versions is no request for a comparison.
        let compares = said.newer.is_empty() || !said.marks.is_empty();
        let differs = said.overrides.is_some_and(|it| it != self.replica.set.overrides.summary());
        let wants_all = link.is_live.is_none() && differs && compares;
        let marks = if wants_all { self.marks(&OverrideBuckets::default()) } else { Vec::new() };
        Question { marks, buckets: None }
    }

    /// Advances the comparison after a peer's reply. Returns whether another digest must be sent.
    pub(super) fn continue_comparison(
        &mut self,
        peer: PeerAddr,
        reply: &DigestReply,
        now: Moment,
    ) -> bool {
        let (link, overrides) = (self.peers.link(peer), &self.replica.set.overrides);
        let comparison = &mut link.comparison;
        let Some(summary) = reply.overrides.filter(|_| !link.is_foreign) else { return false };
        let next = if let Some(theirs) = comparison.theirs.take() {
            Question { marks: self.marks(&theirs), buckets: None }
        } else if summary == overrides.summary() || !reply.want.is_empty() {
            return false;
        } else if std::mem::take(&mut comparison.agrees) {
            comparison.differs_since = now;
            return false;
        } else if now.since(comparison.differs_since) < LASTING_DIFFERENCE {
            return false;
        } else {
            comparison.differs_since = now;
            let count = OverrideBuckets::count_for(summary.count.max(overrides.summary().count));
            let buckets = link.is_live.map(|_| OverrideBuckets::of(overrides, count));
            let all = buckets.is_none().then(|| self.marks(&OverrideBuckets::default()));
            Question { marks: all.unwrap_or_default(), buckets }
        };

        let is_asked = !next.marks.is_empty() || next.buckets.is_some();
        self.peers.link(peer).comparison.next = next;
        is_asked
    }

    /// Returns the marks of the local overrides in the buckets that differ from `theirs`. If they
    /// do not fit into one message, each round draws a random sample.
    fn marks(&mut self, theirs: &OverrideBuckets) -> Vec<OverrideMark> {
        theirs.differing(&self.replica.set.overrides).sample(&mut self.rng, limits::OVERRIDE_MARKS)
    }
}
