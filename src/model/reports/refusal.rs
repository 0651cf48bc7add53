//! Requests that a node refuses by itself, as its traffic summaries report them.
//!
//! A response of a target is never a refusal, whatever its status. Everything here adds up over
//! nodes and over time.

use super::clients::{ClientSample, ClientSet};
use crate::ids::RuleId;
use crate::words;

/// The value of the access log's field `auth_failure` for a client whose certificate has expired.
pub const CERTIFICATE_EXPIRED: &str = "certificate_expired";
/// The value of `auth_failure` for a token with `aud`, if the `jwt` filter names no audience.
pub const AUDIENCE_NOT_CONFIGURED: &str = "audience_not_configured";

words! {
    /// Why a node has refused a request. The strings must never change, because operators match on
    /// them.
    pub enum RefusalCause {
        /// An `access` filter denies the request.
        Access = "access",
        /// The client has not signed in yet: the usual 401, or the redirect of an auth service.
        NoCredentials = "no_credentials",
        /// The client's credentials are not accepted.
        Authentication = "authentication",
        /// The client has reached a rate limit.
        RateLimit = "rate_limit",
        /// `limits.maxInFlight` is reached, or `limits.queue` has found no room.
        ConcurrencyLimit = "concurrency_limit",
        /// `limits.queue` has found no room for a tenant that has other requests open.
        FairShare = "fair_share",
        /// The request body is larger than allowed.
        BodyLimit = "body_limit",
        /// No rule matches the request.
        NoRule = "no_rule",
        /// The request is malformed, misdirected or too slow, or its method is not supported.
        BadRequest = "bad_request",
        /// The node has reached one of its own capacity limits.
        Overload = "overload",
    }
}

/// The refusals of one node since its last summary.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RefusalSummary {
    /// All refused requests.
    pub refused: u64,
    /// All responses by status class, including the responses of targets.
    pub by_status: StatusClasses,
    /// The refused requests of all rules together, the most frequent first.
    pub causes: Vec<Refusals>,
    /// Whether sites were left out for lack of room.
    pub has_more_sites: bool,
}

/// Requests that were refused for the same reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusals {
    /// The cause, and the rule or site that refused the requests.
    pub reason: RefusalReason,
    /// The number of refused requests.
    pub requests: u64,
    /// A sketch of the refused clients' addresses.
    pub clients: ClientSet,
}

/// The cause of a refusal, and whose settings led to it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RefusalReason {
    /// Why the request was refused.
    pub cause: RefusalCause,
    /// The rule or site that refused the request. `None` if the node itself decided.
    pub by: Option<RuleId>,
}

/// The refusals among the requests for one rule. The cause `NoRule` counts for the rule that would
/// have matched before it was deleted or changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuleRefusals {
    /// All requests that the rule matched, which excludes those refused with `NoRule`.
    pub answered: u64,
    /// The rule's refusals by reason, the most frequent first.
    pub causes: Vec<Refusals>,
    /// A sample of the clients that rate limits have checked.
    pub limited: ClientSample,
}

/// The requests that a site applied to, whichever rule took them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SiteRequests {
    /// Requests that got a response.
    pub answered: u64,
    /// Requests with a status of 500 or above, unless the rule itself responds with that status.
    pub failed: u64,
    /// Requests that were refused, by the site or for any other reason.
    pub refused: u64,
}

/// Responses by the class of their status, in the order of `NAMES`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StatusClasses(pub [u64; 4]);

impl RefusalCause {
    /// Whether refusals with this cause always come from a rule or a site, and never from the node
    /// itself.
    pub fn needs_rule(self) -> bool {
        use RefusalCause::{BadRequest, BodyLimit, NoRule, Overload};
        !matches!(self, BodyLimit | NoRule | BadRequest | Overload)
    }
}

impl Refusals {
    /// Merges these refusals into the entry of `list` with the same reason, or appends a new entry.
    pub fn add_to(&self, list: &mut Vec<Refusals>) {
        match list.iter_mut().find(|known| known.reason == self.reason) {
            Some(known) => {
                known.requests = known.requests.saturating_add(self.requests);
                known.clients.merge(self.clients);
            }
            None => list.push(self.clone()),
        }
    }
}

impl RuleRefusals {
    /// The total number of refused requests.
    pub fn refused(&self) -> u64 {
        self.causes.iter().map(|one| one.requests).sum()
    }

    /// The number of requests that found no rule, but that this rule would have matched before it
    /// was changed or deleted.
    pub fn unmatched(&self) -> u64 {
        let unmatched = self.causes.iter().filter(|one| one.reason.cause == RefusalCause::NoRule);
        unmatched.map(|one| one.requests).sum()
    }
}

impl SiteRequests {
    /// Adds the counts of `more`.
    pub fn add(&mut self, more: SiteRequests) {
        self.answered = self.answered.saturating_add(more.answered);
        self.failed = self.failed.saturating_add(more.failed);
        self.refused = self.refused.saturating_add(more.refused);
    }
}

impl StatusClasses {
    /// The names of the classes.
    pub const NAMES: [&str; 4] = ["2xx", "3xx", "4xx", "5xx"];

    /// The index of a status's class. The 101 that opens a tunnel is counted as 2xx.
    pub fn place(status: u16) -> usize {
        usize::from((status / 100).clamp(2, 5) - 2)
    }

    /// The total number of responses.
    pub fn total(self) -> u64 {
        self.0.into_iter().fold(0, u64::saturating_add)
    }

    /// Adds the counts of `more`.
    pub fn add(&mut self, more: StatusClasses) {
        *self = StatusClasses(std::array::from_fn(|at| self.0[at].saturating_add(more.0[at])));
    }

    /// The increase since an earlier reading of the same counters.
    pub fn since(self, earlier: StatusClasses) -> StatusClasses {
        StatusClasses(std::array::from_fn(|at| self.0[at].saturating_sub(earlier.0[at])))
    }
}
