//! Why a node does not join.

/// A node has not joined. Its data directory was not changed, except after `Failed`.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// `--join` is no join token, and names no file with one. The file may still be written.
    #[error("{0}")]
    NoToken(String),
    /// The token is refused, or a membership needs one that is missing. Another attempt would end in
    /// the same way.
    #[error("{0}")]
    Refused(String),
    /// A flag contradicts the token.
    #[error("{0}")]
    Conflict(String),
    /// Another attempt may succeed, for example after the disk was repaired.
    #[error("{0}")]
    Failed(String),
}
