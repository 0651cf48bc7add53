//! The times of the protocol between nodes and orchestrators, in one place.
//!
//! The test below checks how they relate to each other. Not here: how often a process looks after
//! itself (its files, its log, the page), and the times of etcd.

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
    /// The pace of everything that a node does by itself; part of its configuration.
    Pace PACE

    /// Comparison with one neighbour while all is equal.
    compare_calm: Duration = secs(5),
    /// The same while something differs or the stream is not live.
    compare_busy: Duration = ms(500),
    /// How long a lazy announcement may wait.
    lazy: Duration = ms(500),
    /// After which an unanswered pull is given to another peer.
    pull_deadline: Duration = secs(2),
    /// Neighbour lists are exchanged and neighbours reconsidered, once settled.
    explore: Duration = secs(20),
    /// Far neighbours are drawn anew, at least.
    redraw: Duration = secs(90),
    /// The least time between two returns to the bootstrap addresses.
    bootstrap: Duration = secs(30),
    /// The first and the longest wait before a stream is opened again.
    reopen: (Duration, Duration) = (ms(100), secs(5)),
    /// From one report to the next while nothing changes.
    report: Duration = secs(1),
}

impl Default for Pace {
    fn default() -> Self {
        PACE
    }
}

times! {
    /// The times that are the same everywhere. A pair is the least and the most.
    Times TIMES

    /// What a node does by itself, unless its configuration says otherwise.
    pace: Pace = PACE,

    /// From one beacon to the next, until the orchestrator says otherwise.
    beacon: Duration = secs(1),
    /// The bounds of what it may say: no node judges faster, or waits longer.
    beacon_range: (Duration, Duration) = (ms(50), secs(10)),
    /// For a stream to open; the orchestrator waits as long for the first message.
    open_stream: Duration = secs(10),
    /// An opening that takes longer gives way to another orchestrator, if one answers.
    slow_opening: Duration = secs(1),
    /// After so long without a whole message, parts of one are a sign of life, as beacons are.
    partial_message: Duration = ms(400),
    /// A deadline that is noticed this much later was missed because the node itself did not run.
    halted: Duration = ms(250),
    /// How long news may lack before that is lag; in between, two round trips to neighbours.
    lag: (Duration, Duration) = (ms(50), secs(2)),
    /// A stream that lagged must keep up for this long to count as live.
    keeps_up: Duration = ms(200),
    /// No beacon for this long, by whatever path: the node may be cut off.
    cut_off: Duration = secs(3),
    /// The longest wait in a small fleet: with the time to connect, a node is back in two seconds.
    reopen_small_fleet: Duration = ms(1_800),
    /// Over how long nodes spread their attempts at most, whatever the orchestrator says.
    longest_spread: Duration = secs(60),
    /// For how long a write waits for the next stream: except in large fleets, there is one.
    next_stream: Duration = secs(6),
    /// How long a node that ends waits for the orchestrator to read its goodbye.
    goodbye: Duration = ms(500),
    /// For one end to notice that the other closes the stream, and why.
    close_stream: Duration = secs(1),
    /// For an answer that changes the choice of an orchestrator: a handshake between regions.
    answer: Duration = ms(500),
    /// How long an answer counts: one that takes longer than `answer` counts at the next attempt.
    answer_counts: Duration = secs(4),
    /// From one measurement of the time to connect to the next, on average.
    measure: Duration = secs(60),
    /// For how long an orchestrator must have answered before nodes move to it; doubled with each
    /// failure. Two measurements are enough.
    steady: Duration = secs(20),
    /// After this long the failures of an orchestrator are forgotten.
    forgiven: Duration = secs(900),
    /// Over how long nodes spread their switch to another orchestrator: in the smallest fleet, and
    /// where none said how many they are.
    switch: (Duration, Duration) = (ms(50), ms(500)),
    /// How long a node waits for its own engine before it answers a digest.
    answer_digest: Duration = secs(2),
    /// The deadline of requests to peers, except pulls: the peer's answer comes first.
    peer_request: Duration = secs(3),
    /// A digest whose answer is this late is as good as lost: the request has ended long before.
    digest_lost: Duration = secs(10),
    /// The deadline of the request of a pull: after the engine has given up on a whole ledger.
    pull_request: Duration = secs(30),
    /// A peer that failed a pull is not asked again for this long: the next one goes elsewhere.
    avoid: Duration = secs(3),
    /// The same for one that relayed something that does not hold.
    avoid_invalid: Duration = secs(60),
    /// Overrides that wait for others are forgotten when none has arrived for so long.
    waiting_overrides: Duration = secs(60),
    /// The pace at which a new node looks for neighbours; doubles until it reaches `pace.explore`.
    first_explore: Duration = ms(100),
    /// A request for neighbours that is not answered by then is forgotten.
    neighbours_answer: Duration = secs(5),
    /// A peer that chose this node and has said nothing for this long has moved on.
    inbound_silence: Duration = secs(180),
    /// Before an unverified address that did not answer is asked again; doubled each time.
    ask_unverified: (Duration, Duration) = (secs(4), secs(256)),
    /// From one to the next, over all unverified addresses.
    ask_another: Duration = ms(500),
    /// From one unverified address that a peer may name to the next, after its first list.
    name_address: Duration = secs(10),
    /// How long an alarm outlives its last reason: peers compare every few seconds.
    alarm: Duration = secs(10),
    /// How long the first nodes are awaited after a start, before writes are taken.
    first_nodes: Duration = secs(5),
    /// In which the other nodes hand in overrides after the first did so to an empty ledger, and in
    /// which the rest of a long hand-in arrives.
    founding: Duration = secs(60),
    /// How long writes wait for nodes to send their ledgers; then they are refused.
    merge: Duration = secs(10),
    /// So soon only copies of one machine replace a stream: nodes give up a silent one later.
    replaced_stream: Duration = secs(3),
    /// For how long a name counts as contested after another node took its stream.
    contested: Duration = secs(60),
    /// A node that has been behind for less time is catching up normally.
    catching_up: Duration = secs(1),
    /// How long a node may take to find its first neighbour.
    first_neighbour: Duration = secs(30),
    /// How long a node may take to report that it is out of service, or back.
    drained: Duration = secs(5),
    /// Before neighbours that came are stored: a node that has just started finds several.
    remember_neighbours: Duration = secs(10),
    /// What nodes said of traffic is forgotten after this time.
    traffic_retention: Duration = secs(300),
}

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

// `Times` is released, and gets no further fields.
/// A node collects the sightings of others for so long. They must not expire within many hops.
pub(crate) const FORWARD_SIGHTINGS: Duration = ms(250);
/// Overrides that have differed from a peer's for so long are not just on their way.
pub(crate) const LASTING_DIFFERENCE: Duration = ms(350);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_time_fits_those_that_it_depends_on() {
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
                &[super::LASTING_DIFFERENCE, pace.compare_busy.mul_f64(0.8)],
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
