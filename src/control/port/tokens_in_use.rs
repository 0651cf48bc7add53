//! Tracks tokens that are in use and should be replaced, because they expire soon, have expired,
//! lack a signing key, or were signed by a previous cluster key.
//!
//! Only tokens that this process has received since its start are known.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use tradewind_identity::grant::Grant;
use tradewind_identity::name::Role;
use tradewind_model::ledger::key::PublicKey;
use tradewind_model::lock::Locked;
use tradewind_model::moment::{WallTime, millis};
use tradewind_model::reports::expiry::{Expiry, is_ending};

/// The tokens that should be replaced, keyed by their holder.
#[derive(Clone, Default)]
pub(super) struct TokensInUse(Arc<Mutex<BTreeMap<String, InUse>>>);

/// A token that should be replaced.
#[derive(Clone, Copy)]
struct InUse {
    /// The token's expiry, if it is near or has passed.
    ends: Option<WallTime>,
    /// The cluster key that signed the token, unless that is the current key.
    previous_key: Option<PublicKey>,
    /// Whether the token lacks a signing key, and therefore cannot sign writes at nodes.
    is_old: bool,
    at: Instant,
}

impl TokensInUse {
    /// Records that a request has carried this token.
    pub(super) fn note_token(&self, grant: &Grant, is_of_previous_key: bool, now: WallTime) {
        let valid = if grant.valid.is_zero() { ASSUMED_LIFETIME } else { grant.valid };
        let begins = WallTime(grant.expires.0.saturating_sub(millis(valid)));
        let ends = Some(grant.expires).filter(|ends| is_ending(begins, *ends, now));
        let is_old = grant.signing.is_none() && grant.identity.role > Role::Reader;
        let previous_key = is_of_previous_key.then_some(grant.key);
        let in_use = InUse { ends, previous_key, is_old, at: Instant::now() };

        let holder = grant.identity.to_string();
        let mut held = self.lock();
        if in_use.ends.is_none() && !is_of_previous_key && !in_use.is_old {
            held.remove(&holder);
        } else if held.len() < MAX_HOLDERS || held.contains_key(&holder) {
            held.insert(holder, in_use);
        }
    }

    /// Lists the tokens that expire soon or have expired, with their expiry times.
    pub(super) fn ending(&self) -> Vec<Expiry> {
        let of = |(holder, in_use): (&String, &InUse)| Some((holder.clone(), in_use.ends?));
        self.recent().iter().filter_map(of).collect()
    }

    /// Lists the holders of tokens that were signed by a previous cluster key that is still
    /// `trusted`.
    pub(super) fn of_previous_key(&self, trusted: &[PublicKey]) -> Vec<String> {
        self.holders(|in_use| in_use.previous_key.is_some_and(|key| trusted.contains(&key)))
    }

    /// Lists the holders of tokens without a signing key, which cannot sign rules at nodes.
    pub(super) fn old(&self) -> Vec<String> {
        self.holders(|in_use| in_use.is_old)
    }

    fn holders(&self, is_meant: impl Fn(&InUse) -> bool) -> Vec<String> {
        let recent = self.recent();
        let meant = recent.iter().filter(|(_, in_use)| is_meant(in_use));
        meant.map(|(holder, _)| holder.clone()).collect()
    }

    /// Locks the map, and drops the tokens that have not been used for a day.
    fn recent(&self) -> MutexGuard<'_, BTreeMap<String, InUse>> {
        let mut held = self.lock();
        held.retain(|_, in_use| in_use.at.elapsed() < DAY);
        held
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, InUse>> {
        self.0.locked()
    }
}

/// The assumed lifetime of a token that does not state its own.
const ASSUMED_LIFETIME: Duration = Duration::from_hours(90 * 24);
const MAX_HOLDERS: usize = 100;
const DAY: Duration = Duration::from_hours(24);
