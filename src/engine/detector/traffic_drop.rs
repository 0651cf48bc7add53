//! Finds out when the good requests of a rule have stopped coming, whatever came instead.
//!
//! The same test as for bad requests, with the missing ones in their place: a deficit grows at half of the
//! usual rate, and each good request lowers it by one. What is usual is only learned without a deficit.

use super::{Incident, MAX_RISE_SECONDS, Tally};

/// Watches the good requests of one rule.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TrafficDrop {
    usual: Tally,
    /// The seconds since there was no deficit.
    run: Tally,
    deficit: f64,
    /// The second in which chance no longer explained the deficit.
    found: Option<u64>,
    /// The first second that is not judged yet, and its requests.
    second: u64,
    pending: f64,
}

impl TrafficDrop {
    /// Counts good requests that were reported in this second.
    pub(crate) fn count(&mut self, second: u64, good: u64) {
        if good > 0 {
            self.judge_until(second);
            self.pending += good as f64;
        }
    }

    /// The lack of requests in this second. Its `rate` is that of the missing ones, and it is certain if they
    /// had been coming for a while.
    pub(crate) fn incident(mut self, second: u64) -> Option<Incident> {
        self.judge_until(second);
        let (found, usual) = (self.found?, self.usual.good_rate());
        let lost = 1.0 - self.run.good_rate() / usual;
        Some(Incident {
            since: self.second - self.run.seconds as u64,
            found,
            last: second,
            is_certain: self.usual.seconds.round() >= super::BASELINE_SECONDS,
            share: lost,
            share_before: 0.0,
            lost,
            rate: usual * lost,
        })
    }

    fn judge_until(&mut self, second: u64) {
        if second > self.second && self.usual.good + self.pending > 0.0 {
            let good = std::mem::take(&mut self.pending);
            self.judge(Tally { seconds: 1.0, good, bad: 0.0, squares: [good.powi(2), 0.0] });
            self.judge(Tally { seconds: (second - self.second) as f64, ..Tally::default() });
        }
        self.second = self.second.max(second);
    }

    fn judge(&mut self, sample: Tally) {
        let (due, limit) = self.usual.deficit_terms();
        let deficit = self.deficit + due * sample.seconds - sample.good;
        if deficit >= limit {
            self.found.get_or_insert(self.second + ((limit - self.deficit) / due) as u64);
        }
        (self.deficit, self.run) = (deficit.clamp(0.0, limit), self.run.plus(sample));
        self.second += sample.seconds as u64;
        let has_become_usual = self.run.seconds > MAX_RISE_SECONDS as f64;
        if self.deficit == 0.0 || has_become_usual {
            let run = std::mem::take(&mut self.run);
            if self.found.take().is_none() || has_become_usual {
                self.usual = self.usual.plus(run).as_baseline();
            }
            self.deficit = 0.0;
        }
    }
}
