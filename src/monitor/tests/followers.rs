//! Claims about what an orchestrator knows of its nodes.

use tradewind_model::ledger::key::PublicKey;
use tradewind_model::samples::{at, hello, report, s};

use super::*;

#[test]
fn duplicate_node_name_is_distinguished_from_reconnect() {
    let mut followers = Followers::default();
    let node = NodeId::parse("a").unwrap();
    let twin = || Hello { key: PublicKey([2; 32]), ..hello("a") };

    let (old, _) = followers.hello(hello("a"), s(0)).unwrap();
    followers.hello(hello("a"), s(1)).unwrap();
    assert!(!followers.is_contested(&node, s(1)), "the same node on a new stream");

    followers.hello(twin(), s(2)).unwrap();
    assert!(followers.is_contested(&node, s(3)));
    assert!(!followers.is_contested(&node, s(100)), "the other one has gone");

    let (other, _) = followers.hello(twin(), s(101)).unwrap();
    followers.gone(&node, old, s(102));
    followers.gone(&node, other, s(102));
    followers.hello(hello("a"), s(103)).unwrap();
    assert!(!followers.is_contested(&node, s(104)), "with a new key after its stream had ended");
}

#[test]
fn detects_cloned_node_without_closing_its_streams() {
    let mut followers = Followers::default();
    let node = NodeId::parse("a").unwrap();
    let at =
        |port| Hello { peer_address: Some(PeerAddr(([10, 0, 0, 1], port).into())), ..hello("a") };
    let (first, _) = followers.hello(at(1), s(0)).unwrap();
    let (second, _) = followers.hello(at(2), s(10)).unwrap();
    assert!(!followers.is_contested(&node, s(10)), "a node that came back at another address");
    assert!(!followers.may_stay(&node, first, s(10)));
    let (third, _) = followers.hello(at(1), s(20)).unwrap();
    assert!(followers.is_contested(&node, s(20)), "the first one is back, and the second was open");
    assert!(followers.may_stay(&node, second, s(20)) && followers.may_stay(&node, third, s(20)));

    let mut followers = Followers::default();
    for number in 0..=TAKEOVERS {
        assert!(!followers.is_contested(&node, s(1)), "after {number}");
        followers.hello(at(1), s(1)).unwrap();
    }
    assert!(followers.is_contested(&node, s(1)), "two machines with the same addresses");
}

#[test]
fn slow_hot_restart_is_not_mistaken_for_duplicate_node() {
    let mut followers = Followers::default();
    for second in 0..12 {
        followers.hello(hello("a"), s(second)).unwrap();
    }
    assert!(!followers.is_contested(&NodeId::parse("a").unwrap(), s(12)));
}

#[test]
fn new_node_receives_only_connected_peers() {
    let mut followers = Followers::default();
    let address = |number: u16| PeerAddr(([10, 0, 0, 1], number).into());
    for number in 10..40 {
        let node = Hello { peer_address: Some(address(number)), ..hello(&format!("n{number}")) };
        let (stream, _) = followers.hello(node.clone(), s(0)).unwrap();
        if number % 2 == 1 {
            followers.gone(&node.node, stream, s(1));
        }
    }
    let peers = followers.peers_for(&NodeId::parse("n30").unwrap(), None);
    let around = [32, 34, 36, 38, 10, 12, 14, 16, 18, 20, 22, 24, 26, 28];
    assert_eq!(peers, around.map(address));
}

#[test]
fn colocated_node_is_advertised_at_orchestrator_address() {
    let mut followers = Followers::default();
    let guess = PeerAddr(([192, 168, 1, 5], 7500).into());
    let node = Hello { peer_address: Some(guess), beside_orchestrator: true, ..hello("a") };
    followers.hello(node.clone(), s(0)).unwrap();
    let other = NodeId::parse("b").unwrap();
    let named =
        |followers: &Followers, here: [u8; 4]| followers.peers_for(&other, Some(here.into()));
    assert_eq!(named(&followers, [10, 0, 0, 1]), [PeerAddr(([10, 0, 0, 1], 7500).into())]);
    assert_eq!(named(&followers, [127, 0, 0, 1]), [guess], "from the same machine");
    // The guessed address stays unchanged if the node is connected via another orchestrator.
    followers.hello_via(node, "http://10.0.0.9:7400".into(), Duration::ZERO, s(1)).unwrap();
    assert_eq!(named(&followers, [10, 0, 0, 1]), [guess]);
}

#[test]
fn ignores_messages_from_replaced_stream() {
    let mut followers = Followers::default();
    let node = NodeId::parse("a").unwrap();
    let (old, is_new) = followers.hello(hello("a"), s(0)).unwrap();
    assert!(is_new);
    let (new, is_new) = followers.hello(hello("a"), s(1)).unwrap();
    assert!(!is_new);
    followers.report(&node, old, report(5), at(9), s(2));
    followers.gone(&node, old, s(2));
    assert_eq!(followers.connected(), 1);
    assert!(followers.iter().next().unwrap().report.is_none());
    followers.gone(&node, new, s(3));
    assert_eq!((followers.connected(), followers.len()), (0, 1));
}

#[test]
fn node_lag_is_measured_from_first_outdated_report() {
    let mut followers = Followers::default();
    let node = NodeId::parse("a").unwrap();
    let (stream, _) = followers.hello(hello("a"), s(0)).unwrap();
    for (revision, now, behind) in [(1, 1, 0), (1, 2, 1), (2, 5, 0)] {
        followers.report(&node, stream, report(revision), at(2), s(now));
        let follower = followers.iter().next().unwrap();
        assert_eq!(follower.behind(at(2), s(now)), Duration::from_secs(behind));
    }
}

#[test]
fn restarted_orchestrator_waits_for_three_nodes_or_five_seconds() {
    let mut followers = Followers::default();
    for node in ["a", "b", "c", "d"] {
        followers.remember(hello(node));
    }

    let mut gate = StartupBarrier::after_start(7, &followers, s(0));
    assert!(!gate.is_open(s(4)));
    assert!(gate.is_open(s(5)));

    for node in ["a", "b", "a", "stranger"] {
        gate.greeted(&NodeId::parse(node).unwrap());
    }
    assert!(!gate.is_open(s(1)));
    gate.greeted(&NodeId::parse("d").unwrap());
    assert!(gate.is_open(s(1)));

    assert!(StartupBarrier::after_start(0, &followers, s(0)).is_open(s(0)));
    assert!(StartupBarrier::after_start(5, &Followers::default(), s(0)).is_open(s(0)));
}
