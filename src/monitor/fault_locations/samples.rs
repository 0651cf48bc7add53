//! Finds what the bad requests of one rule have in common, from the recent samples of one node.
//!
//! The result is reported when it changes, so the usual 404s of a healthy rule cost a few bytes a second.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use tradewind_model::moment::Moment;
use tradewind_model::reports::fault_locations::{
    Dimension, FaultLocation, RequestSample, Senders, Victims,
};
use tradewind_model::reports::outcome_counts::Symptom;

use super::contrast::LocationCounts;
use super::paths::PathHistories;
use super::victims::{COMMON_PART, Evidence, MIN_SHARE, REPEATS};
use crate::detector::{MIN_SILENCE, second};

const MAX_SAMPLES: usize = 600;
/// The maximum number of recent bad requests from which a symptom is examined.
const MAX_BAD: usize = 30;
/// The interval at which unchanged places are reported again. A symptom that has not occurred for
/// this long has ended.
pub(super) const REPEAT_SECONDS: u64 = 30;
/// A narrower value, such as a longer path prefix, is preferred if it has this share of the wider
/// value's bad requests.
const SIMILAR_PART: f64 = 0.9;

/// The last sampled requests of one rule.
#[derive(Clone, Debug, Default)]
pub(crate) struct RuleSamples {
    /// The samples with the second of each, oldest first.
    samples: VecDeque<(u64, RequestSample)>,
    paths: PathHistories,
    /// The second in which each reported symptom began.
    began: BTreeMap<Symptom, u64>,
    reported: Vec<FaultLocation>,
    reported_at: u64,
}

/// The samples that are examined for one symptom: its latest bad requests, and all other requests
/// since the oldest of them.
struct SymptomWindow<'a> {
    symptom: Symptom,
    samples: Vec<&'a RequestSample>,
    bad: usize,
    /// How many of the bad requests are from the last `REPEAT_SECONDS`.
    recent: usize,
    /// The second in which the symptom began.
    began: u64,
    senders: Option<Senders>,
    victims: Option<Victims>,
}

impl RuleSamples {
    /// Learns the paths of a rule whose bad requests are not being examined. Returns the places if
    /// they have to be reported.
    pub(super) fn learn(
        &mut self,
        new: &[RequestSample],
        now: Moment,
    ) -> Option<Vec<FaultLocation>> {
        self.samples = VecDeque::new();
        self.began.clear();
        for sample in new {
            self.paths.count(sample, second(now));
        }

        if new.is_empty() && self.reported.is_empty() {
            return None;
        }
        self.report(Vec::new(), second(now))
    }

    /// Adds the requests since the last summary, and returns the places if they have to be reported.
    pub(crate) fn update(
        &mut self,
        new: Vec<RequestSample>,
        now: Moment,
    ) -> Option<Vec<FaultLocation>> {
        let second = second(now);
        for sample in &new {
            self.paths.count(sample, second);
        }

        let has_news = new.iter().any(|it| it.symptom.is_some() || !self.reported.is_empty());
        self.samples.extend(new.into_iter().map(|sample| (second, sample)));
        self.samples.drain(..self.samples.len().saturating_sub(MAX_SAMPLES));
        if !has_news && !self.is_due(second) && self.paths.broken(second).is_empty() {
            return None;
        }

        let mut locations = Vec::new();
        let mut began = BTreeMap::new();
        for window in Symptom::ALL.into_iter().filter_map(|symptom| self.window(symptom, second)) {
            let found = window.locations(self.began.contains_key(&window.symptom));
            began.extend(found.first().map(|_| (window.symptom, window.began)));
            locations.extend(found);
        }
        self.began = began;
        self.report(locations, second)
    }

    fn is_due(&self, second: u64) -> bool {
        !self.reported.is_empty() && second >= self.reported_at + REPEAT_SECONDS
    }

    fn report(
        &mut self,
        mut locations: Vec<FaultLocation>,
        second: u64,
    ) -> Option<Vec<FaultLocation>> {
        locations.extend(self.paths.broken(second));
        if locations == self.reported && !self.is_due(second) {
            return None;
        }

        self.reported.clone_from(&locations);
        self.reported_at = second;
        Some(locations)
    }

    fn window(&self, symptom: Symptom, second: u64) -> Option<SymptomWindow<'_>> {
        let all = self.samples.iter().enumerate().rev();
        let bad: Vec<(usize, u64)> = all
            .filter(|(_, (_, it))| it.symptom == Some(symptom))
            .map(|(index, (at, _))| (index, *at))
            .take(MAX_BAD)
            .collect();

        // Use older bad requests only if there are too few recent ones. On a quiet rule, they may
        // date from long before this fault.
        let recent = bad.iter().filter(|(_, at)| at + REPEAT_SECONDS >= second).count();
        if recent == 0 || bad.len() < REPEATS {
            return None;
        }
        let latest = &bad[..recent.max(REPEATS + 1).min(bad.len())];
        let (first, began) = *latest.last()?;

        // Compare the whole incident with the history, if that began before the incident.
        let began = self.began.get(&symptom).map_or(began, |known| began.min(*known));
        let incident = &bad[..bad.partition_point(|(_, at)| *at >= began)];
        let has_history = self.paths.has_served_by(began.saturating_sub(MIN_SILENCE / 2));
        let incident = has_history.then(|| self.evidence(incident, began));
        let is_shared = incident.as_ref().is_some_and(|it| it.is_of_shared_addresses(&self.paths));
        Some(SymptomWindow {
            symptom,
            samples: self.samples.range(first..).map(|(_, it)| it).collect(),
            bad: latest.len(),
            recent,
            began,
            senders: is_shared
                .then_some(Senders::Many)
                .or_else(|| self.evidence(latest, began).senders()),
            victims: incident.and_then(|it| it.victims(&self.paths)),
        })
    }

    /// Collects the samples at the indexes in `bad`, and the good ones since the symptom began.
    fn evidence(&self, bad: &[(usize, u64)], began: u64) -> Evidence<'_> {
        let later = self.samples.iter().skip_while(|(at, it)| *at < began || it.symptom.is_none());
        let since_then = later.map(|(_, sample)| sample);
        Evidence {
            bad: bad.iter().map(|(index, _)| &self.samples[*index].1).collect(),
            good: since_then.filter(|it| it.symptom.is_none()).collect(),
        }
    }
}

impl SymptomWindow<'_> {
    fn locations(&self, was_reported: bool) -> Vec<FaultLocation> {
        // Ignore a rare symptom, unless requests fail. A reported symptom needs only half the share.
        let min_share = if was_reported { MIN_SHARE / 2.0 } else { MIN_SHARE };
        let is_frequent = self.bad as f64 >= self.samples.len() as f64 * min_share;
        if !is_frequent && self.symptom != Symptom::Failed {
            return Vec::new();
        }

        // Find the path, host, tenant, replica and target that stand out.
        let dimensions = [
            Dimension::Path,
            Dimension::Host,
            Dimension::Tenant,
            Dimension::Replica,
            Dimension::Target,
        ];
        let mut locations: Vec<FaultLocation> =
            dimensions.into_iter().filter_map(|it| self.outlier(it)).collect();
        locations.extend(self.unlisted());
        if locations.is_empty() && !is_frequent {
            return locations;
        }

        // Add who sent the bad requests, and whether such requests used to be served.
        let verdicts = [
            self.senders.map(|it| (Dimension::Client, it.as_str())),
            self.victims.map(|it| (Dimension::Victims, it.as_str())),
        ];
        for (dimension, value) in verdicts.into_iter().flatten() {
            locations.push(FaultLocation {
                symptom: self.symptom,
                dimension,
                value: value.to_owned(),
                is_mostly_bad: false,
            });
        }

        // Add the commonest status and filter, and the network if its clients seem to be the cause.
        let is_of_clients = matches!(self.symptom, Symptom::Refused | Symptom::Rejected)
            || self.senders == Some(Senders::OneAmongOthers);
        for dimension in [Dimension::Status, Dimension::Filter, Dimension::Network] {
            let Some((value, count)) = self.commonest(dimension) else { continue };
            if dimension != Dimension::Network
                || is_of_clients && count >= self.bad as f64 * COMMON_PART
            {
                locations.push(FaultLocation {
                    symptom: self.symptom,
                    dimension,
                    value,
                    is_mostly_bad: false,
                });
            }
        }

        locations
    }

    /// A name without an internal rule, if such names explain most bad requests. It is the first in
    /// alphabetical order, so that nodes agree on it.
    fn unlisted(&self) -> Option<FaultLocation> {
        let bad = self.samples.iter().filter(|it| self.is_bad(it));
        let names = Vec::from_iter(bad.filter_map(|it| it.unlisted.as_ref()));
        let first = names.iter().min()?;

        (names.len() as f64 >= self.bad as f64 * COMMON_PART).then(|| FaultLocation {
            symptom: self.symptom,
            dimension: Dimension::Unlisted,
            value: (*first).clone(),
            is_mostly_bad: true,
        })
    }

    fn is_bad(&self, sample: &RequestSample) -> bool {
        sample.symptom == Some(self.symptom)
    }

    /// Returns the value of `dimension` with the most bad requests, and the number of those
    /// requests.
    fn commonest(&self, dimension: Dimension) -> Option<(String, f64)> {
        let mut counts: BTreeMap<(usize, String), f64> = BTreeMap::new();
        for sample in self.samples.iter().filter(|it| self.is_bad(it)) {
            for key in values(sample, dimension).into_iter().enumerate() {
                *counts.entry(key).or_default() += 1.0;
            }
        }

        let most = counts.values().copied().fold(0.0, f64::max);
        let ((_, value), count) =
            counts.into_iter().rfind(|(_, count)| *count >= most * SIMILAR_PART)?;
        Some((value, count))
    }

    fn outlier(&self, dimension: Dimension) -> Option<FaultLocation> {
        let (value, _) = self.commonest(dimension)?;

        let mut own = LocationCounts::default();
        let mut peers = LocationCounts::default();
        let mut good_in_a_row = 0.0;
        for sample in &self.samples {
            let one = LocationCounts { requests: 1.0, bad: f64::from(self.is_bad(sample)) };
            let values = values(sample, dimension);
            if values.contains(&value) {
                own = own.plus(one);
                good_in_a_row = if self.is_bad(sample) { 0.0 } else { good_in_a_row + 1.0 };
            } else if !values.is_empty() && (self.is_bad(sample) || sample.symptom.is_none()) {
                peers = peers.plus(one);
            }
        }

        let mut recent = self.samples.iter().rev().filter(|it| self.is_bad(it)).take(self.recent);
        let is_location = recent.any(|it| values(it, dimension).contains(&value))
            && own.stands_out(peers, self.bad as f64)
            && !own.has_recovered(good_in_a_row);

        is_location.then(|| FaultLocation {
            symptom: self.symptom,
            dimension,
            value,
            is_mostly_bad: own.share() >= 0.5,
        })
    }
}

/// The values that a request has in a dimension, the widest first.
fn values(sample: &RequestSample, dimension: Dimension) -> Vec<String> {
    let RequestSample { path, host, client, target, replica, filter, status, .. } = sample;
    match dimension {
        Dimension::Path => {
            let prefixes = path.match_indices([' ', '/']).map(|(at, _)| &path[..at]);
            prefixes
                .chain([path.as_str()])
                .filter(|it| !it.ends_with(' '))
                .map(str::to_owned)
                .collect()
        }
        Dimension::Replica => Vec::from_iter(
            target.as_ref().zip(*replica).map(|(url, address)| format!("{address} of {url}")),
        ),
        Dimension::Target => Vec::from_iter(target.clone()),
        Dimension::Status => vec![if *status >= 300 { *status } else { 0 }.to_string()],
        Dimension::Filter => Vec::from_iter(filter.map(str::to_owned)),
        Dimension::Network => match client.to_canonical() {
            IpAddr::V4(it) => [16, 24]
                .map(|bits| format!("{}/{bits}", it & Ipv4Addr::from_bits(!0 << (32 - bits))))
                .into(),
            IpAddr::V6(it) => [32, 48]
                .map(|bits| format!("{}/{bits}", it & Ipv6Addr::from_bits(!0 << (128 - bits))))
                .into(),
        },
        Dimension::Host => vec![host.clone()],
        Dimension::Tenant => Vec::from_iter(sample.tenant.as_deref().map(str::to_owned)),
        Dimension::Node
        | Dimension::Region
        | Dimension::Unlisted
        | Dimension::Client
        | Dimension::BrokenPath
        | Dimension::Victims => Vec::new(),
    }
}
