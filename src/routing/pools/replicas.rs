//! Expands the targets whose host names have several addresses, so that selection sees each replica as
//! a target of its own.
//!
//! The replicas of a name stand next to each other. They share its weight, and have all of its other
//! settings and its number in traffic summaries.

use tradewind_model::rule::pool::{TargetOrigin, UsedPools};
use tradewind_model::rule::{Action, Rule, Target};

use super::join::{MAX_WEIGHT, gcd};
use crate::balance::sets::SetName;

/// A rule in which each target stands once for each of its replicas.
#[derive(Debug)]
pub struct Expanded {
    /// It has origins, whether or not it uses pools.
    pub rule: Rule,
    /// All weights were multiplied by this before they were divided among the replicas.
    pub factor: u64,
}

impl Expanded {
    /// Of a joined rule whose targets have so many replicas each; `None` if none has several.
    pub fn of(rule: &Rule, counts: &[usize]) -> Option<Expanded> {
        counts.iter().find(|count| **count > 1)?;
        let heaviest = rule.targets().iter().map(|target| u64::from(target.weight)).max()?;
        let largest = (MAX_WEIGHT / heaviest.max(1)).max(1);
        let exact = counts.iter().try_fold(1, |factor, count| {
            Some(factor / gcd(factor, *count as u64) * *count as u64).filter(|it| *it <= largest)
        });
        let factor = exact.unwrap_or(largest);
        let (mut targets, mut origins) = (Vec::new(), Vec::new());
        for (index, (target, &count)) in rule.targets().iter().zip(counts).enumerate() {
            let weight = (u64::from(target.weight) * factor).div_ceil(count as u64) as u32;
            // The set keeps the name that it has with the written weight.
            let group = Some(SetName::of(target).to_string().into());
            targets.extend(std::iter::repeat_n(Target { weight, group, ..target.clone() }, count));
            let origin = TargetOrigin {
                added_by: rule.added_by(index).cloned(),
                place: rule.place_of(index),
            };
            origins.extend(std::iter::repeat_n(origin, count));
        }
        let pools = UsedPools { origins, ..rule.pools.as_deref().cloned().unwrap_or_default() };
        let (action, pools) = (Action::Forward(targets), Some(Box::new(pools)));
        Some(Expanded { rule: Rule { action, pools, ..rule.clone() }, factor })
    }
}

#[cfg(test)]
mod tests {
    use tradewind_model::samples::forwarding;

    use super::*;
    use crate::balance::sets;

    fn weights(written: &[u32], counts: &[usize]) -> Vec<u32> {
        let expanded = Expanded::of(&forwarding(written), counts).unwrap();
        expanded.rule.targets().iter().map(|target| target.weight).collect()
    }

    #[test]
    fn replicas_share_the_weight_of_their_name() {
        assert_eq!(weights(&[1, 1], &[3, 1]), [1, 1, 1, 3]);
        assert_eq!(weights(&[9, 1, 0], &[2, 3, 2]), [27, 27, 2, 2, 2, 0, 0]);
        assert!(Expanded::of(&forwarding(&[9, 1]), &[1, 1]).is_none());
    }

    #[test]
    fn shares_hold_where_no_common_factor_fits() {
        let counts = [251, 241, 239, 233, 229];
        let mut all = weights(&[1_000; 5], &counts).into_iter().map(f64::from);
        let sums = counts.map(|count| all.by_ref().take(count).sum::<f64>());
        assert!(sums.iter().all(|sum| (sum / sums[0] - 1.0).abs() < 1e-5), "{sums:?}");
    }

    #[test]
    fn replicas_keep_the_set_and_the_number_of_their_name() {
        let Expanded { rule, .. } = Expanded::of(&forwarding(&[1, 1]), &[3, 1]).unwrap();
        assert_eq!(sets::number(rule.targets()), [None; 4]);
        assert_eq!([0, 1, 2, 3].map(|index| rule.place_of(index)), [0, 0, 0, 1]);
        let Expanded { rule, .. } = Expanded::of(&forwarding(&[2, 1]), &[2, 1]).unwrap();
        let sets = sets::number(rule.targets());
        assert!(sets[0] == sets[1] && sets[1] != sets[2], "although all weights are 2 now");
    }
}
