//! Finds where two sets of overrides differ, without listing either.

use super::overrides::{Override, OverrideMark, OverrideSet};
use crate::ids::RuleId;
use crate::limits;

/// One hash for each bucket of an `OverrideSet`. The rule id determines an override's bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OverrideBuckets(pub Vec<u64>);

impl OverrideBuckets {
    /// The number of buckets that suits sets of this size.
    pub fn count_for(overrides: u64) -> usize {
        (overrides / OVERRIDES_PER_BUCKET).clamp(1, limits::OVERRIDE_BUCKETS as u64) as usize
    }

    /// Divides `set` into `count` buckets and hashes each.
    pub fn of(set: &OverrideSet, count: usize) -> OverrideBuckets {
        let mut hashes = vec![0; count];
        for one in set.iter() {
            if let Some(bucket) = bucket(&one.id, count) {
                hashes[bucket] ^= content_hash(one);
            }
        }
        OverrideBuckets(hashes)
    }

    /// Lists the overrides in `set` whose bucket has a different hash in `self`. If `self` has no
    /// buckets, lists all of them.
    pub fn differing<'a>(&'a self, set: &'a OverrideSet) -> impl Iterator<Item = OverrideMark> {
        let own = OverrideBuckets::of(set, self.0.len());
        let differs = move |at: usize| own.0[at] != self.0[at];
        set.iter()
            .filter(move |one| bucket(&one.id, self.0.len()).is_none_or(&differs))
            .map(|one| one.mark())
    }
}

/// The bucket of a rule, or `None` if `count` is 0.
///
/// FNV-1a is used for speed, because every comparison hashes all ids. A collision is harmless: it
/// only makes the nodes list more overrides to each other.
fn bucket(id: &RuleId, count: usize) -> Option<usize> {
    let step = |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    (id.as_str().bytes().fold(0x811c_9dc5, step) as usize).checked_rem(count)
}

/// Uses the first bytes of the Ed25519 signature as a hash, since they derive from the signed
/// content.
fn content_hash(one: &Override) -> u64 {
    u64::from_be_bytes(std::array::from_fn(|at| one.signature.0[at]))
}

/// The intended number of overrides in a bucket. It balances two costs: with 500 overrides, sending
/// all bucket hashes takes about as many bytes as listing the contents of one bucket.
const OVERRIDES_PER_BUCKET: u64 = 8;

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::samples;

    fn put(set: &mut OverrideSet, number: usize, version: u64) {
        let (id, version) = (samples::id(&format!("rule-{number}")), samples::version(version));
        let one = Override { id, version, ..samples::override_of(None) };
        set.merge(Arc::new(one.sign(&samples::key(2))));
    }

    #[test]
    fn override_diff_lists_only_changed_bucket() {
        let mut old = OverrideSet::default();
        (0..500).for_each(|number| put(&mut old, number, 1));
        let buckets = OverrideBuckets::of(&old, OverrideBuckets::count_for(500));
        assert_eq!(buckets.differing(&old).count(), 0);
        assert_eq!(OverrideBuckets::default().differing(&old).count(), 500);
        for number in [0, 77, 499, 500] {
            let mut new = old.clone();
            put(&mut new, number, 2);
            let listed: Vec<_> = buckets.differing(&new).map(|mark| mark.id.to_string()).collect();
            assert!(listed.contains(&format!("rule-{number}")) && listed.len() < 20, "{listed:?}");
        }
    }

    /// Nodes of different releases must agree on this.
    #[test]
    fn override_bucket_uses_fnv_hash_of_rule_id() {
        assert_eq!(bucket(&samples::id("foobar"), 251), Some(0xbf9c_f968 % 251));
    }
}
