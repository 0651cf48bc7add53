//! Receives, issues and spreads cache purges.
//!
//! Signed batches of purges arrive on the stream, or are pulled from a peer whose digest shows
//! different log positions. If no orchestrator accepts a purge, the node issues a batch in its own
//! log. A node that reaches no source of purges is *alone*, and its cache then revalidates
//! responses.
//!
//! Invariant: the `PurgeEffect::Apply` of a batch precedes every report, digest or answer that
//! includes the batch's position.

use std::sync::Arc;
use std::time::Duration;

use tradewind_model::ids::PeerAddr;
use tradewind_model::moment::{Moment, WallTime, millis};
use tradewind_model::protocol::follow::{FeedState, Path};
use tradewind_model::protocol::purge_batch::{NO_CLUSTER, PurgeBatch, PurgeUpdate};

use super::super::config::Topology;
use super::super::purges::issuer::{BatchSigner, Issuer};
use super::super::purges::logs::{Inserted, PurgeLogs};
use super::super::purges::peers::PurgePeers;
use super::Engine;
use crate::effects::Effect;
use crate::purges::effects::{PurgeEffect, PurgeInput, PurgeRefused};

/// How long a node may reach no source of purges before its cache begins to revalidate responses.
const ALONE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a node may reach no source of purges before it sends digests more often. It then tries
/// several neighbours within `ALONE_TIMEOUT`, in case one is dead.
const CONTACT_OVERDUE: Duration = Duration::from_secs(3);

/// A node's purge logs, and its contact with the sources of purges.
pub(super) struct NodePurges {
    pub(super) logs: PurgeLogs,
    pub(super) peers: PurgePeers,
    issuer: Issuer<u64>,
    /// The wall-clock time and the monotonic time of the last purge request.
    wall: (WallTime, Moment),
    /// When this node last knew that it had all batches of an orchestrator or a peer.
    contact_at: Moment,
    has_met_peer: bool,
    is_alone: bool,
}

impl NodePurges {
    /// Creates empty purge logs. `seed` is the engine's random seed, which differs at each start.
    pub(super) fn new(seed: u64, now: Moment) -> NodePurges {
        // Hash the seed to get the salt. The salt is published, and the seed itself would reveal
        // the engine's random choices.
        let mut salt = [0; 8];
        salt.copy_from_slice(&blake3::hash(&seed.to_be_bytes()).as_bytes()[..8]);

        NodePurges {
            logs: PurgeLogs::default(),
            peers: PurgePeers::default(),
            issuer: Issuer::new(u64::from_be_bytes(salt)),
            wall: (WallTime(0), now),
            contact_at: now,
            has_met_peer: false,
            is_alone: false,
        }
    }
}

impl Engine {
    /// The purge logs as this node has applied them.
    pub fn purge_logs(&self) -> &PurgeLogs {
        &self.purges.logs
    }

    pub(super) fn purge_input(&mut self, input: PurgeInput, now: Moment) {
        match input {
            PurgeInput::Issue { request, purges, is_awaited, wall } => {
                self.purges.wall = (wall, now);
                if let Err(request) = self.purges.issuer.submit(purges, is_awaited, request) {
                    self.purge_effect(PurgeEffect::Refused { request, why: PurgeRefused::TooMany });
                }
            }

            PurgeInput::Pulled { from, batches: None } => self.purges.peers.pull_failed(from),
            PurgeInput::Pulled { from, batches: Some(batches) } => {
                self.neighbourhood.pulled(from);
                let brought_batches = self.take_batches(batches, Path::Peer, Some(from), now);
                self.purges.peers.pulled(from, brought_batches, now);
                self.purges.contact_at = now;
            }

            PurgeInput::Restored(batches) => {
                self.take_batches(batches, Path::Disk, None, now);
            }

            PurgeInput::Clock(wall) => {
                let before = self.purges.logs.hash();
                self.purges.logs.expire(wall);
                if self.purges.logs.hash() != before {
                    self.positions_moved(false, Vec::new());
                }
            }
        }
    }

    pub(super) fn purges_streamed(&mut self, update: PurgeUpdate, now: Moment) {
        self.take_batches(update.batches, Path::Stream, None, now);

        let Some(positions) = update.positions else { return };
        let missing = self.purges.logs.page_after(&positions);
        if !missing.is_empty() {
            self.purge_effect(PurgeEffect::SendToOrchestrator(missing));
            // The report makes the orchestrator ask for the next page.
            self.report_due = true;
        }
    }

    /// Records the hash of purge positions in a peer's digest or reply. `hash` is `None` for a
    /// peer that implements only the minimal protocol.
    pub(super) fn purges_stated(&mut self, peer: PeerAddr, hash: Option<u64>, now: Moment) {
        let Some(hash) = hash else { return };
        self.purges.has_met_peer = true;
        if self.purges.peers.stated(peer, hash, now) {
            self.purges.contact_at = now;
        }
    }

    /// Whether a peer has reported purge positions that differ from this node's.
    pub(super) fn purges_differ(&self, peer: PeerAddr) -> bool {
        self.purges.peers.differs(peer, self.purges.logs.hash())
    }

    /// Whether the node should try its neighbours more often than usual.
    pub(super) fn is_contact_overdue(&self, now: Moment) -> bool {
        self.purges.has_met_peer && now.since(self.purges.contact_at) >= CONTACT_OVERDUE
    }

    /// Issues and pulls the batches that are due, and updates whether the node is cut off from all
    /// sources of purges.
    pub(super) fn settle_purges(&mut self, now: Moment) {
        self.leave_previous_fleet();
        self.issue_batch(now);
        self.purges.peers.expire(now);
        self.pull_purges(now);

        if self.feed.state != FeedState::Lost || !self.has_fleet() {
            self.purges.contact_at = now;
        }
        let is_alone = now.since(self.purges.contact_at) >= ALONE_TIMEOUT;
        if is_alone != self.purges.is_alone {
            self.purges.is_alone = is_alone;
            self.purge_effect(PurgeEffect::Alone(is_alone));
        }
    }

    pub(super) fn purges_deadline(&self) -> Option<Moment> {
        let NodePurges { issuer, peers, contact_at, is_alone, .. } = &self.purges;
        let alone_at = (!is_alone).then(|| *contact_at + ALONE_TIMEOUT);
        [issuer.deadline(), peers.deadline(), alone_at].into_iter().flatten().min()
    }

    /// Whether any other process could issue purges. A single node with a rules file cannot miss
    /// any.
    fn has_fleet(&self) -> bool {
        let own = self.config.peer_address;
        let has_fixed = matches!(
            &self.config.topology,
            Topology::Fixed(list) if list.iter().any(|peer| *peer != own)
        );

        self.purges.has_met_peer
            || has_fixed
            || self.neighbourhood.seed_count() > 0
            || !self.config.orchestrators.is_empty()
            || self.is_provisional()
    }

    /// Verifies and applies the batches that are new. Returns whether there were any.
    fn take_batches(
        &mut self,
        batches: Vec<Arc<PurgeBatch>>,
        path: Path,
        from: Option<PeerAddr>,
        now: Moment,
    ) -> bool {
        self.leave_previous_fleet();

        // Add the new, valid batches to the logs.
        let mut has_gap = false;
        let mut has_invalid = false;
        let mut new = Vec::new();
        for batch in batches {
            if !self.purges.logs.lacks(&batch) {
                continue;
            }
            if self.accepts_batch(&batch) {
                has_gap |= self.purges.logs.insert(batch.clone()) == Inserted::AfterGap;
                new.push(batch);
            } else {
                has_invalid = true;
            }
        }

        // Report invalid batches from the network, unless this node trusts no key yet and so cannot
        // verify them.
        if has_invalid && path != Path::Disk && !self.replica.open_mode() {
            self.refused("bad_purge_signature", from);
        }
        if new.is_empty() {
            return false;
        }

        // Apply and announce the batches. Report at once if they are awaited, or if they bypassed
        // the stream, because the orchestrator may then lack them.
        self.report_due |= path != Path::Stream || new.iter().any(|batch| batch.is_awaited);
        self.positions_moved(has_gap, new);
        self.announce_purges(self.is_lazy(path), from, now);
        true
    }

    fn accepts_batch(&self, batch: &PurgeBatch) -> bool {
        if self.replica.open_mode() {
            return batch.is_self_signed();
        }
        self.replica.cluster().is_none_or(|own| own == batch.cluster)
            && batch.is_trusted(&self.replica.trust)
    }

    fn positions_moved(&mut self, empty: bool, batches: Vec<Arc<PurgeBatch>>) {
        self.purges.peers.moved_to(self.purges.logs.hash());
        let applied = self.purges.logs.applied().clone();
        self.purge_effect(PurgeEffect::Apply { empty, batches, applied });
    }

    fn announce_purges(&mut self, is_lazy: bool, except: Option<PeerAddr>, now: Moment) {
        if is_lazy {
            self.lazy_at.get_or_insert(now + self.config.pace.lazy);
        } else {
            self.announce(&[], except, now);
        }
    }

    /// Drops the purge logs from before this node joined its current cluster.
    ///
    /// Their batches are no longer accepted anywhere. The node therefore cannot know whether it has
    /// missed some, and empties its cache.
    fn leave_previous_fleet(&mut self) {
        let Some(held) = self.purges.logs.cluster() else { return };
        let is_previous = match self.replica.cluster() {
            Some(own) => own != held,
            None => held == NO_CLUSTER && !self.replica.open_mode(),
        };

        if is_previous {
            self.purges.logs = PurgeLogs::default();
            self.purges.peers = PurgePeers::default();
            self.positions_moved(true, Vec::new());
        }
    }

    /// Signs and applies the next batch of this node's own purges, if it is due.
    fn issue_batch(&mut self, now: Moment) {
        if self.purges.issuer.deadline().is_none() {
            return;
        }

        let key = &self.config.key;
        let certificate = self.replica.certificate.as_ref().filter(|own| own.key == key.public());
        let signer = match certificate {
            _ if self.replica.open_mode() => {
                BatchSigner { cluster: NO_CLUSTER, key, certificate: None }
            }
            Some(own) => BatchSigner { cluster: own.cluster, key, certificate },
            None => {
                for request in self.purges.issuer.abandon() {
                    let why = PurgeRefused::NotCertified;
                    self.purge_effect(PurgeEffect::Refused { request, why });
                }
                return;
            }
        };

        let NodePurges { issuer, logs, wall: (wall, wall_at), .. } = &mut self.purges;
        let time = WallTime(wall.0 + millis(now.since(*wall_at)));
        let Some((batch, requests)) = issuer.seal(signer, logs, now, time) else { return };

        let empty = logs.insert(batch.clone()) == Inserted::AfterGap;
        self.positions_moved(empty, vec![batch.clone()]);
        self.purge_effect(PurgeEffect::Issued { batch, requests });
        self.report_due = true;
        self.announce_purges(false, None, now);
    }

    /// Pulls from the nearest peer that may have batches which this node lacks.
    fn pull_purges(&mut self, now: Moment) {
        loop {
            let rtt = |peer: &PeerAddr| self.neighbourhood.rtt(*peer).unwrap_or(Duration::MAX);
            let Some(from) = self.purges.peers.sources().min_by_key(rtt) else { return };
            if self.neighbourhood.may_pull(from, now) {
                self.purges.peers.begin_pull(from, now + self.config.pace.pull_deadline);
                let since = self.purges.logs.positions().clone();
                return self.purge_effect(PurgeEffect::Pull { from, since });
            }

            self.purges.peers.skip(from);
        }
    }

    fn purge_effect(&mut self, effect: PurgeEffect) {
        self.effects.push_back(Effect::Purges(effect));
    }
}
