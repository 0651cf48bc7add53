//! Claims about how the nodes of a fleet come back, in virtual time.

use rand::SeedableRng;

use super::*;
use crate::config::Pace;
use crate::times::reconnect_spread;

const SECOND: Duration = Duration::from_secs(1);

/// When each node opens a stream after the orchestrator was away, since its return.
fn returns(nodes: usize, outage: Duration) -> Vec<Duration> {
    let mut rng = ChaCha8Rng::seed_from_u64(7);
    let (lost, ticket) = (Moment::START + SECOND, Ticket(1));
    let back = lost + outage;
    let one = |_| {
        let only = "http://a:7400".to_owned();
        let mut feed =
            Feed::new(std::slice::from_ref(&only), Pace::default().reopen, Moment::START);
        feed.opening(ticket, Arc::from(only.as_str()), Moment::START);
        assert!(feed.opened(ticket, SECOND, Moment::START, &mut rng));
        feed.spread_over(reconnect_spread(nodes));
        let mut now = lost;
        loop {
            assert!(feed.closed(ticket, now, &mut rng));
            now = feed.deadline(None, Duration::ZERO).unwrap();
            let Some(FeedAction::Open(url)) = feed.step(now, &mut rng) else {
                panic!("it is time")
            };
            if now >= back {
                return now.since(back);
            }
            feed.opening(ticket, url, now);
        }
    };
    (0..nodes).map(one).collect()
}

#[test]
fn hundred_nodes_reconnect_within_two_seconds_after_outage() {
    for outage in [0, 1, 30, 3_600] {
        let last = returns(100, SECOND * outage).into_iter().max().unwrap();
        assert!(last < SECOND * 2, "after {outage} s: {last:?}");
    }
}

#[test]
#[ignore = "slow"]
fn large_fleet_spreads_out_reconnects_after_outage() {
    for outage in [0, 1, 30, 3_600] {
        let returns = returns(16_000, SECOND * outage);
        let mut rates = [0u32; 17];
        for at in &returns {
            rates[usize::try_from(at.as_secs()).unwrap()] += 1;
        }
        let highest = *rates.iter().max().unwrap();
        assert!(highest < 2_200, "after {outage} s: {rates:?} in each second");
    }
}
