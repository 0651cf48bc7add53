//! Locates the bad requests of one rule across the fleet.
//!
//! The locator stores nothing for a rule without bad requests. It only tracks nodes and regions
//! with a noticeable share of the bad requests, so memory does not grow with the number of nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use tradewind_model::ids::NodeId;
use tradewind_model::network::{Network, is_private};
use tradewind_model::reports::fault_locations::{Dimension, FaultLocation, Senders, Victims};
use tradewind_model::reports::outcome_counts::Symptom;
use tradewind_model::rule::target::TargetAddress;

use super::contrast::{FAILING_SHARE, LocationCounts};
use super::samples::REPEAT_SECONDS;
use crate::detector::harm::Harm;
use crate::detector::{Incident, MIN_BASELINE, MIN_SILENCE, RECENT_BAD, moment};

/// The additional decay factor per second while there are many bad requests.
const FAST_DECAY: f64 = 0.8;
/// The decay factor per second that always applies to the counts.
const SLOW_DECAY: f64 = 0.97;
/// A node or region with a smaller share of all bad requests is forgotten.
const MIN_PART: f64 = 0.02;
/// Counts are forgotten once their bad requests have decayed below this number.
const MIN_BAD: f64 = 0.3;
/// The maximum number of nodes whose reports on the location of bad requests are kept.
const MAX_REPORTERS: usize = 16;
/// A failing path is an error once this share of the rule's requests fails.
const ERROR_SHARE: f64 = 0.01;
/// Failures are considered over once this many expected failures have not occurred.
const MISSED_FAILURES: f64 = 2.0;

#[derive(Clone, Debug, Default)]
pub(crate) struct Locator {
    splits: BTreeMap<Symptom, Split>,
    /// For each node, the second of its last report and the fault locations in that report.
    reporters: BTreeMap<NodeId, (u64, Vec<FaultLocation>)>,
    /// The second since which nodes have reported a path or host at which most requests fail.
    path_fails_since: Option<u64>,
    /// For each symptom, the second since which nodes have reported a broken path.
    broken_since: BTreeMap<Symptom, u64>,
}

/// The attributes that the requests with one symptom have in common, such as a path or a node.
#[derive(Debug, Default)]
pub(crate) struct SymptomLocation<'a> {
    values: BTreeMap<Dimension, &'a str>,
    /// The share of requests with the symptom at the node or region that stands out, if any.
    pub(crate) share: Option<f64>,
    /// Whether such requests used to be served. `None` if the nodes lack the history to tell.
    pub(crate) victims: Option<Victims>,
}

/// The recent counts for one symptom, in total and split by node and region.
#[derive(Clone, Debug, Default)]
struct Split {
    all: SplitPart,
    /// The counts as `[by node, by region]`.
    parts: [BTreeMap<String, SplitPart>; 2],
    /// The last second with requests.
    second: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct SplitPart {
    counts: LocationCounts,
    /// The counts of the whole rule before this part's first bad request. They are excluded when
    /// the part is compared with its peers.
    before: LocationCounts,
    /// The time that `counts` covers.
    seconds: f64,
    /// The first second with a bad request.
    since: u64,
    /// The last second with a bad request.
    last: u64,
    good_in_a_row: f64,
    /// The number of bad requests, without decay.
    bad: f64,
    /// The number of seconds with a bad request.
    active_seconds: u32,
}

impl Locator {
    /// Counts the requests of a node. `origin` is the node and its region.
    pub(crate) fn count(
        &mut self,
        origin: (&NodeId, &str),
        symptom: Symptom,
        requests: u64,
        bad: u64,
        second: u64,
    ) {
        if bad > 0 {
            self.splits.entry(symptom).or_insert_with(|| Split { second, ..Split::default() });
        }
        let Some(split) = self.splits.get_mut(&symptom) else { return };

        split.count(
            origin,
            LocationCounts { requests: requests.max(bad) as f64, bad: bad as f64 },
            second,
        );
        if split.all.counts.bad < MIN_BAD && self.broken_path(symptom, second).is_none() {
            self.splits.remove(&symptom);
        }
    }

    /// Records the paths, targets and other places at which a node has found its bad requests.
    pub(crate) fn record_locations(
        &mut self,
        node: &NodeId,
        locations: &[FaultLocation],
        second: u64,
    ) {
        self.reporters.retain(|other, (heard, _)| other != node && is_current(*heard, second));
        if !locations.is_empty() && self.reporters.len() < MAX_REPORTERS {
            self.reporters.insert(node.clone(), (second, locations.to_vec()));
        }

        self.path_fails_since =
            self.has_failing_path(second).then(|| self.path_fails_since.unwrap_or(second));

        let broken = self.locations(second).filter(|it| it.dimension == Dimension::BrokenPath);
        self.broken_since = broken
            .map(|it| (it.symptom, *self.broken_since.get(&it.symptom).unwrap_or(&second)))
            .collect();
    }

    /// Returns a path that used to work, and now has this symptom for all of its callers at some
    /// node.
    pub(crate) fn broken_path(&self, symptom: Symptom, second: u64) -> Option<&str> {
        self.reported(symptom, second)
            .find(|it| it.dimension == Dimension::BrokenPath)
            .map(|it| &*it.value)
    }

    /// Returns the incident of a broken path, however few requests the path has. The incident is
    /// certain only for `Symptom::Failed`.
    pub(crate) fn path_incident(&self, symptom: Symptom, second: u64) -> Option<Incident> {
        let since = *self.broken_since.get(&symptom)?;
        self.broken_path(symptom, second)?;
        let all = &self.splits.get(&symptom)?.all;

        (all.last >= since + MIN_SILENCE / 2)
            .then(|| all.incident(since, all.counts.share(), symptom == Symptom::Failed))
    }

    pub(crate) fn locate(&self, symptom: Symptom, second: u64) -> SymptomLocation<'_> {
        // Keep the places that a majority of the reporting nodes agree on.
        let mut votes: BTreeMap<(Dimension, &str), usize> = BTreeMap::new();
        for location in self.reported(symptom, second) {
            *votes.entry((location.dimension, &location.value)).or_default() += 1;
        }

        let voters =
            self.reported(symptom, second).filter(|it| it.dimension == Dimension::Status).count();
        let agreed =
            votes.into_iter().filter(|(_, count)| count * 2 > voters).map(|(location, _)| location);
        let mut location =
            SymptomLocation { values: agreed.collect(), ..SymptomLocation::default() };

        // Blame a single client only if all nodes do. They may disagree on whether other clients
        // were served, because only some nodes have had any.
        let senders: Vec<_> = self
            .reported(symptom, second)
            .filter(|it| it.dimension == Dimension::Client && it.value != Senders::Many.as_str())
            .collect();
        if location.senders() != Some(Senders::Many) {
            location.values.remove(&Dimension::Client);
        }
        if senders.len() == voters
            && let Some(first) = senders.iter().min_by_key(|it| Senders::parse(&it.value))
        {
            location.values.insert(Dimension::Client, &first.value);
        }

        location.values.remove(&Dimension::Victims);
        location.victims = self.victims(symptom, second);

        // Blame a node or region only if nothing about the requests stands out. A failing path,
        // host, tenant or cell may be requested at only one node.
        if location.path_or_host().is_none()
            && location.first_of([Dimension::Tenant, Dimension::Unlisted]).is_none()
            && let Some((dimension, name, part)) = self.splits.get(&symptom).and_then(Split::origin)
        {
            location.values.insert(dimension, name);
            location.share = Some(part.counts.share());
        }
        location
    }

    /// Combines the verdicts of the nodes. Regular victims at one node are enough. Strays explain
    /// the symptom unless a node without a verdict sees many clients with it.
    fn victims(&self, symptom: Symptom, second: u64) -> Option<Victims> {
        let current = self.reporters.values().filter(|(heard, _)| is_current(*heard, second));
        let mut verdict = None;
        let mut is_doubted = false;
        for (_, locations) in current {
            let value = |dimension| {
                let found =
                    locations.iter().find(|it| (it.symptom, it.dimension) == (symptom, dimension));
                found.map(|it| it.value.as_str())
            };
            match value(Dimension::Victims).and_then(Victims::parse) {
                Some(Victims::Regular) => return Some(Victims::Regular),
                Some(Victims::Stray) => verdict = Some(Victims::Stray),
                None => is_doubted |= value(Dimension::Client) == Some(Senders::Many.as_str()),
            }
        }
        verdict.filter(|_| !is_doubted)
    }

    /// Returns an incident if one node, region or path keeps failing, even if the failures are a
    /// small share of the rule's requests.
    pub(crate) fn local_failures(&self, second: u64) -> Option<Incident> {
        let split = self.splits.get(&Symptom::Failed)?;
        let share = split.all.counts.share();
        let origin = split.origin().filter(|(.., part)| part.counts.share() >= FAILING_SHARE);
        let (part, since) = match origin {
            Some((.., part)) => (part, part.since),
            None if self.has_failing_path(second) => (&split.all, self.path_fails_since?),
            None => return None,
        };

        let rate = part.counts.bad / part.seconds;
        let location = self.locate(Symptom::Failed, second);
        let is_of_one_client = location.value(Dimension::Network).is_some()
            && location.victims != Some(Victims::Regular);
        let is_going_on = second <= part.last + MIN_SILENCE + (MISSED_FAILURES / rate) as u64;
        let has_lasted = part.last >= since + MIN_SILENCE
            && (origin.is_none() || part.counts.bad >= MIN_BASELINE);
        let is_certain = !is_of_one_client && (origin.is_some() || share >= ERROR_SHARE);

        (is_going_on && has_lasted).then(|| part.incident(since, share, is_certain))
    }

    fn has_failing_path(&self, second: u64) -> bool {
        self.reported(Symptom::Failed, second).any(|it| {
            matches!(it.dimension, Dimension::Path | Dimension::Host | Dimension::Unlisted)
                && it.is_mostly_bad
        })
    }

    fn reported(&self, symptom: Symptom, second: u64) -> impl Iterator<Item = &FaultLocation> {
        self.locations(second).filter(move |location| location.symptom == symptom)
    }

    /// The fault locations that nodes have reported recently.
    pub(crate) fn locations(&self, second: u64) -> impl Iterator<Item = &FaultLocation> {
        let current = self.reporters.values().filter(move |(heard, _)| is_current(*heard, second));
        current.flat_map(|(_, locations)| locations)
    }
}

fn is_current(heard: u64, second: u64) -> bool {
    second <= heard + REPEAT_SECONDS + MIN_SILENCE
}

impl<'a> SymptomLocation<'a> {
    pub(crate) fn value(&self, dimension: Dimension) -> Option<&'a str> {
        self.values.get(&dimension).copied()
    }

    /// The node or region that stands out, such as `node iad1` or `region iad`.
    pub(crate) fn origin(&self) -> Option<String> {
        self.first_of([Dimension::Node, Dimension::Region])
    }

    /// The target or replica that stands out, such as `target http://web` or `replica 10.0.0.7 of
    /// http://web`.
    pub(crate) fn server(&self) -> Option<String> {
        self.first_of([Dimension::Replica, Dimension::Target])
    }

    /// The path, or else the host, to which the symptom is limited.
    pub(crate) fn path_or_host(&self) -> Option<&'a str> {
        self.value(Dimension::Path).or(self.value(Dimension::Host))
    }

    pub(crate) fn senders(&self) -> Option<Senders> {
        Senders::parse(self.value(Dimension::Client)?)
    }

    /// Whether most of the bad requests come from one public network. A private network does not
    /// identify the clients, because it may be that of a load balancer.
    pub(crate) fn is_of_one_public_network(&self) -> bool {
        let network = self.value(Dimension::Network).and_then(Network::parse);
        network.is_some_and(|network| !is_private(network.bounds()[0]))
    }

    /// Describes the location for the text of a problem. Omits a target that is already in `named`.
    pub(crate) fn clauses(&self, named: &[&TargetAddress]) -> Vec<String> {
        let is_named = self.value(Dimension::Replica).is_none()
            && self
                .value(Dimension::Target)
                .is_some_and(|url| named.iter().any(|it| it.to_string() == url));
        let host = self.value(Dimension::Host);
        let tenant = self.value(Dimension::Tenant).filter(|tenant| Some(*tenant) != host);
        let locations = [
            tenant.map(|tenant| format!("for tenant {tenant}")),
            host.map(|host| format!("for host {host}")),
            self.value(Dimension::Path).map(|path| format!("for {path}")),
            self.origin().map(|origin| format!("at {origin}")),
            if is_named { None } else { self.server().map(|server| format!("at {server}")) },
        ];
        let locations: Vec<String> = locations.into_iter().flatten().collect();

        let only = (!locations.is_empty()).then(|| format!("only {}", locations.join(", ")));
        only.into_iter()
            .chain(self.value(Dimension::Network).map(|it| format!("most come from {it}")))
            .collect()
    }

    fn first_of(&self, dimensions: [Dimension; 2]) -> Option<String> {
        dimensions.into_iter().find_map(|it| Some(format!("{} {}", it.as_str(), self.value(it)?)))
    }
}

impl Split {
    fn count(&mut self, (node, region): (&NodeId, &str), new: LocationCounts, second: u64) {
        self.decay_until(second);

        for (parts, name) in self.parts.iter_mut().zip([node.as_str(), region]) {
            if new.bad > 0.0 && !name.is_empty() && !parts.contains_key(name) {
                parts.insert(
                    name.to_owned(),
                    SplitPart { before: self.all.counts, since: second, ..SplitPart::default() },
                );
            }
            if let Some(part) = parts.get_mut(name) {
                part.count(new, second);
            }
        }

        self.all.count(new, second);
    }

    fn decay_until(&mut self, second: u64) {
        if second <= self.second {
            return;
        }

        let seconds = (second - std::mem::replace(&mut self.second, second)) as f64;
        let surplus = (RECENT_BAD / self.all.counts.bad).clamp(FAST_DECAY.powf(seconds), 1.0);
        let factor = surplus * SLOW_DECAY.powf(seconds);
        self.all.decay(factor, seconds);

        let least = (self.all.counts.bad * MIN_PART).max(MIN_BAD);
        for parts in &mut self.parts {
            for part in parts.values_mut() {
                part.decay(factor, seconds);
            }
            parts.retain(|_, part| {
                part.counts.bad >= least && !part.counts.has_recovered(part.good_in_a_row)
            });
        }
    }

    /// The node that stands out, or else the region.
    fn origin(&self) -> Option<(Dimension, &str, &SplitPart)> {
        let all = self.all.counts;
        let stands_out = |part: &SplitPart| {
            part.counts.stands_out(all.minus(part.before).minus(part.counts), all.bad)
        };

        [Dimension::Node, Dimension::Region].into_iter().zip(&self.parts).find_map(
            |(dimension, parts)| {
                let (name, part) = parts.iter().find(|(_, part)| stands_out(part))?;
                Some((dimension, name.as_str(), part))
            },
        )
    }
}

impl SplitPart {
    fn incident(&self, since: u64, share: f64, is_certain: bool) -> Incident {
        let harm = Harm {
            requests: self.bad,
            active_seconds: self.active_seconds,
            duration: Duration::from_secs(self.last.saturating_sub(since)),
            last: moment(self.last),
            is_of_strays: false,
        };

        Incident {
            since,
            found: since + MIN_SILENCE,
            last: self.last,
            is_certain,
            share,
            share_before: 0.0,
            lost: share,
            is_resumed: false,
            rate: self.counts.bad / self.seconds,
            harm,
            is_additional: false,
        }
    }

    fn count(&mut self, new: LocationCounts, second: u64) {
        self.counts = self.counts.plus(new);
        self.seconds = self.seconds.max(1.0);
        self.good_in_a_row += new.requests;

        if new.bad > 0.0 {
            self.bad += new.bad;
            self.active_seconds += u32::from(self.last < second);
            self.last = second;
            self.good_in_a_row = 0.0;
        }
    }

    fn decay(&mut self, factor: f64, seconds: f64) {
        self.counts = self.counts.times(factor);
        self.before = self.before.times(factor);
        self.good_in_a_row *= factor;
        self.seconds = self.seconds * factor + seconds;
    }
}
