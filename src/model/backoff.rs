//! Exponential backoff: pauses that grow with each attempt, up to a limit.
//!
//! It neither sleeps nor draws random numbers. A caller that needs jitter multiplies the pause by a
//! number from its own generator.

use std::time::Duration;

/// A sequence of growing pauses, and a position in it.
///
/// Callers that count their failures anyway use [`Backoff::pause`], and the others use
/// [`Backoff::next_pause`].
#[derive(Clone, Debug)]
pub struct Backoff {
    first: Duration,
    limit: Duration,
    factor: u32,
    /// The number of pauses since the last reset.
    taken: u32,
}

impl Backoff {
    /// Pauses that begin with `first` and double. None exceeds `limit`, not even the first.
    pub const fn new(first: Duration, limit: Duration) -> Backoff {
        Backoff { first, limit, factor: 2, taken: 0 }
    }

    /// Makes the pauses grow by `factor` instead of doubling.
    pub const fn with_factor(self, factor: u32) -> Backoff {
        Backoff { factor, ..self }
    }

    /// Returns the pause that follows `earlier` others, regardless of the position.
    pub fn pause(&self, earlier: u32) -> Duration {
        let growth = u128::from(self.factor).saturating_pow(earlier);
        let nanos = self.first.as_nanos().saturating_mul(growth);
        Duration::from_nanos_u128(nanos.min(self.limit.as_nanos()))
    }

    /// Returns the pause at the current position, and advances to the next one.
    pub fn next_pause(&mut self) -> Duration {
        let pause = self.pause(self.taken);
        self.taken = self.taken.saturating_add(1);
        pause
    }

    /// Returns to the first pause.
    pub fn reset(&mut self) {
        self.taken = 0;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn pauses_grow_by_factor_up_to_limit_until_reset(
            first in (1..10_000_000_000_u64).prop_map(Duration::from_nanos),
            limit in (0..100_000_u64).prop_map(Duration::from_secs),
            factor in 2..6_u32,
        ) {
            let mut backoff = Backoff::new(first, limit).with_factor(factor);

            let mut expected = first.min(limit);
            for earlier in 0..150 {
                prop_assert_eq!(backoff.pause(earlier), expected);
                prop_assert_eq!(backoff.next_pause(), expected);
                expected = (expected * factor).min(limit);
            }
            prop_assert_eq!(backoff.pause(u32::MAX), limit);

            backoff.reset();
            prop_assert_eq!(backoff.next_pause(), first.min(limit));
        }
    }
}
