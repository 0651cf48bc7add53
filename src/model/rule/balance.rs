//! How a rule chooses among its targets: the settings under `balance`.

use std::time::Duration;

use crate::words;

/// How a target is chosen.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Balance {
    /// Prefers the target with the lowest latency from this node.
    #[default]
    Latency,
    /// Draws two targets, and picks the one with fewer requests in flight per weight.
    LeastRequests,
    /// Weighted round robin.
    RoundRobin,
    /// Picks the first ready target, in the order of the rule.
    First,
    /// Sends requests with the same key to the same target.
    Hash(HashKey),
}

/// What the hash policy hashes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HashKey {
    /// The value of this header.
    Header(String),
    /// The value of this cookie.
    Cookie(String),
    /// The client's address.
    ClientIp,
}

/// The settings under `balance`, apart from the policy.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct BalanceOptions {
    /// The region preferences. A node uses the first entry that matches its region. If the list is
    /// empty, no region is preferred.
    pub regions: Vec<RegionPreference>,
    /// A threshold from 0.0 to 1.0. If less than this share of the weight of a priority or region
    /// step is available, traffic spills over to the next one.
    pub spill_below: Option<f64>,
    /// The sticky cookie. Invariant: `None` with the hash policy.
    pub sticky: Option<Sticky>,
}

/// An entry of `balance.regions`: the target regions that certain nodes use, in order of
/// preference. Region names are case-insensitive.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RegionPreference {
    /// The regions of the nodes to which this entry applies. Empty means all nodes.
    pub from: Vec<String>,
    /// Groups of target regions, the most preferred first. Invariant: there are 1 to `REGION_STEPS`
    /// steps, and none is empty.
    pub steps: Vec<Vec<RegionName>>,
}

/// A region in a step of a `RegionPreference`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RegionName {
    /// The region of the node.
    Own,
    /// Any region, including targets without a region.
    Any,
    /// The region with this name.
    Named(String),
}

impl RegionPreference {
    /// The first entry that applies to nodes in `node_region`. A node that matches none of a rule's
    /// entries uses no target.
    pub fn of_node<'a>(entries: &'a [Self], node_region: &str) -> Option<&'a Self> {
        entries.iter().find(|entry| {
            entry.from.is_empty()
                || entry.from.iter().any(|it| it.eq_ignore_ascii_case(node_region))
        })
    }

    /// Whether `entries` allow a node to use the targets in `target_region`. An empty list allows
    /// all regions.
    pub fn allows(entries: &[Self], node_region: &str, target_region: &str) -> bool {
        let entry = RegionPreference::of_node(entries, node_region);
        entries.is_empty() || entry.is_some_and(|it| it.step(node_region, target_region).is_some())
    }

    /// The index of the first step that includes `target_region`, or `None` if no step does.
    pub fn step(&self, node_region: &str, target_region: &str) -> Option<usize> {
        let has_target = |name: &RegionName| match name {
            RegionName::Any => true,
            RegionName::Own => {
                !target_region.is_empty() && node_region.eq_ignore_ascii_case(target_region)
            }
            RegionName::Named(region) => region.eq_ignore_ascii_case(target_region),
        };
        self.steps.iter().position(|step| step.iter().any(has_target))
    }
}

impl RegionName {
    /// Parses the case-insensitive keywords `own` and `any`. Any other text is the name of a
    /// region.
    pub fn of(text: &str) -> RegionName {
        let mut words = [RegionName::Own, RegionName::Any].into_iter();
        let word = words.find(|word| text.eq_ignore_ascii_case(word.as_str()));
        word.unwrap_or_else(|| RegionName::Named(text.to_owned()))
    }

    /// The name as written in a rule.
    pub fn as_str(&self) -> &str {
        match self {
            RegionName::Own => "own",
            RegionName::Any => "any",
            RegionName::Named(region) => region,
        }
    }
}

/// The cookie with which the proxy keeps a client on one target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sticky {
    /// The name of the cookie.
    pub cookie: String,
    /// The cookie's lifetime in whole seconds, at least one. `None` makes it a session cookie.
    pub max_age: Option<Duration>,
    /// The cookie's `Path`. Invariant: visible ASCII without a semicolon, beginning with a slash.
    pub path: String,
    /// The cookie's `SameSite` attribute.
    pub same_site: SameSite,
}

words! {
    /// Whether browsers send a cookie with cross-site requests.
    pub enum SameSite {
        /// The cookie is sent cross-site only when the user follows a link.
        Lax = "lax",
        /// The cookie is never sent cross-site.
        Strict = "strict",
        /// The cookie is always sent.
        None = "none",
    }
}
