//! The purges that a node requires its parent to have applied: the value of `tradewind-purged`.
//!
//! Without this header, a parent that has not yet received a purge would refill the purged caches
//! of its children. To bound its size, the value lists only the most recently changed logs, and has
//! a hash of the others.

use std::fmt;

use crate::protocol::purge::{AppliedPurges, LogId, PurgePositions};

/// Maximum logs whose positions are listed. Few logs change at a time, because only running
/// orchestrators and nodes without an orchestrator issue purges.
pub const MAX_LISTED_LOGS: usize = 8;

/// The purges that a parent must have applied before it uses its cache for a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequiredPurges {
    /// The positions in the most recently changed logs.
    listed: Vec<(LogId, u64)>,
    /// The hash of the positions in all other logs; 0 if there are none.
    others: u64,
}

impl RequiredPurges {
    /// The requirement of a node that has applied these purges.
    pub fn of(applied: &AppliedPurges) -> RequiredPurges {
        let logs = &applied.recent[..applied.recent.len().min(MAX_LISTED_LOGS)];
        RequiredPurges {
            listed: logs.iter().map(|log| (*log, applied.positions.get(*log))).collect(),
            others: applied.positions.hash_without(logs),
        }
    }

    /// Parses what `Display` writes: the hash, and then `LOG=NUMBER` for each listed log.
    pub fn parse(text: &str) -> Option<RequiredPurges> {
        let mut words = text.split(' ');
        let others = u64::from_str_radix(words.next()?, 16).ok()?;

        let position = |word: &str| {
            let (log, number) = word.split_once('=')?;
            Some((LogId::parse(log)?, number.parse().ok()?))
        };
        let listed: Vec<_> =
            words.take(MAX_LISTED_LOGS + 1).map(position).collect::<Option<_>>()?;

        (listed.len() <= MAX_LISTED_LOGS).then_some(RequiredPurges { listed, others })
    }

    /// Whether a parent with these positions has applied all purges that the node has.
    pub fn is_met_by(&self, positions: &PurgePositions) -> bool {
        self.has_listed(positions) && self.has_others(positions)
    }

    /// Whether the parent is at or past each listed position.
    pub fn has_listed(&self, positions: &PurgePositions) -> bool {
        self.listed.iter().all(|(log, number)| positions.get(*log) >= *number)
    }

    /// Whether the parent's positions in the unlisted logs equal the node's. A hash does not show
    /// which side is ahead, so any difference is treated as the parent being behind.
    pub fn has_others(&self, positions: &PurgePositions) -> bool {
        if self.others == 0 {
            return true;
        }

        let logs: Vec<LogId> = self.listed.iter().map(|(log, _)| *log).collect();
        positions.hash_without(&logs) == self.others
    }
}

impl fmt::Display for RequiredPurges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.others)?;
        self.listed.iter().try_for_each(|(log, number)| write!(f, " {log}={number}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Position 5 in the logs 1 to `logs`, of which log 1 has moved last.
    fn applied(logs: u64) -> AppliedPurges {
        let recent: Vec<LogId> = (1..=logs).map(LogId).collect();
        AppliedPurges { positions: recent.iter().map(|log| (*log, 5)).collect(), recent }
    }

    fn with(applied: &AppliedPurges, log: u64, number: u64) -> PurgePositions {
        let others = applied.positions.iter().filter(|(other, _)| *other != LogId(log));
        others.chain([(LogId(log), number)]).collect()
    }

    #[test]
    fn parent_cache_must_not_lag_behind_required_purges() {
        let node = applied(10);
        let required = RequiredPurges::of(&node);
        assert!(required.is_met_by(&node.positions));
        assert!(required.is_met_by(&with(&node, 8, 6)));
        assert!(!required.is_met_by(&with(&node, 8, 4)));
        assert!(!required.is_met_by(&with(&node, 8, 0)));
    }

    #[test]
    fn unlisted_purge_logs_must_match_when_list_overflows() {
        let node = applied(9);
        for (log, number) in [(9, 4), (9, 0), (9, 6), (10, 1)] {
            assert!(!RequiredPurges::of(&node).is_met_by(&with(&node, log, number)));
        }
        let node = applied(8);
        assert!(RequiredPurges::of(&node).is_met_by(&with(&node, 9, 1)));
        assert!(RequiredPurges::of(&applied(0)).is_met_by(&node.positions));
    }

    #[test]
    fn required_purges_round_trip_through_string() {
        assert_eq!(RequiredPurges::of(&applied(1)).to_string(), "0 0000000000000001=5");
        for logs in [0, 1, 8, 100] {
            let required = RequiredPurges::of(&applied(logs));
            assert_eq!(RequiredPurges::parse(&required.to_string()), Some(required));
        }
    }

    #[test]
    fn malformed_or_oversized_required_purges_are_rejected() {
        let too_long = format!("{} 0000000000000009=5", RequiredPurges::of(&applied(8)));
        for text in ["", "x", "0 ", "0 1=5", "0 0000000000000001=", too_long.as_str()] {
            assert_eq!(RequiredPurges::parse(text), None, "{text}");
        }
    }
}
