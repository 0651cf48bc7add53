//! Races a slow connection to a replica against other replicas of the same host name (RFC 8305).
//!
//! The race uses bare TCP connections, which applications do not see. TLS handshakes would add load
//! to replicas that are already slow because of load. Losing the race is not a failure, but the
//! loser is then tested against the other replicas.

use std::future::Ready;
use std::pin::Pin;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tradewind_balancer::plan::Environment;
use tradewind_model::rule::Scheme;
use tradewind_platform::net::happy_eyeballs;

use super::late_connection::may_outwait;
use crate::compare::{TestQuestion, Tester};
use crate::forward::context::SendContext;

/// The maximum number of other replicas that one attempt races.
const MAX_RACED_REPLICAS: usize = 8;
/// The time after which TCP retransmits a SYN (RFC 6298, section 2.1).
const SYN_RETRANSMIT_TIMEOUT: Duration = Duration::from_secs(1);

/// A race between the replica that an attempt has chosen and the other replicas of its target.
pub(super) struct ReplicaRace<'a, E> {
    context: SendContext<'a>,
    env: &'a E,
    /// The targets that the request has already tried.
    tried: &'a [usize],
    /// When the connect timeout expires.
    limit: Instant,
}

impl<'a, E: Environment> ReplicaRace<'a, E> {
    pub(super) fn new(
        context: SendContext<'a>,
        env: &'a E,
        tried: &'a [usize],
        limit: Instant,
    ) -> ReplicaRace<'a, E> {
        ReplicaRace { context, env, tried, limit }
    }

    /// Returns another replica that accepts a connection before the chosen replica does.
    pub(super) async fn faster_replica(&self) -> Option<usize> {
        let time_left = self.limit.saturating_duration_since(Instant::now());
        let head_start = self.head_start()?.min(time_left / 2);
        let worker = self.context.attempt.worker;
        let connect = async |index: usize| {
            worker.pool.reach(&self.context.upstream(index).known.endpoint).await.map(|_| index)
        };

        // Probe the chosen replica too. If it accepts TCP, only its TLS handshake is slow, and the
        // race is called off.
        let chosen = self.context.attempt.target();
        let has_tls =
            chosen.endpoint.address.scheme == Scheme::Https && !self.context.passes_bytes();
        let only_handshake_is_late = async {
            sleep(head_start / 2).await;
            connect(self.context.attempt.index).await
        };

        // Race the other replicas once the head start is over.
        let race = async {
            sleep(head_start).await;
            let mut no_more = None::<Pin<Box<Ready<_>>>>;
            happy_eyeballs::first(&mut self.other_replicas(), &mut no_more, connect).await
        };

        let winner = tokio::select! {
            biased;
            Ok(_) = only_handshake_is_late, if has_tls => return None,
            winner = race => winner.ok()?,
        };

        // Test the slow replica against the others in the background.
        if chosen.cell.claim_comparison(worker.clock.now()) {
            let tester = Tester::new(
                self.context.exchange,
                self.context.attempt.route,
                TestQuestion::Connects,
            );
            tester.compare_in_background(self.context.attempt.index);
        }
        Some(winner)
    }

    /// Returns how long the chosen replica is tried alone, or `None` if there must be no race.
    ///
    /// A request that a hash, a cookie or a replay binds to its replica does not race if it can
    /// wait for a comparison probe (see `outwait`). Otherwise its head start covers one lost SYN,
    /// so that a lost packet does not cost the client its session.
    fn head_start(&self) -> Option<Duration> {
        let exchange = self.context.exchange;
        let cell = &self.context.attempt.target().cell;
        let usual = self.context.usual_connect_time();

        let is_bound = exchange.hash_key.is_some()
            || exchange.replica_tag.get().0 > 0
            || exchange.instance().is_some();
        if !is_bound || !cell.has_worked(exchange.worker.clock.now()) {
            return Some(usual);
        }
        if may_outwait(self.context, self.limit) {
            None
        } else {
            Some(usual + SYN_RETRANSMIT_TIMEOUT)
        }
    }

    /// Returns the replicas to race, in the order in which the rule's policy would choose them.
    fn other_replicas(&self) -> Vec<usize> {
        let own = self.context.attempt.index;
        let mut taken = [self.tried, &[own]].concat();
        let mut others = Vec::new();

        while others.len() < MAX_RACED_REPLICAS
            && let Some(next) = self.env.pick_replica(own, &taken)
            && !taken.contains(&next)
        {
            taken.push(next);
            others.push(next);
        }
        others
    }
}
