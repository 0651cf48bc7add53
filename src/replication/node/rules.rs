//! Turns changes of the rule set into effects.
//!
//! An accepted delta or override is activated, stored and announced to the neighbours. Overrides
//! are also handed in to the orchestrator. Overlays and the rules file are local to the node, so
//! they are only activated. This module also raises the alarm when two signed histories contradict
//! each other.

use std::collections::BTreeMap;

use bytes::Bytes;
use rand::RngExt;
use tracing::debug;
use tradewind_model::ids::{ClusterId, PeerAddr, RuleId, Version};
use tradewind_model::ledger::delta::Delta;
use tradewind_model::ledger::head::{Head, Position};
use tradewind_model::ledger::key::{PublicKey, Signature};
use tradewind_model::ledger::overrides::Override;
use tradewind_model::ledger::record::Body;
use tradewind_model::ledger::rule_set::{FileRule, Overlay};
use tradewind_model::limits;
use tradewind_model::moment::{Moment, WallTime};
use tradewind_model::protocol::follow::{Path, RejectedRule};

use super::super::times::TIMES;
use super::Engine;
use super::override_writes::{self, Storing};
use super::replica::{AppliedDelta, OverrideOutcome};
use crate::effects::{Changed, Effect, Event, PullWhat, Ticket, WriteRefused};

const MAX_RULES_IN_ALARM: usize = 5;
/// The number of rules of one delta that the debug log names. A delta may hold the whole ledger.
const MAX_LOGGED_RULES: usize = 100;

impl Engine {
    /// Activates, stores and announces the changes of a delta that the replica has accepted.
    pub(super) fn delta_applied(
        &mut self,
        applied: AppliedDelta,
        delta: &Delta,
        path: Path,
        from: Option<PeerAddr>,
        now: Moment,
    ) {
        for record in delta.records.iter().take(MAX_LOGGED_RULES) {
            debug!(
                rule = record.id.as_str(),
                version = record.version.get(),
                path = path.as_str(),
                peer = from.map(tracing::field::display),
                "received a rule"
            );
        }
        self.emit(Event::Applied {
            position: delta.to.position(),
            rules: applied.rules,
            path,
            replaced: delta.is_replace(),
        });

        // Report the overrides that are no longer active.
        if applied.uncertified > 0 {
            let ids = applied.void.iter().rev().take(applied.uncertified.min(MAX_RULES_IN_ALARM));
            let ids: Vec<&str> = ids.map(|(id, _)| id.as_str()).collect();
            let alarm = format!(
                "{} rules written without an orchestrator are no longer active ({}) because the \
                 node that wrote them has no fleet certificate; start that node with \
                 --orchestrator so that the fleet adopts the rules",
                applied.uncertified,
                ids.join(", ")
            );
            self.raise_alarm(alarm, now);
        }
        for (id, version) in applied.void {
            self.emit(Event::OverrideVoid(id, version));
        }

        // Activate, store and announce the change.
        let ids = match &applied.changed {
            Changed::Rules(ids) if ids.len() <= limits::DIGEST_VERSIONS => ids.clone(),
            Changed::Rules(_) | Changed::Everything => Vec::new(),
        };
        self.effects.push_back(Effect::Activate { changed: applied.changed });
        self.store();

        if let Some(from) = from {
            let known = &mut self.peers.link(from).known;
            *known = (*known).max(Some(delta.to.position()));
        }
        self.spread(&ids, path, now);

        // Activate the waiting overrides whose prerequisites came with the delta.
        let released = self.release_overrides();
        self.overrides_won(released, None, now);
    }

    /// Announces a change of the ledger: at once, or after a short delay if it came over a live
    /// stream.
    fn spread(&mut self, ids: &[RuleId], path: Path, now: Moment) {
        if !self.is_lazy(path) {
            self.announce_ledger(ids, now);
            return;
        }

        if self.lazy_ids.len() + ids.len() <= limits::DIGEST_VERSIONS {
            self.lazy_ids.extend(ids.iter().cloned());
        }
        if self.lazy_at.is_none() {
            let wait = self.config.pace.lazy.mul_f64(self.rng.random_range(0.2..1.0));
            self.lazy_at = Some(now + wait);
        }
    }

    pub(super) fn store(&mut self) {
        self.effects.push_back(Effect::Store { ticket: None, extra: Vec::new() });
    }

    /// Verifies and activates overrides from a peer, and pulls their missing prerequisites.
    pub(super) fn take_overrides(
        &mut self,
        offered: Vec<Override>,
        from: Option<PeerAddr>,
        now: Moment,
    ) {
        // Verify each override, and collect those that are now active.
        let mut won = Vec::new();
        let mut has_news = false;
        for incoming in offered {
            let mark = incoming.mark();
            let taken = self.replica.take_override(incoming, now);
            has_news |= matches!(taken, OverrideOutcome::Won | OverrideOutcome::Waiting);
            match taken {
                OverrideOutcome::Won => {
                    let event = Event::OverrideTaken(mark.id.clone(), mark.version, mark.node);
                    self.emit(event);
                    won.push(mark.id);
                }
                OverrideOutcome::Waiting | OverrideOutcome::Nothing => {}
                OverrideOutcome::Refused(reason) => self.refused(reason, from),
            }
        }
        if !has_news {
            return;
        }

        // Activate them, together with the overrides that were waiting for them.
        won.extend(self.release_overrides());
        self.overrides_won(won, from, now);

        if let Some(from) = from {
            // Pull missing prerequisites from the sender. It must have them, because the overrides
            // are active there.
            let missing = self.replica.waiting.missing(&self.replica.set);
            self.pull_rules(from, &missing, PullWhat::Overrides, now);
        }
    }

    /// Activates the waiting overrides whose prerequisites have arrived. Returns their rule ids.
    fn release_overrides(&mut self) -> Vec<RuleId> {
        let mut won = Vec::new();
        for mark in self.replica.waiting.release(&mut self.replica.set) {
            won.push(mark.id.clone());
            self.emit(Event::OverrideTaken(mark.id, mark.version, mark.node));
        }
        won
    }

    /// Activates, stores, announces and hands in the new overrides of the rules in `won`.
    fn overrides_won(&mut self, won: Vec<RuleId>, from: Option<PeerAddr>, now: Moment) {
        if won.is_empty() {
            return;
        }

        let changed = Changed::Rules(won.clone());
        self.effects.push_back(Effect::Activate { changed });
        self.store();
        self.announce(&won, from, now);

        if self.feed.open_ticket().is_some() {
            let overrides = won.iter().filter_map(|id| self.replica.set.overrides.of(id));
            let handed: Vec<Override> = overrides.map(|held| (**held).clone()).collect();
            self.effects.push_back(Effect::AdoptionRequest(handed));
        }
        self.report_due = true;
    }

    /// Turns the unsigned rules of a peer with the minimal protocol into overrides of this node,
    /// with the same versions. Does nothing once the node trusts a cluster key or has a ledger.
    pub(super) fn take_plain(
        &mut self,
        rules: Vec<(RuleId, Version, Body)>,
        from: PeerAddr,
        now: Moment,
    ) {
        if rules.is_empty() || !self.replica.open_mode() {
            return;
        }

        let mut won = Vec::new();
        for (id, version, body) in rules.into_iter().take(limits::PULL_RULES) {
            let held = self.replica.set.effective(&id).map(|rule| rule.version);
            if held >= Some(version) {
                continue;
            }

            won.push(id.clone());
            let unsigned = Override {
                cluster: ClusterId([0; 32]),
                id,
                version,
                base: 0,
                body,
                node: self.config.node.clone(),
                // Use a fixed time. The peer sends none, and equal rules must produce equal
                // overrides.
                written: WallTime(0),
                key: PublicKey([0; 32]),
                signature: Signature([0; 64]),
                certificate: None,
                writer: None,
                requires: Vec::new(),
            };
            self.replica.add_own_override(unsigned.sign(&self.config.key));
        }

        self.overrides_won(won, Some(from), now);
    }

    /// Sets or removes overlays, and answers the request. Changes nothing if the limit on overlays
    /// would be exceeded.
    pub(super) fn set_overlays(
        &mut self,
        ticket: Ticket,
        overlays: Vec<(RuleId, Option<(Bytes, Moment)>)>,
    ) {
        let held = &self.replica.set.overlays;
        let fresh =
            |(id, overlay): &&(RuleId, Option<_>)| overlay.is_some() && !held.contains_key(id);
        if held.len() + overlays.iter().filter(fresh).count() > limits::OVERLAYS {
            return self.answer(ticket, Err(WriteRefused::TooManyOverlays));
        }

        self.put_overlays(overlays);
        self.answer(ticket, Ok(Vec::new()));
    }

    /// Sets or removes overlays, without checking the limit on their number.
    pub(super) fn put_overlays(&mut self, changes: Vec<(RuleId, Option<(Bytes, Moment)>)>) {
        let overlays = &mut self.replica.set.overlays;
        let mut changed = Vec::new();
        for (id, overlay) in changes {
            let news = match overlay {
                Some((data, until)) => {
                    let first = self.overlays_at.map_or(until, |at| at.min(until));
                    self.overlays_at = Some(first);
                    overlays.insert(id.clone(), Overlay { data, until });
                    true
                }
                None => overlays.remove(&id).is_some(),
            };
            if news {
                changed.push(id);
            }
        }

        self.local_rules_changed(changed);
    }

    /// Activates changes of overlays or of the rules file. These are neither stored nor announced.
    fn local_rules_changed(&mut self, changed: Vec<RuleId>) {
        if !changed.is_empty() {
            self.replica.set.local_changes += 1;
            self.effects.push_back(Effect::Activate { changed: Changed::Rules(changed) });
        }
    }

    pub(super) fn file_read(&mut self, rules: BTreeMap<RuleId, Bytes>, wall: WallTime) {
        let file = &mut self.replica.set.file;
        let mut changed = Vec::new();

        let gone: Vec<RuleId> = file.keys().filter(|id| !rules.contains_key(id)).cloned().collect();
        for id in gone {
            file.remove(&id);
            changed.push(id);
        }

        for (id, data) in rules {
            let held = file.get(&id);
            if held.is_some_and(|held| held.data == data) {
                continue;
            }
            let version = held.and_then(|held| held.version.next()).unwrap_or(Version::FIRST);
            let created = held.map_or(wall, |held| held.created);
            file.insert(id.clone(), FileRule { version, data, created });
            changed.push(id);
        }

        self.local_rules_changed(changed);
    }

    pub(super) fn activated(&mut self, position: Option<Position>, rejected: Vec<RejectedRule>) {
        let news = self.active != position || self.rejected != rejected;
        self.active = position;
        self.rejected = rejected;
        self.report_due |= news;
        self.indirect_reports.has_news |= news;
    }

    /// Starts storing the next batch of overrides, unless a batch is still being stored.
    pub(super) fn write_next(&mut self) {
        while self.override_writes.storing.is_none() {
            let Some(batch) = self.override_writes.waiting.pop_front() else { return };
            let answer = batch.ticket;
            let decided =
                override_writes::decide(&self.replica, &self.config.key, &self.config.node, &batch);

            match decided {
                Err(refused) => self.answer(answer, Err(refused)),
                Ok((overrides, written)) if overrides.is_empty() => {
                    self.answer(answer, Ok(written));
                }
                Ok((overrides, written)) => {
                    let store = self.next_ticket();
                    let extra = overrides.clone();
                    self.effects.push_back(Effect::Store { ticket: Some(store), extra });
                    self.override_writes.storing =
                        Some(Storing { answer, store, overrides, written });
                }
            }
        }
    }

    /// Completes the batch of overrides that was being stored, and answers its request.
    pub(super) fn stored(&mut self, ticket: Ticket, done: bool, now: Moment) {
        let Some(storing) = self.override_writes.storing.take_if(|storing| storing.store == ticket)
        else {
            return;
        };
        if !done {
            self.answer(storing.answer, Err(WriteRefused::NotStored));
            return;
        }

        let mut won = Vec::new();
        for own in storing.overrides {
            let mark = own.mark();
            won.push(mark.id.clone());
            self.emit(Event::OverrideTaken(mark.id, mark.version, mark.node));
            self.replica.add_own_override(own);
        }

        self.overrides_won(won, None, now);
        self.answer(storing.answer, Ok(storing.written));
    }

    fn answer(
        &mut self,
        ticket: Ticket,
        result: Result<Vec<crate::effects::Written>, WriteRefused>,
    ) {
        self.effects.push_back(Effect::AnswerWrite { ticket, result });
    }

    /// Handles a signed head with different content at the local position. Either the local ledger
    /// is corrupt, or the history has forked.
    pub(super) fn contradicted(&mut self, other: &Head, from: Option<PeerAddr>, now: Moment) {
        if self.replica.set.ledger.is_none() {
            return;
        }

        let was_corrupt = self.drop_corrupt_ledger();
        if !was_corrupt {
            self.replica.resync = false;
            self.raise_fork_alarm(other, from, now);
        }
    }

    /// Drops the local ledger if it is corrupt, so that it is fetched again. Returns whether it was
    /// corrupt.
    pub(super) fn drop_corrupt_ledger(&mut self) -> bool {
        let is_corrupt = self.replica.drop_corrupt_ledger();
        if is_corrupt {
            let alarm = "the local ledger is corrupt; requesting a full copy".to_string();
            self.emit(Event::Alarm(alarm));
        }
        is_corrupt
    }

    /// Raises the alarm that two signed histories contradict each other. The node keeps its ledger
    /// and waits for a higher epoch.
    pub(super) fn raise_fork_alarm(&mut self, other: &Head, from: Option<PeerAddr>, now: Moment) {
        let Some(mine) = self.replica.position() else { return };

        let here = self.followed_url();
        let there =
            from.map_or_else(String::new, |peer| self.peers.link(peer).orchestrator.clone());
        let holder = from.map_or_else(|| "the orchestrator".to_owned(), |peer| format!("{peer}"));
        let cause = if here.is_empty() || there.is_empty() || here == there {
            "this happens when two orchestrators share a key but use separate stores".to_owned()
        } else {
            format!(
                "two orchestrators are running with this fleet's key: {here}, which this node \
                 follows, and {there}, which {holder} follows"
            )
        };

        self.raise_alarm(
            format!(
                "fork: {cause}; stop one of them, then run `tradewind orchestrator recover` on the \
                 other ({holder} is at revision {} of epoch {}, this node at revision {} of epoch {})",
                other.revision, other.epoch, mine.revision, mine.epoch
            ),
            now,
        );
    }

    /// Raises an alarm. If an alarm is already raised, it keeps its text and is only prolonged.
    pub(super) fn raise_alarm(&mut self, alarm: String, now: Moment) {
        let news = self.replica.alarm.is_empty();
        self.alarm_at = now;
        if news {
            self.replica.alarm.clone_from(&alarm);
            self.report_due = true;
            self.emit(Event::Alarm(alarm));
        }
    }

    /// Records that the orchestrator has the same head, and clears an alarm whose cause has not
    /// recurred.
    pub(super) fn confirmed(&mut self, now: Moment) {
        self.replica.confirmed = true;
        if !self.replica.alarm.is_empty() && now.since(self.alarm_at) > TIMES.alarm {
            self.replica.alarm.clear();
            self.report_due = true;
        }
    }
}

#[cfg(test)]
#[path = "../tests/overlays.rs"]
mod tests;
