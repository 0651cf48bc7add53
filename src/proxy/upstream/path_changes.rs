//! Records that a path fails to reach a target or reaches it again, and logs each such change once.

use tracing::field::display;
use tracing::{info, warn};
use tradewind_balancer::path_health::{AffectedRequests, ForwardingPath, PathFailure};
use tradewind_model::moment::Moment;

use crate::upstream::endpoint::Endpoint;
use crate::upstream::relays::Relay;

/// One path to one target.
pub(crate) struct PathToTarget<'a> {
    pub(crate) target: &'a Endpoint,
    /// The relay, detour or parent; `None` for the direct path.
    pub(crate) via: Option<&'a Relay>,
    pub(crate) subject: AffectedRequests,
}

impl PathToTarget<'_> {
    pub(crate) fn is_avoided(&self, now: Moment) -> bool {
        self.target.learned.paths.availability(self.subject, self.path(), now).is_avoided()
    }

    pub(crate) fn failed(&self, evidence: PathFailure, now: Moment) {
        self.target.learned.paths.update(|it| it.failed(self.subject, self.path(), evidence, now));
    }

    /// Logs that requests avoid the path, unless this has already been logged. `evidence` describes
    /// the failure.
    pub(crate) fn log_failure(&self, evidence: &str, now: Moment) {
        if !self.target.learned.paths.update(|it| it.claim_log(self.subject, self.path(), now)) {
            return;
        }

        let url = &self.target.address;
        let ip = self.target.ip().map(display);
        match self.via {
            None => warn!(
                %url, ip, evidence,
                "direct connection to target failed; trying relays in the target's region"
            ),
            Some(via) => {
                warn!(
                    %url, ip, %via, evidence,
                    "path to target is failing; preferring other paths"
                )
            }
        }
    }

    pub(crate) fn reached(&self, now: Moment) {
        let paths = &self.target.learned.paths;
        if !paths.has_failures() {
            return;
        }

        let was_logged = paths.update(|it| it.reached(self.subject, self.path(), now));
        if !was_logged {
            return;
        }

        let url = &self.target.address;
        let ip = self.target.ip().map(display);
        match self.via {
            None => info!(%url, ip, "target is directly reachable again"),
            Some(via) => info!(%url, ip, %via, "path to target recovered"),
        }
    }

    fn path(&self) -> ForwardingPath {
        Relay::path_of(self.via)
    }
}
