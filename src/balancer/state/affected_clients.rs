//! Tracks which clients have received a target's errors since its last success, to decide whether
//! the target is at fault.
//!
//! A client with a corrupt account gets errors from every target, and for many paths. The errors of
//! a single client therefore remain **unconfirmed** until its request for a failed path succeeds at
//! another target.

use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::time::Duration;

use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome::AttemptFault;
use tradewind_model::rule::Outlier;

use crate::estimate::shared::SharedMoment;

/// If this many different clients receive errors without any success, the fault is assumed to
/// affect all clients.
pub(super) const MANY_CLIENTS: u32 = 4;
/// After this many errors of one client, another target is tried. A target that fails for its only
/// client, such as a gateway, would otherwise never be ejected.
const MIN_DOUBTED: u32 = 15;
/// How many failed paths are remembered. After this many errors without a repeated path, every path
/// is assumed to fail.
const MAX_PATHS: u32 = 64;
/// How long one client's errors must continue before `MIN_DOUBTED` different paths suffice to
/// assume that every path fails. A shorter burst may be the calls of a single web page.
const LASTING_ERROR_TIME: Duration = Duration::from_secs(5);

/// How long a suspect target may still take to answer after an alternative has worked. A fault that
/// affected both may have just ended.
pub const SECOND_CHANCE: Duration = Duration::from_secs(1);

/// The value of `AffectedClients::last` if there was no error response since the last success.
const NOBODY: u64 = 0;
/// The value of `AffectedClients::last` if several clients have received errors, or a failed path works
/// at another target.
const SEVERAL: u64 = u64::MAX;
/// The value of `AffectedClients::affected` if the target does not answer at all, or its fault is
/// otherwise proven.
const EVERYBODY: u64 = u64::MAX;
/// The number of bits of `AffectedClients::affected` to which clients are hashed.
const CLIENT_BITS: u64 = 61;

/// Identifies the recipient of a response, by hashes of the client and of the request path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AffectedClient(u64);

/// How costly it would be to avoid a target or a path. The higher the cost, the more evidence is
/// needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailoverCost {
    /// Avoiding the target or path is cheap, because its requests may go elsewhere just as well.
    Steering,
    /// Avoiding the target or path is costly. It would move requests that are bound to it, put a
    /// standby into use, or end open requests.
    Moving,
}

#[derive(Debug, Default)]
pub(crate) struct AffectedClients {
    /// The `AffectedClient` of the last error, if only one client has received errors. Otherwise `NOBODY`
    /// or `SEVERAL`.
    last: AtomicU64,
    /// A bit for each client that has received an error, chosen by its hash. The value is
    /// `EVERYBODY` once the target's fault is proven.
    affected: AtomicU64,
    /// The number of errors while only one client was affected. They are unconfirmed, because the
    /// client may have caused them.
    doubted: AtomicU32,
    first_doubted: SharedMoment,
    last_doubted: SharedMoment,
    /// How many of a single client's errors are not yet counted towards an ejection.
    withheld: AtomicU32,
    /// The value of `doubted` when the affected client was last sent to another target as a test.
    compared: AtomicU32,
    /// A ring buffer with the hashed paths that have failed for the only affected client.
    paths: OnceLock<Box<[AtomicU32]>>,
}

impl AffectedClient {
    /// Combines the hashes of a client and a path.
    pub fn new(client: u64, path: u32) -> AffectedClient {
        AffectedClient((client << 32 | u64::from(path)).clamp(NOBODY + 1, SEVERAL - 1))
    }

    /// The hash of the path.
    pub fn path(self) -> u32 {
        self.0 as u32
    }

    pub(crate) fn client(self) -> u64 {
        self.0 >> 32
    }
}

impl AffectedClients {
    pub(crate) fn is_empty(&self) -> bool {
        self.affected.load(Relaxed) == 0
    }

    /// Whether the failures affect more than a few clients.
    pub(crate) fn are_many(&self) -> bool {
        self.affected.load(Relaxed).count_ones() >= MANY_CLIENTS
    }

    pub(crate) fn clear(&self) {
        self.affected.store(0, Relaxed);
        self.withheld.store(0, Relaxed);
        self.last.store(NOBODY, Relaxed);
        self.doubted.store(0, Relaxed);
        self.compared.store(0, Relaxed);
    }

    /// Records a failure, and returns how many failures it adds towards an ejection.
    ///
    /// Application errors are withheld while only one client has received them. The first error of
    /// a second client adds them all.
    pub(crate) fn add(
        &self,
        affected_client: Option<AffectedClient>,
        fault: AttemptFault,
        is_trial: bool,
        now: Moment,
    ) -> u32 {
        let Some(affected_client) = affected_client else {
            self.affected.store(EVERYBODY, Relaxed);
            return 1;
        };
        self.affected.fetch_or(1 << (affected_client.client() % CLIENT_BITS), Relaxed);

        if self.last.load(Relaxed) == NOBODY || self.is_only_client(affected_client) {
            self.doubt(affected_client, now);
            let is_withheld = fault == AttemptFault::Application && !(is_trial && self.are_many());
            self.withheld.fetch_add(is_withheld.into(), Relaxed);
            return (!is_withheld).into();
        }

        self.last.store(SEVERAL, Relaxed);
        if is_trial {
            // Assume that all clients are affected, because none has had a success during the whole
            // pause of the ejection.
            self.affected.store(EVERYBODY, Relaxed);
        }
        self.withheld.swap(0, Relaxed) + 1
    }

    /// The client and path of the last error, if all errors went to one client.
    pub(crate) fn doubted(&self) -> Option<AffectedClient> {
        match self.last.load(Relaxed) {
            NOBODY | SEVERAL => None,
            last => Some(AffectedClient(last)),
        }
    }

    /// Whether this request should go to another target, to test whether it works there. Returns
    /// `true` once for every few errors of the only affected client.
    pub(crate) fn claim_trial(&self, request: AffectedClient, outlier: &Outlier) -> bool {
        let doubted = self.doubted.load(Relaxed);
        let is_due = doubted.saturating_sub(self.compared.load(Relaxed))
            >= MIN_DOUBTED.max(outlier.consecutive);
        if !is_due || !self.would_fail(request) {
            return false;
        }

        self.compared.store(doubted, Relaxed);
        true
    }

    /// Whether a `success` at another target proves that a single client's errors are this target's
    /// fault.
    pub(crate) fn are_confirmed_by(
        &self,
        success: AffectedClient,
        failover_cost: FailoverCost,
    ) -> bool {
        let Some(last) = self.doubted() else { return false };
        match failover_cost {
            FailoverCost::Moving => {
                self.doubted.load(Relaxed) >= MIN_DOUBTED && self.would_fail(success)
            }
            FailoverCost::Steering if self.paths().all(|it| it == last.path()) => {
                success.path() == last.path()
            }
            FailoverCost::Steering => self.is_only_client(success),
        }
    }

    /// Attributes all errors to the target, and returns how many had been withheld.
    pub(crate) fn confirm(&self) -> u32 {
        self.last.store(SEVERAL, Relaxed);
        self.affected.store(EVERYBODY, Relaxed);
        self.withheld.swap(0, Relaxed)
    }

    /// Whether the request comes from the only affected client, for a path that is expected to
    /// fail.
    pub(crate) fn would_fail(&self, request: AffectedClient) -> bool {
        self.is_only_client(request)
            && (self.paths().any(|path| path == request.path()) || self.fails_at_any_path())
    }

    fn fails_at_any_path(&self) -> bool {
        let is_new = |(at, path)| self.paths().take(at).all(|earlier| earlier != path);
        let has_lasted =
            self.last_doubted.load().since(self.first_doubted.load()) >= LASTING_ERROR_TIME;
        let needed = if has_lasted { MIN_DOUBTED } else { MAX_PATHS };
        self.doubted.load(Relaxed) >= needed && self.paths().enumerate().all(is_new)
    }

    fn is_only_client(&self, affected_client: AffectedClient) -> bool {
        self.doubted().is_some_and(|last| last.client() == affected_client.client())
    }

    fn doubt(&self, affected_client: AffectedClient, now: Moment) {
        if self.doubted.load(Relaxed) == 0 {
            self.first_doubted.store(now);
        }
        self.last_doubted.store(now);

        let paths = self.paths.get_or_init(|| (0..MAX_PATHS).map(|_| AtomicU32::new(0)).collect());
        let slot = self.doubted.fetch_add(1, Relaxed) % MAX_PATHS;
        paths[slot as usize].store(affected_client.path(), Relaxed);
        self.last.store(affected_client.0, Relaxed);
    }

    fn paths(&self) -> impl Iterator<Item = u32> {
        let slots = self.paths.get().into_iter().flatten();
        slots.take(self.doubted.load(Relaxed) as usize).map(|path| path.load(Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After client 1 has got a 500 at each of these paths.
    fn failed_at(paths: impl Iterator<Item = u32>) -> AffectedClients {
        let affected_clients = AffectedClients::default();
        for path in paths {
            assert_eq!(
                affected_clients.add(
                    Some(AffectedClient::new(1, path)),
                    AttemptFault::Application,
                    false,
                    Moment::START
                ),
                0
            );
        }
        affected_clients
    }

    #[test]
    fn errors_of_single_client_are_confirmed_only_on_failed_paths() {
        for (errors, client, path, expected) in
            [(15, 1, 3, true), (14, 1, 3, false), (200, 2, 3, false), (200, 1, 99, false)]
        {
            let affected_clients = failed_at((0..8).cycle().take(errors));
            let request = AffectedClient::new(client, path);
            assert!(!affected_clients.are_many());
            assert_eq!(affected_clients.claim_trial(request, &Outlier::default()), expected);
            assert_eq!(affected_clients.are_confirmed_by(request, FailoverCost::Moving), expected);
            assert!(
                !affected_clients.claim_trial(request, &Outlier::default()),
                "one trial is enough"
            );
        }
    }

    #[test]
    fn errors_on_many_distinct_paths_implicate_target() {
        let next = AffectedClient::new(1, 999);
        assert!(failed_at(0..2).are_confirmed_by(next, FailoverCost::Steering));
        assert!(!failed_at([7; 9].into_iter()).are_confirmed_by(next, FailoverCost::Steering));
        assert!(!failed_at(0..63).claim_trial(next, &Outlier::default()));

        let slowly = failed_at(0..14);
        slowly.add(
            Some(AffectedClient::new(1, 14)),
            AttemptFault::Application,
            false,
            Moment::START + LASTING_ERROR_TIME,
        );
        assert!(slowly.claim_trial(next, &Outlier::default()));

        let affected_clients = failed_at(0..64);
        assert!(affected_clients.claim_trial(next, &Outlier::default()));
        assert!(affected_clients.are_confirmed_by(next, FailoverCost::Moving));
    }
}
