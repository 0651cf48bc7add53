//! The parts of a node's `Report` that describe its process, its neighbours and its targets.

use std::time::Duration;

use bytes::Bytes;

use super::follow::RejectedRule;
use crate::ids::NodeId;
use crate::ledger::head::Position;
use crate::ledger::key::{Domain, PrivateKey, PublicKey, Signature};
use crate::moment::WallTime;

/// The ways in which a proxy learns the client's address from a load balancer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BalancerSettings {
    /// Whether the proxy reads forwarding headers (`--trusted-proxies`).
    pub trusted_proxies: bool,
    /// Whether the proxy reads the PROXY protocol (`--proxy-protocol`).
    pub proxy_protocol: bool,
}

impl BalancerSettings {
    /// Enables every setting that is enabled in `other`.
    pub fn add(&mut self, other: BalancerSettings) {
        self.trusted_proxies |= other.trusted_proxies;
        self.proxy_protocol |= other.proxy_protocol;
    }
}

/// The neighbours, targets, detours, process and warnings of a node. They are only displayed, and
/// affect no decision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeLinks {
    /// Up to `MAX_LINKS` of the node's neighbours.
    pub neighbours: Vec<NeighbourLink>,
    /// Up to `MAX_LINKS` targets, starting with those of the busiest rules.
    pub targets: Vec<TargetLink>,
    /// Whether targets were left out.
    pub has_more_targets: bool,
    /// Up to `MAX_LINKS` detours that the node uses.
    pub detours: Vec<DetourLink>,
    /// The node's resource usage, if it is reported.
    pub process: Option<ProcessStats>,
    /// The node's warnings about itself, with at most one of each kind.
    pub warnings: Vec<NodeWarning>,
}

/// A warning that only the node itself can find.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeWarning {
    /// The `ProblemKind`, as a string.
    pub kind: String,
    /// What is wrong, without the node's name.
    pub text: String,
    /// What the operator should do.
    pub next: String,
}

/// The uptime and resource usage of a node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProcessStats {
    /// The time since the process started.
    pub uptime: Duration,
    /// The resident memory in bytes, if the system reports it.
    pub memory: Option<u64>,
    /// The memory limit in bytes, if the system reports one.
    pub memory_limit: Option<u64>,
    /// The number of open client connections.
    pub connections: u64,
}

/// A detour: the path through a third region on which a node reaches another region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DetourLink {
    /// The destination region.
    pub region: String,
    /// The transit region.
    pub through: String,
    /// The round-trip time of the whole detour.
    pub rtt: Duration,
    /// The round-trip time of the direct path, as last measured while that path worked.
    pub direct_rtt: Option<Duration>,
    /// Whether the direct path is broken, rather than merely slower.
    pub is_only_path: bool,
}

/// One neighbour of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NeighbourLink {
    /// The neighbour's name, or its address until it has responded.
    pub name: String,
    /// The `NeighbourKind`, as a string.
    pub kind: String,
    /// The round trip, once it is measured.
    pub rtt: Option<Duration>,
}

/// The latency of one target, as a node estimates it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetLink {
    /// The URL of the target.
    pub url: String,
    /// The time to the response head.
    pub latency: Duration,
    /// The time since the last sample.
    pub age: Duration,
    /// The `LatencySource`, as a string.
    pub source: String,
    /// Why the node avoids the target; may be empty.
    pub handicap: String,
}

/// A node's status as announced in a digest. Neighbours forward it to the orchestrator, because the
/// node's own reports may not arrive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndirectReport {
    /// The node that the indirect report describes.
    pub node: NodeId,
    /// The time since the node announced this status.
    pub age: Duration,
    /// The ledger position that the node uses for requests. If `rejected` is `None`, the node is
    /// only known to have received this position.
    pub position: Position,
    /// The rules that the node has rejected. `None` leaves it unconfirmed whether the node has
    /// activated `position`.
    pub rejected: Option<Vec<RejectedRule>>,
    /// Whether the node has raised an alarm.
    pub has_alarm: bool,
    /// The node's latest traffic summaries, oldest first.
    pub summaries: Vec<SignedSummary>,
}

/// A traffic summary that is signed, so that neighbours can forward it but not alter it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedSummary {
    /// When the summary was made, by the node's clock. Receivers detect duplicates by this time.
    pub made: WallTime,
    /// The summary, encoded as protobuf.
    pub encoded: Bytes,
    /// The node's signature over its name, `made` and `encoded`.
    pub signature: Signature,
}

impl SignedSummary {
    /// Signs the summary of this node.
    pub fn new(node: &NodeId, made: WallTime, encoded: Bytes, key: &PrivateKey) -> SignedSummary {
        SignedSummary {
            signature: key.sign(Domain::Summary, &statement(node, made, &encoded)),
            made,
            encoded,
        }
    }

    /// Whether `node` signed this summary with `key`.
    pub fn is_of(&self, node: &NodeId, key: &PublicKey) -> bool {
        key.verifies(Domain::Summary, &statement(node, self.made, &self.encoded), &self.signature)
    }
}

fn statement(node: &NodeId, made: WallTime, encoded: &[u8]) -> Vec<u8> {
    [node.as_str().as_bytes(), b"\0", &made.0.to_be_bytes(), encoded].concat()
}

/// Maximum traffic summaries in one `IndirectReport`. Each report repeats recent summaries, which
/// would otherwise be lost when it replaces an older report.
pub const MAX_INDIRECT_SUMMARIES: usize = 3;
/// Maximum bytes of one `SignedSummary`.
pub const MAX_SUMMARY_BYTES: usize = 16 << 10;

/// Maximum entries in each list of `NodeLinks`.
pub const MAX_LINKS: usize = 32;
/// Maximum statuses of other nodes that one message forwards.
pub const MAX_INDIRECT_REPORTS: usize = 256;
/// Maximum rejected rules in all indirect reports of one message. An `IndirectReport` beyond the
/// limit loses its `rejected` list, and so does not confirm that its rules are active.
pub const MAX_INDIRECT_REJECTIONS: usize = 64;
/// The age after which a node's forwarded status is ignored. A node without a stream to an
/// orchestrator announces its status about once a second.
pub const INDIRECT_REPORT_TTL: Duration = Duration::from_secs(10);
