//! The health report of a relay: the ids of its health checks that fail.
//!
//! Nodes of other regions cannot probe the targets behind a relay, so they poll this report. It is
//! empty while all targets are healthy, and costs O(failing checks) otherwise.
//!
//! Further details are `Mark`s: ids that are derived from a check's id, so that a node ignores
//! the marks that it does not know. The checks of exclusive roles have marks even while they pass.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};

use bytes::Bytes;
use tradewind_balancer::role::history::CheckResult::{Error, Other, Pass, Silent, Unknown};
use tradewind_balancer::role::history::RoleReport;
use tradewind_model::hash;
use tradewind_model::lock::Locked;

use crate::routes::checks::{HostCheck, TargetCheck};

/// The size limit of an encoded report. Other nodes learn of failing checks beyond this limit when
/// the relay refuses their requests.
pub(crate) const MAX_REPORT_BYTES: usize = MAX_REPORTED * ID_BYTES;

const MAX_REPORTED: usize = 4_096;
const ID_BYTES: usize = size_of::<u64>();

/// The ids of failing checks.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct HealthReport(BTreeSet<u64>);

/// A detail about any replica of a checked target. The numbers are part of the wire format.
#[derive(Clone, Copy)]
enum Mark {
    Busy = 1,
    /// A replica responds with another role, or with an error that is reported as one.
    OtherRole = 2,
    Passes = 3,
    Promoted = 4,
    /// A replica responds with an error, and none states another role.
    Error = 5,
}

/// The checks of a relay that belong in its report. Those that no longer do are removed lazily.
#[derive(Default)]
pub(crate) struct FailingChecks(Mutex<BTreeMap<usize, Weak<TargetCheck>>>);

impl HealthReport {
    /// Whether the check with this id fails at the relay.
    pub(crate) fn fails(&self, id: u64) -> bool {
        self.0.contains(&id)
    }

    /// Whether the target of the check with this id is too busy to answer the relay's probes.
    pub(crate) fn is_busy(&self, id: u64) -> bool {
        self.0.contains(&Mark::Busy.of(id))
    }

    /// The result of the check with this id in the election of an exclusive role.
    fn role(&self, id: u64) -> RoleReport {
        let by_precedence = [
            (Mark::Promoted.of(id), RoleReport::Promoted),
            (Mark::Passes.of(id), RoleReport::Shows(Pass)),
            (Mark::Error.of(id), RoleReport::Shows(Error)),
            (Mark::OtherRole.of(id), RoleReport::Shows(Other)),
            (id, RoleReport::Shows(Silent)),
        ];
        let found = by_precedence.into_iter().find(|(id, _)| self.0.contains(id));
        found.map_or(RoleReport::Shows(Unknown), |(_, report)| report)
    }

    /// The best result that any of `reports` has for the check with this id, unless there is no report.
    pub(crate) fn best_role<'r>(
        reports: impl Iterator<Item = &'r HealthReport>,
        id: u64,
    ) -> Option<RoleReport> {
        reports.map(|report| report.role(id)).min_by_key(|it| it.rank())
    }

    /// Encodes the report as eight bytes for each id, in network byte order.
    pub(crate) fn encode(&self) -> Bytes {
        self.0.iter().take(MAX_REPORTED).flat_map(|id| id.to_be_bytes()).collect()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<HealthReport> {
        let (ids, rest) = bytes.as_chunks::<ID_BYTES>();
        rest.is_empty().then(|| HealthReport(ids.iter().copied().map(u64::from_be_bytes).collect()))
    }
}

impl Mark {
    fn of(self, id: u64) -> u64 {
        hash::identity([id, self as u64].map(u64::to_be_bytes).as_flattened())
    }

    /// The marks that state the result of `check` in an election.
    fn of_role(check: &TargetCheck) -> &'static [Mark] {
        let shows_role = || check.failure().is_some_and(|it| it.shows_role(&check.health.options));
        match check.role_report() {
            RoleReport::Promoted => &[Mark::Promoted],
            RoleReport::Shows(Pass) => &[Mark::Passes],
            RoleReport::Shows(Other) => &[Mark::OtherRole],
            RoleReport::Shows(Error) if shows_role() => &[Mark::OtherRole, Mark::Error],
            RoleReport::Shows(Error) => &[Mark::Error],
            RoleReport::Shows(Unknown | Silent) => &[],
        }
    }
}

fn is_reported(check: &TargetCheck) -> bool {
    check.health.options.has_election() || check.is_down_for_a_host()
}

impl FailingChecks {
    /// Adds a check if it belongs in the report, and other regions depend on it.
    pub(crate) fn note(&self, check: &Arc<TargetCheck>) {
        if check.endpoint.relay_region().is_some() && is_reported(check) {
            let mut failing = self.0.locked();
            failing.insert(Arc::as_ptr(check).addr(), Arc::downgrade(check));
        }
    }

    /// The checks that fail now at all replicas of their target, and the marks of their best replicas.
    pub(crate) fn report(&self) -> HealthReport {
        self.prune();
        let listed = Vec::from_iter(self.0.locked().values().filter_map(Weak::upgrade));

        let mut by_id = BTreeMap::<u64, Vec<Arc<HostCheck>>>::new();
        for host in listed.iter().filter(|it| it.endpoint.is_current()).flat_map(|it| it.hosts()) {
            by_id.entry(host.id).or_default().push(host);
        }

        let mut ids = BTreeSet::new();
        for (id, replicas) in by_id {
            let failing = replicas.iter().filter(|it| it.is_down_here());
            let failing = BTreeSet::from_iter(failing.map(|it| it.endpoint.ip()));
            ids.extend((failing.len() >= replicas[0].endpoint.replica_count()).then_some(id));

            ids.extend(replicas.iter().any(|it| it.is_busy()).then(|| Mark::Busy.of(id)));
            let best = replicas.iter().min_by_key(|it| it.role_report().rank());
            ids.extend(best.iter().flat_map(|it| Mark::of_role(it)).map(|mark| mark.of(id)));
        }
        HealthReport(ids)
    }

    /// Removes the checks that pass again or have ended.
    pub(crate) fn prune(&self) {
        let mut failing = self.0.locked();
        failing.retain(|_, check| check.upgrade().is_some_and(|check| is_reported(&check)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_report_round_trips() {
        let report = HealthReport(BTreeSet::from([1, u64::MAX]));
        assert_eq!(report.encode()[..], [[0, 0, 0, 0, 0, 0, 0, 1], [0xff; 8]].concat());
        assert_eq!(HealthReport::decode(&report.encode()), Some(report));
        assert_eq!(HealthReport::decode(b""), Some(HealthReport::default()));
    }

    #[test]
    fn rejects_malformed_health_report() {
        assert_eq!(HealthReport::decode(b"not a report"), None);
    }

    #[test]
    fn health_report_is_truncated_to_size_limit() {
        assert_eq!(HealthReport((0..10_000).collect()).encode().len(), MAX_REPORT_BYTES);
    }
}
