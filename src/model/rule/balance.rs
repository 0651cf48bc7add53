//! How a rule chooses among its targets: the settings under `balance`.

use std::time::Duration;

use crate::words;

/// How a target is chosen.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Balance {
    /// The one that answers fastest from here.
    #[default]
    Latency,
    /// The one with the fewest requests in flight per weight, of two drawn.
    LeastRequests,
    /// In turn, by weight.
    RoundRobin,
    /// The first one that is ready, in the order written.
    First,
    /// The same one for the same key.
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

/// What `balance` says besides the policy.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct BalanceOptions {
    /// The first entry for a node's region applies. Empty means that all regions are alike.
    pub regions: Vec<RegionPreference>,
    /// From 0.0 to 1.0: with less of a level's weight available, the next level is used beside it.
    pub spill_below: Option<f64>,
    /// Invariant: none with the hash policy.
    pub sticky: Option<Sticky>,
}

/// The regions whose targets some nodes use. Names of regions are compared without regard to case.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RegionPreference {
    /// The regions of these nodes; empty means all nodes.
    pub from: Vec<String>,
    /// In order of preference. Invariant: 1 to `REGION_STEPS` steps, and none of them is empty.
    pub steps: Vec<Vec<RegionName>>,
}

/// An item of a step.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RegionName {
    /// The region of the node.
    Own,
    /// Every target, also one without a region.
    Any,
    /// This region.
    Named(String),
}

impl RegionPreference {
    /// The entry that applies to the nodes of a region. Nodes without one use no target.
    pub fn of_node<'a>(entries: &'a [Self], node_region: &str) -> Option<&'a Self> {
        entries.iter().find(|entry| {
            entry.from.is_empty()
                || entry.from.iter().any(|it| it.eq_ignore_ascii_case(node_region))
        })
    }

    /// Whether these entries let a node use the targets in a region. Without entries it uses all.
    pub fn allows(entries: &[Self], node_region: &str, target_region: &str) -> bool {
        let entry = RegionPreference::of_node(entries, node_region);
        entries.is_empty() || entry.is_some_and(|it| it.step(node_region, target_region).is_some())
    }

    /// The first step that has the region of a target; none if the target is left out.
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
    /// `own` and `any` in any case, or else the region with this name.
    pub fn of(text: &str) -> RegionName {
        let mut words = [RegionName::Own, RegionName::Any].into_iter();
        let word = words.find(|word| text.eq_ignore_ascii_case(word.as_str()));
        word.unwrap_or_else(|| RegionName::Named(text.to_owned()))
    }

    /// As a rule has it.
    pub fn as_str(&self) -> &str {
        match self {
            RegionName::Own => "own",
            RegionName::Any => "any",
            RegionName::Named(region) => region,
        }
    }
}

/// The cookie with which the proxy keeps a visitor on one target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sticky {
    /// Its name.
    pub cookie: String,
    /// Whole seconds, at least one; none means until the browser ends.
    pub max_age: Option<Duration>,
    /// Invariant: visible ASCII without a semicolon, beginning with a slash.
    pub path: String,
    /// Its `SameSite` attribute.
    pub same_site: SameSite,
}

words! {
    /// Whether browsers send a cookie with requests that another site has caused.
    pub enum SameSite {
        /// Only when the visitor follows a link.
        Lax = "lax",
        /// Never.
        Strict = "strict",
        /// Always.
        None = "none",
    }
}
