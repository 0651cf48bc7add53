//! A node: the real balancer, with rules that all have the same targets.

use std::sync::Arc;
use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use tradewind_balancer::pick::{Candidate, Criteria, Picked, Steering, unmeasured};
use tradewind_balancer::prior::{PeerReport, triangulate};
use tradewind_balancer::{RuleGroup, Selector, Shortlist, TargetCell};
use tradewind_model::moment::Moment;
use tradewind_model::rule::{Balance, Outlier};

use super::other_proxies::Record;
use super::world::{Pod, Setup};

pub struct Node {
    pub cells: Vec<TargetCell>,
    pub rules: Vec<(Selector, Shortlist)>,
    group: Arc<RuleGroup>,
    pub requests: usize,
    pub records: Vec<Record>,
    idle_connections: Vec<u32>,
}

impl Node {
    pub fn new(setup: &Setup, rules: usize) -> Node {
        let cell = |pod: &Pod| {
            let is_hinted = !setup.lacks_hints && pod.region > 0;
            let cell = TargetCell::new(is_hinted.then_some(Duration::from_millis(250)));
            cell.set_region(pod.region as u32 + 1);
            cell
        };
        Node {
            cells: setup.pods.iter().map(cell).collect(),
            rules: (0..rules).map(|_| Default::default()).collect(),
            group: Arc::default(),
            requests: 0,
            records: vec![Record::default(); setup.pods.len()],
            idle_connections: vec![0; setup.pods.len()],
        }
    }

    /// Counts a request to a pod, and returns whether it needs a new connection.
    pub fn take_connection(&mut self, pod: usize) -> bool {
        self.requests += 1;
        self.records[pod].open += 1;
        let idle = self.idle_connections[pod];
        self.idle_connections[pod] = idle.saturating_sub(1);
        idle == 0
    }

    pub fn return_connection(&mut self, pod: usize) {
        self.records[pod].open -= 1;
        self.idle_connections[pod] += 1;
    }

    /// Imports the measurements of a node in the same zone, for the targets that have none.
    pub fn import(&self, neighbour: &Node, now: Moment) {
        let mut times = Vec::new();
        for (cell, theirs) in self.cells.iter().zip(&neighbour.cells) {
            if !cell.is_sampled(now)
                && let Some(readings) = theirs.readings(now)
            {
                let row = readings.row(String::new());
                let prior = triangulate(&[PeerReport { row: &row, rtt: NEIGHBOUR_ROUND_TRIP }]);
                times.extend(prior.filter(|it| cell.import(it, now)).map(|it| it.svc_ms));
            }
        }

        if !times.is_empty() {
            let mean = times.iter().sum::<f64>() / times.len() as f64;
            self.rules.iter().for_each(|(selector, _)| selector.import(mean));
        }
    }

    /// Returns the balancer's choice, and the targets whose distance it wants measured.
    pub fn pick(
        &self,
        rule: usize,
        present: &[usize],
        now: Moment,
        rng: &mut ChaCha8Rng,
    ) -> (usize, Vec<usize>) {
        let (selector, shortlist) = &self.rules[rule];
        selector.join(&self.group);
        let own = selector.cells();
        let all = (present.len(), |at: usize| Candidate::seen_by(&own, &self.cells[present[at]]));
        let criteria =
            Criteria { balance: &Balance::Latency, outlier: &Outlier::default(), key: None };

        let picked = shortlist.pick((criteria, Steering::default()), all, selector, now, rng, &[]);
        let Picked::Target(at) = picked else { panic!("no target fails") };
        let measured = unmeasured(all, at, selector, now);
        (present[at], measured.into_iter().map(|at| present[at]).collect())
    }
}

const NEIGHBOUR_ROUND_TRIP: Duration = Duration::from_micros(500);
