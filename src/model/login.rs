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
            AuthFault::UnusableFile => "requests get a 503 because a file cannot be used",
            AuthFault::NoKeys => "requests get a 503 because no key of the issuer is known",
            AuthFault::NoService => "requests get a 503 because `forwardAuth.rule` cannot be used",
            AuthFault::ServiceDown => "requests fail because the auth service is down",
            AuthFault::StaleKeys => "the keys cannot be fetched, and the former keys stay in use",
            AuthFault::BadLines => "some lines of a password file are ignored",
        }
    }

    /// Advice for the operator on how to repair this fault.
    pub fn next_step(self) -> &'static str {
        match self {
            AuthFault::UnusableFile => {
                "put a readable file of that name into the directory `logins` of the node's --data"
            }
            AuthFault::NoKeys | AuthFault::StaleKeys => {
                "check that the issuer is up, that `keysUrl` is right and that the node reaches it \
                 (a private CA needs --target-ca); nodes try again by themselves"
            }
            AuthFault::ServiceDown => {
                "start the auth service, or check the network to it; nodes try it again with the \
                 next requests"
            }
            AuthFault::NoService => {
                "correct `forwardAuth.rule`, or apply a rule with that id and targets for these nodes"
            }
            AuthFault::BadLines => "make new lines with: tradewind password NAME",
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
