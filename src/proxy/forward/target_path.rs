//! How a request gets from this node to its target.

use std::sync::Arc;

use crate::upstream::relays::Relay;

/// How a request gets from this node to its target.
pub(crate) enum TargetPath {
    Direct,
    /// Over this node of the target's region.
    Relay(Arc<Relay>),
    /// Over this parent of the cache, which may answer without asking the target.
    Parent(Arc<Relay>),
    /// Another node has made it ready for the target, and this one connects to it.
    Relayed,
}

impl TargetPath {
    /// The relay or the parent.
    #[inline]
    pub(crate) fn node(&self) -> Option<&Arc<Relay>> {
        match self {
            TargetPath::Relay(node) | TargetPath::Parent(node) => Some(node),
            TargetPath::Direct | TargetPath::Relayed => None,
        }
    }
}
