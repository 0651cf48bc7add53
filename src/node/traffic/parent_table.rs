//! Maintains the traffic threads' table of cache parents, the nodes that serve this node's cache
//! misses.
//!
//! The table follows the list of parents and the results of probes. Responses that came from a
//! revoked node are dropped from the cache.
//!
//! `balancer::relays::parent_health` decides when a parent is probed, and `path_prober` sends the probes.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use tokio::sync::{Notify, watch};
use tradewind_balancer::relays::parent_health::ParentHealth;
use tradewind_model::ids::NodeId;
use tradewind_model::limits;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::follow::RelayNode;
use tradewind_model::protocol::relay::{ProbeAnswer, ProbeSize, RelayState};
use tradewind_proxy::cache::store::CacheStore;
use tradewind_proxy::transport::failure::RequestFailure;
use tradewind_proxy::upstream::parents::{Parent, Parents};
use tradewind_proxy::upstream::relays::Relaying;
use tradewind_telemetry::clock::Clock;

use super::parents::FleetParents;

/// The cache parents with their health, from which the traffic threads' table is published.
pub(crate) struct ParentTable {
    node: NodeId,
    parents: FleetParents,
    relaying: Relaying,
    store: Arc<CacheStore>,
    clock: Clock,
    listed: Vec<ListedParent>,
    /// The parents that have left the list, the most recent last. The cache may still hold their
    /// responses.
    previous: VecDeque<Arc<Parent>>,
    changes: watch::Receiver<Option<Vec<RelayNode>>>,
    /// The id of the next parent that is listed.
    next_id: ParentId,
    /// Notified by a request that has been waiting for a parent.
    wake: Arc<Notify>,
}

/// Identifies a parent uniquely, even among earlier parents of the same name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ParentId(u64);

struct ListedParent {
    id: ParentId,
    entry: RelayNode,
    parent: Arc<Parent>,
    health: ParentHealth,
    /// When the parent's last probe began.
    probe_begun: Moment,
}

impl ParentTable {
    pub(crate) fn new(
        node: NodeId,
        parents: FleetParents,
        relaying: Relaying,
        store: Arc<CacheStore>,
        clock: Clock,
    ) -> ParentTable {
        ParentTable {
            changes: parents.changes(),
            next_id: ParentId(0),
            node,
            parents,
            relaying,
            store,
            clock,
            listed: Vec::new(),
            previous: VecDeque::new(),
            wake: Arc::default(),
        }
    }

    /// Waits until a request that is waiting for a parent asks for a probe. Meanwhile, applies
    /// changes to the list of parents.
    pub(super) async fn until_suspected(&mut self) {
        loop {
            tokio::select! {
                biased;
                Ok(()) = self.changes.changed() => self.follow_list(),
                () = self.wake.notified() => return,
            }
        }
    }

    /// Takes all parents out of use when probing stops, because nothing else would detect a frozen
    /// parent.
    pub(super) fn close(self) {
        self.parents.table.store(Arc::default());
    }

    /// Whether a parent has received a request recently.
    pub(super) fn is_in_use(&self, id: ParentId, now: Moment) -> bool {
        self.listed.iter().any(|listed| listed.id == id && listed.health.is_in_use(now))
    }

    /// Publishes the current list. Parents that stay in the list keep their state.
    fn follow_list(&mut self) {
        let mut before = std::mem::take(&mut self.listed);
        for entry in self.parents.list().unwrap_or_default() {
            let known = before.iter().position(|listed| listed.entry == entry);
            let listed = known.map_or_else(|| self.new_listed(entry), |at| before.remove(at));
            self.listed.push(listed);
        }

        self.parents
            .table
            .store(Arc::new(Parents::new(self.listed.iter().map(|it| it.parent.clone()))));

        self.previous.extend(before.into_iter().map(|listed| listed.parent));
        // A parent can be forgotten if it was never connected and no request holds it, because the
        // cache has none of its responses.
        self.previous
            .retain(|parent| !parent.certificates.is_empty() || Arc::strong_count(parent) > 1);
        while self.previous.len() > limits::PARENTS
            && let Some(oldest) = self.previous.pop_front()
        {
            self.store.drop_delivered_by(&oldest.node);
        }
    }

    fn new_listed(&mut self, entry: RelayNode) -> ListedParent {
        // If this node is the parent, it uses its local address, since it may be unable to reach
        // its advertised one.
        let address = match self.relaying.listen.first() {
            Some(own) if entry.node == self.node => local_address(*own),
            _ => entry.address,
        };

        let parent =
            Parent::new(entry.node.clone(), entry.region.clone(), address, self.wake.clone());
        let health = ParentHealth::new(rand::random(), self.clock.now());
        let id = self.next_id;
        self.next_id.0 += 1;
        ListedParent { id, entry, parent: Arc::new(parent), health, probe_begun: Moment::START }
    }

    /// Drops the cached responses from each parent that has presented a certificate which is now
    /// revoked. A parent that is still listed starts afresh, with no recorded certificates.
    pub(super) fn drop_revoked(&mut self) {
        let listed = self.listed.iter().map(|listed| &listed.parent);
        let is_revoked = |parent: &&Arc<Parent>| !parent.certificates.are_valid();
        let revoked: Vec<Arc<Parent>> =
            listed.chain(&self.previous).filter(is_revoked).cloned().collect();

        for parent in &revoked {
            // Retire the parent first, so that no new fetch from it can refill the cache after the
            // drop.
            parent.retire();
            self.store.drop_delivered_by(&parent.node);
            tracing::warn!(
                parent = %parent.node,
                "a parent cache node was revoked; evicting the responses fetched through it"
            );
            self.listed.retain(|listed| !Arc::ptr_eq(&listed.parent, parent));
            self.previous.retain(|previous| !Arc::ptr_eq(previous, parent));
        }

        if !revoked.is_empty() {
            self.follow_list();
        }
    }

    /// Collects the traffic threads' observations, and returns up to `room` parents that are due
    /// for a probe.
    pub(super) fn begin_probes(&mut self, room: usize) -> Vec<(ParentId, Arc<Parent>, ProbeSize)> {
        let now = self.clock.now();
        let mut due = Vec::new();
        for ListedParent { id, parent, health, probe_begun, .. } in &mut self.listed {
            if parent.relay.take_requested() {
                health.requested(now);
            }
            if parent.relay.take_failed() {
                health.request_failed(now);
                publish_state(parent, health, "a request failed");
            }
            if parent.take_suspected() {
                health.suspect();
            }

            if due.len() < room && health.begin_probe(now) {
                *probe_begun = now;
                due.push((*id, parent.clone(), health.probe_size()));
            }
        }
        due
    }

    pub(super) fn probed(&mut self, id: ParentId, result: Result<ProbeAnswer, RequestFailure>) {
        let now = self.clock.now();
        let Some(listed) = self.listed.iter_mut().find(|listed| listed.id == id) else { return };
        let ListedParent { parent, health, probe_begun, .. } = listed;

        let is_draining = match result {
            Ok(answer) => {
                parent.note_answer(now);
                Ok(answer.is_draining)
            }
            // Keep using a parent that has answered other requests since the probe began. It is
            // only busy, and avoiding it would move its load to the targets.
            Err(RequestFailure::ResponseTimeout) if parent.has_answered_since(*probe_begun) => {
                Ok(parent.relay.is_draining())
            }
            Err(RequestFailure::ResponseTimeout) => Err("probe got no response"),
            Err(failure) => Err(failure.cause()),
        };
        health.probed(is_draining, now);
        publish_state(parent, health, is_draining.err().unwrap_or_default());
    }
}

/// Publishes a parent's state to the traffic threads, and logs changes. `cause` is the reason if
/// the parent is unreachable.
fn publish_state(parent: &Parent, health: &ParentHealth, cause: &str) {
    let was_unreachable = parent.relay.replace_state(health.state()) == RelayState::Unreachable;
    let is_unreachable = health.state() == RelayState::Unreachable;

    let name = &parent.node;
    let region = &parent.region;
    let address = parent.relay.address;
    if is_unreachable && !was_unreachable {
        tracing::warn!(
            parent = %name, %region, %address, cause,
            "parent cache is unreachable; sending cache misses to other parent caches or to the targets"
        );
    } else if was_unreachable && !is_unreachable {
        tracing::info!(parent = %name, %region, %address, "parent cache is reachable again");
    }
}

/// The address at which this node reaches a port of its own.
fn local_address(mut listen: SocketAddr) -> SocketAddr {
    if listen.ip().is_unspecified() {
        let is_ipv4 = listen.is_ipv4();
        listen.set_ip(if is_ipv4 {
            Ipv4Addr::LOCALHOST.into()
        } else {
            Ipv6Addr::LOCALHOST.into()
        });
    }
    listen
}
