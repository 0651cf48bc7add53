//! Gossip between neighbours, which delivers the rules that no stream delivers.
//!
//! A node announces a change with a *digest*, which describes its ledger and overrides but contains
//! no rule data. The reply describes the neighbour in the same way. Each side then *pulls* what it
//! lacks: overrides at once, and the ledger only if its own stream is not live. Announcements can
//! be lost, so a node also exchanges a digest with one neighbour at regular intervals.

use std::cmp::Reverse;
use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;
use tracing::debug;
use tradewind_model::ids::{PeerAddr, RuleId, Version};
use tradewind_model::ledger::head::{Beacon, Position, SignedHead};
use tradewind_model::ledger::overrides::{OverrideMark, OverrideSummary};
use tradewind_model::limits;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::digest::{Digest, DigestReply};
use tradewind_model::protocol::follow::{FeedState, Path};

use super::super::times::TIMES;
use super::Engine;
use super::override_comparison::ComparisonMessage;
use super::replica::HeadNews;
use crate::effects::{Effect, PullWhat, Pulled, Ticket};

/// How many times longer the pull of a whole ledger may take than that of a delta.
const WHOLE_LEDGER_TIMEOUT_FACTOR: u32 = 10;
/// The round trip that is assumed for a peer that has not been measured.
const UNKNOWN_RTT: Duration = Duration::from_secs(1);

impl Engine {
    pub(super) fn digest_received(&mut self, ticket: Ticket, digest: Digest, now: Moment) {
        let peer = digest.from.address;
        self.neighbourhood.received_from(&digest.from, now);
        self.receive_indirect_reports(digest.head.as_ref(), digest.indirect_reports, now);

        // A digest describes its sender just as a reply does, so both are processed as replies.
        let remote = DigestReply {
            head: digest.head,
            beacon: digest.beacon,
            overrides: digest.overrides,
            want: Vec::new(),
            newer: digest.versions,
            marks: digest.marks,
            orchestrator: digest.orchestrator,
            purges: digest.purges,
            is_live: digest.is_live,
            buckets: digest.buckets,
        };
        let (mut want, newer) = self.receive_peer_state(peer, &remote, now);
        if !self.peers.link(peer).is_foreign {
            // List the missing rules even if this node will not pull them from this peer.
            want.extend(self.missing(&remote.newer).cloned());
            want.sort();
            want.dedup();
            want.truncate(limits::DIGEST_VERSIONS);
        }
        let ComparisonMessage { marks, buckets } = self.answer_comparison(remote.buckets.as_ref());

        // Reply with this node's own state.
        let is_news = |own: &Beacon| remote.beacon.is_none_or(|theirs| own.is_newer_than(&theirs));
        let reply = DigestReply {
            head: self.replica.set.ledger.as_ref().map(|ledger| *ledger.signed()),
            beacon: self.replica.beacon().copied().filter(is_news),
            overrides: Some(self.replica.set.overrides.summary()),
            want,
            newer,
            marks,
            orchestrator: self.followed_url(),
            purges: Some(self.purges.logs.hash()),
            is_live: Some(self.is_live()),
            buckets,
        };
        self.effects.push_back(Effect::ReplyDigest { ticket, reply });
        self.apply_neighbour_changes(now);
    }

    pub(super) fn digest_answered(
        &mut self,
        to: PeerAddr,
        reply: DigestReply,
        rtt: Duration,
        now: Moment,
    ) {
        self.neighbourhood.measured(to, rtt, now);
        let has_queued_digest = self.peers.end_digest(to);
        self.receive_peer_state(to, &reply, now);

        let comparison_needs_digest = self.continue_comparison(to, &reply, now);
        if comparison_needs_digest || has_queued_digest {
            self.announce_to(to, &[], now);
        }
    }

    /// Records the state that a peer has described, and pulls the single rules that this node
    /// lacks.
    ///
    /// Returns the rules that this node wants from the peer, and the versions that the peer lacks.
    fn receive_peer_state(
        &mut self,
        peer: PeerAddr,
        remote: &DigestReply,
        now: Moment,
    ) -> (Vec<RuleId>, Vec<(RuleId, Version)>) {
        let link = self.peers.link(peer);
        link.is_live = remote.is_live;
        if !remote.orchestrator.is_empty() {
            link.orchestrator.clone_from(&remote.orchestrator);
        }
        if self.is_foreign(peer, remote.head.as_ref()) {
            return Default::default();
        }

        // Record the peer's beacon, purges, overrides and ledger head.
        self.receive_beacon(remote.beacon.as_ref(), peer, now);
        self.purges_stated(peer, remote.purges, now);
        if remote.overrides.is_some() {
            let link = self.peers.link(peer);
            link.overrides = remote.overrides;
            link.comparison.agrees |=
                remote.overrides == Some(self.replica.set.overrides.summary());
        }

        let (mut want, mut newer) = match &remote.head {
            Some(head) => self.compare_heads(peer, head, &remote.newer, now),
            None => Default::default(),
        };

        let is_ahead = remote.head.map(|head| head.position()) > self.replica.position();
        if is_ahead && self.replica.behind_since().is_some() && self.replica.may_pull() {
            // Do not pull single rules yet. The peer's newer ledger must come first, because it may
            // contain the sites that protect the peer's overrides.
            return (want, newer);
        }

        // Choose what to pull: signed overrides, or unsigned rules.
        let mut what: fn(Vec<RuleId>) -> PullWhat = PullWhat::Overrides;
        if remote.head.is_none() && remote.overrides.is_none() {
            // This peer implements only the minimal protocol. Its rules are unsigned, so they are
            // only pulled while this node trusts no cluster key.
            newer = self.newer_than(&remote.newer);
            if !self.replica.open_mode() {
                return (want, newer);
            }
            what = PullWhat::Plain;
        }

        // Pull the missing rules. Skip the announced versions if they come with a newer ledger,
        // because they are then already in `want`.
        let versions = if want.is_empty() { &remote.newer[..] } else { &[] };
        let lacking = self.lacking(versions, remote);
        want.extend(self.pull_rules(peer, &lacking, what, now));
        (want, newer)
    }

    pub(super) fn receive_beacon(&mut self, beacon: Option<&Beacon>, from: PeerAddr, now: Moment) {
        let Some(beacon) = beacon else { return };
        match self.offer_beacon(beacon, now) {
            Ok(true) => {
                self.replica.note_beacon_head(beacon, now);
                // The seed of a provisional node is not one of its peers.
                if !self.is_provisional() {
                    self.indirect_reports.beacon_source = Some(from);
                }
            }
            Ok(false) => {}
            // A new node trusts no key yet and cannot verify the beacon, which is not the peer's
            // fault.
            Err(()) if self.replica.open_mode() => {}
            Err(()) => self.refused("bad_beacon", Some(from)),
        }
    }

    /// Compares a peer's head with the local ledger. Returns the rules that this node wants from
    /// the peer, and the versions that the peer lacks.
    fn compare_heads(
        &mut self,
        peer: PeerAddr,
        signed: &SignedHead,
        versions: &[(RuleId, Version)],
        now: Moment,
    ) -> (Vec<RuleId>, Vec<(RuleId, Version)>) {
        match self.replica.offer_head(signed, now) {
            HeadNews::Ahead(position) => {
                debug!(%peer, revision = position.revision.0, "a peer has a newer revision");
                self.peers.link(peer).known = Some(position);
                return (versions.iter().map(|(id, _)| id.clone()).collect(), Vec::new());
            }
            HeadNews::Behind(position) => {
                self.peers.link(peer).known = Some(position);
                return (Vec::new(), self.replica.newer_than(Some(position)));
            }
            HeadNews::Same => {
                self.peers.link(peer).known = self.replica.position();
                self.replica.note_agreement(peer, self.neighbourhood.seed_count());
            }
            HeadNews::Contradicts => self.contradicted(&signed.head, Some(peer), now),
            HeadNews::Untrusted => self.refused("bad_signature", Some(peer)),
        }
        Default::default()
    }

    /// Whether the peer belongs to another cluster, so that its messages must be ignored. Emits an
    /// event when this is first detected.
    fn is_foreign(&mut self, peer: PeerAddr, head: Option<&SignedHead>) -> bool {
        let theirs = head.map(|signed| signed.head.cluster);
        let own = self.replica.cluster();
        let is_foreign = theirs.is_some() && own.is_some() && theirs != own;

        let link = self.peers.link(peer);
        let is_news = is_foreign && !link.is_foreign;
        link.is_foreign = is_foreign;
        if is_news {
            self.refused("other_cluster", Some(peer));
        }
        is_foreign
    }

    /// Returns the local versions of the rules for which `versions` has a lower one. This serves
    /// peers that implement only the minimal protocol.
    fn newer_than(&self, versions: &[(RuleId, Version)]) -> Vec<(RuleId, Version)> {
        let named = versions.iter().take(limits::DIGEST_VERSIONS);
        let held = named.filter_map(|(id, theirs)| {
            let mine = self.replica.set.effective(id)?.version;
            (mine > *theirs).then(|| (id.clone(), mine))
        });
        held.collect()
    }

    /// Returns the rules for which the peer has announced a version or an override that this node
    /// lacks.
    fn lacking(&self, versions: &[(RuleId, Version)], remote: &DigestReply) -> Vec<RuleId> {
        let rules = self.missing(versions);
        let marks = remote.marks.iter().take(limits::OVERRIDE_MARKS);
        let overrides = marks.filter(|mark| self.lacks(mark)).map(|mark| &mark.id);
        let lacking: Vec<RuleId> = rules.chain(overrides).cloned().collect();

        let mine = self.replica.set.overrides.summary();
        let differs = |theirs: OverrideSummary| theirs.count == mine.count && theirs != mine;
        if lacking.is_empty() && remote.overrides.is_some_and(differs) {
            // Pull all listed overrides, because their ids, versions and authors match but their
            // content differs. This happens when two clones of one machine wrote them.
            return remote.marks.iter().map(|mark| mark.id.clone()).collect();
        }
        lacking
    }

    /// Returns the rules for which `versions` has a higher version than this node.
    fn missing<'v>(&self, versions: &'v [(RuleId, Version)]) -> impl Iterator<Item = &'v RuleId> {
        let active = |id| self.replica.set.effective(id).map(|rule| rule.version);
        let mine = move |id| active(id).max(self.replica.waiting.version(id));
        let versions = versions.iter().take(limits::DIGEST_VERSIONS);
        versions.filter(move |(id, theirs)| mine(id) < Some(*theirs)).map(|(id, _)| id)
    }

    /// Pulls single rules from a peer, as far as the limits on pulls allow. Returns the ids that
    /// were requested.
    pub(super) fn pull_rules(
        &mut self,
        from: PeerAddr,
        lacking: &[RuleId],
        what: fn(Vec<RuleId>) -> PullWhat,
        now: Moment,
    ) -> Vec<RuleId> {
        let ids = self.peers.pullable_rules(lacking);
        let may_ask = !ids.is_empty() && !self.peers.is_avoided(from, now);
        if !may_ask || !self.neighbourhood.may_pull(from, now) {
            return Vec::new();
        }

        debug!(peer = %from, rules = ?ids, "pulling missing rules from a peer");
        let ticket = self.next_ticket();
        let until = now + self.config.pace.pull_deadline;
        self.peers.begin_pull(ticket, from, ids.clone(), until);
        self.effects.push_back(Effect::Pull { ticket, from, what: what(ids.clone()) });
        ids
    }

    /// Whether the override that `mark` identifies would win over both the active and the waiting
    /// version of its rule.
    fn lacks(&self, mark: &OverrideMark) -> bool {
        !self.replica.set.has(mark) && !self.replica.waiting.has(mark)
    }

    /// Whether this node's stream delivers every change in time.
    fn is_live(&self) -> bool {
        self.feed.state == FeedState::Live
            && self.replica.path != Path::Peer
            && self.replica.position().is_some()
    }

    /// The URL of the orchestrator that this node follows; empty when there is none.
    pub(super) fn followed_url(&self) -> String {
        self.feed.followed().map_or_else(String::new, ToString::to_string)
    }

    /// Sends a digest to a peer, either now or once the digest in flight has been answered.
    pub(super) fn announce_to(&mut self, peer: PeerAddr, ids: &[RuleId], now: Moment) {
        if !self.peers.queue_digest(peer, ids) {
            return;
        }

        let ids = self.peers.begin_digest(peer, now);
        let ComparisonMessage { marks, buckets } =
            std::mem::take(&mut self.peers.link(peer).comparison.next);
        let versions = ids
            .into_iter()
            .filter_map(|id| self.replica.set.effective(&id).map(|rule| (id, rule.version)))
            .take(limits::DIGEST_VERSIONS)
            .collect();

        let digest = Digest {
            from: self.neighbourhood.own.clone(),
            cluster: self.replica.cluster(),
            head: self.replica.set.ledger.as_ref().map(|ledger| *ledger.signed()),
            beacon: self.replica.beacon().copied(),
            overrides: Some(self.replica.set.overrides.summary()),
            versions,
            marks,
            orchestrator: self.followed_url(),
            purges: Some(self.purges.logs.hash()),
            is_live: Some(self.is_live()),
            indirect_reports: self.indirect_reports_for(peer, now),
            buckets,
            is_short: self.peers.link(peer).is_live.is_some(),
        };

        debug!(%peer, revision = self.replica.position().map(|position| position.revision.0), versions = ?digest.versions, "sending a digest");
        self.effects.push_back(Effect::SendDigest { to: peer, digest });
    }

    /// Sends a digest to every neighbour but `except`, which is the source of the change.
    pub(super) fn announce(&mut self, ids: &[RuleId], except: Option<PeerAddr>, now: Moment) {
        let neighbours: Vec<PeerAddr> = self.neighbourhood.addresses().collect();
        for peer in neighbours.into_iter().filter(|peer| Some(*peer) != except) {
            self.announce_to(peer, ids, now);
        }
    }

    /// Sends a digest to the neighbours that may lack this ledger and have no live stream, and to
    /// those whose purges differ.
    pub(super) fn announce_ledger(&mut self, ids: &[RuleId], now: Moment) {
        let neighbours: Vec<PeerAddr> = self.neighbourhood.addresses().collect();
        for peer in neighbours {
            if self.may_be_behind(peer) || self.purges_differ(peer) {
                self.announce_to(peer, ids, now);
            }
        }
    }

    /// Sends the announcement that was delayed until `lazy_at`.
    pub(super) fn announce_lazily(&mut self, now: Moment) {
        self.lazy_at = None;
        let ids: Vec<RuleId> = std::mem::take(&mut self.lazy_ids).into_iter().collect();
        self.announce_ledger(&ids, now);
    }

    fn may_be_behind(&self, peer: PeerAddr) -> bool {
        self.peers.holds(peer).0 < self.replica.position() && !self.peers.has_stream(peer)
    }

    /// Exchanges a digest with one neighbour, preferably one that seems to differ, and schedules
    /// the next comparison.
    pub(super) fn compare(&mut self, now: Moment) {
        // Find the neighbours whose ledger, overrides or purges differ from this node's.
        let neighbours: Vec<PeerAddr> = self.neighbourhood.addresses().collect();
        let position = self.replica.position();
        let overrides = self.replica.set.overrides.summary();
        let differs = |peer: &PeerAddr| {
            let (their_position, their_overrides) = self.peers.holds(*peer);
            their_position > position
                || self.may_be_behind(*peer)
                || their_overrides != Some(overrides)
                || self.purges_differ(*peer)
        };
        let differing: Vec<PeerAddr> = neighbours.iter().copied().filter(differs).collect();

        // Send a digest, usually to one of the differing neighbours.
        let preferred =
            if self.rng.random_bool(0.75) { differing.choose(&mut self.rng) } else { None };
        if let Some(peer) = preferred.or_else(|| neighbours.choose(&mut self.rng)).copied() {
            self.announce_to(peer, &[], now);
        }

        // Schedule the next comparison, sooner while something differs or the stream is lost.
        let busy = !differing.is_empty()
            || self.replica.behind_since().is_some()
            || self.is_contact_overdue(now);
        let pace = &self.config.pace;
        let alone = self.feed.state == FeedState::Lost && !self.config.orchestrators.is_empty();
        let wait = match (busy, alone) {
            (true, _) => pace.compare_busy,
            (false, true) => pace.compare_busy * 2,
            (false, false) => pace.compare_calm,
        };
        self.compare_at = now + wait.mul_f64(self.rng.random_range(0.8..1.2));

        // Contact the seeds again if beacons or neighbours are missing, because the node may be cut
        // off from the fleet.
        let stale = self.replica.staleness(now).is_none_or(|age| age > TIMES.cut_off);
        if alone && stale || neighbours.is_empty() {
            self.neighbourhood.return_to_seeds(now, &mut self.rng);
        }
    }

    /// Pulls the ledger from a peer if a newer revision exists and the stream is not live.
    pub(super) fn pull_if_behind(&mut self, now: Moment) {
        let behind = self.replica.behind_since().is_some() || self.replica.resync;
        let is_live = self.feed.state == FeedState::Live;
        if !behind || is_live || !self.replica.may_pull() || self.peers.pulls_ledger() {
            return;
        }
        let Some(from) = self.best_source(now) else { return };

        let since = if self.replica.resync { None } else { self.replica.position() };
        // Allow more time for a whole ledger. A delta keeps the short timeout, so that another peer
        // is tried soon.
        let deadline = self.config.pace.pull_deadline
            * if since.is_none() { WHOLE_LEDGER_TIMEOUT_FACTOR } else { 1 };

        debug!(peer = %from, since = since.map(|position| position.revision.0), stream = self.feed.state.as_str(), "pulling changes from a peer because the orchestrator stream is not live");
        let ticket = self.next_ticket();
        self.peers.begin_pull(ticket, from, Vec::new(), now + deadline);
        self.effects.push_back(Effect::Pull { ticket, from, what: PullWhat::Ledger(since) });
    }

    /// Returns the peer with the newest ledger. Among equal peers, the nearest wins.
    fn best_source(&self, now: Moment) -> Option<PeerAddr> {
        let mine = self.replica.position();
        let resync = self.replica.resync;
        let useful = |known: Option<Position>| known > mine || resync && known.is_some();
        self.peers
            .peers()
            .filter(|(peer, known)| useful(*known) && !self.peers.is_avoided(*peer, now))
            .max_by_key(|(peer, known)| {
                (
                    *known,
                    Reverse(self.neighbourhood.rtt(*peer).unwrap_or(UNKNOWN_RTT)),
                    Reverse(*peer),
                )
            })
            .map(|(peer, _)| peer)
    }

    /// Verifies and applies the response to a pull.
    pub(super) fn pull_answered(&mut self, ticket: Ticket, pulled: Pulled, now: Moment) {
        let Some(from) = self.peers.end_pull(ticket) else { return };
        self.neighbourhood.pulled(from);

        for link in &pulled.links {
            self.replica.follow(link);
        }
        self.receive_beacon(pulled.beacon.as_ref(), from, now);

        match &pulled.delta {
            Some(delta) => self.apply(delta, Path::Peer, Some(from), now),
            None if pulled.overrides.is_empty() && pulled.plain.is_empty() => {
                debug!(peer = %from, "pull returned no changes; temporarily avoiding the peer");
                self.peers.link(from).known = None;
                self.peers.avoid(from, now + TIMES.avoid);
            }
            None => {}
        }

        self.take_overrides(pulled.overrides, Some(from), now);
        self.take_plain(pulled.plain, from, now);
    }
}
