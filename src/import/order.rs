//! Keeps the order in which another proxy tries its routes.

/// The place of a route in the order of its proxy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Order {
    /// Only routes of the same kind of proxy are compared, such as `traefik`.
    pub(super) proxy: &'static str,
    /// Of two routes that match a request, the one with the higher priority takes it. The lists are
    /// compared element by element.
    pub(super) priority: Vec<i64>,
}
