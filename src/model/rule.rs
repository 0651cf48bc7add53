//! A parsed and validated rule, with every default filled in.
//!
//! The crate `rules` converts between these types and YAML, JSON and protobuf. It establishes the
//! invariants that are stated on the fields, so later code does not check them again.

pub mod balance;
pub mod cache;
pub mod condition;
mod filter;
pub mod given;
mod health;
pub mod outline;
pub mod passthrough;
pub mod pool;
pub mod ports;
pub mod rate_limit;
mod retry;
pub mod rollout;
pub mod scaling;
pub mod session_cookies;
pub mod sets;
pub mod target;
pub mod target_trust;
pub mod template;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub use self::balance::{Balance, BalanceOptions, HashKey};
use self::balance::{RegionPreference, Sticky};
pub use self::condition::{Alternative, ClientScheme, PathMatch};
pub use self::filter::{
    ConditionalFilter, Filter, FilterSettings, HeaderEdits, HeaderText, PathRewrite, Rewrite, same,
};
use self::given::Given;
pub use self::health::{
    ActiveHealth, CheckOptions, Exclusivity, Health, Outlier, Probe, Thresholds,
};
use self::pool::{Home, Pool, UsedPools};
pub use self::retry::{Retry, RetryBudget, RetryOn};
pub use self::target::{NAME_OF_HOST, Scheme, Target, TargetAddress, VIA_FALLBACK};
pub use self::template::{RequestValue, TemplatePart, UrlTemplates};
use crate::ids::RuleId;
use crate::readiness::Drain;

/// The rule format of this release, which nodes report. It rises with each release that adds fields to
/// rules; `rules/documents/format.rs` has the format of each field.
pub const RULE_FORMAT: u32 = 21;

/// A routing rule: which requests it matches, how it modifies them, and how they are answered.
#[derive(Clone, Debug, PartialEq)]
pub struct Rule {
    /// The hosts that the rule matches. Empty means any host.
    pub hosts: Vec<HostPattern>,
    /// The match conditions, of which a request must meet at least one. Invariant: never empty. A
    /// rule for all requests has one empty alternative.
    pub alternatives: Vec<Alternative>,
    /// The port names in `match.ports`. `RulePorts::of` supplies the default if there are none.
    pub ports: Vec<String>,
    /// The rule's filters. Invariant: at most one unconditional filter of each kind.
    pub filters: Vec<Filter>,
    /// How matching requests are answered.
    pub action: Action,
    /// How a target is chosen.
    pub balance: Balance,
    /// Region preferences and the sticky cookie. `None` if the rule sets only a balancing policy.
    pub balance_options: Option<Box<BalanceOptions>>,
    /// Whether the hash policy diverts requests from overloaded targets (`balance.boundedLoad`).
    pub has_bounded_load: bool,
    /// The settings `hostHeader`, `waitForTarget` and `connections`.
    pub forwarding: Forwarding,
    /// Deadlines of a request under this rule.
    pub timeouts: Timeouts,
    /// When a failed attempt is retried.
    pub retry: Retry,
    /// Health checks and outlier ejection for the targets.
    pub health: Health,
    /// Limits on concurrent requests and on the request body.
    pub limits: Limits,
    /// How much of a request or response body is buffered.
    pub buffering: Buffering,
    /// The nodes at which the rule applies.
    pub nodes: NodeSelector,
    /// Whether the rule's failures raise no notifications (`notify: false`).
    pub is_muted: bool,
    /// The region whose nodes prefer this rule to rules with another `home`.
    pub home: Option<Home>,
    /// The pools that the rule uses. Invariant: set only with `Action::Forward`.
    pub pools: Option<Box<UsedPools>>,
    /// The values of `timeouts` and `retry` that the rule sets explicitly, if any.
    pub given: Option<Box<Given>>,
    /// Set if the rule matches no requests, and serves only other rules. Invariant: set only with
    /// `Action::Forward`.
    pub internal: Option<Box<Internal>>,
}

/// The settings of an internal rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Internal {
    /// The rules and sites whose filters may send requests to the rule.
    pub from: BTreeSet<RuleId>,
}

/// A host condition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum HostPattern {
    /// This name only. Invariant: lower case, no trailing dot, no port; IPv6 keeps its brackets.
    Exact(String),
    /// Any name with one or more labels before this suffix. Invariant: normalised like `Exact`, and
    /// without the leading `*.`.
    Suffix(String),
}

impl HostPattern {
    /// The pattern as a rule writes it, such as `*.shop.example`.
    pub fn text(&self) -> String {
        match self {
            HostPattern::Exact(name) => name.clone(),
            HostPattern::Suffix(suffix) => format!("*.{suffix}"),
        }
    }
}

/// What a rule does with the requests that it matches.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Forwards the request to one of these targets. Invariant: addresses are unique, and the list
    /// is empty only in a rule with pools or a `dispatch` filter.
    Forward(Vec<Target>),
    /// Responds with a redirect.
    Redirect(Redirect),
    /// Sends a fixed response.
    Respond(Respond),
    /// Sends a fixed response, taking precedence over the other rules of the same hosts.
    Maintenance(Respond),
    /// Answers no requests. The rule's other settings apply to every request for its hosts,
    /// whichever rule matches.
    Site,
    /// Reports the node's readiness, which requires a usable target for each of these rules.
    Ready(Vec<RuleId>),
    /// Answers no requests, but makes the `ready` rules in a region answer 503.
    Drain(Drain),
    /// Answers no requests, but adds targets to a pool that other rules use.
    Pool(Pool),
}

/// The settings of a redirect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Redirect {
    /// The new scheme, `http` or `https`. `None` keeps the request's scheme.
    pub scheme: Option<String>,
    /// The new host, with an optional port. `None` keeps the request's host.
    pub host: Option<String>,
    /// The new port, which takes precedence over any port in the host.
    pub port: Option<u16>,
    /// Whether the request's port is kept even if the scheme or host changes. Invariant: set only
    /// without `port`.
    pub keeps_port: bool,
    /// The new path. `None` keeps the request's path and query. Invariant: `Prefix` only if every
    /// alternative has a prefix path.
    pub path: Option<PathRewrite>,
    /// The status: 301, 302, 303, 307 or 308. With `None`, it depends on the request's method.
    pub status: Option<u16>,
    /// Templates for the host and path. Invariant: a part with a template is not also set in `host`
    /// or `path`.
    pub templates: Option<Box<UrlTemplates>>,
}

impl Redirect {
    /// The status for a request with this method. The default lets no client change its method to
    /// GET and drop its body, which 302 permits (RFC 9110, section 15.4.3).
    pub fn status_for(&self, method: &str) -> u16 {
        self.status.unwrap_or(if matches!(method, "GET" | "HEAD") { 302 } else { 307 })
    }
}

impl FilterSettings for Redirect {
    fn equals(&self, other: &dyn FilterSettings) -> bool {
        same(self, other)
    }
}

/// A fixed response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Respond {
    /// The status, from 200 to 599.
    pub status: u16,
    /// The response headers.
    pub headers: Vec<(String, String)>,
    /// The response body.
    pub body: String,
}

/// Options for how requests are forwarded to a rule's targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Forwarding {
    /// Whether each target receives its own name as `Host` (`hostHeader: target`).
    pub sends_target_host: bool,
    /// How long a request waits for an available target (`waitForTarget`). Zero if unset.
    pub wait_for_target: Duration,
    /// Whether connections to targets are reused (`connections.reuse`).
    pub reuses_connections: bool,
    /// Whether TCP, passthrough and WebSocket connections are closed when their target fails its
    /// health check or is removed (`connections.closeWithTarget`).
    pub closes_with_target: bool,
}

impl Default for Forwarding {
    fn default() -> Self {
        Forwarding {
            sends_target_host: false,
            wait_for_target: Duration::ZERO,
            reuses_connections: true,
            closes_with_target: false,
        }
    }
}

/// The timeouts of one request. `Timeouts::NO_LIMIT` disables a timeout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timeouts {
    /// The time allowed for connecting to a target.
    pub connect: Duration,
    /// The time allowed for one attempt, up to its response head.
    pub per_try: Duration,
    /// The time allowed for all attempts together, up to the response head.
    pub request: Duration,
    /// Replaces `request` for gRPC calls. It is unlimited unless the rule sets `request`, because a
    /// stream may be silent for a long time.
    pub grpc: Duration,
    /// The time allowed between two reads or writes of a body or tunnel.
    pub idle: Duration,
    /// The time allowed for the whole exchange, up to the last byte.
    pub total: Option<Duration>,
}

impl Timeouts {
    /// A timeout that never expires in practice, but can be added to any time without overflow.
    pub const NO_LIMIT: Duration = Duration::from_hours(30 * 365 * 24);
}

impl Default for Timeouts {
    fn default() -> Self {
        Timeouts {
            connect: Duration::from_secs(3),
            per_try: Timeouts::NO_LIMIT,
            // This equals nginx's default for `proxy_read_timeout`.
            request: Duration::from_mins(1),
            grpc: Timeouts::NO_LIMIT,
            idle: Duration::from_mins(5),
            total: None,
        }
    }
}

/// Limits beyond which a rule refuses requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of concurrent requests of this rule at each node.
    pub max_in_flight: Option<u32>,
    /// The maximum size of a request body, in bytes.
    pub max_request_body: Option<u64>,
    /// How long a request may wait while the rule's targets are at their capacity.
    pub queue: Option<Duration>,
}

/// How much of a request or response body is buffered.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Buffering {
    /// The bytes of a request body to receive before a target is chosen.
    pub request: Option<u64>,
    /// The bytes of a response to receive ahead of a slow client.
    pub response: Option<u64>,
}

/// Selects the nodes at which a rule applies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeSelector {
    /// The node must be in one of these regions. Empty means every region.
    pub regions: Vec<String>,
    /// The node must have all of these labels.
    pub labels: BTreeMap<String, String>,
}

impl NodeSelector {
    /// Whether a node with this region and these labels is selected. The comparison ignores case.
    pub fn selects(&self, region: &str, labels: &BTreeMap<String, String>) -> bool {
        let has = |(name, value): (&String, &String)| {
            labels.iter().any(|(own_name, own_value)| {
                own_name.eq_ignore_ascii_case(name) && own_value.eq_ignore_ascii_case(value)
            })
        };

        (self.regions.is_empty() || self.regions.iter().any(|it| it.eq_ignore_ascii_case(region)))
            && self.labels.iter().all(has)
    }

    /// Whether this selects every node that `inner` selects.
    pub fn includes(&self, inner: &NodeSelector) -> bool {
        if inner.regions.is_empty() {
            return self.selects("", &inner.labels);
        }
        inner.regions.iter().all(|region| self.selects(region, &inner.labels))
    }

    /// Whether some node could match both selectors.
    pub fn overlaps(&self, other: &NodeSelector) -> bool {
        let is_shared = |region: &String| {
            other.regions.iter().any(|theirs| theirs.eq_ignore_ascii_case(region))
        };
        let regions_overlap = self.regions.is_empty()
            || other.regions.is_empty()
            || self.regions.iter().any(is_shared);

        let contradicts = |(name, value): (&String, &String)| {
            other.labels.iter().any(|(other_name, other_value)| {
                other_name.eq_ignore_ascii_case(name) && !other_value.eq_ignore_ascii_case(value)
            })
        };
        regions_overlap && !self.labels.iter().any(contradicts)
    }
}

impl Rule {
    /// Creates a rule that matches all requests, and has the default for every setting.
    pub fn new(action: Action) -> Rule {
        Rule {
            hosts: Vec::new(),
            alternatives: vec![Alternative::default()],
            ports: Vec::new(),
            filters: Vec::new(),
            action,
            balance: Balance::default(),
            balance_options: None,
            has_bounded_load: false,
            forwarding: Forwarding::default(),
            timeouts: Timeouts::default(),
            retry: Retry::default(),
            health: Health::default(),
            limits: Limits::default(),
            buffering: Buffering::default(),
            nodes: NodeSelector::default(),
            is_muted: false,
            home: None,
            pools: None,
            given: None,
            internal: None,
        }
    }

    /// Whether the rule is internal, and lets the rule or site `user` send requests to it.
    pub fn is_internal_to(&self, user: &RuleId) -> bool {
        self.internal.as_ref().is_some_and(|internal| internal.from.contains(user))
    }

    /// The hosts that the rule's author has named, which excludes the placeholder host of an internal
    /// rule.
    pub fn named_hosts(&self) -> &[HostPattern] {
        if self.internal.is_some() { &[] } else { &self.hosts }
    }

    /// All conditions of the rule, including those in its filters.
    pub fn conditions(&self) -> impl Iterator<Item = &Alternative> {
        self.alternatives.iter().chain(self.filters.iter().flat_map(Filter::conditions))
    }

    /// The targets to which the rule forwards. Empty for any other action.
    pub fn targets(&self) -> &[Target] {
        match &self.action {
            Action::Forward(targets) => targets,
            Action::Redirect(_) | Action::Respond(_) | Action::Maintenance(_) | Action::Site => &[],
            Action::Ready(_) | Action::Drain(_) | Action::Pool(_) => &[],
        }
    }

    /// The entries of `balance.regions`. If there are none, no region is preferred.
    pub fn region_preferences(&self) -> &[RegionPreference] {
        self.balance_options.as_ref().map_or(&[], |options| &options.regions)
    }

    /// Whether `balance.regions` lets a node use the targets in a region.
    pub fn allows_region(&self, node_region: &str, target_region: &str) -> bool {
        RegionPreference::allows(self.region_preferences(), node_region, target_region)
    }

    /// The cookie that keeps a client on one target.
    pub fn sticky(&self) -> Option<&Sticky> {
        self.balance_options.as_ref()?.sticky.as_ref()
    }

    /// Whether any of the rule's filters protects targets by refusing requests.
    pub fn protects(&self) -> bool {
        self.filters.iter().any(|filter| filter.parts().0.protects())
    }
}
