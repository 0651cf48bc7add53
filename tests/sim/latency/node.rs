//! A simulated node: its estimates, and the policies by which it may choose a target.

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tradewind_balancer::pick::{Candidate, Criteria, Picked, Steering};
use tradewind_balancer::{RuleCells, RuleGroup, Selector, Shortlist, TargetCell};
use tradewind_model::moment::Moment;
use tradewind_model::rule::{Balance, Outlier};

use super::target::Target;
use super::traffic::MAX_RULES;

/// How a node chooses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// The real thing.
    Latency,
    /// The policy `least_requests`.
    LeastRequests,
    /// Peak-EWMA of the latency times the queue, the better of two drawn from all.
    PeakEwma,
    /// The least estimate of all, by exponentially weighted mean and queue.
    LeastTime,
    /// The one with fewer requests outstanding of two drawn: nginx's `random two least_conn`.
    RandomTwo,
    /// The one with the fewest requests outstanding: HAProxy's `leastconn`.
    LeastConn,
    /// Each target in turn.
    RoundRobin,
    /// Always the first target.
    First,
}

pub struct Node {
    pub region: usize,
    pub cells: Vec<TargetCell>,
    /// One for each rule. All rules have all targets.
    pub selectors: Vec<Selector>,
    shortlists: Vec<Shortlist>,
    group: Arc<RuleGroup>,
    /// For the other policies: the mean latency and the requests outstanding of each target.
    pub ewma: Vec<(f64, u32)>,
    /// The idle connections to each target. They are kept for ever.
    pub idle: Vec<u32>,
    turn: usize,
}

impl Node {
    pub fn new(region: usize, targets: usize, turn: usize) -> Node {
        Node {
            region,
            cells: (0..targets).map(|_| TargetCell::new(None)).collect(),
            selectors: (0..MAX_RULES).map(|_| Selector::default()).collect(),
            shortlists: (0..MAX_RULES).map(|_| Shortlist::default()).collect(),
            group: Arc::default(),
            ewma: vec![(0.0, 0); targets],
            idle: vec![0; targets],
            turn,
        }
    }

    /// Guesses distances as a node does where the rule names the regions of its targets.
    pub fn guess_distances(&self, regions: impl Iterator<Item = usize>) {
        for (cell, region) in self.cells.iter().zip(regions) {
            cell.set_region(region as u32 + 1);
            if region != self.region {
                cell.hint(Duration::from_millis(250));
            }
        }
    }

    pub fn choose(
        &mut self,
        policy: Policy,
        targets: &[Target],
        rule: usize,
        tried: &[usize],
        now: Moment,
        rng: &mut ChaCha8Rng,
    ) -> Option<usize> {
        let count = self.cells.len();
        match policy {
            Policy::Latency | Policy::LeastRequests => {
                let balance = if policy == Policy::Latency {
                    &Balance::Latency
                } else {
                    &Balance::LeastRequests
                };
                let (outlier, cells) = (&Outlier::default(), self.selectors[rule].cells());
                let criteria = Criteria { balance, outlier, key: None };
                let all = (count, |index| self.candidate(&cells, targets, index));
                let (how, selector) = ((criteria, Steering::default()), &self.selectors[rule]);
                selector.join(&self.group);
                match self.shortlists[rule].pick(how, all, selector, now, rng, tried) {
                    Picked::Target(index) => Some(index),
                    Picked::NoneReady(_) => None,
                }
            }
            Policy::First => Some(0),
            Policy::RoundRobin => {
                self.turn += 1;
                Some(self.turn % count)
            }
            Policy::PeakEwma => {
                let (one, other) = (rng.random_range(0..count), rng.random_range(0..count));
                let load = |at: usize| self.ewma[at].0 * f64::from(self.ewma[at].1 + 1);
                Some(if load(one) <= load(other) { one } else { other })
            }
            Policy::RandomTwo => {
                let one = rng.random_range(0..count);
                let other = (one + rng.random_range(1..count)) % count;
                Some(if self.ewma[one].1 <= self.ewma[other].1 { one } else { other })
            }
            Policy::LeastConn => {
                self.turn += 1;
                (0..count).map(|step| (self.turn + step) % count).min_by_key(|at| self.ewma[*at].1)
            }
            Policy::LeastTime => (0..count).min_by(|a, b| {
                let load = |at: usize| self.ewma[at].0 * f64::from(self.ewma[at].1 + 4) / 4.0;
                load(*a).total_cmp(&load(*b))
            }),
        }
    }

    pub fn candidate<'a>(
        &'a self,
        rule: &'a RuleCells,
        all: &[Target],
        at: usize,
    ) -> Candidate<'a> {
        let (cell, weight) = (rule.of(&self.cells[at]), u32::from(!all[at].absent));
        Candidate { weight, ..Candidate::new(cell) }
    }
}
