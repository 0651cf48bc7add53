//! The nodes that have presented their certificates at the address of one parent.
//!
//! When any of these nodes is revoked, the cache drops the parent's responses. The parent's listed
//! name is not enough to detect this: another node of the region may answer at the address, and a
//! compromised node could state any name in its responses.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};

use tradewind_model::lock::Locked;

use crate::transport::node_identity::NodePeer;

/// The most nodes that are tracked for one parent's address. Behind a load balancer, new nodes keep
/// appearing there.
const MAX_NODES: usize = 256;

/// The first certificate seen from each node. Revoking a node's later certificate also revokes the
/// first.
#[derive(Default)]
pub struct SeenCertificates(Mutex<Vec<Arc<NodePeer>>>);

impl SeenCertificates {
    /// Records the node at the other end of a new connection.
    pub(super) fn add(&self, node: &Arc<NodePeer>) {
        let mut seen = self.lock();
        if seen.len() <= MAX_NODES && !seen.iter().any(|known| known.name == node.name) {
            seen.push(node.clone());
        }
    }

    pub fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }

    /// Whether all nodes seen are still trusted. Also false if there were too many nodes to track.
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
    fn revoked_or_too_many_certificates_invalidate_address() {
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
