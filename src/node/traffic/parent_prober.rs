//! The task that keeps the traffic threads' table of parents: it follows the list, probes the parents
//! that are in use, and drops from the cache what a revoked node has delivered.
//!
//! `engine::relays::parents` decides when a parent is probed.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tradewind_engine::relays::parents::ParentHealth;
use tradewind_model::ids::NodeId;
use tradewind_model::limits;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::follow::RelayNode;
use tradewind_model::protocol::relay::{ProbeAnswer, RelayState};
use tradewind_platform::telemetry::clock::Clock;
use tradewind_platform::ticks;
use tradewind_proxy::cache::store::CacheStore;
use tradewind_proxy::upstream::parents::{Parent, Parents};
use tradewind_proxy::upstream::relay_probe::{ProbeConnection, probe};
use tradewind_proxy::upstream::relays::Relaying;

use super::parents::FleetParents;

/// Keeps the table of parents.
pub(crate) struct ParentProber {
    node: NodeId,
    parents: FleetParents,
    relaying: Relaying,
    store: Arc<CacheStore>,
    clock: Clock,
    listed: Vec<Listed>,
    /// Parents that are not listed any more, the latest last. The cache may still have their responses.
    former: VecDeque<Arc<Parent>>,
    probes: JoinSet<(Arc<Parent>, ProbeResult)>,
    /// Notified by a request that has been waiting for a parent.
    wake: Arc<Notify>,
}

/// The answer to a probe with the connection for the next one, or the cause of its failure.
type ProbeResult = Result<(ProbeAnswer, ProbeConnection), &'static str>;

struct Listed {
    entry: RelayNode,
    parent: Arc<Parent>,
    health: ParentHealth,
    /// The connection for probes, while the parent is in use.
    connection: Option<ProbeConnection>,
    /// When its last probe began.
    probe_begun: Moment,
}

impl ParentProber {
    pub(crate) fn new(
        node: NodeId,
        parents: FleetParents,
        relaying: Relaying,
        store: Arc<CacheStore>,
        clock: Clock,
    ) -> ParentProber {
        ParentProber {
            node,
            parents,
            relaying,
            store,
            clock,
            listed: Vec::new(),
            former: VecDeque::new(),
            probes: JoinSet::new(),
            wake: Arc::default(),
        }
    }

    /// Runs until the node ends, or another process has taken over.
    pub(crate) async fn run(mut self, mut ended: watch::Receiver<bool>) {
        let (mut changes, wake) = (self.parents.changes(), self.wake.clone());
        let mut ticks = ticks::interval(TICK_INTERVAL);
        loop {
            tokio::select! {
                biased;
                _ = ended.wait_for(|ended| *ended) => break,
                Ok(()) = changes.changed() => self.follow_list(),
                Some(Ok((parent, result))) = self.probes.join_next() => self.finish(&parent, result),
                () = wake.notified() => self.begin_probes(),
                _ = ticks.tick() => {
                    self.drop_revoked();
                    self.begin_probes();
                }
            }
        }
        // Nothing would notice a frozen parent for the requests that this process still finishes.
        self.parents.table.store(Arc::default());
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

    fn new_listed(&self, entry: RelayNode) -> Listed {
        // A node may be unable to connect to the address at which others reach it.
        let own = self.relaying.listen.first().filter(|_| entry.node == self.node);
        let address = own.map_or(entry.address, |own| local_address(*own));
        let parent =
            Parent::new(entry.node.clone(), entry.region.clone(), address, self.wake.clone());
        let health = ParentHealth::new(rand::random(), self.clock.now());
        Listed {
            entry,
            parent: Arc::new(parent),
            health,
            connection: None,
            probe_begun: Moment::START,
        }
    }

    /// Drops the responses of the parents at whose address a revoked node has answered. A listed one is
    /// replaced, so that its new connections begin a new record.
    fn drop_revoked(&mut self) {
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

    fn begin_probes(&mut self) {
        let now = self.clock.now();
        for listed in &mut self.listed {
            let Listed { parent, health, connection, probe_begun, .. } = listed;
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
            if !health.is_in_use(now) {
                *connection = None;
            }
            if self.probes.len() < MAX_PROBES && health.begin_probe(now) {
                *probe_begun = now;
                let size = health.probe_size();
                let (relaying, parent, kept) =
                    (self.relaying.clone(), parent.clone(), connection.take());
                self.probes.spawn(async move {
                    let probing =
                        probe(&relaying, &parent.region, parent.relay.address, size, kept);
                    let result = match timeout(PROBE_TIMEOUT, probing).await {
                        Ok(result) => result.map_err(|failure| failure.cause()),
                        Err(_) => Err(NO_ANSWER),
                    };
                    (parent, result)
                });
            }
        }
    }

    fn finish(&mut self, parent: &Arc<Parent>, result: ProbeResult) {
        let now = self.clock.now();
        let found = self.listed.iter_mut().find(|listed| Arc::ptr_eq(&listed.parent, parent));
        let Some(listed) = found else { return };
        let result = result.map(|(answer, connection)| {
            listed.connection = Some(connection);
            parent.note_answer(now);
            answer.is_draining == Some(true)
        });
        // A busy parent answers probes late. Avoiding it would send its load on to the targets.
        let is_busy = result == Err(NO_ANSWER) && parent.has_answered_since(listed.probe_begun);
        let result = if is_busy { Ok(parent.relay.is_draining()) } else { result };
        listed.health.probed(result, now);
        publish_state(parent, &listed.health, result.err().unwrap_or_default());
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

/// The cause of a probe that has timed out.
const NO_ANSWER: &str = "no answer to a probe";
/// How often the task looks for revocations, and for probes that are due.
const TICK_INTERVAL: Duration = Duration::from_millis(500);
/// Enough for a new connection to the other side of the world. It is shorter than for a relay, because
/// requests wait this long for a frozen parent, and have another way.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Probes at the same time; each takes a file descriptor.
const MAX_PROBES: usize = 32;
