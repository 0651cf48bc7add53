//! How a node finds unhealthy targets: the settings under `health`.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::rule::condition::ClientScheme;

/// How a node detects unhealthy targets.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Health {
    /// The active health check, if any.
    pub active: Option<Box<ActiveHealth>>,
    /// The check that replaces `active` for targets with a priority above 0. It has no effect
    /// without `active`.
    pub standby: Option<Box<ActiveHealth>>,
    /// The ejection of targets whose real requests fail.
    pub outlier: Outlier,
}

impl Health {
    /// Whether any of the active checks selects targets by their role.
    pub fn selects_role(&self) -> bool {
        self.active.iter().chain(&self.standby).any(|check| check.options.selects_role)
    }

    /// Whether a node elects the holder of a role among some of the targets.
    pub fn has_election(&self) -> bool {
        self.active.iter().chain(&self.standby).any(|check| check.options.has_election())
    }

    /// The active check of the targets with this priority, if they have one.
    pub fn check_of(&self, priority: u8) -> Option<&ActiveHealth> {
        let active = self.active.as_deref()?;
        Some(self.standby.as_deref().filter(|_| priority > 0).unwrap_or(active))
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
    /// The remaining settings of a probe.
    pub options: CheckOptions,
    /// How many results in a row change the target's state.
    pub thresholds: Thresholds,
}

/// How many equal results in a row change the state of a health check. Invariant: both are at least 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Thresholds {
    /// The failed probes that mark a target as down.
    pub fall: u32,
    /// The passed probes that mark a target as up.
    pub rise: u32,
}

impl Default for Thresholds {
    /// A single result may be chance, so each change needs two.
    fn default() -> Self {
        Thresholds { fall: 2, rise: 2 }
    }
}

/// Where an active health check is sent, and which responses pass.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct CheckOptions {
    /// The port to probe. `None` means the target's port.
    pub port: Option<u16>,
    /// The scheme of the probes. `None` means the target's scheme.
    pub scheme: Option<ClientScheme>,
    /// The inclusive ranges of statuses that pass. Empty means 200 to 399.
    pub statuses: Vec<(u16, u16)>,
    /// The headers of a probe. Their values may be secret.
    pub headers: BTreeMap<String, String>,
    /// What a TCP probe sends, which may be secret.
    pub send: String,
    /// The content that the response to a TCP probe must contain.
    pub expect: String,
    /// The content that the response body of an HTTP probe must contain.
    pub expect_body: String,
    /// Whether the check selects the targets with a certain role, such as a database's primary. A
    /// target that responds with another role is unused, but not unhealthy.
    pub selects_role: bool,
    /// How many targets may have the role.
    pub exclusivity: Exclusivity,
}

/// Which targets may have a role at the same time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exclusivity {
    /// The rule does not say. Only a stored rule can select a role in this way, and nodes then guess.
    #[default]
    Unstated,
    /// Any number of targets.
    Shared,
    /// One target, or one address of a name.
    Target,
    /// The targets of one region.
    Region,
}

impl CheckOptions {
    /// Whether the check says that its role is exclusive. Invariant: only with `selects_role`.
    pub fn is_exclusive(&self) -> bool {
        matches!(self.exclusivity, Exclusivity::Target | Exclusivity::Region)
    }

    /// Whether the check selects a role that may be exclusive.
    pub fn has_election(&self) -> bool {
        self.selects_role && self.exclusivity != Exclusivity::Shared
    }

    /// Whether a TCP probe sends or expects data after connecting.
    pub fn has_dialogue(&self) -> bool {
        !self.send.is_empty() || !self.expect.is_empty()
    }

    /// Whether a response with this status passes the check.
    pub fn passes(&self, status: u16) -> bool {
        let ranges = if self.statuses.is_empty() { &[(200, 399)] } else { &self.statuses[..] };
        ranges.iter().any(|(first, last)| (*first..=*last).contains(&status))
    }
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
