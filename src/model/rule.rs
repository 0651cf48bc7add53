//! A rule as decided on: parsed, complete, with every default filled in.
//!
//! Not its text and not its bytes: `wire` turns YAML, JSON and protobuf into these types and back,
//! and nothing past `wire` checks them again. Invariants are stated beside the fields.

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

/// What a rule decides: which requests it takes, what it changes about them, and what answers them.
#[derive(Clone, Debug, PartialEq)]
pub struct Rule {
    /// Lower-case patterns without port; empty means any host.
    pub hosts: Vec<HostPattern>,
    /// Any one is enough. Invariant: never empty; "everything" is one empty alternative.
    pub alternatives: Vec<Alternative>,
    /// Invariant: no kind twice without conditions. One entry may hold the rule's settings that have no
    /// field here.
    pub filters: Vec<Filter>,
    /// What answers.
    pub action: Action,
    /// How a target is chosen.
    pub balance: Balance,
    /// Regions and the sticky cookie; none where `balance` has only a policy.
    pub balance_options: Option<Box<BalanceOptions>>,
    /// Deadlines of a request under this rule.
    pub timeouts: Timeouts,
    /// When a failed attempt is made again.
    pub retry: Retry,
    /// How targets are judged.
    pub health: Health,
    /// What is refused before it costs anything.
    pub limits: Limits,
    /// How much of messages is received before it is needed.
    pub buffering: Buffering,
    /// Where the rule is in force.
    pub nodes: NodeSelector,
    /// The region whose nodes prefer it to rules with another `home`.
    pub home: Option<Home>,
    /// The pools that it uses. Invariant: only with `Action::Forward`.
    pub pools: Option<Box<UsedPools>>,
    /// What it says itself of `timeouts` and `retry`; none where it says nothing.
    pub given: Option<Box<Given>>,
}

/// A host condition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum HostPattern {
    /// This name only. Invariant: lower case, no trailing dot, no port; IPv6 keeps its brackets.
    Exact(String),
    /// One or more labels before this suffix. Invariant: as above, without the leading `*.`.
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

/// One way to match: everything given must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Alternative {
    /// Condition on the path; none means any.
    pub path: Option<PathMatch>,
    /// Upper-case methods; empty means any.
    pub methods: Vec<String>,
    /// Lower-case name and exact value of headers that must be present.
    pub headers: Vec<(String, String)>,
    /// Name and exact value of query parameters that must be present (first occurrence counts).
    pub query: Vec<(String, String)>,
    /// How the client reached the fleet; none means either way.
    pub scheme: Option<ClientScheme>,
    /// What else must hold. Invariant: never without a condition.
    pub further: Option<Box<FurtherConditions>>,
}

words! {
    /// How a client sent its request.
    pub enum ClientScheme {
        /// In clear text.
        Http = "http",
        /// Over TLS.
        Https = "https",
    }
}

/// A condition on the path.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PathMatch {
    /// The whole path.
    Exact(String),
    /// Whole segments. Invariant: starts with `/`; ends with `/` only when it is `/`.
    Prefix(String),
    /// Matches the whole path; compiled where the route table is built.
    Regex(String),
}

/// A change to the request or the response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Filter {
    /// Edits to the headers that the target sees.
    RequestHeaders(HeaderEdits),
    /// Edits to the headers that the client sees.
    ResponseHeaders(HeaderEdits),
    /// Another host or path for the target.
    Rewrite(Rewrite),
    /// Any other filter: only its file in `rules/filters/` knows its settings.
    Other(Arc<dyn FilterSettings>),
    /// One of the above for some requests only.
    Conditional(Box<ConditionalFilter>),
}

/// A filter for the requests that meet one of its conditions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConditionalFilter {
    /// Invariant: never empty.
    pub when: Vec<Alternative>,
    /// Invariant: not conditional itself.
    pub filter: Filter,
}

/// Settings of a filter, which can be compared and shown, and read by who knows their type.
pub trait FilterSettings: Any + Debug + Send + Sync {
    /// Whether the other ones are of the same type and equal: `same` compares them.
    fn equals(&self, other: &dyn FilterSettings) -> bool;

    /// The conditions among them: their expressions take memory.
    fn conditions(&self) -> Vec<&Alternative> {
        Vec::new()
    }

    /// The parts of its templates.
    #[cfg_attr(not(doc), doc(hidden))]
    fn template_parts(&self) -> &[TemplatePart] {
        &[]
    }

    /// Whether requests that it refuses must not reach a target: a node that does not know the filter
    /// would let them pass.
    fn protects(&self) -> bool {
        false
    }

    /// Whether each rule needs its own, although others have equal settings: it remembers something.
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
    /// The settings of another filter, if they are of this type.
    pub fn settings<T: Any>(&self) -> Option<&T> {
        let Filter::Other(settings) = self else { return None };
        (&**settings as &dyn Any).downcast_ref()
    }

    /// The filter itself, and the conditions of which one has to be met; none means all requests.
    pub fn parts(&self) -> (&Filter, &[Alternative]) {
        match self {
            Filter::Conditional(conditional) => (&conditional.filter, &conditional.when),
            other => (other, &[]),
        }
    }

    /// Whether requests that it refuses must not reach a target.
    pub fn protects(&self) -> bool {
        matches!(self, Filter::Other(settings) if settings.protects())
    }

    /// Whether each rule needs its own, although others have equal settings.
    pub fn remembers(&self) -> bool {
        matches!(self.parts().0, Filter::Other(settings) if settings.remembers())
    }

    /// Every condition in it.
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
    /// Replaces every value of the name.
    pub set: Vec<(String, HeaderText)>,
    /// Adds a value beside those there are.
    pub add: Vec<(String, HeaderText)>,
    /// Takes every value of the name away.
    pub remove: Vec<String>,
    /// Adds the usual headers for safety that a response does not have.
    pub security: bool,
}

/// What an edit writes into a header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HeaderText {
    /// The same for every request.
    Fixed(String),
    /// These parts, one after another, for each request anew.
    Template(Vec<TemplatePart>),
}

/// What the target sees in place of the received host and path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rewrite {
    /// New Host, with optional port.
    pub host: Option<String>,
    /// New path; the query stays.
    pub path: Option<PathRewrite>,
    /// Whether relative paths in responses, and the paths of cookies, get the old prefix back.
    pub map_paths: bool,
    /// Host and path that are made for each request. Invariant: neither is given above, too.
    pub templates: Option<Box<UrlTemplates>>,
}

/// A new path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PathRewrite {
    /// In place of the whole path.
    Whole(String),
    /// In place of the matched prefix. Invariant: every alternative has a prefix path.
    Prefix(String),
}

/// What answers a request.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// One of these targets. Invariant: no address twice; empty only in a rule with pools.
    Forward(Vec<Target>),
    /// The client is sent elsewhere.
    Redirect(Redirect),
    /// The proxy answers by itself.
    Respond(Respond),
    /// The same, before all rules of the hosts that do something else.
    Maintenance(Respond),
    /// Nothing: what it says besides applies to every request of its hosts, whichever rule takes it.
    Site,
    /// The readiness of the node, which needs a usable target for each of these rules.
    Ready(Vec<RuleId>),
    /// Nothing: the `ready` rules in a region answer 503.
    Drain(Drain),
    /// Nothing: other rules use these targets.
    Pool(Pool),
}

/// Sends the client elsewhere.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Redirect {
    /// `http` or `https`; none keeps the request's.
    pub scheme: Option<String>,
    /// With optional port; none keeps the request's.
    pub host: Option<String>,
    /// In place of any other port.
    pub port: Option<u16>,
    /// None keeps the request's path and query. Invariant: `Prefix` only where every alternative
    /// has a prefix path.
    pub path: Option<PathRewrite>,
    /// 301, 302, 303, 307 or 308.
    pub status: u16,
    /// Host and path that are made for each request. Invariant: neither is given above, too.
    pub templates: Option<Box<UrlTemplates>>,
}

/// A fixed answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Respond {
    /// 200 to 599.
    pub status: u16,
    /// Headers of the answer.
    pub headers: Vec<(String, String)>,
    /// Its body, text.
    pub body: String,
}

/// Deadlines of one request; `Timeouts::NO_LIMIT` stands for none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timeouts {
    /// Opening a connection to a target.
    pub connect: Duration,
    /// One attempt, to its response head.
    pub per_try: Duration,
    /// All attempts, to the response head.
    pub request: Duration,
    /// The same for a gRPC call, which only its caller limits where the rule gives no `request`:
    /// a stream may have nothing to say for a long time.
    pub grpc: Duration,
    /// Between two reads or writes afterwards.
    pub idle: Duration,
    /// The whole exchange, when given.
    pub total: Option<Duration>,
}

impl Timeouts {
    /// As good as never, and still small enough to be added to any time.
    pub const NO_LIMIT: Duration = Duration::from_secs(30 * 365 * 86_400);
}

impl Default for Timeouts {
    fn default() -> Self {
        Timeouts {
            connect: Duration::from_secs(3),
            per_try: Timeouts::NO_LIMIT,
            // As nginx has it (proxy_read_timeout).
            request: Duration::from_secs(60),
            grpc: Timeouts::NO_LIMIT,
            idle: Duration::from_secs(300),
            total: None,
        }
    }
}

/// When a failed attempt is made again.
#[derive(Clone, Debug, PartialEq)]
pub struct Retry {
    /// Attempts in all; 1 means none is repeated.
    pub attempts: u32,
    /// Which failures count.
    pub on: Vec<RetryOn>,
    /// How much of the load may be repeats.
    pub budget: RetryBudget,
}

impl Default for Retry {
    fn default() -> Self {
        Retry { attempts: 2, on: vec![RetryOn::ConnectFailure], budget: RetryBudget::default() }
    }
}

/// A failure that may be answered by another attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryOn {
    /// No connection, so nothing was sent.
    ConnectFailure,
    /// HTTP/2 REFUSED_STREAM: nothing was processed.
    RefusedStream,
    /// This status code.
    Status(u16),
}

/// Bounds the repeats.
#[derive(Clone, Debug, PartialEq)]
pub struct RetryBudget {
    /// Of the requests in the window, 0.0 to 1.0.
    pub ratio: f64,
    /// Always allowed.
    pub min_per_second: u32,
    /// Over which the share is counted.
    pub window: Duration,
}

impl Default for RetryBudget {
    fn default() -> Self {
        RetryBudget { ratio: 0.2, min_per_second: 10, window: Duration::from_secs(10) }
    }
}

/// How targets are judged.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Health {
    /// Probes of our own.
    pub active: Option<ActiveHealth>,
    /// Failures of real requests.
    pub outlier: Outlier,
}

/// Probes of a target.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ActiveHealth {
    /// How it is asked.
    pub probe: Probe,
    /// From one probe to the next.
    pub interval: Duration,
    /// After which a probe has failed.
    pub timeout: Duration,
    /// The Host that is asked for; none means the one that requests of the rule have.
    pub host: Option<String>,
}

/// How a target is asked whether it is well.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Probe {
    /// A GET of this path, answered with a status from 200 to 399.
    Http(String),
    /// Check of grpc.health.v1 for this service (empty: the server as a whole), answered with
    /// SERVING.
    Grpc(String),
    /// A connection, accepted.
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

/// Ejection by failures of real requests.
#[derive(Clone, Debug, PartialEq)]
pub struct Outlier {
    /// This many failures in a row eject.
    pub consecutive: u32,
    /// Cap of the back-off; the first ejection is a second long.
    pub eject_for: Duration,
    /// Of the targets, 0.0 to 1.0, that may be ejected at once.
    pub max_ejected: f64,
}

impl Default for Outlier {
    fn default() -> Self {
        Outlier { consecutive: 5, eject_for: Duration::from_secs(30), max_ejected: 0.5 }
    }
}

/// What is refused before it costs anything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// Requests of this rule at once, per node.
    pub max_in_flight: Option<u32>,
    /// Bytes of a request body.
    pub max_request_body: Option<u64>,
}

/// How much of messages is received before it is needed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Buffering {
    /// Bytes of a request body, before a target is chosen.
    pub request: Option<u64>,
    /// Bytes of a response, ahead of its client.
    pub response: Option<u64>,
}

/// Where a rule is in force.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeSelector {
    /// Any of these; empty means every region.
    pub regions: Vec<String>,
    /// All of these must be the node's.
    pub labels: BTreeMap<String, String>,
}

impl NodeSelector {
    /// Whether a node of this region with these labels is meant; upper and lower case are the same.
    pub fn selects(&self, region: &str, labels: &BTreeMap<String, String>) -> bool {
        let has = |(name, value): (&String, &String)| {
            labels.iter().any(|(own_name, own_value)| {
                own_name.eq_ignore_ascii_case(name) && own_value.eq_ignore_ascii_case(value)
            })
        };
        (self.regions.is_empty() || self.regions.iter().any(|it| it.eq_ignore_ascii_case(region)))
            && self.labels.iter().all(has)
    }

    /// Whether a node can exist that both select.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn overlaps(&self, other: &NodeSelector) -> bool {
        let is_other_region =
            |region: &String| other.regions.iter().any(|it| it.eq_ignore_ascii_case(region));
        let contradicts = |(name, value): (&String, &String)| {
            let mut labels = other.labels.iter();
            labels.any(|it| it.0.eq_ignore_ascii_case(name) && !it.1.eq_ignore_ascii_case(value))
        };
        (self.regions.is_empty()
            || other.regions.is_empty()
            || self.regions.iter().any(is_other_region))
            && !self.labels.iter().any(contradicts)
    }
}

impl Rule {
    /// Every condition that it has, also in its filters.
    pub fn conditions(&self) -> impl Iterator<Item = &Alternative> {
        self.alternatives.iter().chain(self.filters.iter().flat_map(Filter::conditions))
    }

    /// The targets, or none for a rule that answers by itself.
    pub fn targets(&self) -> &[Target] {
        match &self.action {
            Action::Forward(targets) => targets,
            Action::Redirect(_) | Action::Respond(_) | Action::Maintenance(_) | Action::Site => &[],
            Action::Ready(_) | Action::Drain(_) | Action::Pool(_) => &[],
        }
    }

    /// The entries of `balance.regions`; without any, all regions are alike.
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

    /// Whether one of its filters refuses requests that must not reach a target.
    pub fn protects(&self) -> bool {
        self.filters.iter().any(|filter| filter.parts().0.protects())
    }
}
