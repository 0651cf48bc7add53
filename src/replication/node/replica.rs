//! A node's verified copy of the rules, and the keys that it trusts.
//!
//! Every delta, head, beacon and override is verified here, whatever path it arrived by. A delta
//! advances the ledger, and drops the overrides whose versions the ledger has then reached. A head
//! or beacon only proves that a revision exists, from which the node learns that it is behind.
//!
//! The replica manages no peers, streams or timers. Invariants: it accepts nothing without a
//! trusted signature, and no position or version decreases.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use tradewind_model::ids::{ClusterId, Epoch, NodeId, PeerAddr, RuleId, Version};
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::delta::{Changes, Delta, Refusal};
use tradewind_model::ledger::head::{Beacon, Position, SignedHead};
use tradewind_model::ledger::key::{KeyLink, PublicKey};
use tradewind_model::ledger::overrides::{AuthorCertificate, Merged, Override, Void};
use tradewind_model::ledger::rule_set::RuleSet;
use tradewind_model::ledger::trust::{Trust, TrustSource};
use tradewind_model::limits;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::follow::Path;

use super::super::config::{NamedOrchestrators, StoredState};
use super::super::merge::merge;
use super::super::protection::prerequisites::ready;
use super::waiting_overrides::WaitingOverrides;
use crate::effects::Changed;

/// A node's verified copy of the rules, and the keys that it trusts.
pub(super) struct RuleReplica {
    pub(super) set: RuleSet,
    pub(super) waiting: WaitingOverrides,
    pub(super) trust: Trust,
    pub(super) certificate: Option<AuthorCertificate>,
    pub(super) path: Path,
    pub(super) confirmed: bool,
    pub(super) alarm: String,
    /// Whether the next pull or stream must request the whole ledger.
    pub(super) resync: bool,
    /// An epoch whose ledger was refused because it lacks rule versions that this node has. It is
    /// not pulled again.
    unmerged: Option<Epoch>,
    /// A ledger that a peer's different history has replaced. It is kept until an orchestrator has
    /// seen it.
    set_aside: Option<Ledger>,
    /// This node's own overrides that no orchestrator has adopted or rejected yet.
    authored: OrdMap<(RuleId, Version), Arc<Override>>,
    pins: BTreeMap<NodeId, PublicKey>,
    high_water: Option<Position>,
    beacon: Option<(Beacon, Moment)>,
    /// The highest verified head, and since when the local ledger has been behind.
    known: Option<(SignedHead, Moment)>,
    agreeing: Vec<PeerAddr>,
    /// The latest list of orchestrators that an orchestrator has announced.
    named: Option<NamedOrchestrators>,
}

/// How a received head compares with the local ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HeadNews {
    /// The head is ahead of the local ledger.
    Ahead(Position),
    /// The head equals that of the local ledger.
    Same,
    /// The head is behind the local ledger.
    Behind(Position),
    /// The head has different content at the same position, because of a fork or local damage.
    Contradicts,
    /// The head belongs to another cluster, or lacks a trusted signature.
    Untrusted,
}

/// The outcome of receiving an override from a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OverrideOutcome {
    /// The override is now active.
    Won,
    /// The override waits for its prerequisites.
    Waiting,
    /// The override is already known, or loses against a local version.
    Nothing,
    /// The override was refused, with a stable code for the reason.
    Refused(&'static str),
}

/// What a delta changed.
pub(super) struct AppliedDelta {
    pub(super) changed: Changed,
    pub(super) rules: usize,
    /// Overrides that are no longer active.
    pub(super) void: Vec<(RuleId, Version)>,
    /// How many entries at the end of `void` were dropped because their author has no certificate
    /// of this cluster.
    pub(super) uncertified: usize,
}

impl RuleReplica {
    /// Restores the stored state, and verifies it against the keys that are trusted now.
    pub(super) fn new(keep: StoredState, trusted: Vec<PublicKey>, now: Moment) -> RuleReplica {
        // Add the configured keys to the stored ones. A key that is already known, for example from
        // a rotation, does not change the trust.
        let is_new_trust = !trusted.iter().all(|key| keep.trust.knows(key));
        let trust = keep.trust.with_configured(trusted);

        // Treat a ledger that is no longer trusted as that of a previous fleet.
        let is_trusted = |ledger: &Ledger| trust.accepts_head(ledger.signed());
        let (ledger, previous_ledger) = match keep.ledger {
            Some(ledger) if !is_trusted(&ledger) => (None, Some(ledger)),
            ledger => (ledger, None),
        };
        let set_aside = keep.set_aside.filter(is_trusted);

        // Forget the highest position if the cluster has changed, because positions are only
        // comparable within one cluster.
        let is_other = previous_ledger.is_some() || is_new_trust && ledger.is_none();
        let high_water = if is_other { None } else { keep.high_water };
        let high_water = high_water.max(ledger.as_ref().map(Ledger::position));

        // Keep the certificate, the beacon and the overrides only if they are still valid.
        let certificate =
            keep.certificate.filter(|own| trust.accepts_certificate(own, own.cluster));
        let beacon = keep.beacon.filter(|beacon| trust.accepts_beacon(beacon));

        let mut set = RuleSet { ledger, previous_ledger, ..RuleSet::default() };
        for held in keep.overrides.iter() {
            if held.holds() && held.void_beside(set.ledger.as_ref()).is_none() {
                set.overrides.merge(held.clone());
            }
        }

        let mut replica = RuleReplica {
            set,
            waiting: WaitingOverrides::default(),
            trust,
            certificate,
            path: Path::Disk,
            confirmed: false,
            alarm: String::new(),
            resync: false,
            unmerged: None,
            set_aside,
            authored: keep.authored,
            pins: keep.pins,
            high_water,
            beacon: beacon.map(|beacon| (beacon, now)),
            known: None,
            agreeing: Vec::new(),
            named: keep.orchestrators,
        };
        replica.drop_uncertified();
        replica
    }

    pub(super) fn stored_state(&self) -> StoredState {
        StoredState {
            // Store the previous fleet's ledger for as long as requests use it, which is until the
            // new ledger has rules.
            ledger: self.set.previous_ledger.clone().or_else(|| self.set.ledger.clone()),
            set_aside: self.set_aside.clone(),
            high_water: self.high_water,
            overrides: self.set.overrides.clone(),
            authored: self.authored.clone(),
            certificate: self.certificate.clone(),
            trust: self.trust.clone(),
            pins: self.pins.clone(),
            beacon: self.beacon.map(|(beacon, _)| beacon),
            orchestrators: self.named.clone(),
            neighbours: Vec::new(),
        }
    }

    /// Returns the announced orchestrator URLs, provided that the announcer's key is still trusted.
    pub(super) fn named_orchestrators(&self) -> &[String] {
        let trusted = |named: &&NamedOrchestrators| self.trust.allows(&named.key, Epoch(u64::MAX));
        self.named.as_ref().filter(trusted).map_or(&[], |named| &named.urls)
    }

    /// Replaces the announced orchestrators. Returns whether they have changed.
    pub(super) fn name_orchestrators(&mut self, named: NamedOrchestrators) -> bool {
        let is_news = self.named.as_ref() != Some(&named);
        self.named = Some(named);
        is_news
    }

    /// Whether the node trusts no cluster key and has no ledger, so that overrides are its
    /// configuration.
    pub(super) fn open_mode(&self) -> bool {
        self.set.ledger.is_none() && self.trust.source() == TrustSource::Nobody
    }

    pub(super) fn position(&self) -> Option<Position> {
        self.set.ledger.as_ref().map(Ledger::position)
    }

    pub(super) fn cluster(&self) -> Option<ClusterId> {
        let from_ledger = self.set.ledger.as_ref().map(|ledger| ledger.head().cluster);
        from_ledger.or_else(|| self.certificate.as_ref().map(|own| own.cluster))
    }

    pub(super) fn beacon(&self) -> Option<&Beacon> {
        self.beacon.as_ref().map(|(beacon, _)| beacon)
    }

    /// Returns the time since the newest beacon arrived.
    pub(super) fn staleness(&self, now: Moment) -> Option<Duration> {
        self.beacon.map(|(_, at)| now.since(at))
    }

    /// Returns the highest position that is known to exist.
    pub(super) fn known(&self) -> Option<Position> {
        self.known.map(|(signed, _)| signed.position()).max(self.position())
    }

    /// Returns the ledger to present to an orchestrator. `Hello` has room for only one head, so
    /// `set_aside`, which no orchestrator has seen yet, comes first.
    pub(super) fn ledger_to_offer(&self) -> Option<&Ledger> {
        self.set_aside.as_ref().or(self.set.ledger.as_ref())
    }

    /// Drops the ledger that was set aside, and returns whether there was one.
    ///
    /// Called when the orchestrator sends a delta or a beacon, which shows that it has the content
    /// of the offered ledger.
    pub(super) fn drop_set_aside(&mut self) -> bool {
        self.set_aside.take().is_some()
    }

    /// Whether pulling the ledger can succeed. It cannot if the newest known epoch was already
    /// refused for lacking rule versions that this node has.
    pub(super) fn may_pull(&self) -> bool {
        self.unmerged.is_none() || self.known().map(|known| known.epoch) > self.unmerged
    }

    /// Returns since when the node has lacked a revision that it knows to exist.
    pub(super) fn behind_since(&self) -> Option<Moment> {
        let (signed, since) = self.known.as_ref()?;
        (Some(signed.position()) > self.position()).then_some(*since)
    }

    /// Trusts the key of the first orchestrator that is reached at a configured URL. Returns
    /// whether the key was pinned.
    ///
    /// If the node has rules of another cluster, they serve until the new cluster's rules arrive.
    pub(super) fn pin(&mut self, key: PublicKey, cluster: ClusterId) -> bool {
        let learned = key.cluster() == cluster && self.trust.learn(key, TrustSource::Pinned);
        if !learned {
            return false;
        }

        let ledger = self.set.ledger.as_ref();
        let is_foreign = ledger.is_some_and(|ledger| !self.trust.accepts_head(ledger.signed()));
        if is_foreign {
            self.set.previous_ledger = self.set.ledger.take();
            self.set_aside = None;
            self.high_water = None;
            self.known = None;
            self.beacon = None;
            self.resync = true;
        }
        true
    }

    /// Follows a rotation of the cluster key. Returns whether the link is valid and continues a
    /// trusted key.
    pub(super) fn follow(&mut self, link: &KeyLink) -> bool {
        if self.trust.source() == TrustSource::Nobody && link.old.cluster() == link.cluster {
            self.trust.learn(link.old, TrustSource::Provisional);
        }
        self.trust.follow(link)
    }

    /// Compares a received head with the local ledger, and remembers the head if it is ahead.
    pub(super) fn offer_head(&mut self, signed: &SignedHead, now: Moment) -> HeadNews {
        // Classify a head that is not ahead of the local ledger.
        if let Some(ledger) = &self.set.ledger {
            if ledger.signed() == signed {
                return HeadNews::Same;
            }

            let position = signed.position();
            let mine = ledger.position();
            if signed.head.cluster != ledger.head().cluster {
                return HeadNews::Untrusted;
            }
            if position < mine {
                return HeadNews::Behind(position);
            }
            if position == mine {
                if signed.head == *ledger.head() {
                    return HeadNews::Same;
                }
                let trusted = self.trust.accepts_head(signed);
                return if trusted { HeadNews::Contradicts } else { HeadNews::Untrusted };
            }
        }

        // Verify and remember a newer head, unless that was already done.
        if self.known.is_some_and(|(known, _)| known == *signed) {
            return HeadNews::Ahead(signed.position());
        }
        self.learn_provisionally(signed);
        if !self.trust.accepts_head(signed) {
            return HeadNews::Untrusted;
        }

        self.note_known(*signed, now);
        HeadNews::Ahead(signed.position())
    }

    /// Keeps `beacon` if it is the newest so far, and returns whether it is. Fails if a newer
    /// beacon cannot be verified.
    pub(super) fn offer_beacon(&mut self, beacon: &Beacon, now: Moment) -> Result<bool, ()> {
        if self.beacon.as_ref().is_some_and(|(held, _)| !beacon.is_newer_than(held)) {
            return Ok(false);
        }
        if !self.accepts_beacon(beacon) {
            return Err(());
        }

        self.beacon = Some((*beacon, now));
        Ok(true)
    }

    /// Whether an orchestrator of this cluster has signed the beacon.
    pub(super) fn accepts_beacon(&self, beacon: &Beacon) -> bool {
        let is_held = self.beacon.as_ref().is_some_and(|(held, _)| held == beacon);
        let foreign = self.cluster().is_some_and(|own| own != beacon.head.cluster);
        is_held || !foreign && self.trust.accepts_beacon(beacon)
    }

    /// Remembers the head of a verified beacon, if it is ahead of the local ledger.
    pub(super) fn note_beacon_head(&mut self, beacon: &Beacon, now: Moment) {
        let as_head =
            SignedHead { head: beacon.head, key: beacon.key, signature: beacon.signature };
        self.note_known(as_head, now);
    }

    fn note_known(&mut self, signed: SignedHead, now: Moment) {
        if self.position() >= Some(signed.position()) {
            return;
        }

        let since = self.behind_since();
        if self.known.is_none_or(|(known, _)| known.position() < signed.position()) {
            self.known = Some((signed, since.unwrap_or(now)));
        }
    }

    /// Provisionally trusts the key of a peer's valid head, if the node trusts no key yet.
    fn learn_provisionally(&mut self, signed: &SignedHead) {
        let first_key = signed.key.cluster() == signed.head.cluster;
        if self.trust.source() == TrustSource::Nobody && first_key && signed.holds() {
            self.trust.learn(signed.key, TrustSource::Provisional);
        }
    }

    /// Records that a peer has the same head. The ledger is confirmed once enough peers agree.
    pub(super) fn note_agreement(&mut self, peer: PeerAddr, needed: usize) {
        if self.confirmed || self.agreeing.contains(&peer) {
            return;
        }

        self.agreeing.push(peer);
        self.confirmed = self.agreeing.len() >= needed.clamp(1, 3);
    }

    /// Applies a delta to the ledger, and drops the overrides that become void. A refused delta
    /// leaves the rules unchanged.
    ///
    /// A different history from a peer is only accepted if no version decreases. The stream needs
    /// no such check, because an orchestrator merges this node's ledger before it sends a different
    /// history.
    pub(super) fn apply(&mut self, delta: &Delta, path: Path) -> Result<AppliedDelta, Refusal> {
        self.learn_provisionally(&delta.to);
        let next = self.ledger_after(delta, path)?;

        // Compare the old ledger with the new one, and then replace it.
        let top_rose = self.set.ledger.as_ref().map_or(0, |old| old.head().top) < next.head().top;
        let had_no_rules = !self.has_rules();
        let rises_epoch = self.position().is_some_and(|old| old.epoch < next.position().epoch);

        self.set.ledger = Some(next);
        self.high_water = self.high_water.max(self.position());
        self.path = path;
        self.resync = false;
        self.agreeing.clear();
        if rises_epoch {
            self.alarm.clear();
            self.unmerged = None;
        }

        // Stop using a previous fleet's rules once the new ledger has any.
        let previous = if self.has_rules() { self.set.previous_ledger.take() } else { None };
        let replaced = delta.is_replace() || previous.is_some();
        let mut ids: Vec<RuleId> = delta.records.iter().map(|record| record.id.clone()).collect();
        let rules = ids.len();

        // Drop the overrides that the ledger has overtaken. Check all of them if the whole ledger
        // was replaced, or if its highest forgotten version (`top`) rose.
        let mut void = if replaced || top_rose {
            let all: Vec<RuleId> = self.set.overrides.iter().map(|held| held.id.clone()).collect();
            self.drop_void(&all)
        } else {
            self.drop_void(&ids)
        };
        let uncertified = if had_no_rules { self.drop_uncertified() } else { Vec::new() };
        void.extend(uncertified.iter().cloned());

        ids.extend(void.iter().map(|(id, _)| id.clone()));
        let changed = if replaced { Changed::Everything } else { Changed::Rules(ids) };
        Ok(AppliedDelta { changed, rules, void, uncertified: uncertified.len() })
    }

    /// Verifies a delta, and returns the ledger that results from it. If a peer sends a different
    /// history, this also updates `unmerged` or `set_aside`.
    fn ledger_after(&mut self, delta: &Delta, path: Path) -> Result<Ledger, Refusal> {
        let Some(ledger) = &self.set.ledger else {
            let next = Ledger::from_replace(delta, &self.trust)?;
            if self.high_water.is_some_and(|mark| next.position() < mark) {
                return Err(Refusal::NotNewer);
            }
            return Ok(next);
        };
        let next = ledger.apply(delta, &self.trust)?;

        // Refuse a peer's different history if it would lower a version. Within an epoch,
        // `Ledger::apply` already checks this.
        let is_new_epoch = next.position().epoch != ledger.position().epoch;
        let is_other_history = delta.is_replace() && path == Path::Peer && is_new_epoch;
        if is_other_history && !next.keeps_versions_of(ledger) {
            self.unmerged = Some(next.position().epoch);
            return Err(Refusal::Unmerged);
        }

        // Keep the old ledger for an orchestrator, because it may hold the only copy of a version
        // that lost.
        if is_other_history && self.set_aside.is_none() && !merge(&next, ledger).is_settled() {
            self.set_aside = Some(ledger.clone());
        }
        Ok(next)
    }

    /// Drops the local ledger if it is corrupt, and returns whether it was. Requests continue to
    /// use the active rules.
    ///
    /// Called when a delta or a head contradicts the ledger. Even if the ledger is intact, this
    /// sets `resync` to request the whole ledger.
    pub(super) fn drop_corrupt_ledger(&mut self) -> bool {
        let is_corrupt = self.set.ledger.as_ref().is_some_and(|ledger| !ledger.is_intact());
        if is_corrupt {
            self.set.ledger = None;
        }
        self.resync = true;
        is_corrupt
    }

    fn drop_void(&mut self, ids: &[RuleId]) -> Vec<(RuleId, Version)> {
        let mut void = Vec::new();
        for id in ids {
            let Some(held) = self.set.overrides.of(id) else { continue };
            if held.void_beside(self.set.ledger.as_ref()) == Some(Void::Overtaken) {
                void.push((id.clone(), held.version));
                self.set.overrides.remove(id);
            }
        }
        void
    }

    /// Whether the cluster's ledger has a commit. Before the first one, overrides that were written
    /// without an orchestrator are the configuration, and the orchestrator adopts them.
    fn has_rules(&self) -> bool {
        self.set.ledger.as_ref().is_some_and(|ledger| ledger.head().revision.0 > 0)
    }

    /// Drops the overrides whose authors have no certificate of this cluster, once the ledger has
    /// rules.
    ///
    /// This node's own overrides are exempt if it has received a certificate since writing them.
    /// They stay active until the orchestrator adopts or rejects them. If the node has no
    /// certificate, they only remain on disk.
    fn drop_uncertified(&mut self) -> Vec<(RuleId, Version)> {
        if !self.has_rules() {
            return Vec::new();
        }
        let Some(ledger) = &self.set.ledger else { return Vec::new() };

        let cluster = ledger.head().cluster;
        let is_member = self.certificate.as_ref().is_some_and(|own| own.cluster == cluster);
        let is_own = |held: &Override| {
            let key = (held.id.clone(), held.version);
            self.authored.get(&key).is_some_and(|own| own.hash() == held.hash())
        };
        let foreign = |held: &&Arc<Override>| {
            held.cluster != cluster && !(is_member && held.certificate.is_none() && is_own(held))
        };

        let dropped: Vec<(RuleId, Version)> = self
            .set
            .overrides
            .iter()
            .filter(foreign)
            .map(|held| (held.id.clone(), held.version))
            .collect();
        for (id, _) in &dropped {
            self.set.overrides.remove(id);
        }
        dropped
    }

    /// Accepts a peer's override if it is valid and wins over the local version.
    pub(super) fn take_override(&mut self, offered: Override, now: Moment) -> OverrideOutcome {
        // Check the version against the ledger.
        let ledger = self.set.ledger.as_ref();
        match offered.void_beside(ledger) {
            Some(Void::Overtaken) => return OverrideOutcome::Nothing,
            Some(Void::TooFar) => return OverrideOutcome::Refused("version_jump"),
            None => {}
        }

        // Ignore an override that is already active or waiting. A second copy could otherwise skip
        // the wait, because `requires` is not signed and a copy may lack it.
        let held = self.set.overrides.of(&offered.id);
        if held.is_some_and(|held| held.hash() == offered.hash()) || self.waiting.contains(&offered)
        {
            return OverrideOutcome::Nothing;
        }

        if let Err(reason) = self.check_author(&offered) {
            return OverrideOutcome::Refused(reason);
        }
        if let Some(fault) = offered.writer_fault(&self.trust, self.set.ledger.as_ref()) {
            return OverrideOutcome::Refused(fault.as_str());
        }

        // Activate the override, or let it wait for its prerequisites.
        let (merged, taken) = if offered.requires.iter().all(|mark| self.set.has(mark)) {
            (self.set.overrides.merge(Arc::new(offered)), OverrideOutcome::Won)
        } else {
            (self.waiting.add(offered, now), OverrideOutcome::Waiting)
        };
        match merged {
            Merged::Won(_) => taken,
            Merged::Known | Merged::Lost => OverrideOutcome::Nothing,
            Merged::Full => OverrideOutcome::Refused("too_many_overrides"),
        }
    }

    fn check_author(&mut self, offered: &Override) -> Result<(), &'static str> {
        if !offered.holds() {
            return Err("bad_override_signature");
        }

        if let Some(certificate) = &offered.certificate {
            let own = self.cluster().unwrap_or(certificate.cluster);
            if self.trust.accepts_certificate(certificate, own) {
                return Ok(());
            }
        }
        if !self.open_mode() || offered.certificate.is_some() {
            return Err("no_author_certificate");
        }

        // Without a cluster key to check against, pin each author to the first key that it is seen
        // with.
        match self.pins.get(&offered.node) {
            Some(pinned) if *pinned == offered.key => Ok(()),
            Some(_) => Err("author_key_changed"),
            None if self.pins.len() >= limits::PINNED_AUTHORS => Err("too_many_authors"),
            None => {
                self.pins.insert(offered.node.clone(), offered.key);
                Ok(())
            }
        }
    }

    /// Activates an override of this node, and keeps it until an orchestrator has adopted or
    /// rejected it.
    pub(super) fn add_own_override(&mut self, own: Override) {
        if own.certificate.is_none() {
            self.pins.insert(own.node.clone(), own.key);
        }
        let own = Arc::new(own);

        // Forget this author's previous edit on the same base version. The new edit replaces it, so
        // the orchestrator would ignore it anyway.
        if let Some(last) = self.set.overrides.of(&own.id)
            && (last.base, &last.node, last.key) == (own.base, &own.node, own.key)
        {
            self.authored.remove(&(last.id.clone(), last.version));
        }

        self.authored.insert((own.id.clone(), own.version), own.clone());
        self.set.overrides.merge(own);
    }

    /// Returns all overrides that, as far as this node knows, no orchestrator has adopted or
    /// rejected yet.
    pub(super) fn awaiting_adoption(&self) -> Vec<Override> {
        let held = self.set.overrides.iter().map(|held| (**held).clone());
        let own = self.authored.values().filter(|own| {
            self.set.overrides.of(&own.id).is_none_or(|held| held.hash() != own.hash())
        });
        let all = held.chain(own.map(|own| (**own).clone()));

        // Omit the overrides of a previous fleet. The orchestrator would refuse them, and the node
        // would then withdraw them while it still uses that cluster's rules.
        all.filter(|held| held.certificate.is_none() || Some(held.cluster) == self.cluster())
            .collect()
    }

    /// Removes an override from `authored` after an orchestrator has adopted or rejected it.
    /// Returns whether it was there.
    pub(super) fn settled(&mut self, id: &RuleId, version: Version, node: &NodeId) -> bool {
        let key = (id.clone(), version);
        let own = self.authored.get(&key).is_some_and(|own| own.node == *node);
        own && self.authored.remove(&key).is_some()
    }

    /// Deactivates an override that the orchestrator has refused. Returns whether it was active.
    pub(super) fn withdraw(&mut self, id: &RuleId, version: Version, node: &NodeId) -> bool {
        let held = self
            .set
            .overrides
            .of(id)
            .is_some_and(|held| held.version == version && held.node == *node);
        held && self.set.overrides.remove(id).is_some()
    }

    /// Withdraws the overrides whose prerequisites were withdrawn. Returns their rule ids.
    pub(super) fn withdraw_dependents(&mut self) -> Vec<RuleId> {
        let held: Vec<&Override> = self.set.overrides.iter().map(Arc::as_ref).collect();
        let ledger = self.set.ledger.as_ref();
        let ready = ready(&held, |mark| ledger.is_some_and(|ledger| mark.is_void_beside(ledger)));
        let unready = held.iter().zip(ready).filter(|(_, is_ready)| !is_ready);
        let ids: Vec<RuleId> = unready.map(|(held, _)| held.id.clone()).collect();

        for id in &ids {
            self.set.overrides.remove(id);
        }
        ids
    }

    /// Returns the versions of the rules that changed after a peer's `position`, newest first.
    pub(super) fn newer_than(&self, position: Option<Position>) -> Vec<(RuleId, Version)> {
        let Some(ledger) = &self.set.ledger else { return Vec::new() };
        let Some(position) = position else { return Vec::new() };

        match ledger.changes_since(Some(position)) {
            Changes::Delta(delta) if !delta.is_replace() => delta
                .records
                .iter()
                .rev()
                .take(limits::DIGEST_VERSIONS)
                .map(|record| (record.id.clone(), record.version))
                .collect(),
            _ => Vec::new(),
        }
    }
}
