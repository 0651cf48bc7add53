//! The intervals and timeouts of the protocol between nodes and orchestrators.
//!
//! The test below checks how they relate to each other. The timers of etcd and of a process's
//! housekeeping (its files, its log, the dashboard) are defined elsewhere.

use std::time::Duration;

macro_rules! times {
    ($(#[$about:meta])+ $struct:ident $values:ident
        $($(#[$doc:meta])+ $name:ident: $type:ty = $value:expr,)+) => {
        $(#[$about])+
        #[derive(Clone, Debug)]
        pub struct $struct { $($(#[$doc])+ pub $name: $type,)+ }

        /// The values in use.
        pub const $values: $struct = $struct { $($name: $value,)+ };
    };
}

times! {
    /// The intervals of a node's periodic work, which are part of its configuration.
    Pace PACE

    /// The interval between periodic digests to a neighbour while their states are equal.
    compare_calm: Duration = secs(5),
    /// The interval between comparisons while something differs. Twice this applies if only the
    /// stream is lost.
    compare_busy: Duration = ms(500),
    /// The longest delay before a change from a live stream is announced to neighbours.
    lazy: Duration = ms(500),
    /// The time after which an unanswered pull is retried at another peer.
    pull_deadline: Duration = secs(2),
    /// The interval between exchanges of neighbour lists, once discovery has slowed down.
    explore: Duration = secs(20),
    /// The shortest interval between two replacements of a far neighbour.
    redraw: Duration = secs(90),
    /// The shortest interval at which a node that may be cut off contacts its seeds and other
    /// initial peers again.
    bootstrap: Duration = secs(30),
    /// The first and the longest wait before a stream is opened again.
    reopen: (Duration, Duration) = (ms(100), secs(5)),
    /// The interval between reports while nothing changes.
    report: Duration = secs(1),
}

impl Default for Pace {
    fn default() -> Self {
        PACE
    }
}

times! {
    /// The intervals and timeouts that are not configurable. A pair is a minimum and a maximum.
    Times TIMES

    /// The default intervals of a node's periodic work.
    pace: Pace = PACE,

    /// The interval between beacons, until the orchestrator announces another.
    beacon: Duration = secs(1),
    /// The range to which a node clamps the announced beacon interval.
    beacon_range: (Duration, Duration) = (ms(50), secs(10)),
    /// The timeout for opening a stream. The orchestrator waits equally long for the first message.
    open_stream: Duration = secs(10),
    /// A stream that takes longer than this to open is abandoned if another orchestrator answers.
    slow_opening: Duration = secs(1),
    /// After this long without a complete message, part of a message is accepted as a sign of life.
    partial_message: Duration = ms(400),
    /// A node that notices a deadline this late assumes that it was suspended.
    halted: Duration = ms(250),
    /// The bounds on how long a stream may be late with a revision before it is lagging. Between
    /// them, the limit is two round trips to the farthest neighbour.
    lag: (Duration, Duration) = (ms(50), secs(2)),
    /// How long a lagging stream must keep up before it is live again.
    keeps_up: Duration = ms(200),
    /// A node that has received no beacon by any path for this long may be cut off.
    cut_off: Duration = secs(3),
    /// The longest backoff in a small fleet. Including the connect time, a node is back within two
    /// seconds.
    reopen_small_fleet: Duration = ms(1_800),
    /// The limit on the period over which an orchestrator can make its nodes spread their
    /// reconnects.
    longest_spread: Duration = secs(60),
    /// How long a forwarded write waits for the next stream. This covers a reconnect, except in
    /// large fleets.
    next_stream: Duration = secs(6),
    /// How long a stopping node waits for the orchestrator to read its shutdown notice.
    goodbye: Duration = ms(500),
    /// How long the side that closes a stream gives the other side to read the last messages.
    close_stream: Duration = secs(1),
    /// How long a node waits for the orchestrators' connect times before it chooses one. This
    /// covers a handshake between regions.
    answer: Duration = ms(500),
    /// How long a measured connect time stays valid. This is longer than `answer`, so that a
    /// measurement that is too late for one choice of orchestrator can serve the next.
    answer_counts: Duration = secs(4),
    /// The average interval between measurements of the orchestrators' connect times.
    measure: Duration = secs(60),
    /// How long an orchestrator must have answered before nodes move to it. Two consecutive
    /// measurements are enough for that. The time doubles with each failure.
    steady: Duration = secs(20),
    /// How long an orchestrator must have answered before its failures are forgotten.
    forgiven: Duration = secs(900),
    /// The period over which nodes spread their switch to another orchestrator. The first value is
    /// for the smallest fleet, and the second for a fleet of unknown size.
    switch: (Duration, Duration) = (ms(50), ms(500)),
    /// How long a node waits for its own engine before it answers a digest.
    answer_digest: Duration = secs(2),
    /// The timeout of requests to peers, except pulls. It is longer than the peer's
    /// `answer_digest`.
    peer_request: Duration = secs(3),
    /// The time after which the engine considers a digest lost. The request has timed out long
    /// before.
    digest_lost: Duration = secs(10),
    /// The timeout of a pull's HTTP request. It is longer than the engine waits for a whole ledger.
    pull_request: Duration = secs(30),
    /// How long a node collects indirect reports (the status reports of other nodes) before it
    /// forwards them. The delay is short, so that they do not expire over many hops.
    indirect_report_delay: Duration = ms(250),
    /// How long overrides must differ from a peer's before the difference is examined. A shorter
    /// difference may be an edit that is still spreading.
    lasting_difference: Duration = ms(350),
    /// How long a peer is avoided after a failed pull, so that the next pull goes elsewhere.
    avoid: Duration = secs(3),
    /// How long a peer is avoided after it has sent invalid data.
    avoid_invalid: Duration = secs(60),
    /// Overrides that wait for prerequisites are dropped if none has been added for this long.
    waiting_overrides: Duration = secs(60),
    /// The first interval of a new node's neighbour discovery. It doubles up to `pace.explore`.
    first_explore: Duration = ms(100),
    /// The time after which an unanswered request for a neighbour list is forgotten.
    neighbours_answer: Duration = secs(5),
    /// An inbound neighbour that has been silent for this long is dropped.
    inbound_silence: Duration = secs(180),
    /// The wait before another request to an unverified address that did not answer. It doubles
    /// each time.
    ask_unverified: (Duration, Duration) = (secs(4), secs(256)),
    /// The interval between requests to all unverified addresses together, after the initial burst.
    ask_another: Duration = ms(500),
    /// The interval at which a peer may introduce further unverified addresses, after its first
    /// list.
    name_address: Duration = secs(10),
    /// How long an alarm lasts after its cause was last seen. It must outlast the pause between two
    /// digests, which reveal the cause again.
    alarm: Duration = secs(10),
    /// How long an orchestrator waits for its first nodes after a start, before it accepts writes.
    first_nodes: Duration = secs(5),
    /// How long an orchestrator adopts overrides from any node, after the first ones have reached
    /// its empty ledger. This leaves time for the remaining overrides of all nodes to arrive.
    founding: Duration = secs(60),
    /// How long writes wait for nodes to send their ledgers; then they are refused.
    merge: Duration = secs(10),
    /// A stream that is replaced within this time indicates two copies of one machine, because a
    /// single node waits longer before it abandons a silent stream.
    replaced_stream: Duration = secs(3),
    /// How long a node name is considered contested after another node has taken over its stream.
    contested: Duration = secs(60),
    /// A node that has been behind for less time is catching up normally.
    catching_up: Duration = secs(1),
    /// How long a node may take to find its first neighbour.
    first_neighbour: Duration = secs(30),
    /// How long a node may take to report that it is out of service, or back.
    drained: Duration = secs(5),
    /// The delay before new neighbours are stored, because a starting node finds several in a row.
    remember_neighbours: Duration = secs(10),
    /// How long the traffic reports of nodes are kept.
    traffic_retention: Duration = secs(300),
}

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Returns the period over which a fleet of this size spreads its attempts to reconnect.
pub fn reconnect_spread(nodes: usize) -> Duration {
    Duration::from_secs(1).mul_f64(nodes as f64 / RECONNECTS_PER_SECOND)
}

/// The number of nodes that may reconnect per second. An orchestrator can handle several times as
/// many.
const RECONNECTS_PER_SECOND: f64 = 1_000.0;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dependent_timeouts_are_ordered_correctly() {
        let (times, pace) = (TIMES, PACE);
        let rising: [(&str, &[Duration]); 19] = [
            (
                "a peer answers before the request ends, and that before the digest is given up",
                &[times.answer_digest, times.peer_request, times.digest_lost],
            ),
            (
                "the engine gives up on a whole ledger before the request ends",
                &[pace.pull_deadline * 10, times.pull_request],
            ),
            (
                "after a pull that was not answered, the next one goes elsewhere",
                &[pace.pull_deadline, times.avoid, times.avoid_invalid],
            ),
            (
                "a large message shows signs of life before a beacon would",
                &[times.beacon_range.0, times.partial_message, times.beacon, times.beacon_range.1],
            ),
            ("one lost beacon cuts nobody off", &[times.beacon * 2, times.cut_off]),
            ("a node is not lost while it is late itself", &[times.halted, times.beacon]),
            (
                "copies of one machine replace streams before silence would",
                &[times.replaced_stream, times.beacon * 6],
            ),
            ("lag ends sooner than it begins at the latest", &[times.keeps_up, times.lag.1]),
            (
                "a difference has lasted when the next comparison finds it",
                &[times.lasting_difference, pace.compare_busy.mul_f64(0.8)],
            ),
            ("lag has bounds", &[times.lag.0, times.lag.1]),
            (
                "a slow opening leaves time to choose another orchestrator",
                &[times.answer, times.slow_opening, times.answer_counts, times.open_stream],
            ),
            (
                "two measurements are enough to move to another orchestrator",
                &[times.steady, times.measure.mul_f64(0.75), times.forgiven],
            ),
            (
                "a write waits for the next stream",
                &[pace.reopen.0, times.reopen_small_fleet, pace.reopen.1, times.next_stream],
            ),
            (
                "a switch is faster than a reconnect",
                &[times.switch.0, times.switch.1, times.reopen_small_fleet],
            ),
            ("a goodbye is read before the stream is closed", &[times.goodbye, times.close_stream]),
            (
                "an alarm lasts from one comparison to the next",
                &[pace.compare_busy, pace.compare_calm, times.alarm],
            ),
            (
                "neighbours are found before their lack is a problem",
                &[times.first_explore, pace.explore, times.first_neighbour],
            ),
            (
                "who chose this node is drawn anew before it counts as gone",
                &[pace.redraw.mul_f64(1.5), times.inbound_silence],
            ),
            (
                "nodes that are connected hand in before the founding ends",
                &[times.first_nodes, times.merge, times.founding],
            ),
        ];

        for (claim, times) in rising {
            assert!(times.is_sorted_by(|one, next| one < next), "{claim}: {times:?}");
        }
    }
}
