//! Decides which member holds an exclusive role, such as that of a database's primary.
//!
//! A *member* is a target, an address of a name, or a region. Passing the health check only claims
//! the role: an old primary passes too, and then loses the writes that it accepts. An [`Election`]
//! moves the role when it sees a promotion, or when the holder stops passing and one plausible
//! claimant remains. If it cannot tell, no member is used. It has no timers.
//!
//! Each node decides alone, from the results in [`history`].

pub mod history;

use std::collections::{BTreeMap, BTreeSet};

use tradewind_model::moment::Moment;
use tradewind_model::words;

use self::history::CheckResult::{Error, Other, Pass, Silent, Unknown};
use self::history::{CheckResult, Observation};

/// The state of one exclusive role. The public fields are those that a node saves and restores.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Election {
    /// The member that holds the role. It may be down.
    pub holder: Option<String>,
    /// Whether the holder may get traffic.
    pub is_holder_used: bool,
    /// Whether the holder has been in use ever since a promotion.
    pub is_holder_promoted: bool,
    /// The members by name.
    pub members: BTreeMap<String, Member>,
    /// A digest of the health check that the results come from.
    pub question: u64,
    /// `None` if the rule says that the role is exclusive.
    pub guess: Option<Guess>,
    /// When the passing members last changed, or the holder lost the role.
    changed: Moment,
    /// The check was edited, and no member has passed it since. It may be wrong, so it demotes no member.
    is_check_unproven: bool,
}

/// The members that may get traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InUse {
    /// Only the holder.
    Holder,
    /// Every member that passes its check.
    Passing,
    /// None until the results of [`Election::awaited`] have arrived.
    Undecided,
    /// None until a result changes.
    Nobody,
}

/// What an election knows about one member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Member {
    /// The last result.
    pub result: CheckResult,
    /// Another member has taken the role from it, and it has not stated another role since.
    pub was_holder: bool,
    /// It passes, and did not respond before.
    pub is_returned: bool,
    /// It has passed alongside the holder while `was_holder` or `is_returned` was set, so it is
    /// probably an old primary.
    pub is_rival: bool,
    /// When `result` began.
    since: Moment,
    /// The last confirmation of `result` by the present check and process.
    confirmed: Option<Observation>,
}

words! {
    /// How a role is treated if its rule does not say whether it is exclusive. Nodes save the strings.
    pub enum Guess {
        /// No member has passed in a complete round of probes yet.
        Pending = "pending",
        /// Several members passed in the first such round.
        Shared = "shared",
        /// One member did.
        Exclusive = "exclusive",
    }
}

impl Election {
    /// The member that holds the role. It may be down.
    pub fn holder(&self) -> Option<&str> {
        self.holder.as_deref()
    }

    /// The holder, if it does not pass its check.
    pub fn down_holder(&self) -> Option<&str> {
        self.holder().filter(|holder| self.passing().all(|(name, _)| name != *holder))
    }

    /// The holder, if it has been in use ever since a promotion. A relay reports this to other nodes,
    /// which may not have seen its previous result.
    pub fn promoted(&self) -> Option<&str> {
        self.holder().filter(|_| self.is_holder_used && self.is_holder_promoted)
    }

    /// Which members may get traffic. Under a guess, a passing member is never refused for lack of
    /// a holder, because the rule may be one for replicas.
    pub fn in_use(&self) -> InUse {
        if self.is_holder_used {
            InUse::Holder
        } else if self.guess.is_some() {
            InUse::Passing
        } else if self.awaited().is_empty() {
            InUse::Nobody
        } else {
            InUse::Undecided
        }
    }

    /// The members whose next result the election needs soon.
    pub fn awaited(&self) -> Vec<&str> {
        if let Some((name, holder)) = self.used_holder() {
            let asked = holder.confirmed.unwrap_or_default().asked;
            let has_new_claimant =
                self.passing().any(|(other, it)| other != name && it.since > asked);
            return Vec::from_iter(has_new_claimant.then_some(name));
        }

        if self.plausible().is_empty() {
            return Vec::new();
        }
        let outdated = self.members.iter().filter(|(_, it)| !it.is_newer_than(self.changed));
        outdated.map(|(name, _)| name.as_str()).collect()
    }

    /// Adapts the election to a version of its rule. `is_stated` means that the rule says that the
    /// role is exclusive.
    pub fn follow_rule(&mut self, question: u64, is_stated: bool) {
        let first_guess = if self.holder.is_some() { Guess::Exclusive } else { Guess::Pending };
        self.guess = (!is_stated).then_some(self.guess.unwrap_or(first_guess));

        // The first result of an edited check is never a promotion.
        if std::mem::replace(&mut self.question, question) != question {
            for member in self.members.values_mut() {
                self.is_check_unproven |= member.result != Unknown;
                member.result = if member.result == Pass { Pass } else { Unknown };
                member.confirmed = None;
            }
        }
    }

    /// Passes the state of members on to new names, after an edit has regrouped or renamed their
    /// servers. `renamed` has pairs of an old and a new name.
    pub fn rename(&mut self, renamed: &BTreeSet<(String, String)>) {
        let mut new_holder = None;
        for (old, new) in renamed {
            let Some(mut member) = self.members.get(old).copied() else { continue };
            let is_split = renamed.iter().filter(|(name, _)| name == old).count() > 1;
            if is_split {
                (member.result, member.confirmed) = (Unknown, None);
            }

            let heir = self.members.entry(new.clone()).or_insert(member);
            if self.holder.as_ref() == Some(old) && new_holder.is_none() {
                *heir = member;
                new_holder = Some(new.clone());
                self.is_holder_used &= !is_split;
            } else if new_holder.as_ref() != Some(new) {
                heir.result = heir.result.min(member.result);
                heir.was_holder |= member.was_holder;
                heir.is_rival |= member.is_rival;
            }
        }
        self.holder = new_holder.or(self.holder.take());
    }

    /// What survives a restart: the holder, the previous holders and the rivals, but no result.
    pub fn restarted(&self) -> Election {
        let kept =
            self.members.iter().filter_map(|(name, &Member { was_holder, is_rival, .. })| {
                let is_kept = was_holder || is_rival || self.holder() == Some(name);
                is_kept
                    .then(|| (name.clone(), Member { was_holder, is_rival, ..Member::default() }))
            });

        Election {
            holder: self.holder.clone(),
            members: kept.collect(),
            guess: self.guess,
            ..Election::default()
        }
    }

    /// Chooses the holder. `servers` has the member and the latest result of every server. Call it
    /// after each result, and after each change of the servers.
    pub fn review<'s>(&mut self, servers: impl IntoIterator<Item = (&'s str, Observation)>) {
        if self.guess == Some(Guess::Shared) {
            return;
        }

        let mut observed = BTreeMap::<&str, Observation>::new();
        for (name, server) in servers {
            observed.entry(name).and_modify(|it| *it = it.merge(server)).or_insert(server);
        }
        let promoted = self.record(&observed);

        let candidates = if !promoted.is_empty() {
            self.is_holder_promoted = true;
            promoted
        } else if let Some((name, _)) = self.used_holder().filter(|(_, it)| it.result == Pass) {
            vec![name]
        } else {
            self.is_holder_used = false;
            self.is_holder_promoted = false;
            if !self.awaited().is_empty() {
                return;
            }
            self.plausible()
        };

        match candidates[..] {
            [winner] => self.elect(winner.to_owned()),
            [_, _, ..] if self.guess == Some(Guess::Pending) => {
                *self = Election { guess: Some(Guess::Shared), ..Election::default() };
            }
            _ => self.is_holder_used = false,
        }
    }

    /// Updates the members, and returns those that were promoted.
    fn record<'s>(&mut self, observed: &BTreeMap<&'s str, Observation>) -> Vec<&'s str> {
        let now = observed.values().map(|it| it.answered).fold(self.changed, Moment::max);

        let claimants = self.passing().count();
        self.members.retain(|name, _| observed.contains_key(name.as_str()));
        let mut has_changed = self.passing().count() < claimants;

        let mut promoted = Vec::new();
        for (&name, &seen) in observed {
            let member = self.members.entry(name.to_owned()).or_default();
            if seen.result == Unknown {
                continue;
            }

            // A first result shows no change, so it does not outdate those of the other members.
            has_changed |=
                member.result != Unknown && (member.result == Pass) != (seen.result == Pass);
            if member.is_promoted_by(seen) {
                promoted.push(name);
            }
            member.record(seen);
            self.is_check_unproven &= seen.result != Pass;
        }

        let is_demoted = |member: &Member| member.result == Other && !self.is_check_unproven;
        for member in self.members.values_mut().filter(|member| is_demoted(member)) {
            (member.was_holder, member.is_rival) = (false, false);
        }

        // A holder that is only down remains the holder.
        let has_left = |name: &mut String| self.members.get(name).is_none_or(is_demoted);
        if self.holder.take_if(has_left).is_some() || has_changed {
            self.changed = now;
        }
        promoted
    }

    fn elect(&mut self, winner: String) {
        let confirmed = self.members[&winner].confirmed;
        for (name, member) in &mut self.members {
            if *name == winner {
                (member.was_holder, member.is_returned, member.is_rival) = (false, false, false);
                continue;
            }

            // In a clean switchover, the holder passes no probe that begins after the other's first
            // pass.
            let is_beside = member.result == Pass
                && confirmed.is_some_and(|holder| holder.asked >= member.since + holder.lag);
            member.was_holder |= self.holder.as_ref() == Some(name);
            member.is_rival |= is_beside && (member.was_holder || member.is_returned);
        }

        self.holder = Some(winner);
        self.is_holder_used = true;
        self.guess = self.guess.and(Some(Guess::Exclusive));
    }

    /// The claimants that could take the role without a promotion.
    fn plausible(&self) -> Vec<&str> {
        let has_others = self.passing().any(|(_, member)| !member.is_rival);
        let admits_rivals = !has_others && self.holder.is_none();
        let plausible = self.passing().filter(|(_, member)| admits_rivals || !member.is_rival);
        plausible.map(|(name, _)| name).collect()
    }

    fn passing(&self) -> impl Iterator<Item = (&str, &Member)> {
        let passing = self.members.iter().filter(|(_, member)| member.result == Pass);
        passing.map(|(name, member)| (name.as_str(), member))
    }

    fn used_holder(&self) -> Option<(&str, &Member)> {
        let name = self.holder().filter(|_| self.is_holder_used)?;
        Some((name, self.members.get(name)?))
    }
}

impl Member {
    fn is_promoted_by(&self, seen: Observation) -> bool {
        let is_news =
            self.confirmed.zip(seen.promoted).is_some_and(|(last, at)| last.answered < at);
        seen.result == Pass
            && match self.result {
                Other => !seen.denies_promotion,
                // One server among others tells nothing new about a member that already passes.
                Pass => is_news && !seen.is_merged,
                Error | Silent => is_news,
                Unknown => false,
            }
    }

    fn record(&mut self, seen: Observation) {
        self.confirmed = Some(seen);
        if self.result == seen.result {
            return;
        }

        self.is_returned = seen.result == Pass && self.result != Error;
        self.is_rival &= seen.result != Error;
        self.result = seen.result;
        self.since = seen.answered;
    }

    fn is_newer_than(&self, change: Moment) -> bool {
        self.confirmed.is_some_and(|seen| seen.asked.max(self.since) >= change)
    }
}

#[cfg(test)]
mod tests;
