//! A rule's shares of the budgets of a node.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, OnceLock};
use std::thread::{self, ThreadId};

use tradewind_model::lock::Locked;

use crate::transport::buffers::Buffers;
use crate::transport::share::Share;

/// A budget of which a request needs a part to be forwarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeBudget {
    /// One traffic thread's part of `--max-connections`.
    ClientConnections,
    /// The file descriptors of the process.
    TargetConnections,
    /// `--max-requests`.
    Requests,
}

impl NodeBudget {
    pub(crate) const COUNT: usize = 3;
}

/// What one rule holds of each budget.
#[derive(Debug, Default)]
pub(crate) struct RuleShares {
    client_connections: Mutex<HashMap<ThreadId, Arc<Share>>>,
    target_connections: Arc<Share>,
    requests: Arc<Share>,
    buffers: OnceLock<Arc<Buffers>>,
}

impl RuleShares {
    /// The rule's access to the node's buffers.
    pub(crate) fn buffers(&self, of_node: &Buffers) -> &Arc<Buffers> {
        self.buffers.get_or_init(|| Arc::new(of_node.for_holder()))
    }

    /// The rule's share of a budget, as the calling traffic thread sees it.
    pub(crate) fn of(&self, budget: NodeBudget) -> Arc<Share> {
        match budget {
            NodeBudget::ClientConnections => {
                self.client_connections.locked().entry(thread::current().id()).or_default().clone()
            }
            NodeBudget::TargetConnections => self.target_connections.clone(),
            NodeBudget::Requests => self.requests.clone(),
        }
    }
}
