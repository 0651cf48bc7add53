//! What a node learns about a relay from its probes and requests.

use crate::ids::NodeId;

/// The state of a relay. Requests try relays in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RelayState {
    /// The relay answered its last probe, and no request to it has failed since.
    Serving,
    /// The relay has not been probed yet.
    Unprobed,
    /// The relay is being taken out of service, and is not known to be unreachable.
    Draining,
    /// A probe or a request has failed, and no probe has succeeded since.
    Unreachable,
}

/// How much a probe sends in each direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeSize {
    /// A few bytes.
    Small,
    /// Enough to fill a packet, because some links silently drop full-size packets.
    Large,
}

/// The result of a successful probe of a relay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeAnswer {
    /// The node name in the relay's certificate.
    pub node: NodeId,
    /// Whether the relay is draining.
    pub is_draining: bool,
}
