//! Nodes that were refused lately, for the log and for `tradewind check`.
//!
//! A refused node tries again every few seconds, so its refusal is logged at most once a minute.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use tradewind_model::ids::NodeId;
use tradewind_model::limits;
use tradewind_model::lock::Locked;
use tradewind_model::moment::Moment;
use tradewind_monitor::fleet::node_state::Severity;
use tradewind_monitor::fleet::problem::Finding;
use tradewind_monitor::fleet::problem_kind::ProblemKind;

/// Nodes that were refused lately.
#[derive(Default)]
pub(crate) struct RefusedNodes {
    nodes: Mutex<BTreeMap<NodeId, NodeRefusal>>,
    /// The refused nodes that were also drained, and when each was last drained.
    drained: Mutex<BTreeMap<NodeId, Moment>>,
}

struct NodeRefusal {
    why: Cow<'static, str>,
    at: Moment,
    logged: Moment,
}

impl RefusedNodes {
    /// Records a refusal, and logs it unless the same refusal was logged recently.
    pub(crate) fn note(&self, node: &NodeId, why: impl Into<Cow<'static, str>>, now: Moment) {
        let why = why.into();
        let mut nodes = self.nodes.locked();
        nodes.retain(|_, refusal| now.since(refusal.at) < RETENTION);

        let held = nodes.get(node).filter(|held| held.why == why);
        let logged = held.map(|held| held.logged).filter(|at| now.since(*at) < RETENTION);
        if logged.is_none() {
            tracing::warn!(%node, %why, "refused a node");
        }

        if nodes.len() < MAX_NODES {
            let logged = logged.unwrap_or(now);
            nodes.insert(node.clone(), NodeRefusal { why, at: now, logged });
        }
    }

    /// Forgets the last refusal of a node that has been admitted.
    pub(crate) fn forget(&self, node: &NodeId) {
        self.nodes.locked().remove(node);
    }

    /// Remembers that a refused node was drained, so that its admission can undo that.
    pub(crate) fn note_drained(&self, node: &NodeId, now: Moment) {
        let mut drained = self.drained.locked();
        if drained.len() >= limits::FOLLOWERS {
            drained.retain(|_, at| now.since(*at) < RETENTION);
        }
        if drained.len() < limits::FOLLOWERS {
            drained.insert(node.clone(), now);
        }
    }

    /// Whether a node that is now admitted was drained when it was refused.
    pub(crate) fn take_drained(&self, node: &NodeId) -> bool {
        self.drained.locked().remove(node).is_some()
    }

    /// A notice for each node that was refused within the last minute.
    pub(crate) fn recent(&self, now: Moment) -> Vec<Finding> {
        let nodes = self.nodes.locked();
        let recent = nodes.iter().filter(|(_, refusal)| now.since(refusal.at) < RETENTION);
        let notice = |(node, refusal): (&NodeId, &NodeRefusal)| {
            let text = format!("refused node {node}: {}", refusal.why);
            let about =
                Finding::new(Severity::Notice, ProblemKind::NodeRefused, text, String::new());
            about.with_node(node.clone()).with_since(refusal.at)
        };
        recent.map(notice).collect()
    }
}

/// For how long a refusal is shown, and is not logged again.
const RETENTION: Duration = Duration::from_mins(1);
/// How many refused nodes are remembered; a longer list would not be read.
const MAX_NODES: usize = 100;
