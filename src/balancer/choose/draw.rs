//! Random choices among targets, in proportion to their weights.

use rand::{Rng, RngExt};

/// Draws one item in a single pass, with a probability proportional to its weight.
pub(crate) fn draw<T: Copy>(
    among: impl Iterator<Item = T>,
    weight: impl Fn(T) -> f64,
    rng: &mut impl Rng,
) -> Option<T> {
    let mut total = 0.0;
    let mut drawn = None;
    for item in among {
        let own = weight(item);
        total += own;
        if own > 0.0 && rng.random_range(0.0..total) < own {
            drawn = Some(item);
        }
    }
    drawn
}
