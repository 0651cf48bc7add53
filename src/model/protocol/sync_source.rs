//! The Docker daemons and Kubernetes clusters that `sync` follows, and its heartbeats about them.
//!
//! Each source has a prefix for its rule ids, under which two marker rules hold its durable state.
//! `PREFIXsync.owner` names the source that owns the prefix, and `PREFIXsync.heartbeat` declares
//! that heartbeats are expected. The heartbeats themselves are never stored.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::report_details::BalancerSettings;
use crate::ids::RuleId;
use crate::words;

/// The text that follows the source's prefix in the id of every marker rule. Rules that are
/// translated from routers or Kubernetes objects never get such an id.
pub const MARKER: &str = "sync.";
/// The valid values of `--heartbeat-timeout`.
pub const HEARTBEAT_TIMEOUTS: RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_hours(24);
/// Maximum warnings in one heartbeat.
pub const MAX_WARNINGS: usize = 20;

words! {
    /// The kind of system that `sync` follows.
    pub enum SourceKind {
        /// The containers of a Docker daemon.
        Docker = "docker",
        /// The routes and ingresses of a Kubernetes cluster.
        Kubernetes = "kubernetes",
    }

    /// The marker rules that orchestrators read.
    pub enum Marker {
        /// Names the source that may write the rules of the prefix.
        Owner = "sync.owner",
        /// Names the source whose heartbeats are expected.
        Heartbeat = "sync.heartbeat",
    }
}

/// A Docker daemon or Kubernetes cluster that a `sync` process follows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncSource {
    /// Whether the source is Docker or Kubernetes.
    pub kind: SourceKind,
    /// The source's unique id: 32 hexadecimal digits.
    pub fingerprint: String,
    /// The host name of the daemon, or the uid of the cluster's namespace `kube-system`.
    pub name: String,
    /// How long the source may be silent or failing before a problem is reported.
    pub timeout: Duration,
}

/// Why a `sync` does not update its rules. These texts are visible to everyone with read access to
/// the fleet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncFailure {
    /// The cause and its evidence.
    pub cause: String,
    /// What an operator should do.
    pub next: String,
}

/// The periodic report of one `sync` process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// The id prefix of the rules that the process writes.
    pub prefix: String,
    /// The source that the process follows.
    pub source: SyncSource,
    /// Why the process cannot update its rules. `None` while they are up to date.
    pub failure: Option<SyncFailure>,
}

/// A heartbeat, together with warnings about its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncReport {
    /// The state of the process.
    pub heartbeat: Heartbeat,
    /// Up to `MAX_WARNINGS` problems of the source that do not prevent updates of the rules.
    pub warnings: Vec<SyncFailure>,
    /// The load balancer settings that nodes need, so that the source's lists of client addresses
    /// see the real client.
    pub balancer: BalancerSettings,
}

/// The contents of the marker rules of one prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Markers {
    /// The fingerprint of the source that owns the prefix.
    pub owner: Option<String>,
    /// The source whose heartbeats are expected. Invariant: it is the owner.
    pub registered: Option<SyncSource>,
}

impl SyncSource {
    /// Describes the source in messages, for example as `the Docker daemon of web1`.
    pub fn description(&self) -> String {
        match self.kind {
            SourceKind::Docker => format!("the Docker daemon on {}", self.name),
            SourceKind::Kubernetes => format!("the Kubernetes cluster {}", self.name),
        }
    }
}

impl Marker {
    /// The rule id of this marker under `prefix`. Returns `None` if the prefix is empty or invalid.
    pub fn id(self, prefix: &str) -> Option<RuleId> {
        if prefix.is_empty() {
            return None;
        }
        RuleId::parse(&format!("{prefix}{}", self.as_str()))
    }

    /// The ids that this marker would have under each prefix that is shorter than `rule`.
    pub fn ids_above(self, rule: &RuleId) -> impl Iterator<Item = RuleId> {
        let rule = rule.as_str();
        rule.char_indices().filter_map(move |(end, _)| self.id(&rule[..end]))
    }

    /// Extracts the prefix from a rule id. Returns `None` if the id is not that of this marker.
    pub fn prefix(self, id: &RuleId) -> Option<&str> {
        id.as_str().strip_suffix(self.as_str())
    }
}

impl Markers {
    /// Whether the prefix belongs to this source.
    pub fn is_owned_by(&self, source: &SyncSource) -> bool {
        self.owner.as_ref() == Some(&source.fingerprint)
    }

    /// Whether the prefix belongs to a source other than this one.
    pub fn has_other_owner(&self, source: &SyncSource) -> bool {
        self.owner.is_some() && !self.is_owned_by(source)
    }
}
