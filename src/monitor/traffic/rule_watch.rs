//! Runs the detectors of one rule, which watch its good responses and each symptom.
//!
//! Every finished request is either good or has one symptom. Each symptom is compared with the good
//! requests separately, so that one symptom from a scanner or from normal client behaviour does not
//! hide another.

use tradewind_model::ids::NodeId;
use tradewind_model::reports::latencies::Latencies;
use tradewind_model::reports::outcome_counts::{Outcomes, Symptom};

use super::arrival::ReceivedSummary;
use super::medians::Medians;
use crate::detector::{Detector, Incident, Norm, RECENT_BAD};
use crate::fault_locations::locator::Locator;

/// A rule with this share of slow requests is inherently slow, so further slow requests are not an
/// incident.
const USUALLY_SLOW_SHARE: f64 = 0.5;
/// The share of bad requests at which a rule is considered unserved, even if it has never done
/// better.
const PREVAILING_SHARE: f64 = 0.5;
const ABANDONED_NORM: Norm = Norm::Baseline { share: 0.2, delay: 15 };
/// The norm for symptoms that long polls and streams also cause.
const LONG_POLL_NORM: Norm = Norm::Baseline { share: 0.02, delay: 150 };

/// The symptoms that have a detector, each with its norm. Refusals are tracked by reason in the
/// `refusals` module instead.
const WATCHED: [(Symptom, Norm); 9] = [
    (Symptom::Slow, Norm::Baseline { share: USUALLY_SLOW_SHARE, delay: 0 }),
    (Symptom::Failed, Norm::Rare),
    (Symptom::Rejected, Norm::Usual),
    (Symptom::Cancelled, Norm::Usual),
    (Symptom::Abandoned, ABANDONED_NORM),
    (Symptom::AbandonedLate, LONG_POLL_NORM),
    (Symptom::Unfinished, LONG_POLL_NORM),
    (Symptom::Redirected, Norm::Usual),
    (Symptom::Empty, Norm::Usual),
];

#[derive(Clone, Debug)]
pub(crate) struct RuleWatch {
    detectors: [Detector; WATCHED.len()],
    /// Watches all symptoms together, regardless of the baseline.
    unserved: Detector,
    /// The recent outcomes, which show the prevailing symptom.
    recent: Outcomes,
    pub(crate) traffic_drop: Detector,
    pub(crate) locator: Locator,
    /// The first second with requests.
    pub(crate) first: u64,
    /// The last second with a good request.
    pub(crate) last_served: Option<u64>,
    /// The latency from each region.
    pub(crate) medians: Medians,
    /// The status of the last failure, or 0 if it had no status.
    pub(crate) failed_with: u16,
    /// The status of the last rejection, or 0 if it had no status.
    pub(crate) rejected_with: u16,
}

impl RuleWatch {
    pub(super) fn new(second: u64) -> RuleWatch {
        RuleWatch {
            detectors: WATCHED.map(|(_, norm)| Detector::new(norm)),
            unserved: Detector::new(Norm::Rare),
            recent: Outcomes::default(),
            traffic_drop: Detector::new(Norm::Steady),
            locator: Locator::default(),
            first: second,
            last_served: None,
            medians: Medians::default(),
            failed_with: 0,
            rejected_with: 0,
        }
    }

    /// Counts requests that have ended at a node.
    ///
    /// Skips the `unknown` symptoms, which a summary without details does not report. Otherwise a
    /// rule that has always had such a symptom would seem to break when the details return.
    pub(super) fn count(
        &mut self,
        second: u64,
        origin: (&NodeId, &str),
        ended: &Outcomes,
        unknown: &[Symptom],
    ) {
        // Feed the detector of each symptom, except that of `Slow`, which `count_latencies` feeds.
        let detectors = WATCHED.iter().zip(&mut self.detectors).skip(1);
        for ((symptom, _), detector) in detectors.filter(|((it, _), _)| !unknown.contains(it)) {
            // Leave 4xx responses out of the total, so that a scanner does not dilute a fault. Keep
            // them for failures, which are judged by a fixed share, because a 404 is the usual
            // answer of some services.
            let counts_rejections = matches!(symptom, Symptom::Failed | Symptom::Rejected);

            // Leave failures out of the total for these symptoms. Otherwise a service that always
            // redirects, for example, would show a rise in redirects when its outage ends.
            let is_answer =
                matches!(symptom, Symptom::Rejected | Symptom::Redirected | Symptom::Empty);
            let ignored = ended[Symptom::Refused]
                + if is_answer { ended[Symptom::Failed] } else { 0 }
                + if counts_rejections { 0 } else { ended[Symptom::Rejected] };
            detector.count(second, ended.requests.saturating_sub(ignored), ended[*symptom]);
        }

        // Track the good requests, and where the bad ones occur.
        let good = ended.requests.saturating_sub(ended.symptoms.iter().sum());
        self.unserved.count(second, ended.requests, ended.requests - good);
        self.traffic_drop.count(second, good, 0);
        for symptom in
            Symptom::ALL.into_iter().filter(|it| *it != Symptom::Slow && !unknown.contains(it))
        {
            self.locator.count(origin, symptom, good + ended[symptom], ended[symptom], second);
        }

        // Remember the latest outcomes, and let older ones fade.
        self.last_served = self.last_served.max((good > 0).then_some(second));
        if self.recent.requests as f64 > RECENT_BAD {
            self.recent =
                Outcomes::from_counts(&Vec::from_iter(self.recent.counts().map(|it| it / 2)));
        }
        self.recent.add(ended);
    }

    /// Counts the targets' responses as timely or slow, compared with the usual latency from the
    /// node's region.
    pub(super) fn count_latencies(&mut self, latencies: &Latencies, arrival: &ReceivedSummary<'_>) {
        let ReceivedSummary { node, region, region_name, second, .. } = *arrival;
        let all = latencies.count();
        let slow = self.medians.get(region).map_or(0, |it| latencies.above(it.noticed_from_ms()));
        self.detectors[0].count(second, all, slow);
        self.locator.count((node, region_name), Symptom::Slow, all, slow, second);
    }

    /// The last second with requests.
    pub(super) fn last_second(&self) -> u64 {
        self.unserved.last_second().max(self.detectors[0].last_second()).max(self.first)
    }

    pub(super) fn detectors(&self) -> impl Iterator<Item = (Symptom, &Detector)> {
        WATCHED.iter().map(|(symptom, _)| *symptom).zip(&self.detectors)
    }

    pub(super) fn detector_mut(&mut self, symptom: Symptom) -> Option<&mut Detector> {
        self.detectors.get_mut(WATCHED.iter().position(|(it, _)| *it == symptom)?)
    }

    /// Returns the incidents that are ongoing at `second`, each with its symptom.
    pub(crate) fn incidents(&self, second: u64) -> impl Iterator<Item = (Symptom, Incident)> {
        self.detectors().filter_map(move |(symptom, detector)| {
            let local = || {
                if symptom == Symptom::Failed { self.locator.local_failures(second) } else { None }
            };
            let incident = detector
                .incident(second)
                .or_else(|| self.locator.path_incident(symptom, second))
                .or_else(local)?;
            Some((symptom, incident))
        })
    }

    /// Whether the rule has lost its good requests, or gets mostly bad requests.
    pub(super) fn is_unserved(&self, second: u64) -> bool {
        self.traffic_drop.incident(second).is_some() || self.prevailing(second).is_some()
    }

    /// Returns the most frequent symptom if most requests are bad, even if they always have been.
    pub(crate) fn prevailing(&self, second: u64) -> Option<(Symptom, Incident)> {
        let incident =
            self.unserved.incident(second).filter(|it| it.is_lasting(PREVAILING_SHARE))?;
        Some((Symptom::ALL.into_iter().max_by_key(|symptom| self.recent[*symptom])?, incident))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The symptoms that are found when all responses become redirects, after five minutes in which
    /// the nodes did not know these symptoms.
    fn found_after(unknown: &[Symptom]) -> Vec<Symptom> {
        let good = Outcomes::from_counts(&[50]);
        let mut redirects = good;
        redirects[Symptom::Redirected] = 50;
        let node = NodeId::parse("a").unwrap();
        let mut watch = RuleWatch::new(0);
        (0..300).for_each(|second| watch.count(second, (&node, ""), &good, unknown));
        (300..420).for_each(|second| watch.count(second, (&node, ""), &redirects, &[]));
        watch.incidents(420).map(|(symptom, _)| symptom).collect()
    }

    #[test]
    fn symptom_that_was_unknown_does_not_trigger_incident() {
        assert_eq!(found_after(&Symptom::ALL[1..]), []);
        assert_eq!(found_after(&[]), [Symptom::Redirected]);
    }
}
