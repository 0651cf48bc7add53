//! The figures of a scenario over several seeds.

use std::ops::Range;

use tradewind_test_support::sized;

pub const SEEDS: Range<u64> = 0..sized(1, 4);

/// Collects the figures of a test, so that a failure shows all of them.
#[derive(Default)]
pub struct Findings(Vec<String>);

impl Findings {
    /// Requires the figures of all seeds to be in a range.
    pub fn require(&mut self, what: &str, figures: impl Iterator<Item = f64>, range: Range<f64>) {
        let figures: Vec<f64> = figures.collect();
        let least = figures.iter().copied().fold(f64::INFINITY, f64::min);
        let most = figures.iter().copied().fold(0.0, f64::max);
        let wrong = SEEDS.zip(&figures).filter(|(_, figure)| !range.contains(figure));
        let wrong: Vec<u64> = wrong.map(|(seed, _)| seed).collect();
        println!("{what}: {least:.3} to {most:.3}");
        if !wrong.is_empty() {
            self.0.push(format!("{what}: {least:.3} to {most:.3}, seeds {wrong:?}"));
        }
    }

    pub fn assert_none(self) {
        assert!(self.0.is_empty(), "\n{}", self.0.join("\n"));
    }
}
