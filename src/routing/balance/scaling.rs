//! Keeps weights whole numbers when they are divided, by multiplying all those of a rule first.

/// The largest weight after scaling.
pub(crate) const MAX_WEIGHT: u64 = 1 << 30;

/// The smallest factor that all of these divide, or `largest` if that is smaller.
pub(crate) fn common_factor(mut divisors: impl Iterator<Item = u64>, largest: u64) -> u64 {
    let exact = divisors.try_fold(1, |factor, divisor| {
        (factor / gcd(factor, divisor)).checked_mul(divisor).filter(|factor| *factor <= largest)
    });
    exact.unwrap_or(largest).max(1)
}

pub(crate) fn gcd(a: u64, b: u64) -> u64 {
    if b == 0 { a } else { gcd(b, a % b) }
}
