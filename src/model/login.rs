//! The users and keys that rules authenticate with, and what can be wrong with their sources.

use std::fmt;

use super::ids::RuleId;
use crate::words;

/// A user of Basic authentication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// The user name that the client sends.
    pub name: String,
    /// The password hash, in the format of `htpasswd`.
    pub hash: String,
}

/// The location of a JWT issuer's key set (JWKS).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum KeySource {
    /// A URL from which nodes fetch the keys.
    Url(String),
    /// The name of a file on each node.
    File(String),
}

words! {
    /// A fault of a password file, key set or auth service. The worst faults sort first.
    pub enum AuthFault {
        /// A password file or key file cannot be read, or a key file has no usable key.
        UnusableFile = "unusable_file",
        /// No key of an issuer is known.
        NoKeys = "no_keys",
        /// The rule that `forwardAuth` names is not active, or has no targets.
        NoService = "no_service",
        /// All targets of the rule that `forwardAuth` names fail.
        ServiceDown = "service_down",
        /// The keys of an issuer cannot be refreshed, so the previous keys stay in use.
        StaleKeys = "stale_keys",
        /// Some lines of a password file are ignored.
        BadLines = "bad_lines",
    }
}

/// A fault of one password file, key set or auth service, as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AuthProblem {
    /// The kind of fault.
    pub fault: AuthFault,
    /// The name of the file, the URL, or the id of the auth service's rule.
    pub source: String,
    /// A human-readable cause.
    pub cause: String,
    /// One of the rules or sites that use the source.
    pub rule: RuleId,
    /// Some of the rules that have had failed requests and use the source, directly or through a
    /// site.
    pub failing_rules: Vec<RuleId>,
}

impl AuthFault {
    /// Whether this fault makes requests fail.
    pub fn blocks_requests(self) -> bool {
        !matches!(self, AuthFault::StaleKeys | AuthFault::BadLines)
    }

    /// Describes the effect of this fault on requests.
    pub fn consequence(self) -> &'static str {
        match self {
            AuthFault::UnusableFile => {
                "requests fail with 503 because a required file cannot be used"
            }
            AuthFault::NoKeys => {
                "requests fail with 503 because no signing keys are available for the issuer"
            }
            AuthFault::NoService => {
                "requests fail with 503 because `forwardAuth.rule` cannot be used"
            }
            AuthFault::ServiceDown => "requests fail because the auth service is down",
            AuthFault::StaleKeys => {
                "failed to fetch the issuer's keys, so the previous keys remain in use"
            }
            AuthFault::BadLines => "some lines in a password file are ignored",
        }
    }

    /// Advice for the operator on how to repair this fault.
    pub fn next_step(self) -> &'static str {
        match self {
            AuthFault::UnusableFile => {
                "make the file available in the `logins` directory under the node's --data \
                 directory"
            }
            AuthFault::NoKeys | AuthFault::StaleKeys => {
                "check that the issuer is up, that `keysUrl` is correct and that the node can \
                 reach it (a private CA requires --target-ca); nodes retry automatically"
            }
            AuthFault::ServiceDown => {
                "start the auth service, or check that nodes can reach it; nodes retry on \
                 subsequent requests"
            }
            AuthFault::NoService => {
                "correct `forwardAuth.rule`, or create the referenced rule with targets available \
                 to these nodes"
            }
            AuthFault::BadLines => "regenerate the lines with `tradewind password NAME`",
        }
    }
}

impl AuthProblem {
    /// Advice for the operator on how to repair the problem. `nodes` names the affected nodes, such
    /// as `fra1`.
    pub fn next_step(&self, nodes: &str) -> String {
        match self.fault {
            AuthFault::UnusableFile => format!(
                "put a valid, readable file at logins/{} in the --data directory of {nodes}; no \
                 restart is needed",
                self.source
            ),
            fault => fault.next_step().to_owned(),
        }
    }
}

impl fmt::Display for AuthProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let AuthProblem { fault, source, cause, rule, .. } = self;
        write!(f, "rule {rule}: {} ({source}: {cause})", fault.consequence())
    }
}
