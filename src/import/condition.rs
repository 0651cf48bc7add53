//! A condition of a status, as translations find it out.

/// Whether it holds, with reason and message.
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
