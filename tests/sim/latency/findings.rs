//! The measurements of a scenario over several seeds.

use std::ops::Range;

/// The seeds of a scenario: a few in a debug build, and many in a release build.
pub fn seeds() -> impl Iterator<Item = u64> {
    tradewind_test_support::seeds(2, 16)
}

/// Collects the measurements of a test, so that a failure shows all of them.
#[derive(Default)]
pub struct Findings(Vec<String>);

impl Findings {
    /// Requires the mean over the seeds to be in a range, or within one standard error of it.
    pub fn require(
        &mut self,
        what: &str,
        measurements: impl Iterator<Item = f64>,
        range: Range<f64>,
    ) {
        let measurements: Vec<f64> = measurements.collect();
        let count = measurements.len() as f64;
        let mean = measurements.iter().sum::<f64>() / count;
        let squares: f64 =
            measurements.iter().map(|measurement| (measurement - mean).powi(2)).sum();
        let error = (squares / (count - 1.0) / count).sqrt();
        let least = measurements.iter().copied().fold(f64::INFINITY, f64::min);
        let most = measurements.iter().copied().fold(0.0, f64::max);

        let finding = format!("{what}: mean {mean:.3}, from {least:.3} to {most:.3}");
        println!("{finding}");
        if !(range.start - error..range.end + error).contains(&mean) {
            self.0.push(format!("{finding}, not in {range:?}"));
        }
    }

    pub fn assert_none(self) {
        assert!(self.0.is_empty(), "\n{}", self.0.join("\n"));
    }
}
