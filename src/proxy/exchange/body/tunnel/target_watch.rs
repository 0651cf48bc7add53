//! `connections.closeWithTarget`: finds out that the target of a tunnel has failed its check or left its rule.
//!
//! A thread has one task for each such target, however many tunnels lead there.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tradewind_model::ids::RuleId;

use crate::exchange::worker::Worker;
use crate::routes::active::{ActiveRoute, TargetState, Upstream};
use crate::routes::relay_routes::settings_digest;
use crate::routes::sites::Routes;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The target of one tunnel.
pub(crate) struct TargetWatch(watch::Receiver<()>);

/// What the tunnels of one task have in common.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    rule: RuleId,
    replica: u64,
    /// Present for the tunnel of another node, which may use another version of the rule.
    relayed_settings: Option<u64>,
}

thread_local! {
    /// The removal of an entry ends its tunnels.
    static WATCHED: RefCell<BTreeMap<Key, watch::Sender<()>>> = RefCell::default();
}

impl TargetWatch {
    /// Watches the target with this index, if the rule asks for that.
    pub(crate) fn begin(
        worker: &Rc<Worker>,
        route: &ActiveRoute,
        index: usize,
        is_relayed: bool,
    ) -> Option<TargetWatch> {
        if !route.payload.policy.forwarding.closes_with_target {
            return None;
        }

        let target = &route.payload.upstreams[index].known;
        let key = Key {
            rule: route.id.clone(),
            replica: target.replica_identity,
            relayed_settings: is_relayed.then(|| settings_digest(route, index)),
        };
        WATCHED.with_borrow_mut(|watched| {
            let tunnels = watched.entry(key).or_insert_with_key(|key| {
                let tunnels = watch::Sender::new(());
                tokio::task::spawn_local(run(
                    worker.clone(),
                    key.clone(),
                    target.clone(),
                    tunnels.clone(),
                ));
                tunnels
            });
            Some(TargetWatch(tunnels.subscribe()))
        })
    }

    /// Returns when the tunnel has to end.
    pub(super) async fn gone(mut self) {
        // Nothing is ever sent, so this only ends with the channel.
        let _ = self.0.changed().await;
    }
}

async fn run(worker: Rc<Worker>, key: Key, target: Arc<TargetState>, tunnels: watch::Sender<()>) {
    while !tunnels.is_closed() && !is_gone(&worker.routes.load(), &key, &target) {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    WATCHED.with_borrow_mut(|watched| watched.remove(&key));
}

fn is_gone(routes: &Routes, key: &Key, target: &TargetState) -> bool {
    let current = match (&routes.relay_routes, key.relayed_settings) {
        (Some(served), Some(settings)) => {
            served.find(&key.rule, &target.text, Some(settings)).map(|(route, _)| route)
        }
        _ => routes.route(&key.rule).cloned(),
    };
    let Some(route) = current else { return true };

    // A name that is not resolved yet stands for any of its addresses.
    let is_same = |other: &&Upstream| {
        other.known.identity == target.identity
            && other.known.endpoint.ip().zip(target.endpoint.ip()).is_none_or(|(a, b)| a == b)
    };
    let rule = &route.payload;
    let still_applies = rule.policy.forwarding.closes_with_target || rule.upstreams.is_empty();
    still_applies && rule.upstreams.iter().filter(is_same).all(Upstream::is_down)
}
