//! Consistent hashing: every node chooses the same target for the same key.
//!
//! This is weighted rendezvous hashing (Thaler and Ravishankar 1998; weights by Schindelhauer and
//! Schomaker 2005). Every target has a score for a key, and the highest score wins. When a target
//! joins or leaves, only its own keys move. Scores depend on addresses and keys alone, so nodes
//! agree without communicating.
//!
//! With `balance.boundedLoad`, a target with more than its share of the open requests is skipped
//! for the target with the next score. One hot key then cannot overload it (Mirrokni, Thorup and
//! Zadimoghaddam 2016).

use super::candidate::Candidate;

/// A hash that is cheap enough for every request. It is not collision-resistant.
pub fn quick(bytes: &[u8]) -> u32 {
    let mix =
        |hash: u64, word: u64| (hash.rotate_left(29) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let (words, rest) = bytes.as_chunks::<8>();
    let last = rest.iter().fold(1, |word, byte| word << 8 | u64::from(*byte));
    (mix(words.iter().copied().map(u64::from_le_bytes).fold(0, mix), last) >> 32) as u32
}

/// The inputs from which the scores of a pool, a target or a replica are computed.
#[derive(Clone, Copy)]
pub(crate) struct HashClaim {
    pub(crate) identity: u64,
    pub(crate) weight: f64,
}

impl HashClaim {
    pub(crate) fn of(target: &Candidate<'_>) -> HashClaim {
        HashClaim { identity: target.identity, weight: target.weight.into() }
    }
}

/// Chooses the item with the highest score for `key`, skipping items that have too many `open`
/// requests.
pub(crate) fn choose<T: Copy>(
    among: impl Iterator<Item = T> + Clone,
    claim: impl Fn(T) -> HashClaim,
    open: impl Fn(T) -> u32,
    key: u64,
) -> Option<T> {
    let all_open = 1.0 + among.clone().map(|one| f64::from(open(one))).sum::<f64>();
    let all_weight: f64 = among.clone().map(|one| claim(one).weight).sum();
    let share = |one: T| {
        (LOAD_BOUND_FACTOR * all_open * claim(one).weight / all_weight).max(MIN_LOAD_BOUND)
    };

    let room = among.clone().filter(|one| f64::from(open(*one)) < share(*one));
    owner(room, &claim, key).or_else(|| owner(among, &claim, key))
}

/// Returns the item with the highest score for `key`, regardless of load.
pub(crate) fn owner<T: Copy>(
    among: impl Iterator<Item = T>,
    claim: impl Fn(T) -> HashClaim,
    key: u64,
) -> Option<T> {
    let scored = among.map(|one| (score(key, claim(one)), one));
    scored.max_by(|one, other| one.0.total_cmp(&other.0)).map(|(_, one)| one)
}

/// The score of a target for a key. Targets win keys in proportion to their weights.
fn score(key: u64, HashClaim { identity, weight }: HashClaim) -> f64 {
    // This maps 53 bits of the hash into (0, 1). Adding half a step excludes both ends.
    let unit = ((mix(key ^ mix(identity)) >> 11) as f64 + 0.5) / (1u64 << 53) as f64;
    -weight / unit.ln()
}

/// The finaliser of SplitMix64 (Steele, Lea and Flood 2014).
pub(crate) fn mix(mut bits: u64) -> u64 {
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

/// With bounded load, a target may have this multiple of its share of the open requests.
const LOAD_BOUND_FACTOR: f64 = 1.25;
/// The number of open requests that a target may always have under bounded load. With few requests,
/// a target would exceed its share by mere chance.
const MIN_LOAD_BOUND: f64 = 8.0;

#[cfg(test)]
mod tests {
    use tradewind_model::hash::identity;
    use tradewind_model::moment::Moment;

    use super::*;
    use crate::Selector;
    use crate::state::cell::TargetCell;

    const KEYS: u64 = 20_000;

    fn cells(count: usize) -> Vec<TargetCell> {
        (0..count).map(|_| TargetCell::new(None)).collect()
    }

    fn candidates<'a>(cells: &'a [TargetCell], weights: &[u32]) -> Vec<Candidate<'a>> {
        let of = |(at, (cell, weight)): (usize, (&'a TargetCell, &u32))| Candidate {
            weight: *weight,
            identity: identity(format!("http://target-{at}:80").as_bytes()),
            ..Candidate::new(cell)
        };
        cells.iter().zip(weights).enumerate().map(of).collect()
    }

    fn choose(
        all: &[Candidate<'_>],
        among: impl Iterator<Item = usize> + Clone,
        key: u64,
    ) -> Option<usize> {
        super::choose(among, |at| HashClaim::of(&all[at]), |at| all[at].cell.open(), key)
    }

    fn owner(all: &[Candidate<'_>], key: u64) -> usize {
        choose(all, 0..all.len(), identity(&key.to_le_bytes())).unwrap()
    }

    #[test]
    fn hash_spreads_keys_by_weight() {
        let cells = cells(3);
        let all = candidates(&cells, &[1, 2, 5]);
        let mut counts = [0u64; 3];
        (0..KEYS).for_each(|key| counts[owner(&all, key)] += 1);
        for (count, weight) in counts.iter().zip([1, 2, 5]) {
            let share = *count as f64 / KEYS as f64 * 8.0 / f64::from(weight);
            assert!((0.93..1.07).contains(&share), "{counts:?}");
        }
    }

    #[test]
    fn removing_target_moves_only_its_keys() {
        let cells = cells(10);
        let all = candidates(&cells, &[1; 10]);
        let (mut moved, mut had) = (0, 0);
        for key in 0..KEYS {
            let hashed = identity(&key.to_le_bytes());
            let before = owner(&all, key);
            let after = choose(&all, (0..10).filter(|index| *index != 3), hashed).unwrap();
            had += u64::from(before == 3);
            moved += u64::from(before != after);
            assert!(before == 3 || before == after, "key {key} had another target");
        }
        assert_eq!(moved, had);
        let share = had as f64 / KEYS as f64;
        assert!((0.09..0.11).contains(&share), "a tenth: {share}");
    }

    #[test]
    fn hash_is_independent_of_target_order() {
        let cells = cells(5);
        let all = candidates(&cells, &[1; 5]);
        let turned: Vec<Candidate<'_>> = all.iter().rev().copied().collect();
        for key in 0..1_000 {
            assert_eq!(all[owner(&all, key)].identity, turned[owner(&turned, key)].identity);
        }
    }

    #[test]
    fn bounded_load_spills_hot_key_to_other_targets() {
        let cells = cells(4);
        let all = candidates(&cells, &[1; 4]);
        let first = owner(&all, 7);
        // All of them for one key, and none ends.
        for _ in 0..400 {
            all[owner(&all, 7)].cell.begin(&Selector::default(), None, Moment::START);
        }
        let open: Vec<u32> = all.iter().map(|one| one.cell.open()).collect();
        assert_eq!(open.iter().sum::<u32>(), 400);
        assert!(open.iter().all(|open| *open <= 126), "1.25 times a quarter: {open:?}");
        assert_eq!(open[first], *open.iter().max().unwrap(), "its own has most: {open:?}");
    }

    #[test]
    fn bounded_load_does_not_spill_at_low_concurrency() {
        let cells = cells(4);
        let all = candidates(&cells, &[1; 4]);
        let first = owner(&all, 7);
        for _ in 0..8 {
            assert_eq!(owner(&all, 7), first);
            all[first].cell.begin(&Selector::default(), None, Moment::START);
        }
    }
}
