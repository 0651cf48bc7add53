//! Keeps the traffic threads' table of parents: follows the list and the results of probes, and drops from
//! the cache what a revoked node has delivered.
//!
//! `engine::relays::parents` decides when a parent is probed, and `path_prober` sends the probes.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use tokio::sync::{Notify, watch};
use tradewind_engine::relays::parents::ParentHealth;
use tradewind_model::ids::NodeId;
use tradewind_model::limits;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::follow::RelayNode;
use tradewind_model::protocol::relay::{ProbeAnswer, ProbeSize, RelayState};
use tradewind_platform::telemetry::clock::Clock;
use tradewind_proxy::cache::store::CacheStore;
use tradewind_proxy::transport::failure::Failure;
use tradewind_proxy::upstream::parents::{Parent, Parents};
use tradewind_proxy::upstream::relays::Relaying;

use super::parents::FleetParents;

/// Keeps the table of parents.
pub(crate) struct ParentTable {
    node: NodeId,
    parents: FleetParents,
    relaying: Relaying,
    store: Arc<CacheStore>,
    clock: Clock,
    listed: Vec<Listed>,
    /// Parents that are not listed any more, the latest last. The cache may still have their responses.
    former: VecDeque<Arc<Parent>>,
    changes: watch::Receiver<Option<Vec<RelayNode>>>,
    /// The id of the next parent that is listed.
    next_id: ParentId,
    /// Notified by a request that has been waiting for a parent.
    wake: Arc<Notify>,
}

/// Tells a parent from all others, also from an earlier one of the same name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ParentId(u64);

struct Listed {
    id: ParentId,
    entry: RelayNode,
    parent: Arc<Parent>,
    health: ParentHealth,
    /// When its last probe began.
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
            former: VecDeque::new(),
            wake: Arc::default(),
        }
    }

    /// Follows the list, and returns when a request that waits for a parent asks for a probe.
    pub(super) async fn until_suspected(&mut self) {
        loop {
            tokio::select! {
                biased;
                Ok(()) = self.changes.changed() => self.follow_list(),
                () = self.wake.notified() => return,
            }
        }
    }

    /// Takes all parents out of use. Without probes, nothing would notice a frozen one.
    pub(super) fn close(self) {
        self.parents.table.store(Arc::default());
    }

    /// Whether a parent has got a request lately.
    pub(super) fn is_in_use(&self, id: ParentId, now: Moment) -> bool {
        self.listed.iter().any(|listed| listed.id == id && listed.health.is_in_use(now))
    }

    /// Publishes the current list, and keeps what is known of the parents that stay.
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
        self.former.extend(before.into_iter().map(|listed| listed.parent));
        // A parent without connections that no request holds has delivered nothing, and never will.
        self.former
            .retain(|parent| !parent.certificates.is_empty() || Arc::strong_count(parent) > 1);
        while self.former.len() > limits::PARENTS
            && let Some(oldest) = self.former.pop_front()
        {
            self.store.drop_delivered_by(&oldest.node);
        }
    }

    fn new_listed(&mut self, entry: RelayNode) -> Listed {
        // A node may be unable to connect to the address at which others reach it.
        let own = self.relaying.listen.first().filter(|_| entry.node == self.node);
        let address = own.map_or(entry.address, |own| local_address(*own));
        let parent =
            Parent::new(entry.node.clone(), entry.region.clone(), address, self.wake.clone());
        let health = ParentHealth::new(rand::random(), self.clock.now());
        let id = self.next_id;
        self.next_id.0 += 1;
        Listed { id, entry, parent: Arc::new(parent), health, probe_begun: Moment::START }
    }

    /// Drops the responses of the parents at whose address a revoked node has answered. A listed one is
    /// replaced, so that its new connections begin a new record.
    pub(super) fn drop_revoked(&mut self) {
        let listed = self.listed.iter().map(|listed| &listed.parent);
        let is_revoked = |parent: &&Arc<Parent>| !parent.certificates.are_valid();
        let revoked: Vec<Arc<Parent>> =
            listed.chain(&self.former).filter(is_revoked).cloned().collect();
        for parent in &revoked {
            // In this order: a fetch that can still choose the parent has begun before the drop.
            parent.retire();
            self.store.drop_delivered_by(&parent.node);
            tracing::warn!(
                parent = %parent.node,
                "a node that answered as this parent was revoked; its responses are dropped from the cache"
            );
            self.listed.retain(|listed| !Arc::ptr_eq(&listed.parent, parent));
            self.former.retain(|former| !Arc::ptr_eq(former, parent));
        }
        if !revoked.is_empty() {
            self.follow_list();
        }
    }

    /// Reads what the traffic threads have noted, and returns up to `room` parents that are due for a probe.
    pub(super) fn begin_probes(&mut self, room: usize) -> Vec<(ParentId, Arc<Parent>, ProbeSize)> {
        let now = self.clock.now();
        let mut due = Vec::new();
        for Listed { id, parent, health, probe_begun, .. } in &mut self.listed {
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

    pub(super) fn probed(&mut self, id: ParentId, result: Result<ProbeAnswer, Failure>) {
        let now = self.clock.now();
        let Some(listed) = self.listed.iter_mut().find(|listed| listed.id == id) else { return };
        let Listed { parent, health, probe_begun, .. } = listed;

        let is_draining = match result {
            Ok(answer) => {
                parent.note_answer(now);
                Ok(answer.is_draining == Some(true))
            }
            // A busy parent answers probes late. Avoiding it would send its load on to the targets.
            Err(Failure::ResponseTimeout) if parent.has_answered_since(*probe_begun) => {
                Ok(parent.relay.is_draining())
            }
            Err(Failure::ResponseTimeout) => Err("no answer to a probe"),
            Err(failure) => Err(failure.cause()),
        };
        health.probed(is_draining, now);
        publish_state(parent, health, is_draining.err().unwrap_or_default());
    }
}

/// Shows the state of a parent to the traffic threads. `cause` says why it is unreachable.
fn publish_state(parent: &Parent, health: &ParentHealth, cause: &str) {
    let was_unreachable = parent.relay.replace_state(health.state()) == RelayState::Unreachable;
    let is_unreachable = health.state() == RelayState::Unreachable;
    let (name, region, address) = (&parent.node, &parent.region, parent.relay.address);
    if is_unreachable && !was_unreachable {
        tracing::warn!(
            parent = %name, %region, %address, cause,
            "a parent of the cache is unreachable; misses go to other parents or to the targets"
        );
    } else if was_unreachable && !is_unreachable {
        tracing::info!(parent = %name, %region, %address, "a parent of the cache is reachable again");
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
