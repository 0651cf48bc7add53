//! Who made a commit, and why: for people who read a rule's history.
//!
//! The texts are whatever writers say about themselves: nothing is decided by them. Invariant: both
//! have a limit, so that a commit of many rules stays small in every one of their histories.

use crate::limits;
use crate::moment::WallTime;

/// The author of a commit and the message; either may be empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommitNote {
    author: String,
    message: String,
    // It travels with the texts, and is not stored.
    is_forced: bool,
    origin: Option<EditOrigin>,
}

/// What an edit that was adopted from a node was based on, and when the node accepted it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EditOrigin {
    /// The version in the node's ledger; 0 for a new rule.
    pub base: u64,
    /// By the node's clock.
    pub written: WallTime,
}

impl CommitNote {
    /// Texts that are too long are cut, and end in `…`: no write fails because of its message.
    pub fn new(author: &str, message: &str) -> CommitNote {
        CommitNote {
            author: cut(author, limits::COMMIT_AUTHOR_BYTES),
            message: cut(message, limits::COMMIT_MESSAGE_BYTES),
            is_forced: false,
            origin: None,
        }
    }

    /// The same note for a write with or without `--force`.
    #[must_use]
    pub fn forced(self, is_forced: bool) -> CommitNote {
        CommitNote { is_forced, ..self }
    }

    /// Whether the writer wants protection written although some nodes are too old for it.
    pub fn is_forced(&self) -> bool {
        self.is_forced
    }

    /// The same note for an edit that was adopted from a node.
    #[cfg_attr(not(doc), doc(hidden))]
    #[must_use]
    pub fn with_origin(self, origin: Option<EditOrigin>) -> CommitNote {
        CommitNote { origin, ..self }
    }

    /// None for other commits, and for those that a release before 0.3.0 has adopted.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn origin(&self) -> Option<EditOrigin> {
        self.origin
    }

    /// Such as `anna@laptop`.
    pub fn author(&self) -> &str {
        &self.author
    }

    /// May have several lines.
    pub fn message(&self) -> &str {
        &self.message
    }
}

fn cut(text: &str, most: usize) -> String {
    let text = text.trim();
    if text.len() <= most {
        return text.to_owned();
    }
    let room = most - ELLIPSIS.len();
    let end = (0..=room).rev().find(|at| text.is_char_boundary(*at)).unwrap_or(0);
    format!("{}{ELLIPSIS}", &text[..end])
}

const ELLIPSIS: &str = "…";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_texts_are_cut_between_characters() {
        let note = CommitNote::new(" anna@laptop\n", &"ü".repeat(limits::COMMIT_MESSAGE_BYTES));
        assert_eq!(note.author(), "anna@laptop");
        assert!(note.message().ends_with("ü…"), "{}", note.message());
        assert!(note.message().len() <= limits::COMMIT_MESSAGE_BYTES);
        let fits = "x".repeat(limits::COMMIT_MESSAGE_BYTES);
        assert_eq!(CommitNote::new("", &fits).message(), fits);
    }
}
