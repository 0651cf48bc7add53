//! Statistics for benchmarks: quantiles, ranges over rounds, and linear regression.

/// The nearest-rank quantile of sorted values, or 0 if there are none.
pub(super) fn quantile(sorted: &[f64], share: f64) -> f64 {
    let index = ((sorted.len() as f64 * share).ceil() as usize).clamp(1, sorted.len().max(1)) - 1;
    sorted.get(index).copied().unwrap_or(0.0)
}

/// The values of several samples together, sorted.
pub(super) fn pooled<'s>(samples: impl Iterator<Item = &'s [f64]>) -> Vec<f64> {
    let mut all: Vec<f64> = samples.flatten().copied().collect();
    all.sort_by(f64::total_cmp);
    all
}

/// Sorts `values` and returns their median, or 0 if there are none.
pub(super) fn median(values: &mut [f64]) -> f64 {
    values.sort_by(f64::total_cmp);
    let upper = values.get(values.len() / 2).copied().unwrap_or(0.0);
    (quantile(values, 0.5) + upper) / 2.0
}

/// The mean, or 0 if there are no values.
pub(super) fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len().max(1) as f64
}

/// The standard error of the mean. Infinite for fewer than two values.
pub(super) fn standard_error(values: &[f64]) -> f64 {
    let count = values.len() as f64;
    let mean = mean(values);
    let squares: f64 = values.iter().map(|one| (one - mean).powi(2)).sum();
    if values.len() > 1 { (squares / (count - 1.0) / count).sqrt() } else { f64::INFINITY }
}

/// The minimum, median and maximum of several rounds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct MedianRange {
    pub(super) least: f64,
    pub(super) middle: f64,
    pub(super) most: f64,
}

impl MedianRange {
    pub(super) fn of(values: impl Iterator<Item = f64>) -> MedianRange {
        let mut values: Vec<f64> = values.collect();
        let middle = median(&mut values);
        MedianRange { least: quantile(&values, 0.0), middle, most: quantile(&values, 1.0) }
    }

    /// Formats the values as `4.36 (3.73..4.40)`, padded so that columns line up.
    pub(super) fn shown(&self, digits: usize) -> String {
        let MedianRange { least, middle, most } = *self;
        let range = format!("({least:.digits$}..{most:.digits$})");
        format!("{middle:8.digits$} {range:16}")
    }
}

/// A straight line through samples, by least squares.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Slope {
    /// Rise per unit of the first coordinate.
    pub(super) rise: f64,
    /// The standard error of `rise`.
    pub(super) error: f64,
}

impl Slope {
    /// Fits a line to `points`. Returns `None` for fewer than three points, or if all have the same
    /// x.
    pub(super) fn through(points: &[(f64, f64)]) -> Option<Slope> {
        let count = points.len() as f64;
        if points.len() < 3 {
            return None;
        }

        let mean_x = points.iter().map(|(x, _)| x).sum::<f64>() / count;
        let mean_y = points.iter().map(|(_, y)| y).sum::<f64>() / count;
        let width: f64 = points.iter().map(|(x, _)| (x - mean_x).powi(2)).sum();
        if width <= 0.0 {
            return None;
        }

        let both: f64 = points.iter().map(|(x, y)| (x - mean_x) * (y - mean_y)).sum();
        let rise = both / width;
        let off = |(x, y): &(f64, f64)| (y - mean_y - rise * (x - mean_x)).powi(2);
        let scatter: f64 = points.iter().map(off).sum::<f64>() / (count - 2.0);
        Some(Slope { rise, error: (scatter / width).sqrt() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn computes_quantiles_and_median() {
        let sorted: Vec<f64> = (1..=100).map(f64::from).collect();
        let found = [0.0, 0.5, 0.99, 0.999].map(|share| quantile(&sorted, share));
        assert_eq!(found, [1.0, 50.0, 99.0, 100.0]);
        assert_eq!((quantile(&[], 0.5), median(&mut [])), (0.0, 0.0));
        assert_eq!(median(&mut [5.0, 1.0, 2.0, 3.0]), 2.5);
        let spread = MedianRange::of([4.0, 2.0, 9.0].into_iter());
        assert_eq!(spread.shown(1).trim(), "4.0 (2.0..9.0)");
    }

    #[test]
    fn standard_error_reflects_scatter_of_samples() {
        // A variance of 4/3 over four values.
        let values = [1.0, 3.0, 1.0, 3.0];
        assert!((standard_error(&values) - (1.0_f64 / 3.0).sqrt()).abs() < 1e-12);
        let line = |scatter: i32| {
            let points = (0..100).map(|x| (f64::from(x), f64::from(3 * x + x * scatter % 11)));
            Slope::through(&points.collect::<Vec<_>>()).unwrap()
        };
        assert!((line(0).rise - 3.0).abs() < 1e-9 && line(0).error < 1e-9);
        assert!((line(37).rise - 3.0).abs() < 3.0 * line(37).error && line(37).error > 0.001);
        assert_eq!(Slope::through(&[(1.0, 1.0), (1.0, 2.0), (1.0, 3.0)]), None);
    }
}
