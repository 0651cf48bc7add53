//! The messages of the fleet service: what the orchestrator knows of its nodes.

use prost::Message;
use tradewind_model::ids::NodeId;
use tradewind_model::ledger::head::Position;
use tradewind_model::moment::{Moment, millis};
use tradewind_model::protocol::follow::RejectedRule;
use tradewind_model::protocol::report_details::IndirectReport;
use tradewind_monitor::fleet::followers::{Follower, Followers};
use tradewind_monitor::fleet::node_state::{Observation, SAME_NAME, node_state};
use tradewind_monitor::fleet::propagation::CommitReach;
use tradewind_monitor::problems::relay_regions::relay_address;
use tradewind_proto::convert::Field;
use tradewind_proto::v1 as proto;

/// The requested page of the node list.
pub struct NodePage {
    /// The last node of the previous page.
    after: Option<NodeId>,
    /// The maximum number of rows. `None` for a caller that does not use paging.
    size: Option<usize>,
}

impl NodePage {
    /// All nodes at once.
    pub const ALL: NodePage = NodePage { after: None, size: None };

    pub fn is_first(&self) -> bool {
        self.after.is_none()
    }

    /// The page that a request asks for.
    pub fn of(request: &proto::ListNodesRequest) -> NodePage {
        let size = usize::try_from(request.page_size).unwrap_or(PAGE_ROWS).min(PAGE_ROWS);
        let after = NodeId::parse(&request.page_token);
        let size = match size {
            0 => after.is_some().then_some(PAGE_ROWS),
            size => Some(size),
        };
        NodePage { after, size }
    }
}

/// Builds a node's row in the list of nodes.
fn node_status(follower: &Follower, seen: &Observation) -> proto::NodeStatus {
    let hello = proto::Hello::from(&follower.hello);
    let now = seen.now;
    let condition = node_state(follower, seen);
    let fed = seen.fed(follower, condition.state);

    proto::NodeStatus {
        fed_by: fed.map(|fed| fed.by.to_string()).unwrap_or_default(),
        sighting: fed.map(|fed| {
            IndirectReport { age: now.since(fed.at), ..fed.indirect_report.clone() }.to_wire()
        }),
        node: hello.node,
        region: hello.region,
        labels: hello.labels,
        traffic_addresses: hello.traffic_addresses,
        peer_address: hello.peer_address,
        program_version: hello.program_version,
        connected: follower.stream.is_some(),
        last_seen_ms_ago: millis(now.since(follower.last_seen.unwrap_or_default())),
        report: report_message(follower, now),
        behind_ms: match fed {
            Some(fed) if fed.indirect_report.position >= seen.head => 0,
            _ => millis(follower.behind(seen.head, now)),
        },
        state: condition.state.as_str().to_owned(),
        detail: condition.detail,
        next: condition.next,
        rule_format: hello.rule_format,
        relay_address: relay_address(follower).map(|it| it.to_string()).unwrap_or_default(),
        group: follower.hello.group().map(|group| group.name.to_string()).unwrap_or_default(),
    }
}

/// Converts a node's last report, and adds what only the orchestrator knows about the node.
fn report_message(follower: &Follower, now: Moment) -> Option<proto::Report> {
    let mut message: proto::Report = follower.report.as_ref()?.to_wire();
    message.keeps_drain = follower.keeps_drain();
    message.ports = follower.ports().unwrap_or_default().iter().map(ToString::to_string).collect();

    if follower.is_contested(now) {
        let own = std::mem::take(&mut message.alarm);
        let between = if own.is_empty() { "" } else { "; " };
        message.alarm = format!("{SAME_NAME}{between}{own}");
    }
    Some(message)
}

/// Returns one page of the node list and the token of the next page. The token is empty on the last
/// page.
pub fn node_rows(
    followers: &Followers,
    page: &NodePage,
    seen: &Observation,
) -> (Vec<proto::NodeStatus>, String) {
    let Some(size) = page.size else {
        let rows = followers.iter().map(|follower| node_status(follower, seen));
        return (shortened(rows.collect()), String::new());
    };

    let mut rows: Vec<proto::NodeStatus> = Vec::new();
    let mut bytes = 0;
    let mut left = followers.after(page.after.as_ref());
    while rows.len() < size && bytes < PAGE_BYTES {
        let Some(follower) = left.next() else { return (rows, String::new()) };
        let row = node_status(follower, seen);
        bytes += row.encoded_len();
        rows.push(row);
    }

    let has_more = left.next().is_some();
    let token = match rows.last() {
        Some(last) if has_more => last.node.clone(),
        _ => String::new(),
    };
    (rows, token)
}

/// Drops the longer texts from the rows if the message would otherwise be too large for many
/// clients.
fn shortened(mut rows: Vec<proto::NodeStatus>) -> Vec<proto::NodeStatus> {
    if rows.iter().map(Message::encoded_len).sum::<usize>() < ALL_BYTES {
        return rows;
    }

    for row in &mut rows {
        row.labels.clear();
        row.traffic_addresses.clear();
        row.detail = String::new();
        row.next = String::new();
        for rejected in row.report.iter_mut().flat_map(|report| &mut report.rejected) {
            rejected.why.clear();
        }
    }
    rows
}

/// Reports how far a commit has propagated. Each connected node has activated the commit, rejects
/// part of it, or is still waiting for it.
pub fn propagation_response(
    followers: &Followers,
    is_meant: impl Fn(&RejectedRule) -> bool,
    position: Position,
    seen: &Observation,
) -> proto::GetPropagationResponse {
    // Split the nodes into connected and unreachable ones. Leave out the lost nodes of a group,
    // which a commit is not expected to reach.
    let is_expected = |node: &&Follower| {
        node.hello.group().is_none() || !seen.has_lost(node, node_state(node, seen).state)
    };
    let (connected, gone): (Vec<&Follower>, Vec<&Follower>) =
        followers.iter().filter(is_expected).partition(|node| node.confirms_commits(seen.now));

    // Find the nodes that have the commit according to a neighbour, but have not reported it
    // themselves.
    let unconfirmed = followers.iter().filter_map(|node| node.fed(seen.now));
    let unconfirmed = unconfirmed.filter(|fed| {
        let reported = followers.propagation.active(&fed.indirect_report.node);
        fed.indirect_report.position >= position && reported < Some(position)
    });

    // Separate the connected nodes that reject a rule from the others.
    let mut rejections = Vec::new();
    let mut willing = Vec::with_capacity(connected.len());
    for follower in &connected {
        let node = &follower.hello.node;
        let before = rejections.len();
        rejections.extend(follower.rejected().iter().filter(|it| is_meant(it)).map(|rejected| {
            let rejected = Some(rejected.to_wire());
            proto::NodeRejection { node: node.to_string(), rejected }
        }));
        if rejections.len() == before {
            willing.push(node);
        }
    }

    // Find out which of the others have activated the commit, and how fast.
    let spread = followers.propagation.spread(position, willing.iter().copied());
    let CommitReach { timed, reached, p50, p99, last, last_node, by_stream, by_peer } = spread;
    let waiting = willing.iter().filter(|node| reached.binary_search(node).is_err());
    let waiting: Vec<String> = waiting.map(ToString::to_string).collect();

    proto::GetPropagationResponse {
        position: Some((&position).into()),
        connected: count(connected.len()),
        reached: count(reached.len()),
        p50_ms: p50.as_secs_f64() * 1e3,
        p99_ms: p99.as_secs_f64() * 1e3,
        last_ms: last.as_secs_f64() * 1e3,
        last_node: last_node.map_or_else(String::new, |node| node.to_string()),
        by_stream,
        by_peer,
        rejected: count(connected.len() - willing.len()),
        unconfirmed: unconfirmed.map(|fed| fed.indirect_report.node.to_string()).collect(),
        unreached: count(waiting.len()),
        waiting,
        unreachable: shortened(
            gone.into_iter().map(|follower| node_status(follower, seen)).collect(),
        ),
        rejections,
        timed,
    }
}

fn count(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

/// The maximum number of rows on a page.
const PAGE_ROWS: usize = 1_000;
/// The encoded size at which a page of nodes ends. The last row may overshoot it, but a single row
/// is far smaller.
const PAGE_BYTES: usize = 2 << 20;
/// The size from which an unpaged list is shortened, to stay below the 4 MiB limit of most gRPC
/// clients.
const ALL_BYTES: usize = 7 << 19;

#[cfg(test)]
#[path = "tests/messages.rs"]
mod tests;
