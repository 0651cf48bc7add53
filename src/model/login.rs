//! The users and keys that rules authenticate with, and what can be wrong with their sources.

use std::fmt;

use super::ids::RuleId;
use crate::words;

/// Somebody with a password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// What the client gives.
    pub name: String,
    /// As `htpasswd` writes it.
    pub hash: String,
}

/// Where the keys of an issuer of tokens are (JWKS).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum KeySource {
    /// At its server.
    Url(String),
    /// In a file of each node.
    File(String),
}

words! {
    /// What is wrong with something that authentication depends on, the worst first.
    pub enum AuthFault {
        /// A password file or key file cannot be read, or a key file has no usable key.
        UnusableFile = "unusable_file",
        /// No key of an issuer is known.
        NoKeys = "no_keys",
        /// The rule that `forwardAuth` names is not active, or has no targets.
        NoService = "no_service",
        /// All targets of the rule that `forwardAuth` names fail.
        ServiceDown = "service_down",
        /// The keys of an issuer cannot be fetched again, and the former ones stay in use.
        StaleKeys = "stale_keys",
        /// Some lines of a password file are ignored.
        BadLines = "bad_lines",
    }
}

/// A fault of one source at one node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AuthProblem {
    /// What is wrong.
    pub fault: AuthFault,
    /// The name of the file, the URL, or the id of the auth service's rule.
    pub source: String,
    /// The cause, for people.
    pub cause: String,
    /// One of the rules or sites that use the source.
    pub rule: RuleId,
    /// Some of the rules that use the source, themselves or through a site, and have had failures.
    pub failing_rules: Vec<RuleId>,
}

impl AuthFault {
    /// Whether requests fail because of it.
    pub fn blocks_requests(self) -> bool {
        !matches!(self, AuthFault::StaleKeys | AuthFault::BadLines)
    }

    /// What it means for requests.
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

    /// What an operator can do about it.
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
    /// What an operator can do about it at these nodes, for example `fra1`.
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
