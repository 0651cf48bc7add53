//! Priorities and regions: what is left out gets nothing, and later levels wait for earlier ones.

use std::time::Duration;

use proptest::prelude::*;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use tradewind_balancer::explain::explain;
use tradewind_balancer::levels::{LeftOut, Level, Levels, keeps_client};
use tradewind_balancer::pick::{
    Candidate, ChosenSet, Criteria, Picked, Steering, choose_set, pick,
};
use tradewind_balancer::samples::{FAILURE, SUCCESS, ms};
use tradewind_balancer::{Selector, TargetCell, levels};
use tradewind_model::hash::identity;
use tradewind_model::moment::Moment;
use tradewind_model::reports::latency::Availability;
use tradewind_model::reports::outcome::RequestOutcome;
use tradewind_model::rule::sets::{SetNumber, number};
use tradewind_model::rule::{Balance, Outlier, Rule};
use tradewind_rules::documents::document::rule_data_from_json;

const POLICIES: [&str; 5] = ["latency", "least_requests", "round_robin", "first", "hash"];

/// A rule at one node, and what the node knows of its targets.
pub(super) struct Node {
    rule: Rule,
    placed: Vec<Result<Level, LeftOut>>,
    levels: Option<Levels>,
    weights: Vec<u32>,
    sets: Vec<Option<SetNumber>>,
    identities: Vec<u64>,
    pub(super) cells: Vec<TargetCell>,
    pub(super) down: Vec<bool>,
    selector: Selector,
    pub(super) now: Moment,
    rng: ChaCha8Rng,
}

impl Node {
    /// The targets get URLs here.
    pub(super) fn new(region: &str, mut targets: Value, balance: &Value) -> Node {
        for (at, target) in targets.as_array_mut().unwrap().iter_mut().enumerate() {
            target["url"] = json!(format!("http://10.0.0.{at}"));
        }
        let data = json!({ "targets": targets, "balance": balance });
        Node::of(region, rule_data_from_json("a", &data).unwrap_or_else(|why| panic!("{why}")).rule)
    }

    fn of(region: &str, rule: Rule) -> Node {
        let (placed, targets) = (Level::of_rule(&rule, region), rule.targets());
        Node {
            levels: Levels::new(&rule, &placed),
            weights: levels::weights(&rule, &placed),
            placed,
            sets: number(targets),
            identities: targets.iter().map(|it| identity(it.address.host.as_bytes())).collect(),
            cells: targets.iter().map(|it| TargetCell::new(it.latency_hint)).collect(),
            down: vec![false; targets.len()],
            selector: Selector::default(),
            now: Moment::START + Duration::from_secs(101),
            rng: ChaCha8Rng::seed_from_u64(1),
            rule,
        }
    }

    fn candidate(&self, at: usize) -> Candidate<'_> {
        let (weight, set, identity) = (self.weights[at], self.sets[at], self.identities[at]);
        Candidate { weight, set, identity, down: self.down[at], ..Candidate::new(&self.cells[at]) }
    }

    fn candidates(&self) -> Vec<Candidate<'_>> {
        (0..self.cells.len()).map(|at| self.candidate(at)).collect()
    }

    fn criteria(&self, key: Option<u64>) -> Criteria<'_> {
        Criteria { balance: &self.rule.balance, outlier: &self.rule.health.outlier, key }
    }

    fn pick_in(
        &mut self,
        set: Option<ChosenSet>,
        key: Option<u64>,
        tried: &[usize],
    ) -> Option<usize> {
        let mut rng = self.rng.clone();
        let is_sticky = self.rule.sticky().is_some();
        let steering = Steering { levels: self.levels.as_ref(), is_sticky, set };
        let (criteria, all) = (self.criteria(key), self.candidates());
        let picked = pick(criteria, steering, &all, &self.selector, self.now, &mut rng, tried);
        self.rng = rng;
        if let Picked::Target(index) = picked { Some(index) } else { None }
    }

    pub(super) fn pick(&mut self, tried: &[usize]) -> Option<usize> {
        self.pick_in(None, None, tried)
    }

    pub(super) fn keeps(&self, index: usize) -> bool {
        let (outlier, count) = (&self.rule.health.outlier, self.cells.len());
        keeps_client(self.levels.as_ref(), index, count, |at| self.candidate(at), outlier, self.now)
    }

    pub(super) fn respond(&mut self, target: usize, took_ms: f64, outcome: RequestOutcome) {
        let cell = &self.cells[target];
        let attempt = cell.begin(&self.selector, self.sets[target], self.now);
        self.now = self.now + ms(took_ms);
        cell.end(attempt, self.now, outcome, &self.selector, &Outlier::default(), 0.5);
    }

    pub(super) fn eject(&mut self, target: usize) {
        (0..5).for_each(|_| self.respond(target, 0.1, FAILURE));
        assert_eq!(self.cells[target].availability(self.now), Availability::Ejected);
    }

    /// How many of so many successful requests each target gets.
    pub(super) fn serve(&mut self, requests: usize, took_ms: impl Fn(usize) -> f64) -> Vec<usize> {
        let mut counts = vec![0; self.cells.len()];
        for _ in 0..requests {
            let target = self.pick(&[]).unwrap();
            self.respond(target, took_ms(target), SUCCESS);
            counts[target] += 1;
        }
        counts
    }

    /// The targets that get any of 200 requests.
    fn used(&mut self) -> Vec<usize> {
        let counts = self.serve(200, |_| 0.1);
        (0..counts.len()).filter(|at| counts[*at] > 0).collect()
    }
}

fn balance(policy: &str, mut more: Value) -> Value {
    more["policy"] = json!(policy);
    if policy == "hash" {
        more["hash"] = json!({ "clientIp": true });
    }
    more
}

fn own_first(policy: &str) -> Value {
    balance(policy, json!({ "regions": [{ "use": [["own"], ["any"]] }] }))
}

fn standby_gets_none_of(requests: usize) {
    for policy in POLICIES {
        let targets = json!([{ "priority": 1, "latencyHint": "1ms" }, {}, {}]);
        let mut node = Node::new("fra", targets, &balance(policy, json!({})));
        // Slow primaries do not cause a failover.
        let counts = node.serve(requests, |target| if target == 0 { 1.0 } else { 200.0 });
        assert_eq!(counts[0], 0, "{policy}");
    }
}

#[test]
fn standby_gets_no_traffic_while_primaries_are_healthy() {
    standby_gets_none_of(2_000);
}

#[test]
#[ignore = "nightly: needs an optimised build"]
fn nightly_standby_stays_idle_for_million_requests() {
    standby_gets_none_of(1_000_000);
}

#[test]
fn retry_moves_to_next_priority_when_current_is_exhausted() {
    for policy in POLICIES {
        let targets = json!([{ "priority": 2 }, { "priority": 1 }, {}, {}]);
        let mut node = Node::new("fra", targets, &balance(policy, json!({})));
        assert_eq!(node.pick(&[2]), Some(3), "{policy}");
        assert_eq!(node.pick(&[2, 3]), Some(1), "{policy}");
        assert_eq!(node.pick(&[2, 3, 1]), Some(0), "{policy}");
        assert!(node.pick(&[2, 3, 1, 0]).unwrap() >= 2, "{policy}: the primaries again");
    }
}

#[test]
fn standby_takes_over_until_ejected_primary_recovers() {
    for (policy, primaries) in POLICIES.into_iter().flat_map(|it| [(it, 1), (it, 5)]) {
        let mut targets = vec![json!({ "priority": 1 })];
        targets.extend(vec![json!({}); primaries]);
        let mut node = Node::new("fra", targets.into(), &balance(policy, json!({})));
        (1..=primaries).for_each(|target| node.eject(target));
        assert_eq!(node.used(), [0], "{policy}");
        node.now = node.now + Duration::from_secs(2);
        let trial = node.pick(&[]).unwrap();
        assert_ne!(trial, 0, "{policy}: an ejected primary gets its trial");
        assert_eq!(node.pick(&[trial]), Some(0), "{policy}: a retry is no second trial");
        node.respond(trial, 0.1, SUCCESS);
        assert!(!node.used().contains(&0), "{policy}");
    }
}

#[test]
fn standby_absorbs_overflow_during_slow_start() {
    let mut node = Node::new("fra", json!([{}, { "priority": 1 }]), &json!({}));
    node.eject(0);
    node.now = node.now + Duration::from_secs(2);
    let trial = node.cells[0].begin(&node.selector, None, node.now);
    assert_eq!(node.pick(&[]), Some(1));
    node.cells[0].end(trial, node.now, SUCCESS, &node.selector, &Outlier::default(), 0.5);
    for _ in 0..2 {
        assert_eq!(node.pick(&[]), Some(0));
        node.cells[0].begin(&node.selector, None, node.now);
    }
    assert_eq!(node.pick(&[]), Some(1));
    node.now = node.now + Duration::from_secs(3);
    assert_eq!(node.pick(&[]), Some(0), "later on, being busy does not count");
}

#[test]
fn panic_threshold_spans_all_priorities() {
    for (standbys, expected) in [(1, vec![0, 1, 2, 3]), (4, vec![3])] {
        let mut targets = vec![json!({}); 4];
        targets.extend(vec![json!({ "priority": 1 }); standbys]);
        let mut node = Node::new("fra", targets.into(), &balance("round_robin", json!({})));
        (0..3).for_each(|target| node.eject(target));
        let mut used: Vec<usize> = (0..40).map(|_| node.pick(&[]).unwrap()).collect();
        used.sort_unstable();
        used.dedup();
        assert_eq!(used, expected, "3 of {} are ejected", 4 + standbys);
    }
}

#[test]
fn failover_requires_failed_health_check_if_ejection_is_disabled() {
    let mut node = Node::new("fra", json!([{}, { "priority": 1 }]), &json!({}));
    node.rule.health.outlier.max_ejected = 0.0;
    node.eject(0);
    assert_eq!(node.pick(&[]), Some(0));
    node.down[0] = true;
    assert_eq!(node.pick(&[]), Some(1));
}

#[test]
fn traffic_spills_to_next_priority_below_threshold() {
    let by_priority = (json!({ "region": "fra", "priority": 1 }), json!([["any"]]));
    let by_step = (json!({ "region": "ams" }), json!([["own"], ["any"]]));
    for (later, steps) in [by_priority, by_step] {
        let mut targets = vec![json!({ "region": "fra" }); 4];
        targets.push(later);
        let more = json!({ "spillBelow": "50%", "regions": [{ "use": steps }] });
        let mut node = Node::new("fra", targets.into(), &balance("round_robin", more));
        node.down[..2].fill(true);
        assert_eq!(node.used(), [2, 3], "half is not less than half");
        node.down[2] = true;
        assert_eq!(node.used(), [3, 4]);
    }
}

#[test]
fn canary_in_remote_region_keeps_its_share() {
    let targets = json!([
        { "region": "fra", "weight": 45, "group": "stable" },
        { "region": "ams", "weight": 45, "group": "stable" },
        { "region": "ams", "weight": 10, "group": "canary" },
        { "region": "fra", "weight": 900, "priority": 1 },
    ]);

    for policy in ["latency", "least_requests", "round_robin"] {
        let mut node = Node::new("fra", targets.clone(), &own_first(policy));
        let counts = node.serve(1_000, |_| 1.0);
        assert!(counts[1] + counts[3] == 0 && (97..=103).contains(&counts[2]), "{counts:?}");

        let (levels, all) = (node.levels.as_ref(), node.candidates());
        let explained =
            explain(node.criteria(None), levels, &all, &node.selector, node.now).targets;
        let shares = explained.iter().map(|it| (it.share * 1e9).round() / 1e9);
        assert_eq!(shares.collect::<Vec<_>>(), [0.9, 0.0, 0.1, 0.0]);

        let mut canary = 0;
        for _ in 0..1_000 {
            let (levels, all, rng) =
                (node.levels.as_ref(), node.candidates(), &mut node.rng.clone());
            let set = choose_set(node.criteria(None), levels, &all, &node.selector, node.now, rng);
            let target = node.pick_in(set, None, &[]).unwrap();
            assert_eq!(node.sets[target], set.map(|set| set.number));
            canary += usize::from(target == 2);
        }
        assert!((97..=103).contains(&canary), "{canary}");
    }
}

#[test]
fn pool_keeps_its_weight_when_members_are_excluded() {
    let targets = json!([
        { "region": "fra", "weight": 30 },
        { "region": "iad", "weight": 30 },
        { "region": "fra", "weight": 30, "leaving": true },
        { "region": "fra", "weight": 10 },
    ]);
    let mut node = Node::new("fra", targets, &json!({ "regions": [{ "use": [["own"]] }] }));
    assert_eq!(node.weights, [30, 0, 30, 10], "ordinary targets");
    let tradewind_model::rule::Action::Forward(targets) = &mut node.rule.action else { panic!() };
    for (target, pool) in targets.iter_mut().zip(["pool a", "pool a", "pool a", "pool b"]) {
        target.group = Some(pool.into());
    }
    assert_eq!(Node::of("fra", node.rule).weights, [90, 0, 30, 10]);
}

#[test]
fn hash_picks_same_local_target_on_every_node() {
    let regions = ["fra", "iad", "fra", "sin", "fra", "ams"].map(|it| json!({ "region": it }));
    let mut nodes = ["fra", "FRA"].map(|it| Node::new(it, json!(regions), &own_first("hash")));
    nodes[1].serve(50, |_| 1.0);

    let mut counts = [0; 6];
    for key in 0..900u32 {
        let key = Some(identity(&key.to_le_bytes()));
        let [one, other] = nodes.each_mut().map(|node| node.pick_in(None, key, &[]).unwrap());
        assert_eq!(one, other);
        counts[one] += 1;
    }

    for local in [0, 2, 4] {
        assert!(counts[local] > 240, "target {local}: {counts:?}");
    }
    assert_eq!(counts[1] + counts[3] + counts[5], 0);
}

#[test]
fn first_matching_region_entry_selects_targets() {
    let targets = json!([{ "region": "fra" }, { "region": "ams" }, { "region": "iad" }, {}]);
    let entries = json!({ "regions": [
        { "from": ["fra", "ams"], "use": [["own"], ["fra", "ams"]] },
        { "from": ["fra", "sin"], "use": [["own"], ["any"]] },
    ] });
    let steps = |region: &str| -> Vec<Result<u8, LeftOut>> {
        let node = Node::new(region, targets.clone(), &entries);
        node.placed.iter().map(|level| level.map(|level| level.step)).collect()
    };
    assert_eq!(steps("fra"), [Ok(0), Ok(1), Err(LeftOut::NoStep), Err(LeftOut::NoRegion)]);
    assert_eq!(steps("sin"), [Ok(1); 4]);
    assert_eq!(steps("iad"), [Err(LeftOut::NoEntry); 4]);
    assert_eq!(Node::new("iad", targets.clone(), &entries).pick(&[]), None);
    let without_region = Node::new("", targets, &own_first("latency"));
    assert_eq!(without_region.levels, None, "`own` is no region, so that all are in `any`");
}

#[test]
fn draining_targets_are_used_only_as_last_resort() {
    let targets = json!([{ "leaving": true }, {}, { "priority": 1 }]);
    let mut node = Node::new("fra", targets, &json!({ "spillBelow": "100%" }));
    assert_eq!(node.used(), [1]);
    node.down[1] = true;
    assert_eq!(node.used(), [2]);
    node.eject(2);
    assert_eq!(node.used(), [0]);
}

/// What is known about a target of an arbitrary rule.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Condition {
    Well,
    Tried,
    Down,
    Ejected,
    HalfOpen,
}

/// An arbitrary rule at a node in `fra`, and the conditions of its targets.
fn arbitrary(seed: u64) -> (Node, Vec<Condition>) {
    use Condition::{Down, Ejected, HalfOpen, Tried, Well};
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let count = if seed.is_multiple_of(50) { 40 } else { rng.random_range(2..9) };
    let mut one_of =
        |values: Value| values[rng.random_range(0..values.as_array().unwrap().len())].clone();
    let mut targets = vec![json!({ "region": "fra", "weight": 0 })];
    targets.extend((1..count).map(|_| {
        json!({
            "region": one_of(json!(["fra", "fra", "ams", "iad", ""])),
            "priority": one_of(json!([0, 0, 1, 7])),
            "weight": one_of(json!([0, 1, 1, 1, 5])),
            "leaving": one_of(json!([false, false, false, true])),
        })
    }));
    let steps = json!([[["own"]], [["own"], ["ams"]], [["ams"], ["own"], ["any"]], [["any"]]]);
    let spill = one_of(json!(["0%", "0%", "50%", "100%"]));
    let more = json!({ "regions": [{ "use": one_of(steps) }], "spillBelow": spill });
    let policy = one_of(json!(POLICIES));
    let mut node = Node::new("fra", targets.into(), &balance(policy.as_str().unwrap(), more));
    let all = [Well, Well, Well, Tried, Down, Ejected, HalfOpen];
    let conditions: Vec<Condition> = (0..count).map(|_| all[rng.random_range(0..7)]).collect();
    let with =
        |wanted: Condition| (0..count).filter(|at| conditions[*at] == wanted).collect::<Vec<_>>();
    with(HalfOpen).into_iter().for_each(|at| node.eject(at));
    node.now = node.now + Duration::from_secs(10);
    with(Ejected).into_iter().for_each(|at| node.eject(at));
    with(Down).into_iter().for_each(|at| node.down[at] = true);
    node.rng = rng;
    (node, conditions)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_500))]

    #[test]
    fn balancer_respects_priorities_and_region_exclusions(
        seed: u64,
        key: Option<u64>,
    ) {
        let (mut node, conditions) = arbitrary(seed);
        let all = 0..conditions.len();
        let tried: Vec<usize> = all.clone().filter(|at| conditions[*at] == Condition::Tried).collect();

        let picked = node.pick_in(None, key, &tried);
        let used = all.filter(|at| node.placed[*at].is_ok() && node.rule.targets()[*at].weight > 0);

        let Some(chosen) = picked else {
            let is_spent = |at: usize| matches!(conditions[at], Condition::Down | Condition::Tried);
            prop_assert!(used.clone().all(is_spent), "a target is left");
            return Ok(());
        };
        prop_assert!(used.clone().any(|at| at == chosen) && !node.down[chosen]);

        let level = |at: usize| node.placed[at].unwrap();
        let is_well = |at: usize| conditions[at] == Condition::Well;
        let is_rival = |at: usize| node.sets[at] == node.sets[chosen] || node.rule.balance == Balance::First;
        let spills = node.rule.balance_options.as_ref().unwrap().spill_below > Some(0.0);
        let own = level(chosen);

        for earlier in used.clone().filter(|at| is_well(*at) && !level(*at).leaving) {
            prop_assert!(!own.leaving, "{earlier} is well");
            let Level { priority, step, .. } = level(earlier);
            let mut of_priority = used.clone().filter(|at| !level(*at).leaving && level(*at).priority == priority);
            let mut of_step = of_priority.clone().filter(|at| is_rival(*at) && level(*at).step == step);
            if priority < own.priority {
                prop_assert!(spills && !of_priority.all(is_well), "{earlier} before {chosen}");
            } else if priority == own.priority && step < own.step && is_rival(earlier) {
                prop_assert!(spills && !of_step.all(is_well), "{earlier} before {chosen}");
            }
        }
    }
}
