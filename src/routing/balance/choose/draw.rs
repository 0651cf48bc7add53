//! Random choices among targets, in proportion to their weights.

use rand::{Rng, RngExt};

/// Of two that are drawn by weight, the one with less load (Mitzenmacher, The Power of Two Choices).
pub(crate) fn better_of_two(
    among: impl Iterator<Item = usize> + Clone,
    weight: impl Fn(usize) -> f64,
    load: impl Fn(usize) -> f64,
    rng: &mut impl Rng,
) -> Option<usize> {
    let one = draw(among.clone(), &weight, rng)?;
    let other = draw(among.filter(|at| *at != one), &weight, rng);
    Some(other.filter(|other| load(*other) < load(one)).unwrap_or(one))
}

/// One of them, with probability proportional to its weight, in one pass.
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
