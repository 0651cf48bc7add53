//! While the connection to a replica is late, connects to other replicas of its name too (RFC 8305).
//!
//! If one of those is first, the attempt has failed. Its connection waits in the pool for the next attempt.

use std::future::{Ready, pending};
use std::pin::Pin;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tradewind_routing::balance::Standing;

use crate::exchange::Exchange;
use crate::forward::attempt::TargetAttempt;
use crate::forward::retry::Retries;
use crate::forward::selection::pick_replica;
use crate::transport::failure::Failure;
use crate::upstream::happy_eyeballs::{self, STAGGER};

/// The replicas that one attempt connects to besides its own.
const MAX_OTHERS: usize = 8;
/// A connection takes a round trip for TCP, and up to two for TLS.
const ROUND_TRIPS: f64 = 3.0;
/// After this time, TCP repeats a SYN (RFC 6298, section 2.1).
const SYN_REPEAT: Duration = Duration::from_secs(1);

impl TargetAttempt<'_> {
    /// The result of `opening`, unless another replica is faster. `retries` then has that for the next attempt.
    pub(super) async fn race_replicas<T>(
        &self,
        opening: impl Future<Output = Result<T, Failure>>,
        exchange: &Exchange,
        retries: &mut Retries<'_>,
        until: Instant,
    ) -> Result<T, Failure> {
        let faster = tokio::select! {
            biased;
            opened = opening => return opened,
            faster = self.faster_replica(exchange, retries.tried(), until) => faster,
        };
        retries.faster_replica = Some(faster);
        Err(Failure::ConnectTimeout)
    }

    /// Another replica that has accepted a connection. Never ends if there is none.
    async fn faster_replica(&self, exchange: &Exchange, tried: &[usize], until: Instant) -> usize {
        let time_left = until.saturating_duration_since(Instant::now());
        sleep(self.head_start(exchange).min(time_left / 2)).await;
        let connect = async |index: usize| {
            let to = &self.route.payload.upstreams[index].known.endpoint;
            let special = self.special_endpoint(to, exchange);
            let opening = self
                .worker
                .pool
                .open(special.as_deref().unwrap_or(to), self.carries_tunnel(exchange));
            opening.await.map(|(lease, _)| (index, lease))
        };
        let mut others = self.other_replicas(exchange, tried);
        let mut no_more = None::<Pin<Box<Ready<_>>>>;
        let Ok((index, mut lease)) =
            happy_eyeballs::first(&mut others, &mut no_more, connect).await
        else {
            return pending().await;
        };
        lease.give_back();
        index
    }

    /// For how long only the chosen replica is tried. One lost packet shall not cost a visitor the session.
    fn head_start(&self, exchange: &Exchange) -> Duration {
        let cell = &self.target().cell;
        let usual = STAGGER + Duration::from_secs_f64(ROUND_TRIPS * cell.net_ms() / 1e3);
        let is_bound = exchange.hash_key.is_some() || exchange.replica_tag.0 > 0;
        let has_worked =
            !cell.is_failing() && cell.standing(self.worker.clock.now()) == Standing::Ready;
        if is_bound && has_worked { usual + SYN_REPEAT } else { usual }
    }

    /// In the order in which the rule's policy would choose them.
    fn other_replicas(&self, exchange: &Exchange, tried: &[usize]) -> Vec<usize> {
        let mut taken = [tried, &[self.index]].concat();
        let next = || {
            let next =
                pick_replica(self.route, exchange, self.index, &taken, self.worker.clock.now());
            next.filter(|next| !taken.contains(next)).inspect(|next| taken.push(*next))
        };
        std::iter::from_fn(next).take(MAX_OTHERS).collect()
    }
}
