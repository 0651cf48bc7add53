//! The released shapes of those parts of a rule that have gained fields, or contain one that has.

use std::sync::Arc;
use std::time::Duration;

use crate::ids::RuleId;
use crate::readiness::Drain;
use crate::reports::traffic::Figures;
use crate::rule::given::GivenRetry;
use crate::rule::pool::{PoolName, TargetOrigin};
use crate::rule::{
    self as current, CheckOptions, FilterSettings, Outlier, PathRewrite, Probe, Respond,
    RetryBudget, RetryOn, TargetAddress, UrlTemplates, same,
};

/// What a rule does with the requests that it matches.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Forwards the request to one of these targets.
    Forward(Vec<Target>),
    /// Responds with a redirect.
    Redirect(Redirect),
    /// Sends a fixed response.
    Respond(Respond),
    /// Sends a fixed response, taking precedence over the other rules of the same hosts.
    Maintenance(Respond),
    /// Answers no requests. The rule's other settings apply to every request for its hosts.
    Site,
    /// Reports the node's readiness, which requires a usable target for each of these rules.
    Ready(Vec<RuleId>),
    /// Answers no requests, but makes the `ready` rules in a region answer 503.
    Drain(Drain),
    /// Answers no requests, but adds targets to a pool that other rules use.
    Pool(Pool),
}

impl Action {
    pub(super) fn current(&self) -> current::Action {
        match self {
            Action::Forward(targets) => current::Action::Forward(current_targets(targets)),
            Action::Redirect(redirect) => current::Action::Redirect(redirect.current()),
            Action::Respond(response) => current::Action::Respond(response.clone()),
            Action::Maintenance(response) => current::Action::Maintenance(response.clone()),
            Action::Site => current::Action::Site,
            Action::Ready(rules) => current::Action::Ready(rules.clone()),
            Action::Drain(drain) => current::Action::Drain(drain.clone()),
            Action::Pool(pool) => current::Action::Pool(pool.current()),
        }
    }
}

/// The targets that one rule adds to a pool.
#[derive(Clone, Debug, PartialEq)]
pub struct Pool {
    /// The name of the pool.
    pub name: PoolName,
    /// The targets to add, possibly none.
    pub targets: Vec<Target>,
}

impl Pool {
    /// Converts the pool to the product's type.
    #[doc(hidden)]
    pub fn current(&self) -> current::pool::Pool {
        current::pool::Pool { name: self.name.clone(), targets: current_targets(&self.targets) }
    }
}

/// The pools that a rule uses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UsedPools {
    /// The entries of the rule's `targets` that name a pool, in order.
    pub entries: Vec<PoolEntry>,
    /// Where each of the rule's targets comes from. It is empty until the references to pools are
    /// replaced by their targets.
    pub origins: Vec<TargetOrigin>,
    /// How many targets of the pools were omitted, because the rule would have too many.
    pub omitted: usize,
    /// The latencies and responses of targets that have left the pools since a node activated this
    /// version of the rule.
    pub departed: Option<Box<Figures>>,
}

/// An entry of a rule's `targets` that refers to all targets of a pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PoolEntry {
    /// The name of the pool.
    pub name: PoolName,
    /// The combined weight of the pool's targets. With 0, they receive no traffic.
    pub weight: u32,
    /// The priority of the pool's targets. A target with a higher number of its own keeps that
    /// number.
    pub priority: u8,
    /// How many targets with a `url` the rule has before this entry.
    pub position: usize,
}

impl UsedPools {
    /// Converts the product's pools, dropping the later fields of their entries.
    #[doc(hidden)]
    pub fn from_current(pools: current::pool::UsedPools) -> UsedPools {
        let current::pool::UsedPools { entries, origins, omitted, departed } = pools;
        let entries = entries.into_iter().map(|entry| {
            let current::pool::PoolEntry { name, weight, priority, position, .. } = entry;
            PoolEntry { name, weight, priority, position }
        });
        UsedPools { entries: entries.collect(), origins, omitted, departed }
    }

    pub(super) fn current(&self) -> current::pool::UsedPools {
        let UsedPools { entries, origins, omitted, departed } = self.clone();
        let entries = entries.into_iter().map(|PoolEntry { name, weight, priority, position }| {
            current::pool::PoolEntry { name, weight, priority, position, capacity: None }
        });
        current::pool::UsedPools { entries: entries.collect(), origins, omitted, departed }
    }
}

/// An upstream address that a rule forwards to.
#[derive(Clone, Debug, PartialEq)]
pub struct Target {
    /// The address that the target listens on, which also identifies it.
    pub address: TargetAddress,
    /// The name that is sent as SNI and required in the target's certificate. `None` means the host
    /// of `address`, and `{host}` means the host of each request.
    pub server_name: Option<Arc<str>>,
    /// The target's relative share of the traffic. With 0, it receives none.
    pub weight: u32,
    /// The target's region, or empty if unspecified.
    pub region: String,
    /// The expected network round trip before anything was measured.
    pub latency_hint: Option<Duration>,
    /// The name of the target's group. The targets of a group share their combined weight.
    pub group: Option<Arc<str>>,
    /// Whether HTTP/2 is never offered to the target.
    pub http1_only: bool,
    /// The time after which the target closes idle connections, if the rule specifies it.
    pub idle_timeout: Option<Duration>,
    /// The failover priority. Targets with a higher number receive requests only while too few with
    /// lower numbers are available.
    pub priority: u8,
    /// Whether the target is being phased out.
    pub leaving: bool,
}

impl Target {
    /// Whether the target comes from a pool.
    pub fn is_from_pool(&self) -> bool {
        self.current().is_from_pool()
    }

    /// Converts the product's target, dropping its later fields.
    #[doc(hidden)]
    pub fn from_current(target: &current::Target) -> Target {
        Target {
            address: target.address.clone(),
            server_name: target.server_name.clone(),
            weight: target.weight,
            region: target.region.clone(),
            latency_hint: target.latency_hint,
            group: target.group.clone(),
            http1_only: target.http1_only,
            idle_timeout: target.idle_timeout,
            priority: target.priority,
            leaving: target.leaving,
        }
    }

    fn current(&self) -> current::Target {
        current::Target {
            server_name: self.server_name.clone(),
            weight: self.weight,
            region: self.region.clone(),
            latency_hint: self.latency_hint,
            group: self.group.clone(),
            http1_only: self.http1_only,
            idle_timeout: self.idle_timeout,
            priority: self.priority,
            leaving: self.leaving,
            ..current::Target::new(self.address.clone())
        }
    }
}

/// Converts targets to the product's type.
pub fn current_targets(targets: &[Target]) -> Vec<current::Target> {
    targets.iter().map(Target::current).collect()
}

/// The settings of a redirect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Redirect {
    /// The new scheme, `http` or `https`. `None` keeps the request's scheme.
    pub scheme: Option<String>,
    /// The new host, with an optional port. `None` keeps the request's host.
    pub host: Option<String>,
    /// The new port, which takes precedence over any port in the host. 0 keeps the request's port.
    pub port: Option<u16>,
    /// The new path. `None` keeps the request's path and query.
    pub path: Option<PathRewrite>,
    /// The status: 301, 302, 303, 307 or 308.
    pub status: u16,
    /// Templates for the host and path.
    pub templates: Option<Box<UrlTemplates>>,
}

impl Redirect {
    pub(super) fn current(&self) -> current::Redirect {
        let Redirect { scheme, host, port, path, status, templates } = self.clone();
        let keeps_port = port == Some(0);
        let port = port.filter(|_| !keeps_port);
        current::Redirect { scheme, host, port, keeps_port, path, status: Some(status), templates }
    }
}

impl FilterSettings for Redirect {
    fn equals(&self, other: &dyn FilterSettings) -> bool {
        same(self, other)
    }
}

/// The retry policy of a rule.
#[derive(Clone, Debug, PartialEq)]
pub struct Retry {
    /// The maximum number of attempts, including the first. 1 disables retries.
    pub attempts: u32,
    /// The failures that are retried.
    pub on: Vec<RetryOn>,
    /// The limit on the extra load from retries.
    pub budget: RetryBudget,
}

impl Retry {
    pub(super) fn current(&self) -> current::Retry {
        let Retry { attempts, on, budget } = self.clone();
        current::Retry { attempts, on, budget, ..current::Retry::default() }
    }
}

impl Default for Retry {
    fn default() -> Self {
        GivenRetry::default().complete()
    }
}

impl GivenRetry {
    /// Fills unset retry settings with their defaults.
    pub fn complete(&self) -> Retry {
        let current::Retry { attempts, on, budget, .. } = current::Retry::from_given(self);
        Retry { attempts, on, budget }
    }
}

/// How a node detects unhealthy targets.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Health {
    /// The active health check, if any.
    pub active: Option<ActiveHealth>,
    /// The ejection of targets whose real requests fail.
    pub outlier: Outlier,
}

impl Health {
    pub(super) fn current(&self) -> current::Health {
        let Health { active, outlier } = self.clone();
        let active = active.map(|ActiveHealth { probe, interval, timeout, host }| {
            let options = CheckOptions::default();
            let thresholds = current::Thresholds::default();
            Box::new(current::ActiveHealth { probe, interval, timeout, host, options, thresholds })
        });
        current::Health { active, outlier, ..current::Health::default() }
    }
}

/// The settings of an active health check.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ActiveHealth {
    /// The kind of probe to send.
    pub probe: Probe,
    /// The time between two probes.
    pub interval: Duration,
    /// The time after which an unanswered probe fails.
    pub timeout: Duration,
    /// The `Host` of the probes. `None` uses the host of the rule's requests.
    pub host: Option<String>,
}
