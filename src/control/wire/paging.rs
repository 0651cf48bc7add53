//! Silences and notifications, as orchestrators store them and send them to each other.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tradewind_model::words;
use tradewind_proto::codecs::{AsIs, Required};
use tradewind_proto::{message, v1 as proto};

use super::fleet::document::problems::{ProblemEntry, Silence};

/// All that an orchestrator knows.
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
    /// The ids of the errors that it stands for, and when each was last open at any orchestrator.
    pub seen: BTreeMap<String, u64>,
    /// Whether the receiver has accepted the messages about its beginning and its end.
    pub is_sent: bool,
    pub is_resolved: bool,
}

words! {
    /// What the name in a silence stands for.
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
        /// A path or host no longer fails. The good requests of its rule may all be for others.
        NoFailures = "no_failures",
        /// It goes on, but is no error any more.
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
