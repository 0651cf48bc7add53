//! Why a node does not join.

/// Why a node has not joined. Only `Failed` may leave the data directory changed.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// `--join` is neither a join token nor a file with one. The file may appear later.
    #[error("{0}")]
    NoToken(String),
    /// The token was refused, or the membership needs a token and has none. Retrying cannot help.
    #[error("{0}")]
    Refused(String),
    /// A flag contradicts the token.
    #[error("{0}")]
    Conflict(String),
    /// Another attempt may succeed, for example after the disk was repaired.
    #[error("{0}")]
    Failed(String),
}
