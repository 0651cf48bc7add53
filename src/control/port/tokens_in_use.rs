//! Tokens that are in use and that somebody should replace: they end soon or have expired, are of an earlier
//! release, or were signed by a former cluster key.
//!
//! Only the tokens that somebody has sent since the start are known here.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use tradewind_model::ledger::key::PublicKey;
use tradewind_model::lock::Locked;
use tradewind_model::moment::{WallTime, millis};
use tradewind_model::reports::expiry::{Expiry, is_ending};
use tradewind_platform::identity::grant::Grant;
use tradewind_platform::identity::name::Role;

/// The tokens, by who uses them.
#[derive(Clone, Default)]
pub(super) struct TokensInUse(Arc<Mutex<BTreeMap<String, InUse>>>);

/// A token that somebody should replace.
#[derive(Clone, Copy)]
struct InUse {
    /// When it expires, if that is soon.
    ends: Option<WallTime>,
    /// The former cluster key that has signed it, if it was not the current one.
    former_key: Option<PublicKey>,
    /// It cannot sign what its holder writes at nodes.
    is_old: bool,
    at: Instant,
}

impl TokensInUse {
    /// Somebody has sent this token.
    pub(super) fn note_token(&self, grant: &Grant, is_of_former_key: bool, now: WallTime) {
        let valid = if grant.valid.is_zero() { USUAL } else { grant.valid };
        let begins = WallTime(grant.expires.0.saturating_sub(millis(valid)));
        let ends = Some(grant.expires).filter(|ends| is_ending(begins, *ends, now));
        let is_old = grant.signing.is_none() && grant.identity.role > Role::Reader;
        let former_key = is_of_former_key.then_some(grant.key);
        let in_use = InUse { ends, former_key, is_old, at: Instant::now() };
        let holder = grant.identity.to_string();
        let mut held = self.lock();
        if in_use.ends.is_none() && !is_of_former_key && !in_use.is_old {
            held.remove(&holder);
        } else if held.len() < MAX_HOLDERS || held.contains_key(&holder) {
            held.insert(holder, in_use);
        }
    }

    /// Tokens that end soon, or have expired, and when.
    pub(super) fn ending(&self) -> Vec<Expiry> {
        let of = |(holder, in_use): (&String, &InUse)| Some((holder.clone(), in_use.ends?));
        self.recent().iter().filter_map(of).collect()
    }

    /// Whose tokens a former cluster key has signed that is still among the `trusted` ones.
    pub(super) fn of_former_key(&self, trusted: &[PublicKey]) -> Vec<String> {
        self.holders(|in_use| in_use.former_key.is_some_and(|key| trusted.contains(&key)))
    }

    /// Whose tokens are of releases that did not sign rules at nodes.
    pub(super) fn old(&self) -> Vec<String> {
        self.holders(|in_use| in_use.is_old)
    }

    fn holders(&self, is_meant: impl Fn(&InUse) -> bool) -> Vec<String> {
        let recent = self.recent();
        let meant = recent.iter().filter(|(_, in_use)| is_meant(in_use));
        meant.map(|(holder, _)| holder.clone()).collect()
    }

    /// Those that came within a day.
    fn recent(&self) -> MutexGuard<'_, BTreeMap<String, InUse>> {
        let mut held = self.lock();
        held.retain(|_, in_use| in_use.at.elapsed() < DAY);
        held
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, InUse>> {
        self.0.locked()
    }
}

/// For how long tokens are valid that do not say it: those of earlier releases.
const USUAL: Duration = Duration::from_secs(90 * 86_400);
/// People and programs that are remembered.
const MAX_HOLDERS: usize = 100;
const DAY: Duration = Duration::from_secs(86_400);
