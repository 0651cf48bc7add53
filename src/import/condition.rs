//! Kubernetes status conditions that result from a translation.

/// The outcome of a Kubernetes status condition, such as `Accepted`.
#[derive(Clone, Debug, PartialEq)]
pub struct RouteCondition {
    pub holds: bool,
    pub reason: &'static str,
    pub message: String,
}

impl RouteCondition {
    pub fn holds(reason: &'static str) -> RouteCondition {
        RouteCondition { holds: true, reason, message: String::new() }
    }

    pub fn fails(reason: &'static str, message: impl Into<String>) -> RouteCondition {
        RouteCondition { holds: false, reason, message: message.into() }
    }
}
