//! Finds the overrides that announcements have failed to deliver.
//!
//! Each digest has a summary of the sender's overrides. Summaries also differ while an edit is
//! still spreading, so only a lasting difference is examined. The two nodes then divide their
//! overrides into buckets, exchange a hash for each bucket, and list only the overrides in the
//! buckets that differ.

use rand::seq::IteratorRandom;
use tradewind_model::ids::PeerAddr;
use tradewind_model::ledger::override_buckets::OverrideBuckets;
use tradewind_model::ledger::overrides::OverrideMark;
use tradewind_model::limits;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::digest::DigestReply;

use super::super::times::TIMES;
use super::Engine;

/// The state of the override comparison with one peer. A difference at the first contact is
/// examined at once, without waiting to see whether it lasts.
#[derive(Default)]
pub(super) struct OverrideComparison {
    /// Whether the summaries were seen to be equal since they last differed.
    pub(super) agrees: bool,
    /// When the summaries began to differ, or when the difference was last examined.
    differs_since: Moment,
    /// The override list and bucket hashes to send in the next digest.
    pub(super) next: ComparisonMessage,
}

impl OverrideComparison {
    /// Records that the summaries differ. Returns whether the difference has lasted long enough to
    /// be examined now.
    fn note_difference(&mut self, now: Moment) -> bool {
        if self.agrees {
            self.agrees = false;
            self.differs_since = now;
            return false;
        }
        if now.since(self.differs_since) < TIMES.lasting_difference {
            return false;
        }

        self.differs_since = now;
        true
    }
}

/// The part of a digest or reply that serves to compare overrides.
#[derive(Default)]
pub(super) struct ComparisonMessage {
    pub(super) marks: Vec<OverrideMark>,
    pub(super) buckets: Option<OverrideBuckets>,
}

impl Engine {
    /// Returns the override list and bucket hashes for the reply to a digest with the bucket hashes
    /// `theirs`.
    pub(super) fn answer_comparison(
        &mut self,
        theirs: Option<&OverrideBuckets>,
    ) -> ComparisonMessage {
        let Some(theirs) = theirs else { return ComparisonMessage::default() };

        let own = OverrideBuckets::of(&self.replica.set.overrides, theirs.0.len());
        ComparisonMessage { marks: self.marks(theirs), buckets: Some(own) }
    }

    /// Advances the comparison after a peer's reply. Returns whether another digest must be sent.
    pub(super) fn continue_comparison(
        &mut self,
        peer: PeerAddr,
        reply: &DigestReply,
        now: Moment,
    ) -> bool {
        let link = self.peers.link(peer);
        if link.is_foreign {
            return false;
        }
        let Some(summary) = reply.overrides else { return false };

        let next = match &reply.buckets {
            // The peer has sent its bucket hashes, so list the overrides in those that differ.
            Some(theirs) => ComparisonMessage { marks: self.marks(theirs), buckets: None },
            None => {
                // Start a comparison only for a lasting difference.
                let overrides = &self.replica.set.overrides;
                if summary == overrides.summary() || !reply.want.is_empty() {
                    return false;
                }
                let is_lasting = link.comparison.note_difference(now);
                if !is_lasting {
                    return false;
                }

                let count =
                    OverrideBuckets::count_for(summary.count.max(overrides.summary().count));
                let buckets = OverrideBuckets::of(overrides, count);
                ComparisonMessage { marks: Vec::new(), buckets: Some(buckets) }
            }
        };

        let needs_digest = !next.marks.is_empty() || next.buckets.is_some();
        self.peers.link(peer).comparison.next = next;
        needs_digest
    }

    /// Lists the local overrides in the buckets that differ from `theirs`. If they do not fit into
    /// one message, each call returns a new random sample.
    fn marks(&mut self, theirs: &OverrideBuckets) -> Vec<OverrideMark> {
        theirs.differing(&self.replica.set.overrides).sample(&mut self.rng, limits::OVERRIDE_MARKS)
    }
}
