//! Digests: the gossip messages with which neighbours compare their state.
//!
//! A digest never contains rule data. A node that finds itself behind pulls the data separately.
//! A *minimal* peer, such as a script, sends only `from` and `versions`.

use super::peer::PeerCard;
use super::report_details::IndirectReport;
use crate::ids::{ClusterId, RuleId, Version};
use crate::ledger::head::{Beacon, SignedHead};
use crate::ledger::override_buckets::OverrideBuckets;
use crate::ledger::overrides::{OverrideMark, OverrideSummary};

/// A node's announcement to a neighbour of its current state and its latest changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Digest {
    /// The sender, from whose address the receiver can pull.
    pub from: PeerCard,
    /// The sender's fleet, if it knows one.
    pub cluster: Option<ClusterId>,
    /// The head of the sender's ledger.
    pub head: Option<SignedHead>,
    /// The newest signed heartbeat of an orchestrator that the sender holds.
    pub beacon: Option<Beacon>,
    /// The checksum of the sender's overrides. `None` from a minimal peer.
    pub overrides: Option<OverrideSummary>,
    /// The effective versions of the rules that just changed, up to `limits::DIGEST_VERSIONS`.
    pub versions: Vec<(RuleId, Version)>,
    /// The ids and versions of the sender's overrides, sent when the last exchange showed a
    /// difference.
    pub marks: Vec<OverrideMark>,
    /// The URL of the orchestrator that the sender follows, for display. Empty if there is none.
    pub orchestrator: String,
    /// The hash of the sender's positions in the purge logs. `None` from a minimal peer.
    pub purges: Option<u64>,
    /// Whether the sender's stream from the orchestrator delivers every change on time. `None` from
    /// a minimal peer.
    pub is_live: Option<bool>,
    /// The state of nodes whose own reports may not reach the orchestrator.
    pub indirect_reports: Vec<IndirectReport>,
    /// One hash for each bucket of the sender's overrides. The receiver responds by listing its own
    /// overrides in the buckets that differ.
    pub buckets: Option<OverrideBuckets>,
    /// Whether the encoder may omit fields that the receiver can derive, which a minimal peer
    /// cannot. This flag itself is not sent.
    pub is_short: bool,
}

/// The response to a digest, which describes the state of the digest's receiver.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DigestReply {
    /// The head of the receiver's ledger.
    pub head: Option<SignedHead>,
    /// The newest signed heartbeat of an orchestrator that the receiver holds.
    pub beacon: Option<Beacon>,
    /// The checksum of the receiver's overrides.
    pub overrides: Option<OverrideSummary>,
    /// The rules that the receiver is going to pull.
    pub want: Vec<RuleId>,
    /// The newer rule versions that the sender of the digest can pull.
    pub newer: Vec<(RuleId, Version)>,
    /// The ids and versions of the receiver's overrides, sent if the checksums differ.
    pub marks: Vec<OverrideMark>,
    /// The URL of the orchestrator that the receiver follows, for display. Empty if there is none.
    pub orchestrator: String,
    /// The hash of the receiver's positions in the purge logs. `None` from a minimal peer, and in
    /// the reply to a caller that is not a node.
    pub purges: Option<u64>,
    /// Whether the receiver's stream from the orchestrator delivers every change on time. `None` in
    /// the same cases as `purges`.
    pub is_live: Option<bool>,
    /// One hash for each bucket of the receiver's overrides, sent if the digest had `buckets`.
    pub buckets: Option<OverrideBuckets>,
}
