//! What a node learns about a relay from its probes and requests.

use crate::ids::NodeId;

/// The state of a relay. Requests try relays in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RelayState {
    /// It has answered its last probe, and no request has failed at it since.
    Serving,
    /// Nothing is known about it yet.
    Unprobed,
    /// It is taken out of service, and not known to be unreachable.
    Draining,
    /// A probe or a request has failed, and no probe has succeeded since.
    Unreachable,
}

/// How much a probe sends in each direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeSize {
    /// A few bytes.
    Small,
    /// Enough for a packet of the full size, which some links drop without notice.
    Large,
}

/// What a successful probe has shown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeAnswer {
    /// The name in the certificate.
    pub node: NodeId,
    /// None from a release that does not say.
    pub is_draining: Option<bool>,
}
