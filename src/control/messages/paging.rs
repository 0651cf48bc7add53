//! Silences and notifications, as orchestrators store them and send them to each other.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tradewind_model::words;
use tradewind_proto::codecs::{AsIs, Required};
use tradewind_proto::{message, v1 as proto};

use super::fleet::document::problems::{ProblemEntry, Silence};

/// All silences and notifications that an orchestrator knows.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Paging {
    pub silences: Vec<Silence>,
    pub notifications: Vec<Notification>,
}

/// An error that is reported to the URL of `--notify`. Times are milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Notification {
    pub problem: ProblemEntry,
    pub created: u64,
    /// The ids of the errors that the notification covers, each with the last time it was open at
    /// any orchestrator.
    pub seen: BTreeMap<String, u64>,
    /// Whether the receiver has accepted the message that the problem has begun.
    pub is_sent: bool,
    /// Whether the receiver has accepted the message that the problem has ended.
    pub is_resolved: bool,
}

words! {
    /// The kind of object that a silence names.
    pub enum SilenceScope {
        Problem = "problem",
        Rule = "rule",
        Node = "node",
    }

    /// Why a problem is over.
    pub enum Resolution {
        Recovered = "recovered",
        /// No request has shown whether the fault is gone.
        NoTraffic = "no_traffic",
        /// A path or host shows no more failures, but the rule's successful requests may all be for
        /// other paths or hosts.
        NoFailures = "no_failures",
        /// The problem continues, but is no longer an error.
        NoError = "no_error",
    }
}

message!(Paging { silences, notifications });
message!(Notification {
    problem = Required,
    created: created_ms,
    seen: seen_ms = AsIs,
    is_sent: sent,
    is_resolved: resolved,
});
