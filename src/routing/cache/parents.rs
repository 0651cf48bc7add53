//! Which parent gets a miss of the cache: the choice of its region, and of a node in that region.
//!
//! Nodes do not coordinate. They agree because they have the same list of parents, receive the same
//! measurements from them, and hash keys in the same way.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tradewind_model::moment::Moment;

use super::settings::ParentChoice;
use crate::balance::hash::mix;

/// Parents that a miss is sent to, one after the other, before it goes to the target.
pub const TRIED_PARENTS: usize = 2;

/// What decides the region of the parent for one target.
#[derive(Clone, Copy, Debug)]
pub struct Placement<'a> {
    /// The filter's field `parent`.
    pub choice: &'a ParentChoice,
    /// The target's `region`; empty if it has none.
    pub target_region: &'a str,
    /// The only region that reaches the target, if it has `via`.
    pub via: Option<&'a str>,
    /// The regions that have parents and that the rule allows, in the order of their names.
    pub regions: &'a [&'a str],
}

/// Where the parent of a target is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegionChoice<'a> {
    /// In this region.
    Region(&'a str),
    /// `Distances` decides.
    Nearest,
    /// Misses go to the target.
    Direct(NoParent),
}

/// Why misses go to the target without a parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoParent {
    /// The filter has `parent: none`.
    Off,
    /// No region that is named or allowed has parents.
    NoneInRegion,
    /// `parent` names a region that does not reach the target.
    OtherRegion,
    /// No parent has measured the distance to the target.
    Unmeasured,
    /// The way over the parent is too much longer.
    Detour,
    /// The parents of the region are unreachable, are draining, or refuse the target.
    Unavailable,
}

/// The round trips of the way over one region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Legs {
    /// From this node to a parent.
    pub to_parent: Duration,
    /// From that parent to the target.
    pub to_target: Duration,
}

/// What a node knows about the distances to one target.
#[derive(Debug, Default)]
pub struct Distances {
    /// The round trip from this node to the target.
    direct: Option<Duration>,
    regions: BTreeMap<Arc<str>, Measured>,
    /// The region that was chosen last.
    current: Option<Arc<str>>,
}

#[derive(Debug)]
struct Measured {
    legs: Option<Legs>,
    /// Whether a measurement has ended, with or without a result.
    has_ended: bool,
    /// When to measure again.
    due: Moment,
}

impl<'a> Placement<'a> {
    /// The region, as far as the rule determines it.
    pub fn choose(&self) -> RegionChoice<'a> {
        let named = match (self.choice, self.via) {
            (ParentChoice::None, _) => return RegionChoice::Direct(NoParent::Off),
            (ParentChoice::Region(region), Some(via)) if **region != *via => {
                // A parent does not use a relay.
                return RegionChoice::Direct(NoParent::OtherRegion);
            }
            (ParentChoice::Region(region), _) => &**region,
            (ParentChoice::Auto, Some(via)) => via,
            (ParentChoice::Auto, None) if self.regions.is_empty() => self.target_region,
            (ParentChoice::Auto, None) if !self.regions.contains(&self.target_region) => {
                return RegionChoice::Nearest;
            }
            (ParentChoice::Auto, None) => self.target_region,
        };
        if self.regions.contains(&named) {
            RegionChoice::Region(named)
        } else {
            RegionChoice::Direct(NoParent::NoneInRegion)
        }
    }
}

impl Distances {
    /// Those of these regions that have to be measured now. Each needs a call of `record`.
    pub fn begin_measuring(&mut self, regions: &[&str], now: Moment) -> Vec<Arc<str>> {
        self.regions.retain(|_, measured| now.since(measured.due) < MEASUREMENT_LIFETIME);
        let mut due = Vec::new();
        for region in regions {
            if self.regions.get(*region).is_some_and(|measured| now < measured.due) {
                continue;
            }
            let region: Arc<str> = Arc::from(*region);
            let unknown = Measured { legs: None, has_ended: false, due: now };
            self.regions.entry(region.clone()).or_insert(unknown).due = now + RETRY_INTERVAL;
            due.push(region);
        }
        due
    }

    /// Records the results of one round of measurements.
    pub fn record(
        &mut self,
        direct: Option<Duration>,
        results: Vec<(Arc<str>, Option<Legs>)>,
        now: Moment,
    ) {
        self.direct = direct;
        for (region, legs) in results {
            let due = now + if legs.is_some() { MEASURE_INTERVAL } else { RETRY_INTERVAL };
            self.regions.insert(region, Measured { legs, has_ended: true, due });
        }
    }

    /// The region among these whose parents are nearest to the target, for a node in the region `own`.
    ///
    /// Until the first measurement has ended, this is the first region: all nodes agree on it, which
    /// protects the target at the moment when all caches are empty.
    pub fn nearest<'a>(&mut self, own: &str, regions: &[&'a str]) -> Result<&'a str, NoParent> {
        let known = |region: &&'a str| Some((*region, self.regions.get(*region)?.legs?));
        let measured: Vec<(&str, Legs)> = regions.iter().filter_map(known).collect();
        let Some(shortest) = measured.iter().map(|(_, legs)| legs.to_target).min() else {
            let has_ended =
                |region: &&str| self.regions.get(*region).is_some_and(|it| it.has_ended);
            let first = regions.first().filter(|_| !regions.iter().any(has_ended));
            return first.copied().ok_or(NoParent::Unmeasured);
        };
        let mut near = measured.iter().filter(|(_, legs)| !is_gain(legs.to_target, shortest));
        let kept = near.clone().find(|(region, _)| self.current.as_deref() == Some(*region));
        let &(region, legs) = kept.or_else(|| near.next()).ok_or(NoParent::Unmeasured)?;
        if kept.is_none() {
            self.current = Some(region.into());
        }
        if region != own && self.direct.is_some_and(|direct| is_detour(direct, legs)) {
            return Err(NoParent::Detour);
        }
        Ok(region)
    }
}

/// The parents in the order in which they get the misses of a key, by rendezvous hashing. A parent that
/// comes or goes moves only its own keys. `identity` is the hash of a parent's name.
pub fn rank<T>(
    parents: impl IntoIterator<Item = T>,
    identity: impl Fn(&T) -> u64,
    key: u64,
) -> Vec<T> {
    let mut ranked: Vec<T> = parents.into_iter().collect();
    ranked.sort_by_key(|parent| Reverse(mix(key ^ mix(identity(parent)))));
    ranked.truncate(TRIED_PARENTS);
    ranked
}

/// Whether a round trip of `shorter` instead of `current` is worth moving all keys of a target.
fn is_gain(current: Duration, shorter: Duration) -> bool {
    current.saturating_sub(shorter) >= (current / 5).max(MIN_GAIN)
}

/// Whether the way over a parent adds more than a fifth and `DETOUR_ALLOWANCE` to the direct way.
fn is_detour(direct: Duration, legs: Legs) -> bool {
    legs.to_parent + legs.to_target > direct + direct / 5 + DETOUR_ALLOWANCE
}

/// Between measurements of a region, while the target has misses.
const MEASURE_INTERVAL: Duration = Duration::from_secs(60);
/// From a measurement without a result to the next one.
const RETRY_INTERVAL: Duration = Duration::from_secs(15);
/// How long a measurement is kept that is not renewed.
const MEASUREMENT_LIFETIME: Duration = Duration::from_secs(24 * 3_600);
/// Smaller differences between round trips are noise.
const MIN_GAIN: Duration = Duration::from_millis(2);
/// What a parent may always add to the round trip.
const DETOUR_ALLOWANCE: Duration = Duration::from_millis(5);

#[cfg(test)]
mod tests;
