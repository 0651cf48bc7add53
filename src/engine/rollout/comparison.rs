//! Whether the requests of a new version are worse than they would be with the old one.
//!
//! Compares how responses ended, and how long they took: with the same nodes before the rollout,
//! and with what happens to the old version now. Each share has a tolerance, and counts as worse
//! once the counts speak against its being within it (`evidence`). docs/guides/rollouts.md states
//! the same rules with the same numbers.

use tradewind_model::latencies::{BUCKETS, Latencies};
use tradewind_model::traffic::{Figures, share};

use super::evidence::{Part, against};
use super::figures::{Group, Groups, Others, Single};

/// What is known about a new version. The worst is the greatest.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// Nothing speaks against it.
    Fine,
    /// It may be worse, for this reason: a few more requests will tell.
    Unclear(String),
    /// It is worse, for this reason.
    Worse(String),
}

/// Why a new version is worse, for people; none where it is not, or too little is known.
pub fn worse(groups: &Groups) -> Option<String> {
    match judge(groups, 1, true) {
        Verdict::Worse(why) => Some(why),
        Verdict::Fine | Verdict::Unclear(_) => slower(groups),
    }
}

/// Judges by how responses ended. With so many `rules` judged at once, each may be wrong less often.
///
/// No node decides alone where others contradict it: one with which the others of its region disagree
/// is left out, also while they may still do so, unless it is `late`. If one has most of the requests,
/// the others count by themselves, too.
pub fn judge(groups: &Groups, rules: usize, late: bool) -> Verdict {
    let Groups { new, old, worst, busiest, .. } = groups;
    let all_nodes = |group: &Group| compare(group, old, &nodes(group.nodes), rules);
    let (mut all, mut found) = (new.clone(), Verdict::Fine);
    if let Some(one) = worst.as_deref() {
        // It was chosen among all of them.
        let alone = compare(&one.group(), old, one.node.as_str(), rules * new.nodes);
        match one.others {
            Others::Agree => found = alone,
            Others::Silent if late => found = alone,
            Others::Silent => {
                all.remove(one);
                found = match alone {
                    Verdict::Worse(why) => Verdict::Unclear(why),
                    other => other,
                };
            }
            Others::Disagree => all.remove(one),
        }
    }
    found = found.max(all_nodes(&all));
    let is_left_out = |one: &Single| all.now.requests.answered < one.now.requests.answered;
    if let Some(busiest) = busiest.as_deref().filter(|one| !is_left_out(one)) {
        all.remove(busiest);
        found = found.max(all_nodes(&all));
    }
    found
}

/// A share of all requests that must not rise.
struct Measure {
    /// The part and the whole, by the measure of what is usual.
    count: fn(&Figures, &Figures) -> Part,
    /// For people.
    what: &'static str,
    /// So much may be added,
    more: f64,
    /// and this part of what was there before.
    relative: f64,
    /// What is tolerated if there is nothing to compare.
    alone: Option<f64>,
}

const MEASURES: [Measure; 5] = [
    Measure {
        count: |of, _| (of.requests.failed, of.requests.answered),
        what: "requests failed",
        more: 0.01,
        relative: 0.5,
        alone: Some(0.05),
    },
    Measure {
        count: |of, _| (of.responses.broken(), of.responses.count()),
        what: "responses broke off",
        more: 0.01,
        relative: 0.5,
        alone: Some(0.05),
    },
    Measure {
        count: |of, _| (of.responses.refused(), of.responses.count()),
        what: "responses had a status 4xx",
        more: 0.05,
        relative: 0.5,
        alone: Some(0.5),
    },
    Measure {
        count: |of, _| (of.responses.redirected(), of.responses.count()),
        what: "responses were redirects",
        more: 0.2,
        relative: 0.0,
        alone: None,
    },
    Measure {
        count: |of, usual| (of.responses.small(&usual.responses), of.responses.count()),
        what: "responses had no content or next to none",
        more: 0.2,
        relative: 0.0,
        alone: None,
    },
];

fn compare(new: &Group, old: &Group, at: &str, chances: usize) -> Verdict {
    let verdicts = MEASURES.iter().map(|measure| measure.verdict(new, old, at, chances));
    verdicts.max().unwrap_or(Verdict::Fine)
}

impl Measure {
    #[allow(clippy::cast_precision_loss, reason = "nodes and rules are few")]
    fn verdict(&self, new: &Group, old: &Group, at: &str, chances: usize) -> Verdict {
        let reference = reference(new, old, LEAST_HELD, |of| (self.count)(of, of).1);
        let Some(tolerated) = reference.as_ref().map_or(self.alone, |_| Some(0.0)) else {
            return Verdict::Fine;
        };
        let nothing = Figures::default();
        let usual = reference.as_ref().map_or(&nothing, |of| of.figures);
        let [own, held, now] =
            [&new.now, usual, &old.now].map(|figures| (self.count)(figures, usual));
        let evidence = |held: Part| match &reference {
            Some(_) => against(own, held, |share| self.tolerated(share)),
            None => against(own, held, |_| tolerated),
        };
        let found = evidence(held);
        // What happens to the old version now, too, has another cause.
        if found < SUSPICIOUS || now.1 > 0 && evidence(now) < SUSPICIOUS {
            return Verdict::Fine;
        }
        let against = reference.map_or_else(
            || "there is nothing to compare it with".to_owned(),
            |of| format!("{} of {} {}", percent(share(held.0, held.1)), held.1, of.whose()),
        );
        let (part, what) = (percent(share(own.0, own.1)), self.what);
        let text = format!("{part} of {} {what} at {at}; {against}", own.1);
        let is_enough = found >= CLEAR + (chances as f64).ln() && own.0 >= LEAST_PART;
        if is_enough { Verdict::Worse(text) } else { Verdict::Unclear(text) }
    }

    fn tolerated(&self, share: f64) -> f64 {
        share + self.more + self.relative * share * (1.0 - share)
    }
}

/// Why the requests of a new version take longer, if they do.
pub fn slower(Groups { new, old, .. }: &Groups) -> Option<String> {
    let count = |figures: &Figures| figures.latencies.count();
    let reference = reference(new, old, LEAST_TIMED, count)?;
    // A node without a baseline may be farther from the targets than the nodes that have one.
    let judged = if reference.is_own { new.comparable() } else { new.now };
    let answered = count(&judged);
    // The first requests of a version find no connections and empty caches.
    if answered < LEAST_TIMED {
        return None;
    }
    let usual = &reference.figures.latencies;
    // Where the old version has become much slower, too, that has another cause.
    let drift = |quantile| {
        let [before, now] = [&old.before, &old.comparable()]
            .map(|of| of.latencies.quantile(quantile).filter(|_| count(of) >= LEAST_TIMED));
        let ratio = before.zip(now).map(|(before, now)| now / before);
        ratio.filter(|ratio| *ratio > DRIFT).unwrap_or(1.0)
    };
    for (quantile, tolerated) in SLOW {
        let expected = usual.quantile(quantile)?;
        let limit = |expected: f64| (expected * SLOWER).max(expected + SLOWER_MS);
        let own = slow(&judged.latencies, limit(expected * drift(quantile)));
        let held = slow(usual, limit(expected));
        let evidence = against((own, answered), (held, usual.count()), |share| share + tolerated);
        if evidence >= CLEAR {
            let took = judged.latencies.quantile(quantile).unwrap_or_default();
            let name = if quantile < 0.9 { "the median" } else { "the 95th percentile" };
            return Some(format!(
                "{name} of {answered} requests was {} at {}; {} of {} {}",
                millis(took),
                nodes(new.nodes),
                millis(expected),
                usual.count(),
                reference.whose(),
            ));
        }
    }
    None
}

/// What the new version is held against.
struct Reference<'a> {
    figures: &'a Figures,
    /// Whether the figures come from the nodes that use the new version.
    is_own: bool,
}

impl Reference<'_> {
    /// The origin of the figures, as a part of a sentence.
    fn whose(&self) -> &'static str {
        if self.is_own { "before the rollout" } else { "with the old version at other nodes" }
    }
}

/// The same nodes before the rollout; or those that still use the old version, if more is known of
/// them.
fn reference<'a>(
    new: &'a Group,
    old: &'a Group,
    least: u64,
    count: impl Fn(&Figures) -> u64,
) -> Option<Reference<'a>> {
    let before = Reference { figures: &new.before, is_own: true };
    let others = Reference { figures: &old.now, is_own: false };
    let prefers_others = count(&new.before) < PREFERRED && count(&old.now) > count(&new.before);
    let chosen = if prefers_others { others } else { before };
    (count(chosen.figures) >= least).then_some(chosen)
}

/// How many took longer than about `limit` milliseconds: from the next bound of a bucket on, so that
/// both histograms are cut at the same place.
fn slow(latencies: &Latencies, limit: f64) -> u64 {
    let is_below = |bucket: &usize| {
        Latencies::upper_bound(*bucket).is_some_and(|bound| bound.as_secs_f64() * 1e3 < limit)
    };
    let first = (0..BUCKETS).take_while(is_below).count() + 1;
    latencies.0.iter().skip(first).sum()
}

fn percent(share: f64) -> String {
    format!("{:.1} %", share * 100.0)
}

fn millis(ms: f64) -> String {
    if ms < 10.0 { format!("{ms:.1} ms") } else { format!("{ms:.0} ms") }
}

fn nodes(count: usize) -> String {
    if count == 1 { "1 node".to_owned() } else { format!("{count} nodes") }
}

/// The logarithm of 250: so many times less likely must the counts be with a version that is within
/// its tolerance. `src/engine/tests/rollout.rs` says how often that takes a good one back.
const CLEAR: f64 = 5.52;
/// The logarithm of 10: it is worth while to wait for more requests.
const SUSPICIOUS: f64 = 2.3;
/// Fewer bad responses may have one cause that has nothing to do with the version.
const LEAST_PART: u64 = 5;
/// Fewer responses of the old version say nothing about what is usual.
const LEAST_HELD: u64 = 5;
/// Fewer requests say nothing about latencies.
const LEAST_TIMED: u64 = 50;
/// From so many requests on the values of the same nodes are preferred to those of others.
const PREFERRED: u64 = 200;
/// A request is slow if it took so many times what was usual,
const SLOWER: f64 = 2.0;
/// and so many milliseconds more.
const SLOWER_MS: f64 = 2.0;
/// Times that the latencies of the old version have to rise before that counts.
const DRIFT: f64 = 1.5;
/// What is usual, as a quantile, and how many more requests may be slow.
const SLOW: [(f64, f64); 2] = [(0.5, 0.2), (0.95, 0.05)];
