//! While the connection to a replica is late, connects to other replicas of its name too (RFC 8305).
//!
//! If one of those is first, the attempt has failed. Its connection waits in the pool for the next attempt.

use std::future::{Ready, pending};
use std::pin::Pin;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tradewind_routing::balance::Standing;
use tradewind_routing::plan::Environment;

use crate::forward::sender::Sender;
use crate::upstream::happy_eyeballs::{self, STAGGER};

/// The replicas that one attempt connects to besides its own.
const MAX_OTHERS: usize = 8;
/// A connection takes a round trip for TCP, and up to two for TLS.
const ROUND_TRIPS: f64 = 3.0;
/// After this time, TCP repeats a SYN (RFC 6298, section 2.1).
const SYN_REPEAT: Duration = Duration::from_secs(1);

impl Sender<'_> {
    /// Another replica that has accepted a connection. Never ends if there is none.
    pub(super) async fn faster_replica(&self, tried: &[usize], until: Instant) -> usize {
        let time_left = until.saturating_duration_since(Instant::now());
        sleep(self.head_start().min(time_left / 2)).await;

        let connect = async |index: usize| {
            let to = &self.upstream(index).known.endpoint;
            let special = self.special_endpoint(to);
            let opening = self
                .attempt
                .worker
                .pool
                .open(special.as_deref().unwrap_or(to), self.attempt.carries_tunnel(self.exchange));
            opening.await.map(|(lease, _)| (index, lease))
        };
        let mut others = self.other_replicas(tried);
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
    fn head_start(&self) -> Duration {
        let exchange = self.exchange;
        let cell = &self.attempt.target().cell;
        let usual = STAGGER + Duration::from_secs_f64(ROUND_TRIPS * cell.net_ms() / 1e3);
        let is_bound = exchange.hash_key.is_some() || exchange.replica_tag.0 > 0;
        let has_worked =
            !cell.is_failing() && cell.standing(exchange.worker.clock.now()) == Standing::Ready;
        if is_bound && has_worked { usual + SYN_REPEAT } else { usual }
    }

    /// In the order in which the rule's policy would choose them.
    fn other_replicas(&self, tried: &[usize]) -> Vec<usize> {
        let own = self.attempt.index;
        let mut taken = [tried, &[own]].concat();
        let mut others = Vec::new();
        while others.len() < MAX_OTHERS
            && let Some(next) = self.pick_replica(own, &taken)
            && !taken.contains(&next)
        {
            taken.push(next);
            others.push(next);
        }
        others
    }
}
