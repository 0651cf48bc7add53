//! Targets that are at their capacity.

use tradewind_model::rule::sets::SetNumber;

use super::*;
use crate::Shortlist;
use crate::levels::{Level, Levels};

const POLICIES: [Balance; 4] =
    [Balance::Latency, Balance::LeastRequests, Balance::RoundRobin, Balance::First];

#[derive(Clone, Copy, Debug, Default)]
struct Server {
    level: Level,
    set: u16,
    is_named: bool,
    usage: f32,
    is_down: bool,
    was_ejected: bool,
}

const FREE: Server = Server {
    level: Level { leaving: false, priority: 0, step: 0 },
    set: 0,
    is_named: false,
    usage: 0.0,
    is_down: false,
    was_ejected: false,
};
const FULL: Server = Server { usage: 1.0, ..FREE };

impl Server {
    fn is_full(&self) -> bool {
        self.usage >= 1.0
    }

    fn priority(self, priority: u8) -> Server {
        Server { level: Level { priority, ..self.level }, ..self }
    }
}

/// The properties of the requests.
#[derive(Clone, Copy, Default)]
struct Requests<'a> {
    has_key: bool,
    has_load_bound: bool,
    is_sticky: bool,
    tried: &'a [usize],
}

/// Chooses a target for each of 200 requests, and counts those of each target.
fn counts(balance: &Balance, servers: &[Server], requests: Requests<'_>) -> Vec<usize> {
    let cells = Vec::from_iter(servers.iter().map(|_| TargetCell::new(Some(ms(1.0)))));
    let levels = Levels {
        of_target: servers.iter().map(|server| server.level).collect(),
        spill_below: 0.0,
        first: Level::default(),
    };
    let candidate = |at: usize| Candidate {
        set: servers[at].set.try_into().ok().map(SetNumber),
        identity: at as u64,
        down: servers[at].is_down,
        has_load_bound: requests.has_load_bound,
        usage: servers[at].usage,
        is_in_named_group: servers[at].is_named,
        ..Candidate::new(&cells[at])
    };
    let steering = Steering { levels: Some(&levels), is_sticky: requests.is_sticky, set: None };
    let selector = Selector::default();
    let mut now = start();
    for (cell, _) in cells.iter().zip(servers).filter(|(_, server)| server.was_ejected) {
        (0..10).for_each(|_| {
            exchange(
                cell,
                &selector,
                &mut now,
                1.0,
                RequestOutcome::Failed(AttemptFault::Unreachable),
            )
        });
        now = now + Duration::from_mins(1);
        assert_eq!(cell.availability(now), Availability::HalfOpen);
    }
    let shortlist = Shortlist::default();
    let rng = &mut ChaCha8Rng::seed_from_u64(1);

    let mut counts = vec![0; servers.len()];
    for key in 0..200 {
        let key = requests.has_key.then_some(key);
        let how = (Criteria { balance, outlier: &Outlier::default(), key }, steering);
        let all = (servers.len(), candidate);
        if let Picked::Target(at) = shortlist.pick(how, all, &selector, now, rng, requests.tried) {
            counts[at] += 1;
        }
    }
    counts
}

fn assert_counts(servers: &[Server], expected: &[usize]) {
    for balance in POLICIES {
        assert_eq!(counts(&balance, servers, Requests::default()), expected, "{balance:?}");
    }
}

#[test]
fn full_target_overflows_to_sibling_before_standby() {
    assert_counts(&[FULL, FREE, FREE.priority(1)], &[0, 200, 0]);
}

#[test]
fn overflow_goes_to_first_priority_with_room() {
    assert_counts(&[FULL, FULL.priority(1), FREE.priority(2), FREE.priority(3)], &[0, 0, 200, 0]);
}

#[test]
fn overflow_goes_to_later_region_step_before_standby() {
    let later_step = Server { level: Level { step: 1, ..FREE.level }, ..FREE };
    assert_counts(&[FULL, later_step, FREE.priority(1)], &[0, 200, 0]);
}

#[test]
fn request_stays_if_no_usable_target_has_room() {
    let down = Server { is_down: true, ..FREE };
    let leaving = Server { level: Level { leaving: true, ..FREE.level }, ..FREE };
    assert_counts(&[FULL, FULL.priority(1), down.priority(1), leaving], &[200, 0, 0, 0]);
}

#[test]
fn named_canary_receives_no_overflow() {
    let stable = Server { set: 1, ..FULL };
    let canary = Server { set: 2, is_named: true, ..FREE };
    let standby = Server { set: 1, ..FREE }.priority(1);

    let servers = [stable, stable, stable, canary, standby];
    let counts = counts(&Balance::Latency, &servers, Requests::default());

    assert!((48..=52).contains(&counts[3]), "{counts:?}");
    assert_eq!(counts[4], 200 - counts[3]);
}

#[test]
fn full_target_overflows_to_other_weight_before_standby() {
    let (small, large) = (Server { set: 1, ..FULL }, Server { set: 2, ..FREE });

    assert_counts(&[small, large], &[0, 200]);
    assert_counts(&[small, large, Server { set: 1, ..FREE }.priority(1)], &[0, 200, 0]);
    assert_counts(&[small, small.priority(1), large.priority(1)], &[0, 0, 200]);
}

#[test]
fn full_named_group_keeps_its_share() {
    let servers = [Server { set: 1, is_named: true, ..FULL }, Server { set: 2, ..FREE }];

    let counts = counts(&Balance::Latency, &servers, Requests::default());

    assert!((98..=102).contains(&counts[0]), "{counts:?}");
}

#[test]
fn least_overloaded_target_takes_request_if_all_are_full() {
    let [more, less] = [1.5, 1.2].map(|usage| Server { usage, ..FREE });

    assert_counts(&[more, less], &[0, 200]);
    assert_counts(&[Server { set: 1, ..more }, Server { set: 2, ..less }], &[0, 200]);
    assert_counts(&[more, less.priority(1)], &[0, 200]);
    assert_counts(&[less, more.priority(1)], &[200, 0]);
    assert_counts(&[more, Server { is_down: true, ..less }], &[200, 0]);
}

#[test]
fn hashed_request_overflows_only_with_bounded_load() {
    let balance = Balance::Hash(HashKey::ClientIp);
    let servers = [FULL, FREE.priority(1)];
    let hashed = Requests { has_key: true, ..Requests::default() };

    assert_eq!(counts(&balance, &servers, hashed), [200, 0]);
    assert_eq!(counts(&balance, &servers, Requests { has_load_bound: true, ..hashed }), [0, 200]);
}

#[test]
fn new_sticky_client_avoids_full_target_but_not_for_standby() {
    let sticky = Requests { is_sticky: true, ..Requests::default() };

    assert_eq!(counts(&Balance::Latency, &[FULL, FREE], sticky), [0, 200]);
    assert_eq!(counts(&Balance::Latency, &[FULL, FREE.priority(1)], sticky), [200, 0]);
}

#[test]
fn retry_prefers_standby_to_full_target() {
    let retry = Requests { tried: &[0], ..Requests::default() };

    assert_eq!(counts(&Balance::Latency, &[FREE, FULL, FREE.priority(1)], retry), [0, 0, 200]);
}

#[test]
fn large_pool_overflows_only_once_every_target_is_full() {
    let mut servers = vec![FULL; 300];
    servers.push(FREE.priority(1));
    let mut expected = vec![0; servers.len()];

    expected[300] = 200;
    assert_counts(&servers, &expected);

    servers[123] = FREE;
    expected.swap(123, 300);
    assert_counts(&servers, &expected);
}

fn any_server() -> impl Strategy<Value = Server> {
    (0..3u8, 0..2u8, any::<bool>(), prop::bool::weighted(0.2)).prop_map(
        |(priority, step, is_full, is_down)| {
            let level = Level { priority, step, leaving: false };
            Server { level, usage: u8::from(is_full).into(), is_down, ..FREE }
        },
    )
}

proptest! {
    #[test]
    fn request_goes_to_first_level_with_room(
        servers in prop::collection::vec(any_server(), 2..8),
        balance in prop::sample::select(POLICIES.to_vec()),
    ) {
        let up = servers.iter().filter(|server| !server.is_down);
        let with_room = up.clone().filter(|server| !server.is_full()).map(|it| it.level).min();
        let expected = with_room.or(up.map(|it| it.level).min());

        let counts = counts(&balance, &servers, Requests::default());

        for (server, _) in servers.iter().zip(counts).filter(|(_, count)| *count > 0) {
            prop_assert_eq!(Some(server.level), expected);
            prop_assert_eq!(server.is_full(), with_room.is_none());
        }
    }
}

#[test]
fn overflow_gives_an_ejected_standby_its_trial() {
    let standby = Server { was_ejected: true, ..FREE }.priority(1);

    for balance in &POLICIES {
        assert_eq!(counts(balance, &[FULL, standby], Requests::default()), [0, 200], "{balance:?}");
        assert_eq!(counts(balance, &[FREE, standby], Requests::default()), [200, 0], "{balance:?}");
    }
}
