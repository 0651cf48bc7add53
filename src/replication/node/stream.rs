//! Handles the messages on the stream from the orchestrator.
//!
//! The node opens a stream with a `Hello` that names its head. If it trusts the key in the
//! orchestrator's `Welcome`, it hands in its unsettled overrides. The orchestrator then sends
//! deltas, which advance the ledger, and beacons, which prove that it is alive. A delta that fails
//! verification closes the stream. `feed` decides when to open the next one.

use tradewind_model::ids::{Epoch, PeerAddr};
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::delta::{Delta, Refusal};
use tradewind_model::ledger::head::Beacon;
use tradewind_model::ledger::key::PublicKey;
use tradewind_model::ledger::trust::TrustSource;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::follow::{FeedState, Hello, Path, Settled, SettledOutcome, Welcome};
use tradewind_model::rule::RULE_FORMAT;

use super::super::config::NamedOrchestrators;
use super::super::times::TIMES;
use super::Engine;
use super::feed::FeedAction;
use crate::effects::{Changed, Effect, Event, StreamMessage, Ticket};

impl Engine {
    /// Closes a stream that has timed out, updates the feed's state, and opens a new stream if one
    /// is due.
    pub(super) fn maintain_stream(&mut self, now: Moment) {
        if let Some(ticket) = self.feed.timed_out(now) {
            self.close_stream(ticket, now);
        }

        // Report a change of the stream's state, and turn to the neighbours if it is not live.
        let behind = self.replica.behind_since();
        if let Some(state) = self.feed.update_state(now, behind, self.lag_allowance()) {
            self.emit(Event::Feed(state));
            self.report_due = true;

            if state != FeedState::Live {
                self.compare_at = now;
            }
            if state == FeedState::Lost {
                // Inform all neighbours, because they only announce revisions to a node whose
                // stream they know is not live.
                self.announce(&[], None, now);
            }
        }

        // Carry out up to two actions of the feed. After starting a measurement, it can open a
        // stream at once if an orchestrator has answered recently.
        for _ in 0..2 {
            match self.feed.step(now, &mut self.rng) {
                None => return,
                Some(FeedAction::Ask(urls)) => {
                    self.effects.push_back(Effect::MeasureOrchestrators(urls));
                }
                Some(FeedAction::Open(orchestrator)) => {
                    let ticket = self.next_ticket();
                    self.feed.opening(ticket, orchestrator.clone(), now);
                    self.offered = None;
                    self.last_streamed = self.replica.beacon().copied();

                    let hello = self.hello();
                    self.effects.push_back(Effect::OpenStream { ticket, orchestrator, hello });
                }
            }
        }
    }

    fn hello(&self) -> Hello {
        // Without a head in the `Hello`, the orchestrator sends the whole ledger.
        let ledger = if self.replica.resync { None } else { self.replica.ledger_to_offer() };

        Hello {
            node: self.config.node.clone(),
            region: self.config.region.clone(),
            labels: self.config.labels.clone(),
            traffic_addresses: self.config.traffic_addresses.clone(),
            peer_address: Some(self.config.peer_address),
            beside_orchestrator: false,
            writes: Vec::new(),
            trusted_key: self.replica.trust.newest(),
            certified_by: None,
            peer_auth: String::new(),
            relay_address: String::new(),
            caches: false,
            head: ledger.map(|ledger| *ledger.signed()),
            key: self.config.key.public(),
            program_version: self.config.program_version.clone(),
            rule_format: RULE_FORMAT,
            beacon_tick: self.replica.beacon().map_or(0, |beacon| beacon.tick),
        }
    }

    fn close_stream(&mut self, ticket: Ticket, now: Moment) {
        if self.feed.closed(ticket, now, &mut self.rng) {
            self.effects.push_back(Effect::CloseStream { ticket });
        }
    }

    pub(super) fn stream_opened(&mut self, ticket: Ticket, welcome: Welcome, now: Moment) {
        if !self.feed.opened(ticket, welcome.beacon_interval, now, &mut self.rng) {
            return;
        }
        self.feed.spread_over(welcome.reconnect_spread);

        // Trust the orchestrator's key on first use, but only at a URL that the operator has
        // configured.
        let followed = self.feed.followed();
        let is_configured = followed.is_some_and(|url| self.feed.orchestrators.is_configured(url));
        let is_newly_trusted = is_configured && self.replica.pin(welcome.key, welcome.cluster);
        if is_newly_trusted {
            self.feed.orchestrators.learn(self.replica.named_orchestrators());
            self.emit(Event::Trusted(welcome.key, TrustSource::Pinned));
            self.store();
        }

        // Close the stream of an orchestrator that is not trusted.
        let foreign = self.replica.cluster().is_some_and(|own| own != welcome.cluster);
        if foreign || !self.replica.trust.allows(&welcome.key, Epoch(u64::MAX)) {
            let cluster = welcome.cluster.short();
            let key = welcome.key;
            self.raise_alarm(
                format!("refused an untrusted orchestrator (cluster {cluster}, key {key})"),
                now,
            );
            self.close_stream(ticket, now);
            return;
        }

        // Store a new author certificate for this node.
        if let Some(certificate) = welcome.certificate {
            let own =
                certificate.node == self.config.node && certificate.key == self.config.key.public();
            let trusted = self.replica.trust.accepts_certificate(&certificate, welcome.cluster);
            if own && trusted && self.replica.certificate.as_ref() != Some(&certificate) {
                self.replica.certificate = Some(certificate);
                self.store();
            }
        }

        // Note the announced orchestrators and peers. Ignore an empty list of orchestrators, which
        // comes from one that is still starting.
        self.offered = Some(welcome.orchestrators).filter(|urls| !urls.is_empty());
        self.neighbourhood.introduced(welcome.peers, now, &mut self.rng);

        self.report_due = true;
        self.request_adoption();
    }

    /// Sends the orchestrator all overrides that have not been adopted or rejected yet. The stream
    /// splits them into messages.
    pub(super) fn request_adoption(&mut self) {
        if self.feed.open_ticket().is_none() {
            return;
        }

        let overrides = self.replica.awaiting_adoption();
        if !overrides.is_empty() {
            self.effects.push_back(Effect::AdoptionRequest(overrides));
        }
    }

    pub(super) fn handle_stream_message(
        &mut self,
        ticket: Ticket,
        message: StreamMessage,
        now: Moment,
    ) {
        if self.feed.open_ticket() != Some(ticket) {
            return;
        }

        // Drop the ledger that was kept for the orchestrator. A delta or a beacon shows that the
        // orchestrator has its content.
        let of_ledger = matches!(message, StreamMessage::Delta(_) | StreamMessage::Beacon(_));
        let dropped_set_aside = of_ledger && self.replica.drop_set_aside();
        if dropped_set_aside {
            self.store();
        }

        match message {
            StreamMessage::SignOfLife => self.feed.receiving(now),
            StreamMessage::Delta(delta) => self.apply(&delta, Path::Stream, None, now),
            StreamMessage::Beacon(beacon) => self.stream_beacon(&beacon, now),
            StreamMessage::Link(link) => {
                if self.replica.follow(&link) {
                    self.feed.orchestrators.learn(self.replica.named_orchestrators());
                    self.emit(Event::Trusted(link.new, self.replica.trust.source()));
                    self.store();
                }
            }
            StreamMessage::Settled(settled) => self.settled(settled),
            StreamMessage::Drain(draining) => self.drain(draining),
            StreamMessage::Purges(update) => self.purges_streamed(update, now),
            StreamMessage::Orchestrators(urls) => {
                self.offered = Some(urls).filter(|urls| !urls.is_empty());
            }
            StreamMessage::LedgerRequest => {
                if let Some(ledger) = self.replica.ledger_to_offer().cloned() {
                    self.effects.push_back(Effect::SendLedger(ledger));
                }
            }
        }
    }

    fn stream_beacon(&mut self, beacon: &Beacon, now: Moment) {
        let rises = self.last_streamed.is_none_or(|last| beacon.is_newer_than(&last));
        let Ok(is_newest) = self.offer_beacon(beacon, now) else {
            return self.refused("bad_beacon", None);
        };

        // Accept any beacon that is new on this stream as a sign of life. It need not be the newest
        // overall, because a peer may have delivered the same or a later one first.
        if is_newest || rises && self.replica.accepts_beacon(beacon) {
            self.last_streamed = Some(*beacon);
            self.feed.record_beacon(now);
            self.accept_announced_orchestrators(beacon.key);
        }
        if is_newest {
            self.replica.note_beacon_head(beacon, now);
        }

        match self.replica.set.ledger.as_ref().map(Ledger::head) {
            Some(head) if *head == beacon.head => self.confirmed(now),
            Some(head) if head.position() == beacon.head.position() => {
                self.contradicted(&beacon.head, None, now);
            }
            _ => {}
        }
    }

    /// Starts using the orchestrators that the stream has announced. Call this only after a beacon
    /// has proven that the announcer holds `key`, because the node will send them its token.
    fn accept_announced_orchestrators(&mut self, key: PublicKey) {
        let Some(urls) = self.offered.take() else { return };
        if self.replica.name_orchestrators(NamedOrchestrators { key, urls }) {
            self.feed.orchestrators.learn(self.replica.named_orchestrators());
            self.store();
        }
    }

    /// Processes the outcomes of a hand-in. Refused overrides are withdrawn, together with those
    /// that require them.
    fn settled(&mut self, settled: Vec<Settled>) {
        let mut changed = false;
        let mut withdrawn = Vec::new();
        for Settled { mark, outcome, .. } in settled {
            let is_withdrawn = outcome == SettledOutcome::Refused
                && self.replica.withdraw(&mark.id, mark.version, &mark.node);
            if is_withdrawn {
                withdrawn.push(mark.id.clone());
            }
            changed |= self.replica.settled(&mark.id, mark.version, &mark.node);
        }

        if !withdrawn.is_empty() {
            changed = true;
            withdrawn.extend(self.replica.withdraw_dependents());
            self.effects.push_back(Effect::Activate { changed: Changed::Rules(withdrawn) });
        }
        if changed {
            self.store();
        }
    }

    /// Applies a delta from the stream or from a peer, and handles its refusal.
    pub(super) fn apply(&mut self, delta: &Delta, path: Path, from: Option<PeerAddr>, now: Moment) {
        let trusted = self.replica.trust.source();
        match self.replica.apply(delta, path) {
            Ok(applied) => {
                if self.replica.trust.source() != trusted {
                    let source = self.replica.trust.source();
                    self.emit(Event::Trusted(delta.to.key, source));
                }
                self.delta_applied(applied, delta, path, from, now);
            }
            Err(Refusal::NotNewer) => {}
            Err(refusal) => {
                self.refused(refusal.reason(), from);
                self.after_refusal(&refusal, delta, from, now);
            }
        }
    }

    /// Recovers from a refused delta, and then avoids the peer or closes the stream that sent it.
    fn after_refusal(
        &mut self,
        refusal: &Refusal,
        delta: &Delta,
        from: Option<PeerAddr>,
        now: Moment,
    ) {
        // React to the reason, and decide whether the sender is at fault.
        let is_invalid = match refusal {
            Refusal::Contradiction(..) if delta.is_replace() => {
                // The replacement was complete and signed, so there really are two conflicting
                // histories.
                self.replica.resync = false;
                self.raise_fork_alarm(&delta.to.head, from, now);
                false
            }
            Refusal::Contradiction(..) | Refusal::WrongFingerprint => {
                self.drop_corrupt_ledger();
                delta.is_replace()
            }
            Refusal::NeedsReplace => {
                self.replica.resync = true;
                false
            }
            Refusal::Unmerged => {
                let epoch = delta.to.head.epoch;
                let alarm = format!(
                    "some of this node's rules are missing from epoch {epoch}, which other nodes \
                     follow; they will be merged once this node reaches an orchestrator"
                );
                self.raise_alarm(alarm, now);
                false
            }
            Refusal::BadSignature | Refusal::Malformed | Refusal::OtherCluster => true,
            Refusal::NotNewer => false,
        };

        if let Some(peer) = from {
            let pause = if is_invalid { TIMES.avoid_invalid } else { TIMES.avoid };
            self.peers.avoid(peer, now + pause);
        } else if let Some(ticket) = self.feed.open_ticket() {
            self.close_stream(ticket, now);
        }
    }

    pub(super) fn refused(&mut self, reason: &'static str, from: Option<PeerAddr>) {
        self.emit(Event::Refused { reason, from });
    }
}

#[cfg(test)]
#[path = "../tests/named_orchestrators.rs"]
mod tests;
