//! Kubernetes status conditions that result from a translation.

/// The outcome of a Kubernetes status condition, such as `Accepted`.
#[derive(Clone, Debug, PartialEq)]
pub struct Condition {
    pub holds: bool,
    pub reason: &'static str,
    pub message: String,
}

impl Condition {
    pub fn holds(reason: &'static str) -> Condition {
        Condition { holds: true, reason, message: String::new() }
    }

    pub fn fails(reason: &'static str, message: impl Into<String>) -> Condition {
        Condition { holds: false, reason, message: message.into() }
    }
}
