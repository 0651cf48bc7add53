//! Scales the weights of a rule by a common factor, so that they stay whole numbers when they are
//! divided.

/// The largest weight after scaling.
pub const MAX_WEIGHT: u64 = 1 << 30;

/// The least common multiple of `divisors`, capped at `largest`.
pub fn common_factor(mut divisors: impl Iterator<Item = u64>, largest: u64) -> u64 {
    let exact = divisors.try_fold(1, |factor, divisor| {
        (factor / gcd(factor, divisor)).checked_mul(divisor).filter(|factor| *factor <= largest)
    });
    exact.unwrap_or(largest).max(1)
}

/// The greatest common divisor.
pub fn gcd(a: u64, b: u64) -> u64 {
    if b == 0 { a } else { gcd(b, a % b) }
}
