//! The interface through which a plan reads the state of its request and node, and reports its
//! conclusions.

use std::ops::Range;
use std::time::Duration;

use tradewind_model::moment::Moment;

use super::failure::SendFailure;
use crate::levels::Level;
use crate::path_health::{ForwardingPath, PathAvailability};

/// The state of a node as one request sees it. Targets are indexes in the rule's list, which has an entry
/// for each replica. No method blocks.
pub trait Environment {
    /// The number of targets in the rule's list, counting each replica.
    fn target_count(&self) -> usize;

    /// All replicas of the same host name as this target, including itself.
    fn replicas_of(&self, target: usize) -> Range<usize>;

    /// The priority and the regional step of a target.
    fn level(&self, target: usize) -> Level;

    /// What binds the request to this target.
    fn binding(&self, target: usize) -> Binding;

    /// Whether a target is neither down nor ejected.
    fn is_in_service(&self, target: usize) -> bool;

    /// Whether two targets are likely to fail together, because they are in the same region or equally
    /// far away.
    fn shares_locality(&self, one: usize, other: usize) -> bool;

    /// Chooses a target by load balancing. Returns one of the `tried` targets only if no other is
    /// usable.
    fn pick_target(&self, tried: &[usize]) -> Option<usize>;

    /// Like `pick_target`, but returns only a target that is in service and not `avoided`.
    fn pick_other_in_service(&self, avoided: &[usize]) -> Option<usize> {
        self.pick_target(avoided).filter(|it| !avoided.contains(it) && self.is_in_service(*it))
    }

    /// Like `pick_target`, among the replicas of this target.
    fn pick_replica(&self, target: usize, tried: &[usize]) -> Option<usize>;

    /// Which paths lead to a target, apart from parents.
    fn reach(&self, target: usize) -> TargetReach;

    /// The relays and detours of the target's region, in the order in which this thread prefers them.
    fn relays(&self, target: usize) -> Vec<RelayCandidate>;

    /// Another path that is known to work, because it passed a test that the last send's path
    /// failed.
    fn proven_path(&self) -> Option<ForwardingPath>;

    /// The usable cache parents, best first. The list is empty unless the request fetches a
    /// response for the cache.
    fn parents(&self, target: usize) -> Vec<ForwardingPath>;

    /// Whether the node's rules have changed so recently that relays may still lack the change.
    fn has_new_rules(&self) -> bool;

    /// A random number in [0, 1).
    fn random(&self) -> f64;

    /// Applies a verdict at once, because the plan's next choice depends on it.
    fn record(&mut self, verdict: PlanVerdict);
}

/// A conclusion that a plan draws from failures, and that also affects other requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlanVerdict {
    /// The relay or parent of the last send is unreachable until it passes a probe.
    RelayUnreachable,
    /// No relay is left at which the target may pass its health check.
    TargetDown,
    /// The attempt is over. The failure's `blame` is final, and names the component at fault.
    AttemptFailed(SendFailure),
}

/// The current time and the time budget of a request, when its plan makes a decision.
#[derive(Clone, Copy, Debug)]
pub struct PlanTiming {
    /// The current time.
    pub now: Moment,
    /// How long the request has waited for targets and relays so far.
    pub waited: Duration,
    /// The time until the response head is due.
    pub left: Duration,
}

/// What keeps a request at one target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Binding {
    /// Any target of the same level is as good.
    Free,
    /// The policy `hash` or `first` determines the target.
    Policy,
    /// A sticky cookie names the target.
    Cookie,
}

/// The paths from a node to a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetReach {
    /// The node connects to the target itself.
    Direct,
    /// Only relays connect to the target: it has `via: region`, and this node is in another region.
    Relays,
    /// The target has `via: fallback` and the direct path works, so relays are tried second.
    DirectFirst,
    /// The target has `via: fallback` and the direct path has failed, so relays are tried first.
    RelaysFirst,
}

/// A relay or a detour as a path to one target.
#[derive(Clone, Copy, Debug)]
pub struct RelayCandidate {
    /// Identifies the relay or detour.
    pub path: ForwardingPath,
    /// Whether this node reaches the relay, according to probes and requests.
    pub is_reachable: bool,
    /// Whether this is a detour that requests take only if the relays fail.
    pub is_reserve: bool,
    /// Whether the target fails the rule's health check at the relay.
    pub fails_check: bool,
    /// Whether earlier requests have reached the target through the relay.
    pub availability: PathAvailability,
}
