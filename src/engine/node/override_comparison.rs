//! Finds the overrides that announcements have failed to deliver.
//!
//! Summaries also differ while an edit is on its way, so only a difference that lasts is examined. The
//! two nodes then exchange the hashes of buckets, and list only the buckets that differ. Earlier
//! releases exchange whole lists.

use rand::seq::IteratorRandom;
use tradewind_model::ids::PeerAddr;
use tradewind_model::ledger::override_buckets::OverrideBuckets;
use tradewind_model::ledger::overrides::OverrideMark;
use tradewind_model::limits;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::digest::DigestReply;

use super::super::times::LASTING_DIFFERENCE;
use super::Engine;

/// The state of the comparison with one peer. A difference at the first contact counts as lasting.
#[derive(Default)]
pub(super) struct Comparison {
    /// Whether the summaries were seen to be equal since they last differed.
    pub(super) agrees: bool,
    /// When they began to differ, or were last examined.
    differs_since: Moment,
    /// The buckets in the message that is being handled.
    pub(super) theirs: Option<OverrideBuckets>,
    /// For the next digest.
    pub(super) next: Question,
}

/// What a digest or a reply says about single overrides.
#[derive(Default)]
pub(super) struct Question {
    pub(super) marks: Vec<OverrideMark>,
    pub(super) buckets: Option<OverrideBuckets>,
}

impl Engine {
    /// The part of the reply to a digest that has said this.
    pub(super) fn answer_comparison(&mut self, peer: PeerAddr, said: &DigestReply) -> Question {
        let link = self.peers.link(peer);
        if let Some(theirs) = link.comparison.theirs.take() {
            let own = OverrideBuckets::of(&self.replica.set.overrides, theirs.0.len());
            return Question { marks: self.marks(&theirs), buckets: Some(own) };
        }
        // An announcement names what is new by itself.
        let compares = said.newer.is_empty() || !said.marks.is_empty();
        let differs = said.overrides.is_some_and(|it| it != self.replica.set.overrides.summary());
        let wants_all = link.is_live.is_none() && differs && compares;
        let marks = if wants_all { self.marks(&OverrideBuckets::default()) } else { Vec::new() };
        Question { marks, buckets: None }
    }

    /// Takes the next step after a reply. Returns whether a digest has to follow.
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

    /// If they are too many for one message, later rounds draw the others.
    fn marks(&mut self, theirs: &OverrideBuckets) -> Vec<OverrideMark> {
        theirs.differing(&self.replica.set.overrides).sample(&mut self.rng, limits::OVERRIDE_MARKS)
    }
}
