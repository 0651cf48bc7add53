//! Random choices among targets, in proportion to their weights.

use rand::{Rng, RngExt};

/// Draws one index in a single pass, with a probability proportional to its weight.
pub(crate) fn draw(
    among: impl Iterator<Item = usize>,
    weight: impl Fn(usize) -> f64,
    rng: &mut impl Rng,
) -> Option<usize> {
    let mut total = 0.0;
    let mut drawn = None;
    for index in among {
        let own = weight(index);
        total += own;
        if own > 0.0 && rng.random_range(0.0..total) < own {
            drawn = Some(index);
        }
    }
    drawn
}
