//! The nodes that have presented their certificates at the address of one parent.
//!
//! When one of them is revoked, the cache drops what the parent has delivered. The name in the list of
//! parents is not enough for that: another node of the region may answer at the address, and a
//! compromised node could state any name in its responses.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};

use tradewind_model::lock::Locked;

use crate::transport::node_identity::NodePeer;

/// Nodes that are remembered for one address. Behind a load balancer, their names change over time.
const MAX_NODES: usize = 256;

/// The oldest certificate of each node. A revocation of a later one also applies to it.
#[derive(Default)]
pub struct SeenCertificates(Mutex<Vec<Arc<NodePeer>>>);

impl SeenCertificates {
    /// A connection to this node was opened.
    pub(super) fn add(&self, node: &Arc<NodePeer>) {
        let mut seen = self.lock();
        if seen.len() <= MAX_NODES && !seen.iter().any(|known| known.name == node.name) {
            seen.push(node.clone());
        }
    }

    /// Whether no connection was opened.
    pub fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }

    /// False if one of the nodes was revoked, or if there were too many to know.
    pub fn are_valid(&self) -> bool {
        let seen = self.lock();
        seen.len() <= MAX_NODES && seen.iter().all(|node| (node.counts)())
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Arc<NodePeer>>> {
        self.0.locked()
    }
}

impl fmt::Debug for SeenCertificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.lock().iter().map(|node| &node.name)).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: String, is_valid: bool) -> Arc<NodePeer> {
        Arc::new(NodePeer { name, region: "fra".to_owned(), counts: Box::new(move || is_valid) })
    }

    #[test]
    fn one_revoked_node_or_too_many_nodes_invalidate_an_address() {
        let seen = SeenCertificates::default();
        for number in (0..MAX_NODES).chain(0..MAX_NODES) {
            seen.add(&node(format!("fra{number}"), true));
        }
        assert!(seen.are_valid());
        seen.add(&node("another".to_owned(), true));
        assert!(!seen.are_valid());

        let seen = SeenCertificates::default();
        seen.add(&node("fra1".to_owned(), true));
        seen.add(&node("fra2".to_owned(), false));
        seen.add(&node("fra2".to_owned(), true));
        assert!(!seen.are_valid());
    }
}
