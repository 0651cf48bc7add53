//! The location of a problem in a document: the enclosing mappings and their message types.
//!
//! A location is found by following a JSON pointer through the descriptors, without the document.

use crate::syntax::descriptor::{FieldDescriptor, MessageType};
use crate::syntax::section::pointer_to;
use crate::syntax::tree::{Tree, pointer_keys};

/// A key of a mapping, or an item of the list under that key.
pub(super) struct ProblemLocation {
    /// The mappings from the root down to the one that has `key`. Invariant: never empty.
    levels: Vec<EnclosingMapping>,
    pub(super) key: String,
    pub(super) index: Option<usize>,
}

/// A mapping on the way to a location.
pub(super) struct EnclosingMapping {
    /// A JSON pointer from the root of the document.
    pub(super) at: String,
    pub(super) message: &'static MessageType,
    /// The key of this mapping under which the location lies.
    pub(super) key: String,
}

impl ProblemLocation {
    /// Resolves a JSON pointer. Returns `None` for the root, for entries of a protobuf map, and for
    /// anything below an unknown key.
    pub(super) fn of(root: &'static MessageType, pointer: &str) -> Option<ProblemLocation> {
        let mut keys = pointer_keys(pointer).peekable();
        let mut levels = Vec::new();
        let mut at = String::new();
        let mut message = root;

        loop {
            let key = keys.next()?;
            levels.push(EnclosingMapping { at: at.clone(), message, key: key.clone() });
            if keys.peek().is_none() {
                return Some(ProblemLocation { levels, key, index: None });
            }

            let field = message.field(&key)?;
            at = pointer_to(&at, &key);
            if field.is_list() {
                let index = keys.next()?.parse().ok()?;
                if keys.peek().is_none() {
                    return Some(ProblemLocation { levels, key, index: Some(index) });
                }
                at = format!("{at}/{index}");
            }
            message = field.message()?;
        }
    }

    /// The mapping that has the key.
    pub(super) fn mapping(&self) -> &EnclosingMapping {
        self.levels.last().expect("a location has at least the root around it")
    }

    /// The mappings that enclose `mapping()`, from the innermost to the root.
    pub(super) fn outer_mappings(&self) -> impl Iterator<Item = &EnclosingMapping> {
        self.levels.iter().rev().skip(1)
    }

    /// Whether the key is at the top level of the document.
    pub(super) fn is_at_root(&self) -> bool {
        self.levels.len() == 1
    }

    /// The field that the key names, if it is known.
    pub(super) fn field(&self) -> Option<&'static FieldDescriptor> {
        self.mapping().message.field(&self.key)
    }

    pub(super) fn value<'t>(&self, document: &'t Tree) -> Option<&'t Tree> {
        let under_key = document.at(&self.mapping().at)?.get(&self.key)?;
        match self.index {
            Some(index) => under_key.at(&format!("/{index}")),
            None => Some(under_key),
        }
    }
}
