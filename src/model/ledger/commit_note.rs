//! The author and message of a commit, as shown in a rule's history.
//!
//! Writers supply both texts, so no decision depends on them. Their length is limited, because the
//! history of every rule in the commit stores a copy.

use crate::limits;
use crate::moment::WallTime;

/// The author of a commit and the message; either may be empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommitNote {
    author: String,
    message: String,
    // This flag is sent with the note, but is not stored.
    is_forced: bool,
    origin: Option<EditOrigin>,
}

/// The base version and time of an edit that the orchestrator has adopted from a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EditOrigin {
    /// The version in the node's ledger; 0 for a new rule.
    pub base: u64,
    /// When the node accepted the edit, by the node's clock.
    pub written: WallTime,
}

impl CommitNote {
    /// Creates a note. Overlong texts are truncated with `…`, so that no write fails because of its
    /// message.
    pub fn new(author: &str, message: &str) -> CommitNote {
        CommitNote {
            author: truncate(author, limits::COMMIT_AUTHOR_BYTES),
            message: truncate(message, limits::COMMIT_MESSAGE_BYTES),
            is_forced: false,
            origin: None,
        }
    }

    /// Sets whether the write uses `--force`.
    #[must_use]
    pub fn forced(self, is_forced: bool) -> CommitNote {
        CommitNote { is_forced, ..self }
    }

    /// Whether the write uses `--force`. It may then store rules that restrict access, even though
    /// some nodes are too old to enforce them.
    pub fn is_forced(&self) -> bool {
        self.is_forced
    }

    /// Sets the origin of an edit that was adopted from a node.
    #[must_use]
    pub fn with_origin(self, origin: Option<EditOrigin>) -> CommitNote {
        CommitNote { origin, ..self }
    }

    /// The origin of an adopted edit. Returns `None` for other commits, and for edits that were
    /// stored without their origin.
    pub fn origin(&self) -> Option<EditOrigin> {
        self.origin
    }

    /// The author of the commit, such as `anna@laptop`.
    pub fn author(&self) -> &str {
        &self.author
    }

    /// The commit message, which may have several lines.
    pub fn message(&self) -> &str {
        &self.message
    }
}

fn truncate(text: &str, most: usize) -> String {
    let text = text.trim();
    if text.len() <= most {
        return text.to_owned();
    }

    let end = text.floor_char_boundary(most - ELLIPSIS.len());
    format!("{}{ELLIPSIS}", &text[..end])
}

const ELLIPSIS: &str = "…";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_commit_message_is_truncated_at_char_boundary() {
        let note = CommitNote::new(" anna@laptop\n", &"ü".repeat(limits::COMMIT_MESSAGE_BYTES));
        assert_eq!(note.author(), "anna@laptop");
        assert!(note.message().ends_with("ü…"), "{}", note.message());
        assert!(note.message().len() <= limits::COMMIT_MESSAGE_BYTES);
        let fits = "x".repeat(limits::COMMIT_MESSAGE_BYTES);
        assert_eq!(CommitNote::new("", &fits).message(), fits);
    }
}
