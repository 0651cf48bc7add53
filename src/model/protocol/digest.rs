//! What nodes report to each other about what they hold: never rule data.

use super::peer::PeerCard;
use super::report_details::Sighting;
use crate::ids::{ClusterId, RuleId, Version};
use crate::ledger::head::{Beacon, SignedHead};
use crate::ledger::override_buckets::OverrideBuckets;
use crate::ledger::overrides::{OverrideMark, OverrideSummary};

/// An announcement: what the sender holds and what just changed there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Digest {
    /// Where the receiver may pull from; who says so.
    pub from: PeerCard,
    /// The sender's fleet, if it knows one.
    pub cluster: Option<ClusterId>,
    /// The sender's ledger.
    pub head: Option<SignedHead>,
    /// The newest beacon the sender holds.
    pub beacon: Option<Beacon>,
    /// The sender's overrides; a plain peer has no word for them.
    pub overrides: Option<OverrideSummary>,
    /// The effective versions of what just changed; at most `limits::DIGEST_VERSIONS`.
    pub versions: Vec<(RuleId, Version)>,
    /// Names of overrides, sent when the last exchange showed a difference.
    pub marks: Vec<OverrideMark>,
    /// The URL of the orchestrator that the sender follows, for people; empty when there is none.
    pub orchestrator: String,
    /// The hash of the positions in the purge logs; none from releases without a cache.
    pub purges: Option<u64>,
}

/// What the receiver of a digest answers in the same round trip.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DigestReply {
    /// The receiver's ledger.
    pub head: Option<SignedHead>,
    /// The newest beacon the receiver holds.
    pub beacon: Option<Beacon>,
    /// The receiver's overrides.
    pub overrides: Option<OverrideSummary>,
    /// What the receiver is going to pull.
    pub want: Vec<RuleId>,
    /// What the sender lacks.
    pub newer: Vec<(RuleId, Version)>,
    /// Names of the receiver's overrides, where the summaries differ.
    pub marks: Vec<OverrideMark>,
    /// The URL of the orchestrator that the receiver follows, for people; empty when there is none.
    pub orchestrator: String,
    /// The hash of the positions in the purge logs; none from releases without a cache.
    pub purges: Option<u64>,
}

/// The further fields of a digest or a reply, whose own shapes are released.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DigestDetails {
    /// Whether the sender's stream brings it every change in time. A peer that says either also
    /// reads `buckets` and short messages.
    pub is_live: Option<bool>,
    /// Nodes whose own reports may not arrive. None from releases that do not pass them on.
    pub sightings: Option<Vec<Sighting>>,
    /// The sender's overrides, if it wants the marks of those that differ.
    pub buckets: Option<OverrideBuckets>,
    /// Whether the message may leave out what the receiver can derive. This is not sent.
    pub is_short: bool,
}
