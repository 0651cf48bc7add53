//! Claims about the parents that an orchestrator lists.

use tradewind_model::ids::NodeId;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::follow::{Hello, Report};
use tradewind_model::samples::{at, hello, report, s};

use super::*;
use crate::fleet::followers::{Followers, StreamId};

/// Connects a node whose region is the first three letters of its name.
fn connect(followers: &mut Followers, name: &str, address: &str, caches: bool) -> StreamId {
    let (region, relay_address) = (name[..3].to_owned(), address.to_owned());
    followers.hello(Hello { region, relay_address, caches, ..hello(name) }, s(0)).unwrap().0
}

fn names(followers: &Followers, now: Moment) -> Vec<String> {
    let parents = AnnouncedRelays::of(followers, |node| node.as_str() == "fra9", now).parents(None);
    parents.iter().map(|parent| parent.node.to_string()).collect()
}

#[test]
fn cache_parents_are_caching_relays_with_unique_addresses() {
    let mut followers = Followers::default();
    connect(&mut followers, "fra1", "10.0.0.1:7600", true);
    connect(&mut followers, "fra2", "10.0.0.2:7600", false);
    connect(&mut followers, "fra3", "none", true);
    connect(&mut followers, "fra9", "10.0.0.9:7600", true);
    connect(&mut followers, "sin2", "10.0.0.1:7600", true);
    connect(&mut followers, "sin1", "10.0.0.1:7600", true);
    assert_eq!(names(&followers, s(0)), ["fra1", "sin1"]);
}

#[test]
fn cache_parents_change_only_after_drain_or_long_outage() {
    let mut followers = Followers::default();
    let name = |number: usize| format!("sin{number:02}");
    let range = |numbers: std::ops::Range<usize>| numbers.map(name).collect::<Vec<_>>();
    let streams: Vec<StreamId> = (0..20)
        .map(|it| connect(&mut followers, &name(it), &format!("10.0.0.{it}:7600"), true))
        .collect();
    assert_eq!(names(&followers, s(0)), range(0..16));

    followers.gone(&NodeId::parse("sin00").unwrap(), streams[0], s(1));
    assert_eq!(names(&followers, s(60)), range(0..16));
    assert_eq!(names(&followers, s(61)), range(1..17));

    let draining = Report { draining: true, ..report(1) };
    followers.report(&NodeId::parse("sin01").unwrap(), streams[1], draining, at(1), s(61));
    assert_eq!(names(&followers, s(61)), range(2..18));
}
