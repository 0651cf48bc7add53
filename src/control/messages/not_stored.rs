//! The error for a change that has taken effect, although it could not be written to disk.
//!
//! Silences, purges and drains are needed during incidents, so they do not depend on the disk. A
//! write of rules is different: it changes nothing unless it is stored.

/// The reason in the `ErrorInfo` of a gRPC status for `NotStored`.
pub const REASON_NOT_STORED: &str = "APPLIED_NOT_STORED";

/// A change that is active, but not on disk yet. Its write is retried.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the change has taken effect, but it was not stored, so a restart may lose it: {why}")]
pub struct NotStored {
    /// The cause of the failed write.
    pub why: String,
}

impl NotStored {
    /// The advice for an operator.
    pub const NEXT: &str = "free up disk space or fix the disk; the change is then stored \
                            automatically";

    /// The error for a write that has not finished.
    pub fn unfinished() -> NotStored {
        NotStored { why: "the write to the disk has not finished".to_owned() }
    }
}
