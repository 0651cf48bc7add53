//! The Docker daemons and Kubernetes clusters that `sync` follows, and its heartbeats about them.
//!
//! Two marker rules in the prefix of a source outlive all processes. `PREFIXsync.owner` says which
//! source owns the prefix, and `PREFIXsync.heartbeat` says that its heartbeats are expected. The
//! heartbeats themselves are never stored.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::report_details::BalancerSettings;
use crate::ids::RuleId;
use crate::words;

/// What follows the prefix in the ids of all marker rules. No router and no object gives a rule
/// such a name.
pub const MARKER: &str = "sync.";
/// The valid values of `--heartbeat-timeout`.
pub const HEARTBEAT_TIMEOUTS: RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_secs(86_400);
/// The number of warnings in one heartbeat.
pub const MAX_WARNINGS: usize = 20;

words! {
    /// What `sync` follows.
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

/// A source, as its `sync` describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncSource {
    /// What it is.
    pub kind: SourceKind,
    /// 32 hexadecimal digits that distinguish it from other sources.
    pub fingerprint: String,
    /// The host name of the daemon, or the uid of the cluster's namespace `kube-system`.
    pub name: String,
    /// How long it may be silent, or fail, before that is a problem.
    pub timeout: Duration,
}

/// Why a `sync` does not update its rules. Every reader of the fleet sees these texts.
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
    /// The prefix of the ids of its rules.
    pub prefix: String,
    /// What it follows.
    pub source: SyncSource,
    /// None while it keeps the rules up to date.
    pub failure: Option<SyncFailure>,
}

/// A heartbeat, and what is wrong in its source although the rules are updated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncReport {
    /// The state of the process.
    pub heartbeat: Heartbeat,
    /// Invariant: at most `MAX_WARNINGS`.
    pub warnings: Vec<SyncFailure>,
    /// What the address lists of the source rely on.
    pub balancer: BalancerSettings,
}

/// What the marker rules of one prefix say.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Markers {
    /// The fingerprint of the source that owns the prefix.
    pub owner: Option<String>,
    /// The source whose heartbeats are expected. Invariant: it is the owner.
    pub registered: Option<SyncSource>,
}

impl SyncSource {
    /// For messages, such as `the Docker daemon of web1`.
    pub fn description(&self) -> String {
        match self.kind {
            SourceKind::Docker => format!("the Docker daemon of {}", self.name),
            SourceKind::Kubernetes => format!("the Kubernetes cluster {}", self.name),
        }
    }
}

impl Marker {
    /// The id of this marker in a prefix; none if ids cannot begin with that prefix.
    pub fn id(self, prefix: &str) -> Option<RuleId> {
        if prefix.is_empty() {
            return None;
        }
        RuleId::parse(&format!("{prefix}{}", self.as_str()))
    }

    /// The prefix, if the id is that of this marker.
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
