//! The model of a node that forwards one request. A test says how each send fails.

use std::assert_matches;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use http::StatusCode;
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use tradewind_model::moment::Moment;
use tradewind_model::rule::{Balance, Outlier, Retry, RetryBudget, RetryOn};

use crate::budget::Budget;
use crate::levels::{Level, Levels};
use crate::path_health::{AffectedRequests, ForwardingPath, PathFailure, PathHealth};
use crate::pick::{Candidate, Criteria, Picked, Steering, pick};
use crate::plan::*;
use crate::{Selector, TargetCell};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);

/// A kind of rule and request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Setup {
    /// The priority of each target, and the number of its replicas.
    pub(super) targets: &'static [(u8, usize)],
    pub(super) reach: TargetReach,
    pub(super) relays: u8,
    pub(super) detours: u8,
    pub(super) parents: u64,
    /// `retry.attempts`, if the rule sets it.
    pub(super) attempts: Option<u32>,
    /// The locality of each replica. Those beyond the end of the list are in locality 0.
    pub(super) localities: &'static [u8],
    /// The replicas that are ejected.
    pub(super) ejected: &'static [usize],
    /// `retry.on`; empty for the default.
    pub(super) on: &'static [RetryOn],
    pub(super) retries_per_second: u32,
    pub(super) kind: RequestKind,
    /// What is left of the body once a connection has taken it.
    pub(super) body: BodyState,
    pub(super) binding: Binding,
    pub(super) scope: PlanScope,
    pub(super) waits_for_target: bool,
}

/// A GET under a default rule with a primary and a standby.
pub(super) const PLAIN: Setup = Setup {
    targets: &[(0, 1), (1, 1)],
    reach: TargetReach::Direct,
    relays: 0,
    detours: 0,
    parents: 0,
    waits_for_target: false,
    attempts: None,
    localities: &[],
    ejected: &[],
    on: &[],
    retries_per_second: u32::MAX,
    kind: RequestKind::Read,
    body: BodyState::Kept,
    binding: Binding::Free,
    scope: PlanScope::Rule,
};

impl Setup {
    pub(super) fn attempts(&self) -> u32 {
        self.attempts.unwrap_or(Retry::default().attempts)
    }
}

/// The state of a rule, which outlives its requests.
pub(super) struct Rule {
    pub(super) setup: Setup,
    retry: Retry,
    budget: Budget,
    selector: Selector,
    cells: Vec<TargetCell>,
    replicas: Vec<Range<usize>>,
    levels: Levels,
    /// The choices so far, by the targets that were tried and down. Choosing is most of the work.
    picked: RefCell<BTreeMap<[Vec<usize>; 2], Option<usize>>>,
}

/// What the node learns during one request.
#[derive(Clone)]
pub(super) struct Node<'r> {
    pub(super) rule: &'r Rule,
    pub(super) sends: Vec<NextSend>,
    pub(super) failures: Vec<SendFailure>,
    pub(super) verdicts: Vec<PlanVerdict>,
    pub(super) waited: Duration,
    /// How many sends the request had when its last wait for a target ended.
    pub(super) sends_before_wait: usize,
    /// The result of the comparison probe for the next failure.
    pub(super) proven_path: Option<ForwardingPath>,
    pub(super) blame: Option<Blame>,
    unreachable: Vec<ForwardingPath>,
    down: Vec<usize>,
    paths: Vec<PathHealth>,
}

/// A request with its next step, which is never a pause.
#[derive(Clone)]
pub(super) struct Request<'r> {
    pub(super) plan: Plan<'r>,
    pub(super) node: Node<'r>,
    pub(super) step: PlanStep,
}

pub(super) fn relay(number: u8) -> ForwardingPath {
    ForwardingPath::Relay(([192, 0, 2, number], 7600).into())
}

pub(super) fn detour(number: u8) -> ForwardingPath {
    ForwardingPath::Detour(([198, 51, 100, number], 7600).into(), 0)
}

impl Rule {
    pub(super) fn new(setup: Setup) -> Rule {
        let mut cells = Vec::new();
        let mut replicas = Vec::new();
        let mut levels = Vec::new();
        for &(priority, count) in setup.targets {
            let name = TargetCell::new(None);
            let range = cells.len()..cells.len() + count;
            for _ in 0..count {
                cells.push(name.new_replica());
                replicas.push(range.clone());
                levels.push(Level { priority, ..Level::default() });
            }
        }

        let retry = Retry {
            attempts: setup.attempts(),
            on: if setup.on.is_empty() { Retry::default().on } else { setup.on.to_vec() },
            budget: RetryBudget {
                min_per_second: setup.retries_per_second,
                ..RetryBudget::default()
            },
            ..Retry::default()
        };
        let levels = Levels { of_target: levels.into(), spill_below: 0.0, first: Level::default() };
        Rule {
            setup,
            retry,
            budget: Budget::default(),
            selector: Selector::default(),
            cells,
            replicas,
            levels,
            picked: RefCell::default(),
        }
    }

    fn pick(&self, tried: &[usize], down: &[usize]) -> Option<usize> {
        let Rule { cells, levels, selector, .. } = self;
        let mut candidates: Vec<_> = cells.iter().map(Candidate::new).collect();
        for target in down {
            candidates[*target].down = true;
        }

        let criteria =
            Criteria { balance: &Balance::First, outlier: &Outlier::default(), key: None };
        let steering = Steering { levels: Some(levels), ..Steering::default() };
        let rng = &mut ChaCha8Rng::seed_from_u64(1);
        match pick(criteria, steering, &candidates, selector, Moment::START, rng, tried) {
            Picked::Target(target) => Some(target),
            Picked::NoneReady(_) => None,
        }
    }

    /// A request whose first attempt goes to the first target.
    pub(super) fn request(&self) -> Request<'_> {
        let settings = RetryRule {
            retry: &self.retry,
            has_default_attempts: self.setup.attempts.is_none(),
            has_default_on: self.setup.on.is_empty(),
            has_fixed_order: false,
            grpc_statuses: &[],
            connect_timeout: CONNECT_TIMEOUT,
            waits_for_target: self.setup.waits_for_target,
            budget: &self.budget,
        };
        let node = Node {
            rule: self,
            sends: Vec::new(),
            failures: Vec::new(),
            verdicts: Vec::new(),
            waited: Duration::ZERO,
            sends_before_wait: 0,
            proven_path: None,
            blame: None,
            unreachable: Vec::new(),
            down: Vec::new(),
            paths: vec![PathHealth::default(); self.cells.len()],
        };
        let mut plan =
            Plan::new(Retries::new(settings, self.setup.kind), self.setup.scope, Some(0));
        let step = plan.first(&node);
        Request { plan, node, step }
    }
}

impl Request<'_> {
    /// Fails the next send with this cause, then advances to the following send or to the end.
    pub(super) fn fail(&mut self, cause: FailureCause, delivery: RequestDelivery) {
        let PlanStep::Send(send) = self.step else {
            panic!("the plan has stopped: {:?}", self.step)
        };
        let failure = self.node.send(send, cause, delivery);

        self.step = self.plan.next(failure, self.node.timing(), &mut self.node);
        self.node.proven_path = None;
        while let PlanStep::Wait(pause) = self.step {
            self.node.waited += pause;
            self.step = self.plan.resume(self.node.timing(), &mut self.node);
        }
    }

    /// Ends a wait for a target, if that is the next step. The node first finds no target, and then
    /// the first one.
    pub(super) fn end_wait(&mut self) {
        if matches!(self.step, PlanStep::AwaitTarget(_)) {
            assert_matches!(self.plan.after_wait(None, &self.node), PlanStep::AwaitTarget(_));
            self.node.down.clear();
            self.node.sends_before_wait = self.node.sends.len();
            self.step = self.plan.after_wait(Some(0), &self.node);
        }
    }

    /// Every way in which the proxy can report that the next send has failed.
    pub(super) fn possible_failures(&self) -> Vec<(FailureCause, RequestDelivery)> {
        let PlanStep::Send(send) = self.step else { return Vec::new() };
        let Some(path) = send.path else {
            return vec![(FailureCause::NoPath, RequestDelivery::Unsent)];
        };

        let mut unsent = vec![FailureCause::RefusedStream];
        let mut unknown =
            vec![FailureCause::Closed, FailureCause::BadResponse, FailureCause::ResponseTimeout];
        let mut answered = vec![FailureCause::Status(Pushback::None)];
        if send.connection == ConnectionReuse::Any {
            unsent.push(FailureCause::StaleConnection);
            unknown.push(FailureCause::StaleConnection);
        }
        if path != ForwardingPath::Direct {
            unsent.extend([
                FailureCause::RelayBroken,
                FailureCause::RelaySilent,
                FailureCause::RelayRefused,
            ]);
            unknown.extend([FailureCause::RelayBroken, FailureCause::RelaySilent]);
        }
        if !matches!(path, ForwardingPath::Parent(_)) {
            unsent.extend([
                FailureCause::ConnectRefused,
                FailureCause::ConnectTimeout,
                FailureCause::NameUnknown,
            ]);
            unsent.extend([FailureCause::AddressUnusable, FailureCause::Overloaded]);
            unknown.push(FailureCause::BadUpload);
        }

        match path {
            ForwardingPath::Direct => {
                let mut siblings = self.node.replicas_of(send.target);
                let winner =
                    siblings.find(|it| *it != send.target && !self.plan.tried().contains(it));
                unsent.extend(winner.map(FailureCause::LostRace));
            }
            ForwardingPath::Relay(_) => unsent.push(FailureCause::CheckFails),
            ForwardingPath::Detour(..) => {
                unsent.extend([FailureCause::CheckFails, FailureCause::DetourFull])
            }
            ForwardingPath::Parent(_) => {
                unknown.push(FailureCause::ParentUnusable);
                answered.push(FailureCause::InferiorResponse);
            }
        }

        let mut all = Vec::from_iter(unsent.into_iter().map(|it| (it, RequestDelivery::Unsent)));
        all.extend(unknown.into_iter().map(|it| (it, RequestDelivery::PossiblyDelivered)));
        if self.node.rule.setup.kind == RequestKind::Idempotent {
            let cause = if path == ForwardingPath::Direct {
                FailureCause::ResponseTimeout
            } else {
                FailureCause::RelaySilent
            };
            all.push((cause, RequestDelivery::InTransit));
        }
        all.extend(answered.into_iter().map(|it| (it, RequestDelivery::Answered)));
        all
    }
}

impl Node<'_> {
    fn send(
        &mut self,
        send: NextSend,
        cause: FailureCause,
        delivery: RequestDelivery,
    ) -> SendFailure {
        let status = match cause {
            FailureCause::ConnectTimeout
            | FailureCause::RelaySilent
            | FailureCause::ResponseTimeout => {
                self.waited += CONNECT_TIMEOUT;
                StatusCode::GATEWAY_TIMEOUT
            }
            FailureCause::Status(_) => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::BAD_GATEWAY,
        };
        let mut failure = SendFailure::new(cause, delivery, status);
        failure.blame = self.blame.take().unwrap_or(failure.blame);
        let is_reported = send.path != Some(ForwardingPath::Direct) && failure.is_unreached();
        let is_refused = matches!(
            cause,
            FailureCause::RefusedStream | FailureCause::RelayRefused | FailureCause::CheckFails
        );
        if delivery != RequestDelivery::Unsent || is_reported || is_refused {
            failure.body = self.rule.setup.body;
        }

        let now = self.timing().now;
        let paths = &mut self.paths[send.target];
        match send.path {
            Some(path) if cause == FailureCause::CheckFails => {
                paths.failed(
                    AffectedRequests::Check(0),
                    path,
                    PathFailure::CheckFails(REQUEST_TIMEOUT),
                    now,
                );
            }
            Some(path) if failure.is_unreached() && !path.is_detour() => {
                paths.failed(AffectedRequests::Target, path, PathFailure::NoConnection, now);
            }
            _ => {}
        }

        self.sends.push(send);
        self.failures.push(failure);
        failure
    }

    pub(super) fn timing(&self) -> PlanTiming {
        let waited = self.waited;
        PlanTiming {
            now: Moment::START + waited,
            waited,
            left: REQUEST_TIMEOUT.saturating_sub(waited),
        }
    }
}

impl Environment for Node<'_> {
    fn target_count(&self) -> usize {
        self.rule.cells.len()
    }

    fn replicas_of(&self, target: usize) -> Range<usize> {
        self.rule.replicas[target].clone()
    }

    fn level(&self, target: usize) -> Level {
        self.rule.levels.of_target[target]
    }

    fn binding(&self, target: usize) -> Binding {
        match self.rule.setup.binding {
            Binding::Cookie if target > 0 => Binding::Free,
            binding => binding,
        }
    }

    fn is_in_service(&self, target: usize) -> bool {
        !self.down.contains(&target) && !self.rule.setup.ejected.contains(&target)
    }

    fn shares_locality(&self, one: usize, other: usize) -> bool {
        let locality = |target: usize| self.rule.setup.localities.get(target).unwrap_or(&0);
        locality(one) == locality(other)
    }

    fn pick_target(&self, tried: &[usize]) -> Option<usize> {
        let mut picked = self.rule.picked.borrow_mut();
        *picked
            .entry([tried.to_vec(), self.down.clone()])
            .or_insert_with(|| self.rule.pick(tried, &self.down))
    }

    fn pick_replica(&self, target: usize, tried: &[usize]) -> Option<usize> {
        let up = self.replicas_of(target).filter(|it| !self.down.contains(it));
        up.min_by_key(|it| tried.contains(it))
    }

    fn reach(&self, target: usize) -> TargetReach {
        match self.rule.setup.reach {
            TargetReach::DirectFirst if self.paths[target].avoids_direct() => {
                TargetReach::RelaysFirst
            }
            reach => reach,
        }
    }

    fn relays(&self, target: usize) -> Vec<RelayCandidate> {
        let Setup { relays, detours, .. } = self.rule.setup;
        let now = self.timing().now;
        let mut candidates = Vec::new();
        for path in (0..relays).map(relay).chain((0..detours).map(detour)) {
            candidates.push(RelayCandidate {
                path,
                is_reachable: !self.unreachable.contains(&path),
                is_reserve: path.is_detour(),
                fails_check: self.paths[target]
                    .availability(AffectedRequests::Check(0), path, now)
                    .is_avoided(),
                availability: self.paths[target].availability(AffectedRequests::Target, path, now),
            });
        }
        candidates.sort_by_key(|it| !it.is_reachable);
        candidates
    }

    fn proven_path(&self) -> Option<ForwardingPath> {
        self.proven_path
    }

    fn parents(&self, _: usize) -> Vec<ForwardingPath> {
        let all = (0..self.rule.setup.parents).map(ForwardingPath::Parent);
        all.filter(|it| !self.unreachable.contains(it)).collect()
    }

    fn has_new_rules(&self) -> bool {
        true
    }

    fn random(&self) -> f64 {
        0.5
    }

    fn record(&mut self, verdict: PlanVerdict) {
        let last = self.sends.last().unwrap();
        match verdict {
            PlanVerdict::RelayUnreachable => self.unreachable.extend(last.path),
            PlanVerdict::TargetDown => self.down.push(last.target),
            PlanVerdict::AttemptFailed(_) => {}
        }
        self.verdicts.push(verdict);
    }
}
