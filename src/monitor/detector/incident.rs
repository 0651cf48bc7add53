//! An incident that a detector has found, and the questions that decide how serious it is.

use std::ops::RangeInclusive;

use tradewind_model::moment::Moment;

use super::harm::Harm;
use super::{
    MAX_BASELINE_SECONDS, MAX_SCAN_SECONDS, MIN_BASELINE, MIN_SILENCE, RECENT_BAD,
    SUSPICION_SECONDS, moment,
};

/// The threshold at which bad requests have replaced the good ones. This share of the good requests
/// must be lost, and this share of all requests must be bad.
const REPLACED_SHARE: f64 = 0.5;
/// The time in which a change reaches all nodes, and their reports arrive.
const SETTLING_SECONDS: u64 = 10;

/// An ongoing period in which too many requests are bad.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Incident {
    /// The second in which the incident began.
    pub(crate) since: u64,
    /// The second in which the incident was detected.
    pub(crate) found: u64,
    /// The last second with a bad request.
    pub(crate) last: u64,
    /// Whether good requests have certainly turned into bad ones. If false, the bad requests may be
    /// additional traffic.
    pub(crate) is_certain: bool,
    pub(crate) share: f64,
    pub(crate) share_before: f64,
    /// The share of the usual good requests that is missing.
    pub(crate) lost: f64,
    /// Bad requests per second.
    pub(crate) rate: f64,
    /// Whether the incident began before this process started.
    pub(crate) is_resumed: bool,
    pub(crate) harm: Harm,
    /// Whether there are too many bad requests for them to come from the usual clients.
    pub(crate) is_additional: bool,
}

impl Incident {
    pub(crate) fn began(&self) -> Moment {
        moment(self.since)
    }

    /// Returns the total bad requests per second of several incidents, and their share as a phrase
    /// such as `40 % of the` or `all`.
    pub(crate) fn together(all: &[Incident]) -> (f64, String) {
        let rate: f64 = all.iter().map(|it| it.rate).sum();
        let percent = 100.0 * Incident::common_share(all);
        let part = match percent {
            99.5.. => "all".to_owned(),
            ..1.0 => "under 1 % of".to_owned(),
            _ => format!("{percent:.0} % of"),
        };
        (rate, part)
    }

    /// The combined share of bad requests of several incidents.
    pub(crate) fn common_share(all: &[Incident]) -> f64 {
        let requests: f64 = all.iter().map(|it| it.rate / it.share).sum();
        all.iter().map(|it| it.rate).sum::<f64>() / requests
    }

    /// The range of seconds in which a change may have caused the incident, if requests go wrong
    /// only after `delay` seconds.
    pub(crate) fn cause_period(&self, delay: u64) -> RangeInclusive<u64> {
        // Look further back, because good requests may have masked the first few bad ones.
        let unnoticed = (MIN_BASELINE / self.rate).min(MAX_BASELINE_SECONDS) as u64;
        self.since.saturating_sub(SETTLING_SECONDS + delay + unnoticed)..=self.found
    }

    /// Whether bad requests have suddenly replaced most good ones. A gradual change may only mean
    /// that clients left while a scanner was active.
    pub(crate) fn is_collapse(&self) -> bool {
        let is_sudden =
            (self.found - self.since) as f64 <= SUSPICION_SECONDS + RECENT_BAD / self.rate;
        self.is_certain
            && self.lost >= REPLACED_SHARE
            && self.is_lasting(REPLACED_SHARE)
            && is_sudden
    }

    /// Whether good requests have certainly turned into bad ones for at least `MIN_SILENCE`
    /// seconds.
    pub(crate) fn is_lasting_loss(&self) -> bool {
        self.is_certain && self.last >= self.since + MIN_SILENCE
    }

    /// Whether the bad requests have been absent for longer than their rate explains.
    pub(crate) fn has_paused(&self, second: u64) -> bool {
        second.saturating_sub(self.last + 2 * MIN_SILENCE) as f64 > RECENT_BAD / self.rate
    }

    /// Whether the incident has lasted longer than a typical scan.
    pub(crate) fn outlasts_scanners(&self) -> bool {
        self.is_resumed || self.last > self.since + MAX_SCAN_SECONDS
    }

    /// Whether the incident has lasted for a while, and at least `share` of the recent requests are
    /// bad.
    pub(crate) fn is_lasting(&self, share: f64) -> bool {
        self.share >= share && self.last >= self.since + MIN_SILENCE / 2
    }
}
