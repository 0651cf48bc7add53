//! A parsed and validated rule, with every default filled in.
//!
//! The `wire` module converts between these types and YAML, JSON and protobuf. It establishes the
//! invariants that are stated on the fields, so later code does not check them again.

pub mod balance;
pub mod condition;
pub mod extensions;
pub mod given;
pub mod outline;
pub mod passthrough;
pub mod pool;
pub mod ports;
pub mod rate_limit;
pub mod rollout;
pub mod target;
pub mod target_trust;
pub mod template;

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

pub use self::balance::{Balance, BalanceOptions, HashKey};
use self::balance::{RegionPreference, Sticky};
use self::condition::FurtherConditions;
use self::given::Given;
use self::pool::{Home, Pool, UsedPools};
pub use self::target::{NAME_OF_HOST, Scheme, Target, TargetAddress};
pub use self::template::{RequestValue, TemplatePart, UrlTemplates};
use crate::ids::RuleId;
use crate::readiness::Drain;
use crate::words;

/// The rule format of this release, which nodes report. It rises with each release that adds fields to
/// rules; `rules/wire/format.rs` has the format of each field.
pub const RULE_FORMAT: u32 = 19;

/// A routing rule: which requests it matches, how it modifies them, and how they are answered.
#[derive(Clone, Debug, PartialEq)]
pub struct Rule {
    /// The hosts that the rule matches. Empty means any host.
    pub hosts: Vec<HostPattern>,
    /// The match conditions, of which a request must meet at least one. Invariant: never empty. A
    /// rule for all requests has one empty alternative.
    pub alternatives: Vec<Alternative>,
    /// The rule's filters. One entry may hold the `RuleExtensions` (fields that were added later)
    /// instead of a filter. Invariant: at most one unconditional filter of each kind.
    pub filters: Vec<Filter>,
    /// How matching requests are answered.
    pub action: Action,
    /// How a target is chosen.
    pub balance: Balance,
    /// Region preferences and the sticky cookie. `None` if the rule sets only a balancing policy.
    pub balance_options: Option<Box<BalanceOptions>>,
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
    /// The region whose nodes prefer this rule to rules with another `home`.
    pub home: Option<Home>,
    /// The pools that the rule uses. Invariant: set only with `Action::Forward`.
    pub pools: Option<Box<UsedPools>>,
    /// The values of `timeouts` and `retry` that the rule sets explicitly, if any.
    pub given: Option<Box<Given>>,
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
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn text(&self) -> String {
        match self {
            HostPattern::Exact(name) => name.clone(),
            HostPattern::Suffix(suffix) => format!("*.{suffix}"),
        }
    }
}

/// One way for a request to match: all conditions that are set must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Alternative {
    /// Condition on the path; none means any.
    pub path: Option<PathMatch>,
    /// Upper-case methods; empty means any.
    pub methods: Vec<String>,
    /// Lower-case name and exact value of headers that must be present.
    pub headers: Vec<(String, String)>,
    /// Name and exact value of query parameters that must be present. Only the first occurrence of
    /// a name is compared.
    pub query: Vec<(String, String)>,
    /// The scheme that the client must have used. `None` allows both.
    pub scheme: Option<ClientScheme>,
    /// Less common conditions that must also hold. Invariant: `None` rather than empty.
    pub further: Option<Box<FurtherConditions>>,
}

words! {
    /// How a client sent its request.
    pub enum ClientScheme {
        /// Unencrypted HTTP.
        Http = "http",
        /// HTTP over TLS.
        Https = "https",
    }
}

/// A condition on the path.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PathMatch {
    /// Matches exactly this path.
    Exact(String),
    /// Matches a prefix of whole segments. Invariant: starts with `/`, and has no trailing `/`
    /// unless it is `/`.
    Prefix(String),
    /// A regex that must match the whole path. It is compiled when the route table is built.
    Regex(String),
}

/// A change to the request or the response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Filter {
    /// Edits to the headers that the target sees.
    RequestHeaders(HeaderEdits),
    /// Edits to the headers that the client sees.
    ResponseHeaders(HeaderEdits),
    /// Rewrites the host or path that the target sees.
    Rewrite(Rewrite),
    /// Any other filter. Its module in `rules/filters/` defines the type of its settings.
    Other(Arc<dyn FilterSettings>),
    /// A filter that applies only to some requests.
    Conditional(Box<ConditionalFilter>),
}

/// A filter for the requests that meet one of its conditions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConditionalFilter {
    /// The conditions, of which a request must meet at least one. Invariant: never empty.
    pub when: Vec<Alternative>,
    /// The filter to apply. Invariant: not `Filter::Conditional`.
    pub filter: Filter,
}

/// The type-erased settings of a filter. `Filter::settings` downcasts them.
pub trait FilterSettings: Any + Debug + Send + Sync {
    /// Whether `other` has the same type and value. Implementations call `same`.
    fn equals(&self, other: &dyn FilterSettings) -> bool;

    /// The match conditions within the settings, so that the memory of their regexes can be
    /// counted.
    fn conditions(&self) -> Vec<&Alternative> {
        Vec::new()
    }

    /// The parts of all templates within the settings.
    #[cfg_attr(not(doc), doc(hidden))]
    fn template_parts(&self) -> &[TemplatePart] {
        &[]
    }

    /// Whether the filter protects targets by refusing requests. A node that does not know the
    /// filter would let those requests through.
    fn protects(&self) -> bool {
        false
    }

    /// Whether the filter keeps state, so that rules with equal settings cannot share one instance.
    fn remembers(&self) -> bool {
        false
    }
}

/// Whether both settings are of one type and equal.
pub fn same<T: Any + PartialEq>(one: &T, other: &dyn FilterSettings) -> bool {
    (other as &dyn Any).downcast_ref() == Some(one)
}

impl FilterSettings for Redirect {
    fn equals(&self, other: &dyn FilterSettings) -> bool {
        same(self, other)
    }
}

impl PartialEq for dyn FilterSettings {
    fn eq(&self, other: &dyn FilterSettings) -> bool {
        self.equals(other)
    }
}

impl Eq for dyn FilterSettings {}

impl Filter {
    /// Returns the settings of a `Filter::Other`, if they have the type `T`.
    pub fn settings<T: Any>(&self) -> Option<&T> {
        let Filter::Other(settings) = self else { return None };
        (&**settings as &dyn Any).downcast_ref()
    }

    /// Unwraps a conditional filter into the inner filter and its conditions. Any other filter is
    /// returned with no conditions.
    pub fn parts(&self) -> (&Filter, &[Alternative]) {
        match self {
            Filter::Conditional(conditional) => (&conditional.filter, &conditional.when),
            other => (other, &[]),
        }
    }

    /// Whether the filter protects targets by refusing requests.
    pub fn protects(&self) -> bool {
        matches!(self, Filter::Other(settings) if settings.protects())
    }

    /// Whether the filter keeps state, so that rules with equal settings cannot share one instance.
    pub fn remembers(&self) -> bool {
        matches!(self.parts().0, Filter::Other(settings) if settings.remembers())
    }

    /// The conditions in the filter's `when` and in its settings.
    fn conditions(&self) -> impl Iterator<Item = &Alternative> {
        let (filter, when) = self.parts();
        let own = match filter {
            Filter::Other(settings) => settings.conditions(),
            _ => Vec::new(),
        };
        when.iter().chain(own)
    }
}

/// Header edits: removed first, then set, then added.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeaderEdits {
    /// Headers to set, replacing any existing values.
    pub set: Vec<(String, HeaderText)>,
    /// Headers to append to any existing values.
    pub add: Vec<(String, HeaderText)>,
    /// The names of headers to remove.
    pub remove: Vec<String>,
    /// Whether to add the usual security headers to a response that lacks them.
    pub security: bool,
}

/// What an edit writes into a header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HeaderText {
    /// A constant value.
    Fixed(String),
    /// A template that is expanded for each request.
    Template(Vec<TemplatePart>),
}

/// What the target sees in place of the received host and path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rewrite {
    /// New Host, with optional port.
    pub host: Option<String>,
    /// New path; the query stays.
    pub path: Option<PathRewrite>,
    /// Whether a rewritten prefix is mapped back in responses: in relative paths, and in the paths
    /// of cookies.
    pub map_paths: bool,
    /// Templates for the host and path. Invariant: a part with a template is not also set in `host`
    /// or `path`.
    pub templates: Option<Box<UrlTemplates>>,
}

/// A new path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PathRewrite {
    /// Replaces the whole path.
    Whole(String),
    /// Replaces the matched prefix. Invariant: every alternative has a prefix path.
    Prefix(String),
}

/// What a rule does with the requests that it matches.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Forwards the request to one of these targets. Invariant: addresses are unique, and the list
    /// is empty only in a rule with pools.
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
    /// The new path. `None` keeps the request's path and query. Invariant: `Prefix` only if every
    /// alternative has a prefix path.
    pub path: Option<PathRewrite>,
    /// The status: 301, 302, 303, 307 or 308.
    pub status: u16,
    /// Templates for the host and path. Invariant: a part with a template is not also set in `host`
    /// or `path`.
    pub templates: Option<Box<UrlTemplates>>,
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
    pub const NO_LIMIT: Duration = Duration::from_secs(30 * 365 * 86_400);
}

impl Default for Timeouts {
    fn default() -> Self {
        Timeouts {
            connect: Duration::from_secs(3),
            per_try: Timeouts::NO_LIMIT,
            // This equals nginx's default for `proxy_read_timeout`.
            request: Duration::from_secs(60),
            grpc: Timeouts::NO_LIMIT,
            idle: Duration::from_secs(300),
            total: None,
        }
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

impl Default for Retry {
    fn default() -> Self {
        Retry { attempts: 2, on: vec![RetryOn::ConnectFailure], budget: RetryBudget::default() }
    }
}

/// A kind of failure that can be retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryOn {
    /// Connecting failed, so nothing was sent.
    ConnectFailure,
    /// HTTP/2 REFUSED_STREAM: nothing was processed.
    RefusedStream,
    /// The target responded with this status.
    Status(u16),
}

/// Limits the retries of a rule to a share of its requests.
#[derive(Clone, Debug, PartialEq)]
pub struct RetryBudget {
    /// The allowed retries as a share of the requests in `window`, from 0.0 to 1.0.
    pub ratio: f64,
    /// The retries per second that are allowed regardless of `ratio`.
    pub min_per_second: u32,
    /// The period over which requests and retries are counted.
    pub window: Duration,
}

impl Default for RetryBudget {
    fn default() -> Self {
        RetryBudget { ratio: 0.2, min_per_second: 10, window: Duration::from_secs(10) }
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

/// The kind of probe that an active health check sends.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Probe {
    /// A GET of this path, which by default passes with a status from 200 to 399.
    Http(String),
    /// A `grpc.health.v1` check of this service, which passes with `SERVING`. An empty name checks
    /// the whole server.
    Grpc(String),
    /// A TCP connection, which the target must accept.
    Tcp,
}

impl std::fmt::Display for Probe {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Probe::Http(path) => f.write_str(path),
            Probe::Grpc(service) => write!(f, "grpc:{service}"),
            Probe::Tcp => f.write_str("tcp"),
        }
    }
}

/// The settings for ejecting targets whose real requests fail.
#[derive(Clone, Debug, PartialEq)]
pub struct Outlier {
    /// The number of consecutive failures that eject a target.
    pub consecutive: u32,
    /// The longest ejection. The back-off starts at one second.
    pub eject_for: Duration,
    /// The share of targets that may be ejected at once, from 0.0 to 1.0.
    pub max_ejected: f64,
}

impl Default for Outlier {
    fn default() -> Self {
        Outlier { consecutive: 5, eject_for: Duration::from_secs(30), max_ejected: 0.5 }
    }
}

/// Limits beyond which a rule refuses requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of concurrent requests of this rule at each node.
    pub max_in_flight: Option<u32>,
    /// The maximum size of a request body, in bytes.
    pub max_request_body: Option<u64>,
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

    /// Whether some node could match both selectors.
    #[cfg_attr(not(doc), doc(hidden))]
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

    /// The cookie that keeps a visitor on one target.
    pub fn sticky(&self) -> Option<&Sticky> {
        self.balance_options.as_ref()?.sticky.as_ref()
    }

    /// Whether any of the rule's filters protects targets by refusing requests.
    pub fn protects(&self) -> bool {
        self.filters.iter().any(|filter| filter.parts().0.protects())
    }
}
