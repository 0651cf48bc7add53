//! Chooses the parent that receives a cache miss: first a region, and then a node in that region.
//!
//! Nodes do not coordinate. They agree because they have the same list of parents, receive the same
//! measurements from them, and hash keys in the same way.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tradewind_model::moment::Moment;
use tradewind_model::rule::cache::ParentChoice;

use crate::hash::mix;

/// The number of parents that a miss tries in turn before it goes to the target.
pub(crate) const TRIED_PARENTS: usize = 2;

/// The inputs for choosing the parent region of one target.
#[derive(Clone, Copy, Debug)]
pub struct Placement<'a> {
    /// The filter's field `parent`.
    pub choice: &'a ParentChoice,
    /// The target's `region`; empty if it has none.
    pub target_region: &'a str,
    /// The only region that reaches the target, if it has `via`.
    pub via: Option<&'a str>,
    /// The regions that have parents and that the rule allows, sorted by name.
    pub regions: &'a [&'a str],
}

/// The region whose parents receive the misses for a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegionChoice<'a> {
    /// Misses go to a parent in this region.
    Region(&'a str),
    /// Misses go to the region nearest to the target, which `Distances::nearest` finds.
    Nearest,
    /// Misses go to the target.
    Direct(NoParent),
}

/// Why misses go to the target without a parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoParent {
    /// The filter has `parent: none`.
    Off,
    /// No region that is named or allowed has any cache parents.
    NoneInRegion,
    /// `parent` names a region that does not reach the target.
    OtherRegion,
    /// No parent has measured the distance to the target.
    Unmeasured,
    /// The path through the parent is much longer than the direct path.
    Detour,
    /// The parents of the region are unreachable, are draining, or refuse the target.
    Unavailable,
}

/// The two round-trip times of the path through a parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Legs {
    /// The round trip from this node to the parent.
    pub to_parent: Duration,
    /// The round trip from the parent to the target.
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
    /// Chooses the parent region as far as that is possible without measurements.
    pub fn choose(&self) -> RegionChoice<'a> {
        let named = match (self.choice, self.via) {
            (ParentChoice::None, _) => return RegionChoice::Direct(NoParent::Off),
            (ParentChoice::Region(region), Some(via)) if **region != *via => {
                // Only the `via` region reaches the target, and a parent elsewhere cannot use a
                // relay to get there.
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
    /// Returns the `regions` that are due for measurement. The caller must pass a result for each
    /// to `record`.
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

    /// Chooses the region whose parents are nearest to the target. `own` is this node's region.
    ///
    /// Until the first measurement has ended, only the node's own region is used, because any other
    /// may be a long detour.
    pub fn nearest<'a>(&mut self, own: &str, regions: &[&'a str]) -> Result<&'a str, NoParent> {
        let known = |region: &&'a str| Some((*region, self.regions.get(*region)?.legs?));
        let measured: Vec<(&str, Legs)> = regions.iter().filter_map(known).collect();
        let Some(shortest) = measured.iter().map(|(_, legs)| legs.to_target).min() else {
            let has_ended =
                |region: &&str| self.regions.get(*region).is_some_and(|it| it.has_ended);
            if regions.iter().any(has_ended) {
                return Err(NoParent::Unmeasured);
            }
            return regions
                .iter()
                .copied()
                .find(|region| *region == own)
                .ok_or(NoParent::Unmeasured);
        };

        // Keep the current region unless another is clearly nearer, because a change sends every
        // cache key to a different parent.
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

/// Returns the parents to try for a cache key, in order. `identity` hashes a parent's name.
///
/// This is rendezvous hashing, so adding or removing a parent moves only that parent's keys.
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

/// Whether a round trip of `shorter` instead of `current` is worth switching a target to the
/// parents of another region.
fn is_gain(current: Duration, shorter: Duration) -> bool {
    current.saturating_sub(shorter) >= (current / 5).max(MIN_GAIN)
}

/// Whether the path through a parent exceeds the direct round trip by more than 20 % plus
/// `DETOUR_ALLOWANCE`.
fn is_detour(direct: Duration, legs: Legs) -> bool {
    legs.to_parent + legs.to_target > direct + direct / 5 + DETOUR_ALLOWANCE
}

/// The time between two measurements of a region, while the target has misses.
const MEASURE_INTERVAL: Duration = Duration::from_mins(1);
/// The time after which a failed measurement is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(15);
/// How long a measurement is kept after it was due to be repeated.
const MEASUREMENT_LIFETIME: Duration = Duration::from_hours(24);
/// The smallest difference between round trips that is not treated as noise.
const MIN_GAIN: Duration = Duration::from_millis(2);
/// The extra round-trip time that is always acceptable for using a parent.
const DETOUR_ALLOWANCE: Duration = Duration::from_millis(5);

#[cfg(test)]
mod tests;
