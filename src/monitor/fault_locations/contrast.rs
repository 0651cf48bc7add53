//! Tests whether a subset of the requests has a much higher share of bad requests than the rest.

/// The share of all bad requests that a path, node or other place needs to stand out. It is below 1
/// because healthy places also have some bad requests.
pub(super) const MIN_PART: f64 = 0.7;
/// To stand out, a place's share of bad requests must be this many times that of its peers.
pub(super) const MIN_RATIO: f64 = 4.0;
/// The minimum log-likelihood ratio of the G-test. Chance reaches this value once in 15,000 tests.
const MIN_EVIDENCE: f64 = 8.0;

/// The number of bad requests needed to show that a path is broken or slow.
pub(super) const MIN_BAD: u32 = 6;
/// Bad requests from this many clients are not attributed to a bot.
pub(super) const MANY_CLIENTS: u32 = 3;
/// A path that is rejected, redirected or slow for longer than this has probably been changed on
/// purpose.
pub(super) const INTENDED_SECONDS: u64 = 3_600;
/// The share of bad requests at which a node, region or path is a problem, however little traffic
/// it has.
pub(super) const FAILING_SHARE: f64 = 0.25;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LocationCounts {
    pub(crate) requests: f64,
    pub(crate) bad: f64,
}

impl LocationCounts {
    pub(super) fn share(self) -> f64 {
        if self.bad > 0.0 { (self.bad / self.requests).min(1.0) } else { 0.0 }
    }

    pub(super) fn plus(self, more: LocationCounts) -> LocationCounts {
        LocationCounts { requests: self.requests + more.requests, bad: self.bad + more.bad }
    }

    pub(super) fn minus(self, part: LocationCounts) -> LocationCounts {
        LocationCounts {
            requests: (self.requests - part.requests).max(0.0),
            bad: (self.bad - part.bad).max(0.0),
        }
    }

    pub(super) fn times(self, factor: f64) -> LocationCounts {
        LocationCounts { requests: self.requests * factor, bad: self.bad * factor }
    }

    /// Whether this place has nearly all of the bad requests, while its `peers` were fine at the
    /// same time.
    pub(super) fn stands_out(self, peers: LocationCounts, all_bad: f64) -> bool {
        let evidence =
            || self.log_likelihood() + peers.log_likelihood() - self.plus(peers).log_likelihood();
        self.bad >= all_bad * MIN_PART
            && self.share() >= peers.share() * MIN_RATIO
            && evidence() >= MIN_EVIDENCE
    }

    /// Whether `good` consecutive good requests are enough to show that this place has recovered.
    pub(super) fn has_recovered(self, good: f64) -> bool {
        let before = LocationCounts { requests: (self.requests - good).max(self.bad), ..self };
        good * before.share() >= MIN_EVIDENCE
    }

    fn log_likelihood(self) -> f64 {
        let counts = [self.bad, self.requests - self.bad].into_iter().filter(|count| *count > 0.0);
        counts.map(|count| count * (count / self.requests).ln()).sum()
    }
}
