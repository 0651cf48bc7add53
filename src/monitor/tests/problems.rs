//! Claims about the problems of nodes.

use std::time::Duration;

use tradewind_model::protocol::follow::{Hello, RejectedRule, Report};
use tradewind_model::samples::{at, hello, report, s};

use super::*;
use crate::problems::assessment::presentation::shown;

#[test]
fn identical_node_problems_are_merged() {
    let mut followers = Followers::default();
    let why = "no such region".to_owned();
    let id = RuleId::parse("shop").unwrap();
    let rejected = vec![RejectedRule { id: id.clone(), version: Version::new(3).unwrap(), why }];
    for number in 1..=5 {
        let node = Hello { region: "fra".to_owned(), ..hello(&format!("n{number}")) };
        let name = node.node.clone();
        let (stream, _) = followers.hello(node, s(10)).unwrap();
        let alarm = if number > 3 { "the disk is full" } else { "" };
        let said = Report { rejected: rejected.clone(), alarm: alarm.to_owned(), ..report(1) };
        followers.report(&name, stream, said, at(1), s(10 + number));
    }
    let (gone, _) = followers.hello(hello("o"), s(10)).unwrap();
    followers.gone(&NodeId::parse("o").unwrap(), gone, s(11));
    let (left, _) = followers.hello(hello("p"), s(10)).unwrap();
    followers.said_goodbye(&NodeId::parse("p").unwrap(), left, s(11));
    followers.gone(&NodeId::parse("p").unwrap(), left, s(11));

    let seen = Observation::of(&followers, at(1), Duration::from_secs(1), s(15));
    let found = shown(&node_problems(&followers, &seen, |_| false));
    let texts: Vec<String> = found.iter().map(Finding::text).collect();
    assert_eq!(
        texts,
        [
            "o: it disconnected 4 s ago",
            "2 nodes (n4, n5): the disk is full",
            "rule shop v3 is rejected at 5 nodes (n1, n2, n3 and 2 more): no such region",
        ]
    );
    let kinds: Vec<&str> = found.iter().map(|problem| problem.kind.as_str()).collect();
    assert_eq!(kinds, ["node_gone", "alarm", "rule_rejected"]);
    assert_eq!(found[0].node, NodeId::parse("o"));
    assert_eq!((&found[2].rule, &found[2].node), (&Some(id), &None));
    assert_eq!(found[2].since, Some(s(11)), "the first of them");
}

#[test]
fn silent_nodes_are_grouped_only_when_there_are_many() {
    for (nodes, lines) in [(9, 1), (2, 2)] {
        let mut followers = Followers::default();
        for number in 0..nodes {
            followers
                .hello(Hello { region: "fra".to_owned(), ..hello(&format!("n{number}")) }, s(10));
        }
        let seen = Observation::of(&followers, at(1), Duration::from_secs(1), s(90));
        let found = shown(&node_problems(&followers, &seen, |_| false));
        assert_eq!(
            (found.len(), found[0].kind.as_str(), found[0].region.as_deref()),
            (lines, "node_silent", Some("fra"))
        );
        assert_eq!(
            found[0].text().starts_with("9 nodes (n0, n1, n2 and 6 more) in fra"),
            lines == 1
        );
    }
}
