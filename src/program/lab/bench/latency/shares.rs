//! Computes a target's share of the requests, and when that share changed.

/// The arrival time and the target of each request, sorted by time. Times are seconds since the
/// start.
#[derive(Debug)]
pub(super) struct Shares(Vec<(f64, usize)>);

impl Shares {
    pub(super) fn new(mut came: Vec<(f64, usize)>) -> Shares {
        came.sort_by(|a, b| a.0.total_cmp(&b.0));
        Shares(came)
    }

    /// A target's share of the requests that arrived in `from..to`. `None` if no request arrived.
    pub(super) fn of(&self, target: usize, from: f64, to: f64) -> Option<f64> {
        let first = self.0.partition_point(|(at, _)| *at < from);
        let end = self.0.partition_point(|(at, _)| *at < to);
        let among = self.0.get(first..end)?;
        let own = among.iter().filter(|(_, one)| *one == target).count();
        (!among.is_empty()).then(|| own as f64 / among.len() as f64)
    }

    /// Returns the seconds after `from` until the target's share in a one-second window satisfies
    /// `wanted`. Returns infinity if that does not happen before `to`.
    pub(super) fn until(
        &self,
        target: usize,
        (from, to): (f64, f64),
        wanted: impl Fn(f64) -> bool,
    ) -> f64 {
        let steps = ((to - from - 1.0) / STEP).max(0.0) as usize;
        let mut after = (0..=steps).map(|step| step as f64 * STEP);
        let holds =
            |after: &f64| self.of(target, from + after, from + after + 1.0).is_some_and(&wanted);
        after.find(holds).unwrap_or(f64::INFINITY)
    }
}

/// The resolution of `Shares::until`, in seconds.
const STEP: f64 = 0.1;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_when_traffic_leaves_and_returns_to_target() {
        // A hundred a second, every other one to target 0, but for the seconds 10 to 17.
        let came = (0..3_000).map(|number| {
            let at = f64::from(number) / 100.0;
            (at, usize::from(number % 2 == 1 || (10.0..17.0).contains(&at)))
        });
        let shares = Shares::new(came.collect());
        assert_eq!(shares.of(0, 0.0, 10.0), Some(0.5));
        assert_eq!(shares.of(0, 40.0, 50.0), None);
        let left = shares.until(0, (8.0, 20.0), |share| share < 0.05);
        // A window that begins a tenth of a second earlier still has five of a hundred.
        assert!((left - 2.0).abs() < 0.11, "{left}");
        let back = shares.until(0, (15.0, 30.0), |share| share >= 0.25);
        assert!((back - 1.5).abs() < 0.11, "{back}");
        assert!(shares.until(0, (18.0, 30.0), |share| share < 0.05).is_infinite());
    }
}
