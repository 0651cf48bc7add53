//! Detects a drop in traffic, for a detector with `Norm::Steady`.
//!
//! Instead of a CUSUM score, the detector tracks a deficit: by how many good requests the traffic
//! falls short of half its usual rate. The baseline is only updated while there is no deficit.

use super::harm::Harm;
use super::{BASELINE_SECONDS, Detector, Incident, MAX_RISE_SECONDS, RequestTally};

impl Detector {
    /// Returns the current drop in traffic as an incident, whose `rate` is that of the missing
    /// requests. The incident is certain if the baseline covers at least `BASELINE_SECONDS`.
    pub(super) fn loss(mut self, second: u64) -> Option<Incident> {
        self.judge_loss_until(second);

        let found = self.loss_found?;
        let usual = self.usual.good_rate();
        let lost = 1.0 - self.in_deficit.good_rate() / usual;

        Some(Incident {
            since: self.second - self.in_deficit.seconds as u64,
            found,
            last: second,
            is_certain: self.usual.seconds.round() >= BASELINE_SECONDS,
            share: lost,
            share_before: 0.0,
            lost,
            rate: usual * lost,
            is_resumed: false,
            is_additional: false,
            harm: Harm::default(),
        })
    }

    pub(super) fn judge_loss_until(&mut self, second: u64) {
        if second > self.second && self.usual.good + self.pending.good > 0.0 {
            let good = std::mem::take(&mut self.pending.good);
            self.judge_loss(RequestTally {
                seconds: 1.0,
                good,
                bad: 0.0,
                squares: [good.powi(2), 0.0],
            });
            self.judge_loss(RequestTally {
                seconds: (second - self.second) as f64,
                ..RequestTally::default()
            });
        }
        self.second = self.second.max(second);
    }

    fn judge_loss(&mut self, sample: RequestTally) {
        let (due, limit) = self.usual.deficit_terms();
        let seconds_to_limit = (limit - self.deficit) / due;
        let ended = self.add_to_deficit(sample);

        if self.deficit >= limit {
            self.loss_found.get_or_insert(self.second + seconds_to_limit as u64);
            self.deficit = limit;
        }
        self.second += sample.seconds as u64;

        if self.in_deficit.seconds > MAX_RISE_SECONDS as f64 {
            self.usual = self.usual.plus(std::mem::take(&mut self.in_deficit)).as_baseline();
            self.deficit = 0.0;
            self.loss_found = None;
        } else if let Some(ended) = ended
            && self.loss_found.take().is_none()
        {
            self.usual = self.usual.plus(ended).as_baseline();
        }
    }
}
