//! Claims about the relays that an orchestrator lists to its nodes.

use tradewind_model::ids::PeerAddr;
use tradewind_model::protocol::follow::{Hello, Report};
use tradewind_model::samples::{at, hello, report, s};

use super::*;
use crate::fleet::followers::StreamId;

fn id(name: &str) -> NodeId {
    NodeId::parse(name).unwrap()
}

/// Connects a node whose region is the first three letters of its name.
fn connect(followers: &mut Followers, name: &str, relay_address: &str) -> StreamId {
    let hello = Hello {
        region: name[..3].to_owned(),
        relay_address: relay_address.to_owned(),
        peer_address: PeerAddr::parse("http://10.0.0.1:7500"),
        ..hello(name)
    };
    followers.hello(hello, s(0)).unwrap().0
}

/// Connects the relays `sin00`, `sin01` and so on.
fn connect_many(followers: &mut Followers, count: usize) -> Vec<(NodeId, StreamId)> {
    let one = |number| {
        let name = format!("sin{number:02}");
        (id(&name), connect(followers, &name, &format!("0.0.0.0:76{number:02}")))
    };
    (0..count).map(one).collect()
}

fn list(followers: &Followers, now: Moment) -> RelayList {
    AnnouncedRelays::of(followers, |_| false, now).list_for(&id("fra1"), "fra", None)
}

fn names(relays: &[RelayNode]) -> Vec<&str> {
    relays.iter().map(|relay| relay.node.as_str()).collect()
}

#[test]
fn node_receives_limited_number_of_relays_per_region() {
    let mut followers = Followers::default();
    connect_many(&mut followers, 20);
    connect(&mut followers, "iad1", "10.9.0.1:7600");
    connect(&mut followers, "fra1", "10.8.0.1:7600");
    connect(&mut followers, "sin-empty", "");
    connect(&mut followers, "sin-none", "none");

    let all = announced(&followers, s(0));
    let first = for_node(&all, &id("fra1"), "fra", None);
    assert_eq!(first.len(), 1 + limits::RELAYS_PER_REGION, "{first:?}");
    assert_eq!(names(&first[..2]), ["iad1", "sin00"]);
    assert_eq!(first[0].address.to_string(), "10.9.0.1:7600");
    assert_eq!(first[1].address.to_string(), "10.0.0.1:7600");
    assert!(!for_node(&all, &id("sin07"), "fra", None).contains(&first[1]), "others get others");
    assert_eq!(names(&for_node(&all, &id("sin07"), "sin", None)), ["fra1", "iad1"]);

    let list = AnnouncedRelays::of(&followers, |_| false, s(0)).list_for(&id("sin07"), "sin", None);
    assert_eq!(names(&list.relays[..3]), ["fra1", "iad1", "sin08"], "then its own region");
}

#[test]
fn disconnected_relay_stays_listed() {
    let mut followers = Followers::default();
    let relays = connect_many(&mut followers, 2);
    followers.said_goodbye(&relays[1].0, relays[1].1, s(1));
    for (node, stream) in &relays {
        followers.gone(node, *stream, s(1));
    }
    let later = list(&followers, s(30 * 86_400));
    assert_eq!(names(&later.relays), ["sin00"]);
    assert!(later.removed.is_empty(), "a relay that has shut down may come back");

    let mut restarted = Followers::default();
    restarted.remember(followers.get(&relays[0].0).unwrap().hello.clone());
    assert_eq!(list(&restarted, s(86_400)), later);
}

#[test]
fn relay_list_prefers_healthy_relays() {
    let mut followers = Followers::default();
    let relays = connect_many(&mut followers, 20);
    for (number, (node, stream)) in relays.iter().enumerate() {
        match number {
            0..10 => followers.gone(node, *stream, s(0)),
            10..14 => followers.gone(node, *stream, s(100)),
            14..17 => {
                let draining = Report { draining: true, ..report(1) };
                followers.report(node, *stream, draining, at(1), s(100));
            }
            _ => {}
        }
    }
    let list = list(&followers, s(101));
    let expected = ["sin10", "sin11", "sin14", "sin15", "sin16", "sin17", "sin18", "sin19"];
    assert_eq!(names(&list.relays), expected);
    assert_eq!(list.draining, ["sin14", "sin15", "sin16"].map(id));
}

#[test]
fn connected_relay_takes_over_address_of_lost_one() {
    let mut followers = Followers::default();
    let stream = connect(&mut followers, "sin1", "10.2.0.1:7600");
    followers.gone(&id("sin1"), stream, s(0));
    connect(&mut followers, "sin2", "10.2.0.1:7600");
    assert_eq!(names(&list(&followers, s(1)).relays), ["sin2"]);
}

#[test]
fn forgotten_relay_is_marked_removed_until_it_returns() {
    let mut followers = Followers::default();
    for (name, address) in [("sin1", "10.2.0.1:7600"), ("sin2", "none")] {
        let stream = connect(&mut followers, name, address);
        followers.gone(&id(name), stream, s(0));
        followers.forget(&id(name));
    }
    let removed = RelayList { removed: vec![id("sin1")], ..RelayList::default() };
    assert_eq!(list(&followers, s(1)), removed);
    connect(&mut followers, "sin1", "10.2.0.1:7600");
    let back = list(&followers, s(1));
    assert_eq!(names(&back.relays), ["sin1"]);
    assert!(back.removed.is_empty());
    connect(&mut followers, "sin1", "none");
    assert_eq!(list(&followers, s(1)), removed, "it is no relay any more");
}

#[test]
fn revoked_relay_is_not_listed() {
    let mut followers = Followers::default();
    connect_many(&mut followers, 2);
    let all = AnnouncedRelays::of(&followers, |node| *node == id("sin00"), s(0));
    assert_eq!(names(&all.list_for(&id("fra1"), "fra", None).relays), ["sin01"]);
}
