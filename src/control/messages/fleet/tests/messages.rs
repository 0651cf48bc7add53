//! Claims about the fleet table in messages.

use std::time::Duration;

use tradewind_model::protocol::follow::{Hello, Report};
use tradewind_model::samples::{at, hello, report, s};

use super::*;

fn fleet(nodes: usize, region: &str, alarm: &str) -> Followers {
    let mut followers = Followers::default();
    for number in 0..nodes {
        let node = Hello {
            region: region.to_owned(),
            traffic_addresses: vec!["10.20.30.40:8080".to_owned()],
            program_version: "1.2.3".to_owned(),
            ..hello(&format!("node-{number:05}"))
        };
        let name = node.node.clone();
        let (stream, _) = followers.hello(node, s(1)).unwrap();
        let said = Report { alarm: alarm.to_owned(), ..report(1) };
        followers.report(&name, stream, said, at(1), s(1));
    }
    followers
}

fn seen(followers: &Followers) -> Observation {
    Observation::of(followers, at(1), Duration::from_secs(1), s(2))
}

#[test]
fn paginated_node_list_returns_each_node_once() {
    let followers = fleet(2_500, "eu", &"x".repeat(1_000));
    let (mut token, mut names, mut pages) = (String::new(), Vec::new(), 0);

    loop {
        let request =
            proto::ListNodesRequest { page_size: 5_000, page_token: token, ..Default::default() };
        let page = NodePage::of(&request);
        assert_eq!(page.is_first(), names.is_empty());
        let (rows, next) = node_rows(&followers, &page, &seen(&followers));
        assert!(rows.len() <= PAGE_ROWS);
        let bytes: usize = rows.iter().map(Message::encoded_len).sum();
        assert!(bytes < PAGE_BYTES + 10_000, "{bytes}");

        names.extend(rows.into_iter().map(|row| row.node));
        (token, pages) = (next, pages + 1);
        if token.is_empty() {
            break;
        }
    }

    let all: Vec<String> = followers.iter().map(|one| one.hello.node.to_string()).collect();
    assert_eq!(names, all);
    assert_eq!(pages, 3);
}

#[test]
fn unpaginated_list_of_16000_nodes_fits_grpc_limit() {
    let request = proto::ListNodesRequest::default();
    for alarm in ["", "fork: two orchestrators run with the key of this fleet"] {
        let followers = fleet(16_000, "eu-central", alarm);
        let (nodes, token) = node_rows(&followers, &NodePage::of(&request), &seen(&followers));
        assert_eq!((nodes.len(), token.as_str()), (16_000, ""));
        let bytes = proto::ListNodesResponse { nodes, ..Default::default() }.encoded_len();
        assert!(bytes < 4 << 20, "{bytes} bytes with alarm {alarm:?}");
    }
}
