//! How a request gets from this node to its target.

use std::sync::Arc;

use crate::upstream::relays::Relay;

pub(crate) enum TargetPath {
    Direct,
    /// Through a relay in the target's region.
    Relay(Arc<Relay>),
    /// Through a cache parent, which may answer without asking the target.
    Parent(Arc<Relay>),
    /// This node is the relay: another node has prepared the request, and this node connects to the
    /// target.
    Relayed,
}

impl TargetPath {
    /// Returns the relay or parent that the request goes through, if any.
    #[inline]
    pub(crate) fn node(&self) -> Option<&Arc<Relay>> {
        match self {
            TargetPath::Relay(node) | TargetPath::Parent(node) => Some(node),
            TargetPath::Direct | TargetPath::Relayed => None,
        }
    }
}
