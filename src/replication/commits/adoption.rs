//! Adopts overrides, which nodes wrote while they had no orchestrator, into the ledger.
//!
//! An adopted override keeps its version and its bytes, so the rules that nodes use do not change.
//! Invariants:
//!
//! - An invalid override changes nothing.
//! - An override that is handed in twice is adopted once.
//! - A body that loses a conflict is filed in the rule's history, and never dropped silently.
//! - An edit that loses together with its protection is a conflict that an operator must review.
//! - An override is only adopted if the overrides that it requires are.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tradewind_model::ids::{ClusterId, RuleId};
use tradewind_model::ledger::Change;
use tradewind_model::ledger::commit_note::{CommitNote, EditOrigin};
use tradewind_model::ledger::marks::retirement_of_key;
use tradewind_model::ledger::overrides::{AuthorCertificate, Override, Void};
use tradewind_model::ledger::record::{Body, Record};
use tradewind_model::limits;
use tradewind_model::moment::WallTime;
use tradewind_model::protocol::follow::{Settled, SettledOutcome};
use tradewind_model::rule::outline::{OutlineReader, RuleChange};

use super::history_entry::SUPERSEDED;
use super::sequencer::{Commits, HistoryKind, RuleHistoryEntry};
use crate::protection::loss::{FilterComparison, lost_protection};
use crate::protection::prerequisites::ready;
use crate::times::TIMES;

/// The commit message in the history entry of an override.
///
/// It is stored, and it is a value in the JSON of `rule history`, so it must not change.
const ADOPTED_MESSAGE: &str = "written at a node while it had no orchestrator";

/// The result of adopting or rejecting the overrides that a node handed in.
#[derive(Clone, Debug, Default)]
pub struct Adoption {
    /// The outcome of each override, in the order of the hand-in.
    pub settled: Vec<Settled>,
    /// New entries for the rules' histories.
    pub filed: Vec<RuleHistoryEntry>,
    /// Whether the key of an author without a certificate was pinned.
    pub pinned: bool,
    /// Rules with conflicting edits, which an operator should review.
    pub conflicts: Vec<RuleId>,
}

impl Commits {
    /// Decides the outcome of each override that a node handed in, and commits the adopted ones to
    /// the ledger.
    ///
    /// Overrides are settled in the order in which nodes rank them. Within a rule, the winning
    /// override comes first. Rules are ordered by the time at which their winning override was
    /// written.
    ///
    /// An orchestrator that is fenced (refuses writes) returns no outcomes, because any outcome
    /// would let the author forget its override.
    pub fn adopt_overrides(
        &mut self,
        submitted: &[Override],
        reader: &dyn OutlineReader,
        now: WallTime,
    ) -> Adoption {
        let mut adoption = Adoption::default();
        if self.fence.is_some() {
            return adoption;
        }

        if self.ledger.head().revision.0 == 0 && !submitted.is_empty() {
            self.founded = Some(now);
        }
        let founding = TIMES.founding.as_secs() * 1_000;
        let is_first = self.founded.is_some_and(|at| now.0 < at.0 + founding);

        let mut settled: Vec<Option<Settled>> = vec![None; submitted.len()];
        let refusals = self.refusals(submitted, is_first);
        for at in in_order(submitted) {
            let offered = &submitted[at];
            // The author is checked again, because an earlier iteration may have pinned its key.
            let refusal = refusals[at].or_else(|| self.author_refusal(offered, is_first));
            settled[at] = Some(match refusal {
                Some(why) => Settled {
                    mark: offered.mark(),
                    outcome: SettledOutcome::Refused,
                    why: why.to_owned(),
                },
                None => self.settle(offered, reader, now, &mut adoption),
            });
        }

        adoption.settled = settled.into_iter().flatten().collect();
        adoption
    }

    /// Remembers an override that was settled by another orchestrator, or before a restart.
    pub fn remember_settled(&mut self, filed: &RuleHistoryEntry) {
        if let (Some(node), HistoryKind::Adopted | HistoryKind::Conflict) =
            (&filed.node, filed.kind)
        {
            self.settled_before(&filed.record, node.as_str());
            self.adopted.note_base(filed);
        }
    }

    /// Adopts one valid override, unless the ledger already has the rule at that version or a
    /// higher one.
    fn settle(
        &mut self,
        offered: &Override,
        reader: &dyn OutlineReader,
        now: WallTime,
        adoption: &mut Adoption,
    ) -> Settled {
        let mark = offered.mark();
        let answer = |outcome, why: &str| Settled { mark, outcome, why: why.to_owned() };
        let held = self.ledger.record(&offered.id).cloned();
        let known = held.as_ref().map_or(0, |record| record.version.get());

        // Check whether someone else has changed the rule since the override's base version. The
        // author's own edit on the same base is not a conflict, because within one outage the later
        // edit deliberately replaces the earlier.
        let moved_on =
            known != offered.base && !self.adopted.has_same_author_and_base(offered, known);
        let is_harmless = held.as_ref().is_some_and(|held| self.is_harmless(offered, held, reader));

        // Raise the version of a new rule above the versions of all forgotten rules, because one of
        // those may have had the same id.
        let is_new = held.is_none() && offered.base == 0 && !offered.body.is_retired();
        let may_raise = is_new && !self.adopted.knows(offered);
        let raised = if may_raise { self.ledger.next_version(&offered.id) } else { None };

        // Reject an override whose version the ledger has already reached.
        match offered.void_beside(Some(&self.ledger)) {
            Some(Void::Overtaken) if raised.is_some() => {}
            Some(Void::Overtaken) => {
                let same = held.as_ref().is_some_and(|record| record.body == offered.body);
                // An equal version can be a conflict even with the same author, because a cloned
                // machine writes under the name of the original.
                let is_twin = known == offered.version.get();
                if same || self.adopted.knows(offered) || !moved_on && !is_twin {
                    return answer(SettledOutcome::Void, "");
                }

                self.adopted.insert(offered);
                let mut lost = self.history_entry(offered, HistoryKind::Conflict, now);
                if is_harmless {
                    lost.note = CommitNote::new(offered.author(), SUPERSEDED);
                }
                adoption.filed.push(lost);
                adoption.conflicts.push(offered.id.clone());
                return answer(
                    SettledOutcome::Conflict,
                    "the rule was modified after the override's base version",
                );
            }
            Some(Void::TooFar) | None => {}
        }

        if offered.certificate.is_none() {
            self.pin(offered.node.clone(), offered.key);
            adoption.pinned = true;
        }

        // Commit the override, and add it to the rule's history.
        let version = raised.map_or(offered.version, |raised| raised.max(offered.version));
        let change = Change { id: offered.id.clone(), version, body: offered.body.clone() };
        let created = BTreeMap::from([(offered.id.clone(), offered.written)]);
        match self.commit_created(&[change], &created, now) {
            Ok(ledger) => self.ledger = ledger,
            Err(_) => {
                return answer(SettledOutcome::Refused, "the ledger has reached its rule limit");
            }
        }

        let displaced_node = self.adopted.node_of(&offered.id, known);
        self.adopted.insert(offered);
        let adopted = self.history_entry(offered, HistoryKind::Adopted, now);
        self.adopted.note_base(&adopted);
        adoption.filed.push(adopted);
        if !moved_on {
            return answer(SettledOutcome::Adopted, "");
        }

        // Record the displaced version as the loser of the conflict. The override had to win,
        // because nodes already use it.
        if let Some(displaced) = held.filter(|held| held.body != offered.body && !is_harmless) {
            let why = format!("replaced by {version}, which {} wrote concurrently", offered.node);
            let record = (*displaced).clone();
            let note = CommitNote::new("", &why);
            let kind = HistoryKind::Conflict;
            adoption.filed.push(RuleHistoryEntry { record, kind, node: displaced_node, note });
        }
        adoption.conflicts.push(offered.id.clone());
        answer(
            SettledOutcome::Adopted,
            "the rule was modified after the override's base version; see the rule's history",
        )
    }

    /// Whether the later of two edits at nodes wins, and has all protection of the earlier one.
    ///
    /// The later edit's author may never have seen the earlier edit. Settings are compared too,
    /// because the earlier edit may have removed a user or a network.
    fn is_harmless(&self, offered: &Override, held: &Record, reader: &dyn OutlineReader) -> bool {
        if !self.adopted.is_in_sequence(offered, held.version.get()) {
            return false;
        }

        let (loser, winner) = if offered.version < held.version {
            (&offered.body, &held.body)
        } else {
            (&held.body, &offered.body)
        };
        let outline = |body: &Body| reader.outline(body.data()?);
        let change =
            RuleChange { id: offered.id.clone(), before: outline(loser), after: outline(winner) };
        lost_protection(&[change], std::iter::empty(), FilterComparison::Settings).is_empty()
    }

    /// Returns the reason for refusing each override, or `None` for an acceptable override.
    ///
    /// A node hands in the prerequisites of an override before it or together with it. A
    /// prerequisite that is neither in `submitted` nor in the ledger has therefore been refused.
    fn refusals(&self, submitted: &[Override], is_first: bool) -> Vec<Option<&'static str>> {
        let mut refusals: Vec<_> =
            submitted.iter().map(|one| self.refusal(one, is_first)).collect();

        let valid = submitted.iter().zip(&mut refusals).filter(|(_, refusal)| refusal.is_none());
        let (valid, open): (Vec<&Override>, Vec<_>) = valid.unzip();
        let ready = ready(&valid, |mark| mark.is_void_beside(&self.ledger));
        for (refusal, is_ready) in open.into_iter().zip(ready) {
            if !is_ready {
                *refusal = Some("the change depends on a refused change to the same hosts");
            }
        }

        refusals
    }

    /// Returns why an override is invalid, without looking at its prerequisites.
    fn refusal(&self, offered: &Override, is_first: bool) -> Option<&'static str> {
        if !offered.holds() {
            return Some("the change has an invalid signature");
        }
        if let Some(fault) = offered.writer_fault(&self.trust, Some(&self.ledger)) {
            return Some(fault.text());
        }

        let of_author = match &offered.certificate {
            Some(certificate) => self.certificate_refusal(certificate),
            None => self.author_refusal(offered, is_first),
        };
        let is_too_far = offered.void_beside(Some(&self.ledger)) == Some(Void::TooFar);
        of_author.or(is_too_far.then_some("the rule version is too far ahead of the ledger"))
    }

    /// Returns why an author certificate is invalid, or `None` if it is valid.
    fn certificate_refusal(&self, certificate: &AuthorCertificate) -> Option<&'static str> {
        if !self.trust.accepts_certificate(certificate, self.ledger.head().cluster) {
            return Some("the author's certificate was not issued by this fleet");
        }

        // Accept a certificate from a retired cluster key only if its node has connected since.
        // Anyone who still holds that key could certify any node.
        let retired = retirement_of_key(&certificate.issuer);
        let is_retired = retired.is_some_and(|id| self.ledger.record(&id).is_some());
        let is_member = self.members.get(&certificate.node) == Some(&certificate.key);
        (is_retired && !is_member).then_some("the author's certificate was signed by a retired key")
    }

    /// Returns why the author of an override without a certificate may not write, or `None` if it
    /// may.
    ///
    /// Such an override was written before its author had an orchestrator. It is accepted if the
    /// author has connected since.
    ///
    /// `is_first` is set for a hand-in to an empty ledger, and for a short time afterwards. These
    /// overrides are the configuration of a fleet that had no orchestrator, so every author is
    /// accepted, with the first key that it presents.
    fn author_refusal(&self, offered: &Override, is_first: bool) -> Option<&'static str> {
        if offered.certificate.is_some() {
            return None;
        }
        if offered.cluster != ClusterId([0; 32]) {
            return Some(
                "the author has no certificate, and the change does not predate the first orchestrator",
            );
        }
        if self.members.get(&offered.node) == Some(&offered.key) {
            return None;
        }

        match self.pinned.get(&offered.node) {
            Some(key) if *key == offered.key => None,
            Some(_) => Some("the author's key does not match the pinned key"),
            None if !is_first => {
                Some("the author has never connected to an orchestrator of this fleet")
            }
            None if self.pinned.len() < limits::PINNED_AUTHORS => None,
            None => Some("too many authors without a certificate"),
        }
    }

    fn history_entry(
        &self,
        offered: &Override,
        kind: HistoryKind,
        now: WallTime,
    ) -> RuleHistoryEntry {
        let adopted = (kind == HistoryKind::Adopted).then(|| self.ledger.record(&offered.id));
        let record = match adopted.flatten() {
            Some(record) => (**record).clone(),
            None => Record {
                id: offered.id.clone(),
                version: offered.version,
                revision: self.ledger.head().revision,
                created: offered.written,
                changed: now,
                body: offered.body.clone(),
            },
        };

        let origin = adopted.map(|_| EditOrigin { base: offered.base, written: offered.written });
        let note = CommitNote::new(offered.author(), ADOPTED_MESSAGE).with_origin(origin);
        RuleHistoryEntry { record, kind, node: Some(offered.node.clone()), note }
    }
}

/// Returns the indexes of the overrides, in the order in which they are settled.
fn in_order(submitted: &[Override]) -> Vec<usize> {
    let mut order: Vec<usize> = (0..submitted.len()).collect();
    order.sort_by_cached_key(|at| {
        let offered = &submitted[*at];
        (&offered.id, Reverse(offered.version), &offered.node, offered.hash())
    });

    let mut written: BTreeMap<&RuleId, WallTime> = BTreeMap::new();
    for at in &order {
        written.entry(&submitted[*at].id).or_insert(submitted[*at].written);
    }
    order.sort_by_key(|at| written.get(&submitted[*at].id));
    order
}

#[cfg(test)]
#[path = "../tests/adoption.rs"]
mod tests;
