//! A likelihood-ratio test for a hypothesis about two shares.
//!
//! The ratio says how many times less likely the counts are under the hypothesis than under the
//! observed shares. It is valid for any number of requests, so it needs no minimum sample. For five
//! failures in five requests, against none in five, the ratio is 290.

/// A count, and the total of which it is a part.
pub type Fraction = (u64, u64);

/// Returns the log-likelihood ratio against the hypothesis that the share of `new` is at most
/// `tolerated(p)`, where `p` is the true share of `old`.
///
/// Returns 0 if the observed share is within that tolerance. `tolerated` must be non-decreasing.
pub(crate) fn against(new: Fraction, old: Fraction, tolerated: impl Fn(f64) -> f64) -> f64 {
    let [own, held] =
        [new, old].map(|(part, whole)| tradewind_model::reports::traffic::share(part, whole));
    if own <= tolerated(held) {
        return 0.0;
    }

    let within = |share: f64| log_likelihood(new, tolerated(share)) + log_likelihood(old, share);

    // A ternary search finds the most likely true share, which lies between the two observed
    // shares.
    let mut low = held;
    let mut high = own.max(held);
    for _ in 0..SEARCH_STEPS {
        let third = (high - low) / 3.0;
        if within(low + third) < within(high - third) {
            low += third;
        } else {
            high -= third;
        }
    }

    let free = log_likelihood(new, own) + log_likelihood(old, held);
    (free - within((low + high) / 2.0)).max(0.0)
}

/// Returns the log-likelihood of observing `part` out of `whole` if the true share is `share`.
#[allow(clippy::cast_precision_loss, reason = "counts far below 2^53")]
fn log_likelihood((part, whole): Fraction, share: f64) -> f64 {
    let of = |count: u64, share: f64| {
        if count == 0 { 0.0 } else { count as f64 * share.clamp(MIN_SHARE, 1.0).ln() }
    };
    of(part, share) + of(whole.saturating_sub(part), 1.0 - share)
}

/// The number of search steps, each of which keeps two thirds of the range. The search must be this
/// precise because a share of a millionth matters with millions of requests.
const SEARCH_STEPS: usize = 56;
/// The lower bound for a share, which keeps its logarithm finite.
const MIN_SHARE: f64 = 1e-9;

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::*;

    fn ratio(new: Fraction, old: Fraction) -> f64 {
        against(new, old, |share| share + 0.01 + share * (1.0 - share) / 2.0).exp()
    }

    #[test]
    fn five_failures_are_significant_but_one_is_not() {
        assert!((280.0..300.0).contains(&ratio((5, 5), (0, 5))), "{}", ratio((5, 5), (0, 5)));
        assert!(ratio((5, 5), (0, 50)) > 10_000.0);
        assert!(ratio((1, 1), (0, 100_000)) < 101.0);
        assert!(ratio((3, 3), (0, 3)) < 50.0);
        assert!((ratio((5, 5), (5, 5)) - 1.0).abs() < 1e-9);
    }

    /// For any counts: more failures speak more clearly, more requests without any less.
    #[test]
    fn rollback_evidence_rises_with_failures_and_falls_with_successes() {
        let mut rng = ChaCha8Rng::seed_from_u64(11);
        for round in 0..2_000 {
            let of = |rng: &mut ChaCha8Rng, most: u64| {
                let whole = rng.random_range(1..=most);
                (rng.random_range(0..=whole), whole)
            };
            let (new, old) = (of(&mut rng, 300), of(&mut rng, 3_000));
            let tolerated = |share: f64| share + 0.05;
            let evidence = against(new, old, tolerated);
            let seen = format!("round {round}: {new:?} against {old:?}: {evidence}");
            assert!(evidence.is_finite() && evidence >= 0.0, "{seen}");
            let more = against((new.0 + 1, new.1 + 1), old, tolerated);
            let less = against((new.0, new.1 + 1), old, tolerated);
            assert!(more >= evidence - 1e-6 && less <= evidence + 1e-6, "{seen}, {more}, {less}");
        }
    }
}
