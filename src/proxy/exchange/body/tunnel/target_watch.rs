//! Detects that the target of a tunnel has lost an exclusive role. With `connections.closeWithTarget`,
//! also detects that it has failed its health check or left its rule.
//!
//! A thread runs one task for each watched target, however many tunnels lead to it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tradewind_model::ids::RuleId;

use crate::exchange::worker::Worker;
use crate::routes::active::{ActiveRoute, KnownTarget, Upstream};
use crate::routes::elections::SeatWatch;
use crate::routes::relay_routes::settings_digest;
use crate::routes::sites::Routes;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Notifies a tunnel when its target is gone.
pub(crate) struct TargetWatch(watch::Receiver<()>);

/// Identifies a watched target. Tunnels with the same key share one task.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    rule: RuleId,
    replica: u64,
    /// The digest of the target's settings, for a relayed tunnel. It is part of the key because the
    /// sending node may use another version of the rule.
    relayed_settings: Option<u64>,
    closes_with_target: bool,
}

thread_local! {
    /// The targets that this thread watches. Removing an entry ends the target's tunnels.
    static WATCHED: RefCell<BTreeMap<Key, watch::Sender<()>>> = RefCell::default();
}

impl TargetWatch {
    /// Watches the target with this index. Returns `None` if nothing about it can close a tunnel.
    pub(crate) fn begin(
        worker: &Rc<Worker>,
        route: &ActiveRoute,
        index: usize,
        is_relayed: bool,
    ) -> Option<TargetWatch> {
        let upstream = &route.payload.upstreams[index];
        let closes_with_target = route.payload.policy.forwarding.closes_with_target;
        if !closes_with_target && upstream.role.is_none() {
            return None;
        }

        let target = &upstream.known;
        let key = Key {
            rule: route.id.clone(),
            replica: target.replica_identity,
            relayed_settings: is_relayed.then(|| settings_digest(route, index)),
            closes_with_target,
        };

        WATCHED.with_borrow_mut(|watched| {
            let tunnels = watched.entry(key).or_insert_with_key(|key| {
                let tunnels = watch::Sender::new(());
                let seat = upstream
                    .role
                    .as_ref()
                    .and_then(|seat| SeatWatch::new(&route.id, seat, key.replica, is_relayed));
                tokio::task::spawn_local(run(
                    worker.clone(),
                    key.clone(),
                    target.clone(),
                    seat,
                    tunnels.clone(),
                ));
                tunnels
            });
            Some(TargetWatch(tunnels.subscribe()))
        })
    }

    /// Returns when the tunnel has to end.
    pub(super) async fn gone(mut self) {
        // Nothing is ever sent, so the wait ends only when the channel closes.
        let _ = self.0.changed().await;
    }
}

async fn run(
    worker: Rc<Worker>,
    key: Key,
    target: Arc<KnownTarget>,
    seat: Option<SeatWatch>,
    tunnels: watch::Sender<()>,
) {
    let has_left = || {
        let route = current_route(&worker.routes.load(), &key, &target);
        route.is_none_or(|route| is_gone(&route, &target))
    };

    while !tunnels.is_closed() {
        // React to a new holder of an exclusive role immediately, because the previous holder still
        // acknowledges writes.
        let role = seat.as_ref().and_then(|seat| seat.role(&worker.routes.load().elections));
        let role_change = role.as_ref().map(|role| role.changed.notified());
        let has_lost_role =
            seat.as_ref().zip(role.as_ref()).is_some_and(|(seat, role)| seat.has_lost(role));
        if has_lost_role || key.closes_with_target && has_left() {
            break;
        }

        match role_change {
            Some(change) => _ = timeout(CHECK_INTERVAL, change).await,
            None => sleep(CHECK_INTERVAL).await,
        }
    }
    WATCHED.with_borrow_mut(|watched| watched.remove(&key));
}

/// The version of the rule that new connections to the target would use.
fn current_route(routes: &Routes, key: &Key, target: &KnownTarget) -> Option<Arc<ActiveRoute>> {
    match (&routes.relay_routes, key.relayed_settings) {
        (Some(served), Some(settings)) => {
            served.find(&key.rule, &target.text, Some(settings)).map(|(route, _)| route)
        }
        _ => routes.route(&key.rule).cloned(),
    }
}

fn is_gone(route: &ActiveRoute, target: &KnownTarget) -> bool {
    // A name that is not resolved yet matches any address.
    let is_same = |other: &&Upstream| {
        other.known.identity == target.identity
            && other.known.endpoint.ip().zip(target.endpoint.ip()).is_none_or(|(a, b)| a == b)
    };

    let rule = &route.payload;
    let still_applies = rule.policy.forwarding.closes_with_target || rule.upstreams.is_empty();
    still_applies && rule.upstreams.iter().filter(is_same).all(Upstream::has_left_service)
}
